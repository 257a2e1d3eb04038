"""A client finds its session on whatever node it connects to."""

import signal
import threading
import time

import pytest

from support.dunlin import (
    DISCONNECT,
    DUP,
    PATIENCE,
    PUBCOMP,
    PUBLISH,
    PUBREC,
    PUBREL,
    Client,
    RawSession,
    scaled,
    settle,
    unique,
    until,
)
from support.measurements import record
from support.mqtt5 import Endpoint, Peer
from support.wire import Raw, connect

pytestmark = pytest.mark.alone


def test_a_session_is_resumed_on_another_node_with_all_that_waits_for_it(cluster):
    first, second, third = cluster.grow(3)
    topic, name = unique("moved"), unique("mover")
    with Client(first, name, clean=False, expiry=300) as mover:
        mover.subscribe(topic, 1)
        settle(mover, topic, [second, third])
    with Client(third) as publisher:
        for number in range(50):
            publisher.publish(topic, str(number), 1)
    with Client(second, name, clean=False, expiry=300) as mover:
        assert mover.session_present
        assert mover.payloads(50) == [str(number) for number in range(50)]
        with Client(first) as publisher:
            publisher.publish(topic, "afterwards", 1)
        assert mover.payloads(1) == ["afterwards"]
        assert mover.messages.empty()


def test_what_is_in_flight_at_qos_2_goes_on_where_it_stood(cluster):
    # With replication, PUBREL waits for storage, and the retransmitted PUBLISH can overtake it.
    first, second = cluster.grow(2, ["--replicas", "0"])
    topic, name, inbound = unique("flight"), unique("flier"), unique("inbound")
    with Client(second) as watcher:
        watcher.subscribe(inbound, 2)
        settle(watcher, inbound, [first])
        with RawSession(first, name) as raw:
            raw.subscribe(topic, 2)
            with Client(first) as publisher:
                publisher.publish(topic, "one", 2)
                publisher.publish(topic, "two", 2)
            kind, one = raw.packet()
            assert (kind, one[-3:]) == (PUBLISH | 4, b"one")
            kind, two = raw.packet()
            assert (kind, two[-3:]) == (PUBLISH | 4, b"two")
            # The first has been received and is to be released; the second is lost on the way.
            identifier = len(topic) + 2
            raw.send(PUBREC, one[identifier : identifier + 2])
            assert raw.packet() == (PUBREL, one[identifier : identifier + 2])
            # One from the client, which does not come to release it.
            publish = len(inbound).to_bytes(2, "big") + inbound.encode() + b"\x00\x09once"
            raw.send(PUBLISH | 4, publish)
            assert raw.packet() == (PUBREC, b"\x00\x09")
        with RawSession(second, name) as raw:
            assert raw.session_present
            packets = [raw.packet(), raw.packet()]
            assert packets == [(PUBREL, one[identifier : identifier + 2]), (PUBLISH | 4 | DUP, two)]
            # Sent again, as after any reconnect: it must not be published again.
            raw.send(PUBLISH | 4 | DUP, publish)
            assert raw.packet() == (PUBREC, b"\x00\x09")
            raw.send(PUBREL, b"\x00\x09")
            assert raw.packet() == (PUBCOMP, b"\x00\x09")
        with Client(first) as publisher:
            publisher.publish(inbound, "end", 2)
        assert watcher.payloads(2) == ["once", "end"]


def test_the_old_connection_is_told(cluster):
    first, second = cluster.grow(2)
    name = unique("told")
    with RawSession(first, name, version=5) as old, RawSession(second, name, version=5) as new:
        kind, body = old.packet()
        assert (kind, body[0]) == (DISCONNECT, 0x8E)
        assert old.at_end()
        assert new.session_present


