"""When a node dies, its clients resume their sessions on another node."""

import contextlib
import threading
import time

import pytest

from support.dunlin import Client, scaled, unique, until
from support.node_status import routed
from support.released_data import Message, Session
from support.replicas import in_step, keep_session
from support.tiers import full_only

# The longest time that a CONNACK waits for the client's will to be replicated.
WILL_WAIT_SECONDS = 1


@contextlib.contextmanager
def wills_replicated(node):
    """The node's replica has the wills of the clients that connect in this block. Prompt CONNACKs guarantee that."""
    began = time.monotonic()
    yield
    if time.monotonic() - began >= WILL_WAIT_SECONDS:
        # The SUBACK of a persistent session waits for all earlier writes.
        keep_session(node)


def flags(tmp_path, name, has_data):
    data = ["--data", str(tmp_path / name)] if has_data else []
    return ["--replicas", "1", *data]


@pytest.fixture(params=[full_only(2), 3])
def nodes(request, cluster, tmp_path, has_data):
    """Nodes that each have a replica node."""
    first = cluster.node("n0", flags=flags(tmp_path, "n0", has_data))
    others = [
        cluster.node(f"n{number}", join=[first], flags=flags(tmp_path, f"n{number}", has_data))
        for number in range(1, request.param)
    ]
    for node in (first, *others):
        until(lambda node=node: in_step(node), f"{node.name} has a backup")
    return [first, *others]


@pytest.fixture(params=["data", "memory"])
def has_data(request):
    return request.param == "data"


def test_a_client_of_a_killed_node_resumes_its_session_on_another_node(nodes):
    first, *others = nodes
    topic = unique("kept")
    with Client(first, "away", clean=False, expiry=3600) as subscriber:
        subscriber.subscribe(topic, 1)
    with Client(first) as publisher:
        for number in range(20):
            publisher.publish(topic, str(number), 1)
    first.kill()
    with Client(others[-1], "away", clean=False, expiry=3600) as subscriber:
        assert subscriber.session_present
        assert subscriber.payloads(20) == [str(number) for number in range(20)]
        with Client(others[0]) as publisher:
            publisher.publish(topic, "afterwards", 1)
        assert subscriber.payloads(1) == ["afterwards"]
        assert subscriber.messages.empty()


@pytest.mark.matrix(every=2)
def test_messages_published_while_a_node_dies_reach_its_sessions_once_and_in_order(nodes):
    first, *others = nodes
    topic = unique("flow")
    with Client(first, "away", clean=False, expiry=3600) as subscriber:
        with routed(*nodes):
            subscriber.subscribe(topic, 2)
    acknowledged, count = [], scaled(150, 600)

    def publish():
        with Client(others[-1]) as publisher:
            for number in range(count):
                publisher.publish(topic, str(number), 1 + number % 2)
                acknowledged.append(number)

    thread = threading.Thread(target=publish)
    thread.start()
    until(lambda: len(acknowledged) > count // 3, "the publisher is under way")
    first.kill()
    with Client(others[0], "away", clean=False, expiry=3600) as subscriber:
        assert subscriber.session_present
        thread.join()
        received = [int(payload) for payload in subscriber.payloads(count)]
        # The client delivers a QoS 2 message only when it is released, so order is checked for each QoS separately.
        for qos in (1, 2):
            assert [number for number in received if 1 + number % 2 == qos] == list(range(qos - 1, count, 2))
        assert subscriber.messages.empty()


@pytest.mark.matrix(every=2)
def test_a_restarted_node_repeats_no_old_messages_and_loses_no_new_ones(nodes):
    first, *others = nodes
    topic = unique("back")
    with Client(first, "away", clean=False, expiry=3600) as subscriber:
        with routed(*nodes):
            subscriber.subscribe(topic, 2)
    with Client(others[0]) as publisher:
        for number in range(10):
            publisher.publish(topic, str(number), 2)
        first.kill()
        with Client(others[0], "away", clean=False, expiry=3600) as subscriber:
            assert subscriber.session_present
            assert subscriber.payloads(10) == [str(number) for number in range(10)]
        for number in range(10, 20):
            publisher.publish(topic, str(number), 2)
        first.start()
        publisher.publish(topic, "20", 2)
    with Client(first, "away", clean=False, expiry=3600) as subscriber:
        assert subscriber.session_present
        assert subscriber.payloads(11) == [str(number) for number in range(10, 21)]
        with Client(others[0]) as publisher:
            publisher.publish(topic, "end", 2)
        assert subscriber.payloads(1) == ["end"]


@pytest.mark.matrix(every=2)
def test_wills_of_a_killed_nodes_clients_are_published_once(nodes):
    first, *others = nodes
    topic = unique("will")
    with Client(others[0]) as watcher:
        with routed(*nodes):
            watcher.subscribe(f"{topic}/#", 1)
        with wills_replicated(first):
            clients = [Client(first, will={"topic": f"{topic}/{n}", "payload": str(n), "qos": 1}) for n in range(3)]
        first.kill()
        assert sorted(watcher.payloads(3)) == ["0", "1", "2"]
        first.start()
        with Client(others[0]) as publisher:
            publisher.publish(f"{topic}/end", "end", 1)
        assert watcher.payloads(1) == ["end"]
    for client in clients:
        client.close()


@pytest.mark.parametrize("fault", ["kill", "pause"])
@pytest.mark.matrix(every=2)
def test_the_will_of_a_clean_session_precedes_its_next_birth_message(cluster, tmp_path, fault):
    first = cluster.node("n0", flags=["--data", str(tmp_path / "n0")])
    topic = unique("status")

    def device(node, name):
        return Client(node, name, will={"topic": f"{topic}/{name}", "payload": "offline", "qos": 1, "retain": True})

    # One client connects before replication starts.
    old = [device(first, "early")]
    second = cluster.node("n1", join=[first], flags=["--data", str(tmp_path / "n1")])
    until(lambda: in_step(first), f"{first.name} has a backup")
    with Client(second) as watcher:
        watcher.subscribe(f"{topic}/#", 1)
        with wills_replicated(first):
            old.append(device(first, "late"))
        getattr(first, fault)()
        with device(second, "early") as early, device(second, "late") as late:
            for client in (early, late):
                client.publish(f"{topic}/{client.client_id}", "online", 1, retain=True)
            assert watcher.payloads(4) == ["offline", "offline", "online", "online"]
    first.kill()
    for client in old:
        client.close()


@pytest.mark.full
def test_a_delayed_will_is_no_longer_postponed_once_its_node_is_known_to_be_dead(cluster):
    first = cluster.node(flags=["--replicas", "1"])
    second = cluster.node(join=[first], flags=["--replicas", "1"])
    until(lambda: in_step(first), f"{first.name} has a replica")
    with Client(second) as watcher, Session(first, "device", will=Message("will", b"gone"), will_delay=10) as device:
        watcher.subscribe("will", 1)
        with Session(first, "other") as other:
            other.subscribe("commands", 1)
            other.leave()
        # The acknowledgement waits for the replica.
        device.publish(Message("commands", b"stop"))
        first.pause()
        # The CONNACK waits for the promotion. The node may still be alive, so wills are postponed.
        Session(second, "other").vanish()
        first.kill()
        first.start()
        assert watcher.payloads(1) == ["gone"]
