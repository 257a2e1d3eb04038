"""What a publisher at one node was told is safe, when the node of the subscriber is killed."""

import os
import random
import signal
import threading

import pytest

from support.dunlin import DUP, PATIENCE, PUBLISH, PUBREC, Client, RawSession, scaled, settle, until
from support.node_status import routed

pytestmark = pytest.mark.alone

# How often the subscriber's node is killed: fifty and more by hand.
KILLS = int(os.environ.get("DUNLIN_PEER_KILLS", scaled("1", "4")))


class Publisher(threading.Thread):
    """Publishes numbers at one QoS, each when the one before is acknowledged."""

    def __init__(self, node, qos):
        super().__init__(daemon=True)
        self.node = node
        self.qos = qos
        self.acknowledged = []
        self.ends = threading.Event()
        self.failure = None

    def run(self):
        try:
            with Client(self.node) as client:
                number = 0
                while not self.ends.is_set():
                    client.publish(f"numbers/{self.qos}", str(number), self.qos)
                    self.acknowledged.append(number)
                    number += 1
        except Exception as error:  # the test reports it
            self.failure = error


def test_what_is_acknowledged_at_another_node_outlives_kills_of_the_subscribers_node(cluster, tmp_path, seed):
    generator = random.Random(seed)
    home = cluster.node()
    node = cluster.node(join=[home], flags=["--data", str(tmp_path / "data")])
    with Client(node, "away", clean=False, expiry=3600) as subscriber:
        with routed(home, node):
            subscriber.subscribe("numbers/#", 2)
    publishers = [Publisher(home, 1), Publisher(home, 2)]
    for publisher in publishers:
        publisher.start()
    for _ in range(KILLS):
        # Some messages get through in each life before it ends.
        counts = [len(publisher.acknowledged) + generator.randrange(1, 200) for publisher in publishers]
        until(
            lambda: any(len(p.acknowledged) >= count or p.failure for p, count in zip(publishers, counts)),
            f"messages are acknowledged (seed {seed})",
        )
        node.kill()
        node.start()
    for publisher in publishers:
        publisher.ends.set()
        publisher.join(PATIENCE)
        assert publisher.failure is None, (seed, publisher.failure)
    received = {1: [], 2: []}
    with Client(node, "away", clean=False, expiry=3600) as subscriber:
        assert subscriber.connack == (0, True), seed
        wanted = {publisher.qos: set(publisher.acknowledged) for publisher in publishers}

        def complete():
            while not subscriber.messages.empty():
                message = subscriber.messages.get()
                received[message.qos].append(int(message.payload))
            return all(wanted[qos] <= set(received[qos]) for qos in wanted)

        try:
            until(complete, "all that was acknowledged arrives")
        except AssertionError:
            missing = {qos: sorted(wanted[qos] - set(received[qos]))[:20] for qos in wanted}
            raise AssertionError(f"seed {seed}: missing {missing}") from None
    assert received[2] == sorted(set(received[2])), f"seed {seed}: QoS 2 is doubled or out of order"
    firsts = list(dict.fromkeys(received[1]))
    assert firsts == sorted(firsts), f"seed {seed}: QoS 1 is out of order"


@pytest.mark.full
def test_what_a_killed_node_could_not_send_on_is_sent_on_when_its_publisher_repeats_it(cluster, tmp_path):
    # A silent node is declared dead after twenty seconds, so not while this runs.
    patient = ["--gossip-profile", "wan"]
    away = cluster.node(flags=patient)
    home = cluster.node(join=[away], flags=[*patient, "--data", str(tmp_path / "data")])

    def publish(session, number, kind=PUBLISH):
        session.send(kind | 4, b"\x00\x01q" + bytes([0, number]) + str(number).encode())

    with Client(home, "local", clean=False, expiry=3600) as local:
        local.subscribe("#", 2)
    with Client(away, "subscriber", clean=False, expiry=3600) as subscriber:
        subscriber.subscribe("q", 2)
        settle(subscriber, "q", [home])
        with RawSession(home, "publisher") as publisher:
            start = home.log_length()
            away.pause()
            home.wait_for_log("link lost", start)
            for number in range(1, 4):
                publish(publisher, number)
            # What comes after them on the same connection is stored for the client here, so they are too.
            with Client(home, "watcher") as watcher:
                watcher.subscribe("stored", 0)
                publisher.send(PUBLISH, b"\x00\x06stored")
                watcher.receive()
                watcher.publish("safe", "", 1)
        home.kill()
        away.process.send_signal(signal.SIGCONT)
        home.start()
        settle(subscriber, "q", [home])
        with RawSession(home, "publisher") as publisher:
            assert publisher.session_present
            for number in range(1, 4):
                publish(publisher, number, PUBLISH | DUP)
                assert publisher.packet() == (PUBREC, bytes([0, number]))
        assert subscriber.payloads(3) == ["1", "2", "3"]
        with Client(home) as last:
            last.publish("end", "", 2)
        with Client(home, "local", clean=False, expiry=3600) as local:
            messages = [local.receive()]
            while messages[-1].topic != "end":
                messages.append(local.receive())
            numbers = [message.payload for message in messages if message.topic == "q" and message.payload.isdigit()]
            assert numbers == [b"1", b"2", b"3"]


@pytest.mark.full
@pytest.mark.parametrize("has_come", [True, False], ids=["come from the other node", "begun"])
def test_so_it_is_for_a_session_that_has_since(cluster, tmp_path, has_come):
    patient = ["--gossip-profile", "wan"]
    away = cluster.node(flags=patient)
    # A session that is lost with its node counts only where there are to be copies.
    copies = [] if has_come else ["--replicas", "1"]
    home = cluster.node(join=[away], flags=[*patient, *copies, "--data", str(tmp_path / "data")])
    message = b"\x00\x01q\x00\x01text"
    with Client(away, "moves", clean=False, expiry=3600) as subscriber:
        subscriber.subscribe("q", 2)
        settle(subscriber, "q", [home])
    with RawSession(home, "publisher") as publisher:
        start = home.log_length()
        away.pause()
        home.wait_for_log("link lost", start)
        publisher.send(PUBLISH | 4, message)
        with Client(home, "watcher", clean=False, expiry=3600) as watcher:
            # What comes after it on the same connection is stored, so it is too.
            watcher.subscribe("stored", 0)
            publisher.send(PUBLISH, b"\x00\x06stored")
            watcher.receive()
            watcher.publish("safe", "", 1, retain=True)
    home.kill()
    if has_come:
        away.process.send_signal(signal.SIGCONT)
    else:
        away.kill()
    home.start()
    with Client(home, "moves", clean=False, expiry=3600) as subscriber:
        assert subscriber.session_present == has_come
        if not has_come:
            subscriber.subscribe("q", 2)
        with RawSession(home, "publisher") as publisher:
            publisher.send(PUBLISH | DUP | 4, message)
            assert publisher.packet() == (PUBREC, b"\x00\x01")
        assert subscriber.payloads(1) == ["text"]