def test_the_will_of_the_old_connection_is_not_published(cluster):
    first, second = cluster.grow(2)
    will, name = unique("will"), unique("heir")
    with Client(second) as watcher:
        watcher.subscribe(will, 1)
        settle(watcher, will, [first])
        testament = {"topic": will, "payload": "dead", "qos": 1, "properties": {"WillDelayInterval": 3600}}
        old = Peer(Endpoint(first), name, clean=False, will=testament, SessionExpiryInterval=300)
        with Client(second, name, clean=False, expiry=300) as new:
            assert new.session_present
            until(lambda: old.farewell is not None, "the old connection ends")
            # Ending the session would publish the will if it were still pending.
            Client(second, name).close()
            with Client(first) as publisher:
                publisher.publish(will, "no will before this", 1)
            assert watcher.payloads(1) == ["no will before this"]
        old.drop()


def test_a_clean_start_on_another_node_ends_the_session(cluster):
    first, second = cluster.grow(2)
    topic, name = unique("clean"), unique("cleaner")
    with Client(first, name, clean=False, expiry=300) as old:
        old.subscribe(topic, 1)
        settle(old, topic, [second])
        with Client(second, name, clean=True) as new:
            assert not new.session_present
            until(old.ended.is_set, "the old connection ends")
        with Client(first, name, clean=False, expiry=300) as again:
            assert not again.session_present


def test_a_session_with_storage_survives_its_move(cluster, tmp_path):
    first = cluster.node(flags=["--data", str(tmp_path / "first")])
    second = cluster.node(join=[first], flags=["--data", str(tmp_path / "second")])
    topic, name = unique("stored"), unique("keeper")
    with Client(first, name, clean=False, expiry=300) as mover:
        mover.subscribe(topic, 1)
        settle(mover, topic, [second])
    with Client(second) as publisher:
        for number in range(20):
            publisher.publish(topic, str(number), 1)
    with Client(second, name, clean=False, expiry=300, manual_ack=True) as mover:
        assert mover.session_present
        assert mover.payloads(20) == [str(number) for number in range(20)]
    # The first has nothing of it any more, the second has all of it on its disk.
    second.kill()
    second.start()
    with Client(second, name, clean=False, expiry=300) as mover:
        assert mover.session_present
        assert mover.payloads(20) == [str(number) for number in range(20)]
    first.kill()
    first.start()
    # It is started without --join: the two remember each other.
    with Client(second) as watcher:
        watcher.subscribe(topic + "/linked", 1)
        settle(watcher, topic + "/linked", [first])
    with Client(first, name, clean=False, expiry=300) as mover:
        assert mover.session_present
        with Client(second) as publisher:
            publisher.publish(topic, "moved back", 1)
        # What the client had not acknowledged when it closed comes again.
        until(lambda: mover.payloads(1) == ["moved back"], "what came after the move")


@pytest.mark.full
def test_a_client_that_moves_all_the_time_loses_nothing(cluster):
    # Each connection has a new paho client, which lacks the messages that its predecessor holds until their PUBREL.
    # With replication, PUBREL waits for storage, and can therefore go to the next connection.
    nodes = cluster.grow(3, ["--replicas", "0"])
    topic, name = unique("restless"), unique("nomad")
    mover = Client(nodes[0], name, clean=False, expiry=300)
    mover.subscribe(topic + "/#", 2)
    settle(mover, topic + "/probe", nodes)
    stopped = threading.Event()
    sent = {1: 0, 2: 0}

    def publish(qos):
        with Client(nodes[2]) as publisher:
            while not stopped.wait(scaled(0.01, 0)):
                publisher.publish(f"{topic}/{qos}", str(sent[qos]), qos)
                sent[qos] += 1

    threads = [threading.Thread(daemon=True, target=publish, args=(qos,)) for qos in sent]
    for thread in threads:
        thread.start()
    clients = [mover]
    try:
        for move in range(1, scaled(7, 25)):
            target = min(sent.values()) + scaled(5, 100)
            until(lambda: min(sent.values()) >= target, "more messages are published")
            mover = Client(nodes[move % 3], name, clean=False, expiry=300)
            assert mover.session_present
            clients.append(mover)
    finally:
        stopped.set()
        for thread in threads:
            thread.join()
    with Client(nodes[0]) as publisher:
        publisher.publish(f"{topic}/end", "end", 2)
    received = []

    def collect():
        for client in clients:
            while not client.messages.empty():
                message = client.messages.get()
                received.append((message.topic, message.payload.decode()))
        return (f"{topic}/end", "end") in received

    until(collect, "the last message arrives")
    mover.close()
    for qos, count in sent.items():
        numbers = [int(payload) for where, payload in received if where == f"{topic}/{qos}"]
        if qos == 2:
            assert numbers == list(range(count))
        else:
            assert sorted(set(numbers)) == list(range(count))
            assert list(dict.fromkeys(numbers)) == sorted(set(numbers))


