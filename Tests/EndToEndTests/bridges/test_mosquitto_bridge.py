"""Debian's mosquitto as a bridge to a node, with its default settings."""

import contextlib

import pytest

from support.dunlin import PATIENCE, Client, unique
from support.mosquitto import Mosquitto, wait_for_bridge
from support.node_status import wait_for_links
from support.wire import PUBLISH, SUBACK, Raw, publish, subscribe, text, u16


def payloads_after_an_outage(client, count):
    """Mosquitto takes several seconds to reconnect, regardless of its settings."""
    first = client.receive(3 * PATIENCE).payload.decode()
    return [first, *client.payloads(count - 1)]


def exchange(*brokers):
    """Clients publish in turn, one at each broker, and each receives each message once.

    A duplicate would arrive before the message that is published next at another broker.
    """
    topic = unique("exchanged")
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Client(broker)) for broker in brokers]
        for client in clients:
            client.subscribe(topic, 2)
        for number in range(6 * len(brokers)):
            clients[number % len(brokers)].publish(topic, str(number), qos=number // len(brokers) % 3)
            assert [client.receive().payload.decode() for client in clients] == [str(number)] * len(brokers)


@pytest.mark.parametrize("version", ["mqttv31", "mqttv311", "mqttv50"])
@pytest.mark.matrix(every=3)
def test_each_message_crosses_a_mosquitto_bridge_exactly_once_in_either_direction(cluster, tmp_path, version):
    first = cluster.node()
    second = cluster.node(join=[first])
    # MQTT 3.1 has short identifiers, and hosts have long names.
    connection = [f"bridge_protocol_version {version}", f"remote_clientid {unique('b')}"]
    with Mosquitto(tmp_path, first, connection=connection) as mosquitto:
        wait_for_bridge(second, mosquitto)
        exchange(first, mosquitto)
        exchange(second, mosquitto)


def test_two_clusters_are_joined_by_one_mosquitto_without_a_loop(cluster, tmp_path):
    first, second = cluster.node(), cluster.node()
    with Mosquitto(tmp_path, first, second) as mosquitto:
        wait_for_bridge(first, second)
        exchange(first, mosquitto, second)


def test_retained_messages_are_retained_on_both_sides(cluster, tmp_path):
    node = cluster.node()
    with Mosquitto(tmp_path, node) as mosquitto:
        wait_for_bridge(node, mosquitto)
        for sender, receiver in ((node, mosquitto), (mosquitto, node)):
            topic = unique("kept")
            with Client(sender) as client, Client(receiver) as watcher:
                watcher.subscribe(topic, 1)
                client.publish(topic, "value", 1, retain=True)
                assert watcher.payloads(1) == ["value"]
            with Client(receiver) as late:
                late.subscribe(topic, 1)
                message = late.receive()
                assert (message.payload, message.retain) == (b"value", True)


def test_messages_are_queued_while_mosquitto_is_down(cluster, tmp_path):
    node = cluster.node()
    topic, name = unique("waiting"), unique("kept")
    with Mosquitto(tmp_path, node) as mosquitto:
        wait_for_bridge(node, mosquitto)
        with Client(mosquitto, name, version=4, clean=False) as client:
            client.subscribe(topic, 1)
        mosquitto.stop()
        with Client(node) as publisher:
            for number in range(50):
                publisher.publish(topic, str(number), 1)
        mosquitto.start()
        with Client(mosquitto, name, version=4, clean=False) as client:
            assert client.session_present
            assert payloads_after_an_outage(client, 50) == [str(number) for number in range(50)]
        exchange(node, mosquitto)


@pytest.mark.full
def test_messages_are_queued_while_the_node_is_down(cluster, tmp_path):
    node = cluster.node(flags=["--data", str(tmp_path / "data")])
    topic, name = unique("waiting"), unique("kept")
    with Mosquitto(tmp_path, node) as mosquitto:
        wait_for_bridge(node, mosquitto)
        with Client(node, name, version=4, clean=False) as client:
            client.subscribe(topic, 1)
        assert node.terminate() == 0
        with Client(mosquitto) as publisher:
            for number in range(50):
                publisher.publish(topic, str(number), 1)
        node.start()
        with Client(node, name, version=4, clean=False) as client:
            assert client.session_present
            assert payloads_after_an_outage(client, 50) == [str(number) for number in range(50)]
        exchange(node, mosquitto)


@pytest.mark.parametrize("end", [Mosquitto.stop, Mosquitto.kill])
def test_the_bridges_connection_state_is_retained_on_every_node(cluster, tmp_path, end):
    first = cluster.node()
    second = cluster.node(join=[first])
    with Mosquitto(tmp_path, first) as mosquitto:
        wait_for_bridge(second, mosquitto)
        [state] = mosquitto.states()
        with Client(second) as watcher:
            watcher.subscribe("$SYS/broker/connection/#", 1)
            message = watcher.receive()
            assert (message.topic, message.payload) == (state, b"1")
            end(mosquitto)
            message = watcher.receive()
            assert (message.topic, message.payload) == (state, b"0")
        for node in (first, second):
            with Client(node) as late:
                late.subscribe("$SYS/broker/connection/+/state", 1)
                message = late.receive()
                assert (message.topic, message.payload, message.retain) == (state, b"0", True)


def test_a_bridge_that_reconnects_to_another_node_stays_a_bridge_without_resubscribing(cluster):
    first, second = cluster.grow(2)
    wait_for_links(first, second)
    topic, name = unique("moved"), unique("bridge")
    connect = {"version": 4, "level": 0x84, "flags": 0}
    with Raw(first.mqtt) as raw:
        raw.connect(name, **connect)
        raw.send(subscribe(topic, options=1, version=4))
        assert raw.packet() == (SUBACK, u16(1) + b"\x01")
    with Raw(second.mqtt) as raw, Client(first) as other:
        is_present, _ = raw.connect(name, **connect)
        assert is_present
        raw.send(publish(topic, b"its own", version=4))
        raw.expect_ping()
        other.publish(topic, "kept", 1, retain=True)
        kind, body = raw.packet()
        assert (kind, body[: 2 + len(topic)], body[-4:]) == (PUBLISH | 1 << 1 | 1, text(topic), b"kept")


def test_a_bridge_is_served_even_if_the_acl_omits_its_state_topic(cluster, tmp_path):
    rules = tmp_path / "rules"
    rules.write_text("topic readwrite #\n")
    node = cluster.node(flags=["--acl-file", str(rules)])
    with Mosquitto(tmp_path, node) as mosquitto:
        wait_for_bridge(node, mosquitto)
        exchange(node, mosquitto)
