"""`--write-delay` reduces disk writes without weakening acknowledgements."""

import itertools
import time

import pytest

from support.barrier import wait_until_quiet
from support.dunlin import PUBLISH, Client, RawSession, until
from support.power import WRITES, Disk
from support.replicas import PINGREQ, PINGRESP, PUBACK, TOPIC, expect_messages, keep_session, publish, wait_for_backup

DELAY_MS = 1000
PUBREC, PUBREL, PUBCOMP = 0x50, 0x62, 0x70


@pytest.fixture
def disk(tmp_path):
    return Disk(tmp_path / "card")


@pytest.fixture(params=[1, 2], ids=["1 shard", "2 shards"])
def node(request, cluster, disk):
    flags = ["--data", disk.data, "--write-delay", str(DELAY_MS), "--shards", str(request.param)]
    return cluster.node(flags=flags, environment=disk.environment)


def may_have_written(began):
    """Whether the write delay can have elapsed since `began`. Half of it leaves a margin for the broker's timer."""
    return time.monotonic() - began >= DELAY_MS / 2000


def send(publisher, count):
    """Publishes one acknowledged message, then `count` more in separate reads. Returns the PUBACKs seen for those."""
    # The subscriber's disconnect is written at once, together with any messages that have arrived by then.
    publish(publisher, 1)
    began, acknowledgements = time.monotonic(), []
    for number in range(2, count + 2):
        publisher.send(PUBLISH | 2, TOPIC + number.to_bytes(2, "big") + str(number).encode())
        publisher.send(PINGREQ, b"")
        while (reply := publisher.packet()) != (PINGRESP, b""):
            assert may_have_written(began), f"acknowledged before the write delay: {reply}"
            acknowledgements.append(reply)
    return acknowledgements


@pytest.mark.matrix(every=2)
def test_messages_delivered_within_the_delay_are_acknowledged_at_once_and_never_written(node, disk):
    with Client(node, "there", clean=False, expiry=3600) as subscriber, RawSession(node, "publisher") as publisher:
        subscriber.subscribe("kept", 1)

        def is_delivered_without_writes():
            before = disk.control[WRITES]
            for number in range(1, 51):
                publish(publisher, number)
            assert subscriber.payloads(50) == [str(number) for number in range(1, 51)]
            return disk.control[WRITES] == before

        # A message is rightly written if the subscriber stalls for the whole delay. Every batch must arrive complete.
        until(is_delivered_without_writes, "a batch is delivered without a write")


@pytest.mark.matrix(every=2)
def test_waiting_messages_share_a_write_and_are_acknowledged_after_it(node):
    keep_session(node)
    wait_until_quiet(node)
    with RawSession(node, "publisher") as publisher:
        replies = send(publisher, 5)
        replies += [publisher.packet() for _ in range(5 - len(replies))]
        assert replies == [(PUBACK, number.to_bytes(2, "big")) for number in range(2, 7)]
        node.kill()
    node.start()
    expect_messages(node, 6)


@pytest.mark.matrix(every=2)
def test_a_stop_writes_the_delayed_messages(node):
    keep_session(node)
    wait_until_quiet(node)
    with RawSession(node, "publisher") as publisher:
        send(publisher, 3)
    node.terminate()
    node.start()
    expect_messages(node, 4)


@pytest.mark.matrix(every=2)
def test_a_publisher_that_waits_for_each_acknowledgement_is_acknowledged_before_the_write_delay_ends(node):
    keep_session(node)
    numbers = itertools.count(1)
    with RawSession(node, "publisher") as publisher:
        # The first message may share the write of the disconnect.
        publish(publisher, next(numbers))

        def is_written_early():
            began = time.monotonic()
            publish(publisher, next(numbers))
            return not may_have_written(began)

        # Polling would pause between the messages, unlike a publisher that is limited by its acknowledgements.
        until(lambda: any(is_written_early() for _ in range(10)), "an acknowledgement before the delay has elapsed")
        node.kill()
    expect_messages(node.start(), next(numbers) - 1)


@pytest.fixture(params=["one node", "across a link"])
def ends(request, cluster, tmp_path):
    """The nodes of the publisher and of the subscriber."""

    def start(name, *join):
        return cluster.node(name, join, ["--data", str(tmp_path / name), "--write-delay", str(DELAY_MS)])

    first = start("first")
    if request.param == "one node":
        return first, first
    second = start("second", first)
    wait_for_backup(first, second)
    wait_for_backup(second, first)
    return first, second


def expect_early(node, exchange):
    """Waits for consecutive exchanges that end before the delay, because a single one may share an unrelated write."""

    def is_early(number):
        # A new connection has not been recognized as a waiting publisher, and may be on either shard.
        with RawSession(node, f"publisher{number}") as publisher:
            publisher.subscribe("unused", 0)
            began = time.monotonic()
            exchange(publisher)
            return not may_have_written(began)

    until(lambda: all(map(is_early, range(4))), "exchanges end before the delay has elapsed")


def test_a_publisher_near_the_end_of_a_small_window_is_not_delayed(ends):
    keep_session(ends[1])

    def exchange(publisher):
        for number in range(1, 7):
            publisher.send(PUBLISH | 2, TOPIC + bytes([0, number]))
        assert [publisher.packet() for _ in range(6)] == [(PUBACK, bytes([0, number])) for number in range(1, 7)]

    expect_early(ends[0], exchange)


def test_no_step_of_a_qos_2_exchange_is_delayed(ends):
    with RawSession(ends[1], "subscriber") as subscriber:
        subscriber.subscribe("kept", 2)

        def exchange(publisher):
            publisher.send(PUBLISH | 4, TOPIC + b"\0\1")
            assert publisher.packet() == (PUBREC, b"\0\1")
            publisher.send(PUBREL, b"\0\1")
            assert publisher.packet() == (PUBCOMP, b"\0\1")
            packet_id = subscriber.packet()[1][-2:]
            subscriber.send(PUBREC, packet_id)
            assert subscriber.packet() == (PUBREL, packet_id)
            subscriber.send(PUBCOMP, packet_id)

        expect_early(ends[0], exchange)