@pytest.mark.full
def test_a_session_with_a_thousand_queued_messages_moves_at_once(cluster):
    first, second = cluster.grow(2)
    topic, name = unique("thousand"), unique("hauler")
    with RawSession(first, name) as raw:
        raw.subscribe(topic, 1)
    with Client(first) as publisher:
        for number in range(1000):
            publisher.publish(topic, f"{number:256}", 1)
    times = []
    for move in range(1, 101):
        start = time.perf_counter()
        with RawSession((first, second)[move % 2], name) as raw:
            times.append(time.perf_counter() - start)
            assert raw.session_present
    with Client(second, name, version=4, clean=False) as mover:
        assert mover.payloads(1000) == [f"{number:256}" for number in range(1000)]
    times.sort()
    print(f"measured: CONNECT to CONNACK of 100 moves: p50 {times[50] * 1e3:.1f} ms, p99 {times[98] * 1e3:.1f} ms")
    # Other processes may hold up a few.
    record("migration.connack_p50_seconds", times[50])


def test_a_stalled_node_does_not_take_a_session_for_a_connect_that_its_client_has_abandoned(cluster):
    patient = ["--gossip-profile", "wan"]
    first = cluster.node(flags=patient)
    second = cluster.node(join=[first], flags=patient)
    topic, name = unique("abandoned"), unique("impatient")
    with Client(first, name, clean=False, expiry=300) as client:
        client.subscribe(topic, 1)
        settle(client, topic, [second])
        second.pause()
        with Raw(second.mqtt) as abandoned:
            abandoned.send(connect(name, flags=0))
        second.process.send_signal(signal.SIGCONT)
        with Client(second) as publisher:
            publisher.publish(topic, "afterwards", 1)
        assert "session taken over" not in first.log()
        assert client.payloads(1) == ["afterwards"]


def test_a_client_waits_for_its_session_while_the_node_with_it_hangs_and_nobody_else_does(cluster):
    # A silent node is declared dead after twenty seconds, so not while this runs.
    patient = ["--gossip-profile", "wan"]
    first = cluster.node(flags=patient)
    second = cluster.node(join=[first], flags=patient)
    topic, name = unique("hangs"), unique("waiting")
    with Client(first, name, clean=False, expiry=300) as mover:
        mover.subscribe(topic, 2)
        settle(mover, topic, [second])
    start = second.log_length()
    first.pause()
    moved = []
    mover = threading.Thread(target=lambda: moved.append(Client(second, name, clean=False, expiry=300)), daemon=True)
    mover.start()
    second.wait_for_log(f"peer={first.name} .*peer is unresponsive; delaying clients", start)
    with Client(second, clean=False, expiry=300) as other:
        assert not other.session_present
    assert not moved
    first.process.send_signal(signal.SIGCONT)
    mover.join(PATIENCE)
    with moved[0] as client:
        assert client.session_present
        with Client(first) as publisher:
            publisher.publish(topic, "afterwards", 2)
        assert client.payloads(1) == ["afterwards"]
