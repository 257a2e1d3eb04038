"""A failover replay begins with the first message that the client has missed, and with no earlier one."""

import contextlib
import random
import socket
import subprocess

import pytest

from support import dunlin, wire
from support.absent_members import kill
from support.aging import disconnect, put, receive
from support.dunlin import until
from support.durable import Flow
from support.members import command
from support.node_status import status, wait_for_links, wait_for_routes

FLAGS = ["--drain-time", "0", "--failover-replay", "plant/#"]


def start(cluster, count):
    nodes = [cluster.node(join=cluster.nodes[:1], flags=FLAGS) for _ in range(count)]
    wait_for_links(*nodes)
    return nodes


def subscriber(node, client_id, qos=0):
    flow = Flow(node, client_id, clean=True)
    flow.early = []
    flow.subscribe("plant/#", qos, flow.early.append)
    return flow


def payloads(flow, node):
    early, flow.early = flow.early, []
    return [message.payload.decode() for message in early] + [payload for _, payload in receive(flow, node)]


def remaining_payloads(flow):
    """Reads until the connection ends, without acknowledging anything."""
    found = []
    with contextlib.suppress(OSError):
        while True:
            found.append(flow.message(*flow.packet()).payload.decode())
    return found


def wait_for_subscribers(node, *peers):
    # These requests take longer than the node needs to report its subscribers.
    wait_for_routes(node, *peers)
    assert command("check", "--node", node.name, folder=node.control).returncode in (0, 1)


def flood(node, texts, batch=None):
    """Uses one connection, because only its messages keep their order."""
    batch = batch or len(texts)
    with Flow(node, "", clean=True) as flow:
        for start in range(0, len(texts), batch):
            part = texts[start : start + batch]
            flow.send(b"".join(wire.publish("plant/flow", text.encode(), version=4) for text in part))
            flow.publish("end", b"")


@pytest.mark.parametrize("returns_after", ["a second failover", "its own disconnect"])
def test_a_client_without_an_id_does_not_get_the_replay_of_a_similar_client_that_never_returned(cluster, returns_after):
    a, b, c = start(cluster, 3)
    with subscriber(a, ""), subscriber(a, ""):
        assert a.terminate() == 0
    put(c, "plant/door", "missed")
    with subscriber(b, "") as door:
        assert payloads(door, b) == ["missed"]
        put(c, "plant/door", "open")
        until(lambda: payloads(door, b) == ["open"], "the command arrives")
        if returns_after == "a second failover":
            assert b.terminate() == 0
        else:
            disconnect(door)
            wait_for_subscribers(b, c)
    put(c, "plant/door", "close")
    with subscriber(c, "") as door:
        assert payloads(door, c) == (["close"] if returns_after == "a second failover" else [])


@pytest.mark.full
def test_a_client_without_an_id_gets_no_replay_of_the_messages_that_its_half_open_connection_received(cluster):
    a, b, c = start(cluster, 3)
    with subscriber(a, ""), subscriber(b, "") as abandoned:
        uptime = status(b)["node"]["uptime_seconds"]
        until(lambda: status(b)["node"]["uptime_seconds"] > uptime + 5, "the connection is five seconds old")
        assert a.terminate() == 0
        put(b, "plant/door", "open")
        assert payloads(abandoned, b) == ["open"]
        with subscriber(b, "") as same_node, subscriber(c, "") as other_node:
            assert payloads(same_node, b) == payloads(other_node, c) == []


@pytest.mark.parametrize("qos", [0, 1])
def test_a_slow_subscriber_gets_the_messages_that_were_still_in_its_stopped_nodes_buffers(cluster, qos):
    a, b = start(cluster, 2)
    sent = [f"{number:4000}" for number in range(100)]
    with subscriber(a, "panel", qos) as slow, subscriber(a, "witness") as witness:
        wait_for_routes(a, b)
        put(b, "plant/flow", *sent)
        assert [witness.message(*witness.packet()).payload.decode() for _ in sent] == sent
        assert a.terminate() == 0
        # The client gets only what has reached its host, as if the address had moved.
        slow._socket.shutdown(socket.SHUT_RDWR)
        first = remaining_payloads(slow)
    second = payloads(subscriber(b, "panel", qos), b)
    assert len(first) < len(sent) and first == sent[: len(first)]
    assert second == sent[-len(second) :]
    # The client has acknowledged nothing.
    assert second == sent if qos else 0 <= len(first) + len(second) - len(sent) < len(first)


@pytest.mark.parametrize("qos", [1, 2])
def test_a_failover_replay_begins_with_the_first_message_that_the_client_has_not_completed(cluster, qos):
    a, b = start(cluster, 2)
    sent = [str(number) for number in range(10)]
    with subscriber(a, "panel", qos) as panel, Flow(b, "", clean=True) as sensor:
        wait_for_routes(a, b)
        for text in sent:
            sensor.publish("plant/flow", text.encode(), qos)
        messages = [panel.message(*panel.packet()) for _ in sent]
        for message in messages[:4]:
            panel.acknowledge(message)
            if qos == 2:
                panel.send(wire.packet(wire.PUBCOMP, panel.answer(wire.PUBREL)[1][:2]))
        if qos == 2:
            # Some libraries deliver a message only when its PUBREL arrives.
            panel.acknowledge(messages[4])
            panel.answer(wire.PUBREL)
        panel.send(wire.packet(wire.PINGREQ))
        panel.answer(wire.PINGRESP)
        assert a.terminate() == 0
    assert payloads(subscriber(b, "panel", 1), b) == sent[4:]


@pytest.mark.parametrize("network", [2], indirect=True)
def test_a_failover_replay_includes_messages_that_the_failed_node_had_not_yet_delivered(cluster, network):
    a, b = (
        cluster.node(join=cluster.nodes[:1], flags=FLAGS, address=host.address, prefix=host.prefix)
        for host in network.hosts
    )
    wait_for_links(a, b)
    generator = random.Random(1)
    sent = [generator.randbytes(1000).hex() for _ in range(200)]
    with subscriber(a, "panel") as panel:
        wait_for_subscribers(a, b)
        shaping = "tc qdisc add dev eth0 root tbf rate 400kbit burst 4k latency 100ms"
        subprocess.run([*b.prefix, *shaping.split()], check=True)
        # Small batches let the node deliver and acknowledge while most messages are still in transit.
        flood(b, sent, batch=10)
        first = [panel.message(*panel.packet()).payload.decode() for _ in range(80)]
        kill(a, b)
        first += remaining_payloads(panel)
    second = payloads(subscriber(b, "panel"), b)
    assert len(first) < len(sent) and first == sent[: len(first)]
    assert second == sent[-len(second) :] and len(first) + len(second) >= len(sent)


@pytest.mark.full
@pytest.mark.parametrize("is_crash", [False, True], ids=["stop", "crash"])
@pytest.mark.parametrize("is_old_first", [True, False], ids=["from the last release", "to the last release"])
def test_failover_replay_works_in_both_directions_between_the_last_release_and_the_current_build(
    cluster, monkeypatch, is_old_first, is_crash
):
    def add(is_old):
        with monkeypatch.context() as patch:
            if is_old:
                patch.setattr(dunlin, "BINARY", dunlin.OLD_BINARY)
            return cluster.node(join=cluster.nodes[:1], flags=FLAGS)

    # The client's new node has to fetch messages from a node of the other release, too.
    leaving, successor, source = add(is_old_first), add(not is_old_first), add(is_old_first)
    wait_for_links(leaving, successor, source)
    # Release 0.6.0 drops requests while it starts, and the sender then reports no subscribers for over a second.
    until(lambda: status(source)["node"]["uptime_seconds"] >= 2, "the first reports have been repeated")
    with subscriber(leaving, "panel") as panel, subscriber(leaving, ""):
        wait_for_subscribers(leaving, successor, source)
        for node in (successor, source):
            put(node, "plant/flow", "received")
            assert panel.message(*panel.packet()).payload == b"received"
        if is_crash:
            kill(leaving, successor, source)
        else:
            assert leaving.terminate() == 0
    put(successor, "plant/flow", "local")
    put(source, "plant/flow", "fetched")
    for client_id in ("panel", ""):
        with subscriber(successor, client_id) as flow:
            found = payloads(flow, successor)
            # After a crash, the replay overlaps with the last messages.
            assert sorted(text for text in found if text != "received" or not is_crash) == ["fetched", "local"]
    with subscriber(source, "panel") as flow:
        assert payloads(flow, source) == []
