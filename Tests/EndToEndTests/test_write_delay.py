"""With `--write-delay` the disk is written to less often, and an acknowledgement means what it meant."""

import pytest

from dunlin import PUBLISH, Client, RawSession
from power import WRITES, Disk
from test_replicas import PINGREQ, PINGRESP, PUBACK, TOPIC, expect_messages, keep_session, publish


@pytest.fixture
def disk(tmp_path):
    return Disk(tmp_path / "card")


@pytest.fixture(params=[1, 2], ids=["1 shard", "2 shards"])
def node(request, cluster, disk):
    flags = ["--data", disk.data, "--write-delay", "1000", "--shards", str(request.param)]
    return cluster.node(flags=flags, environment=disk.environment)


def send(publisher, count):
    """The first message is acknowledged. Then so many more, each in a read of its own, which are not yet."""
    # The subscriber's disconnect is written at once, and takes the messages with it that are there by then.
    publish(publisher, 1)
    for number in range(2, count + 2):
        publisher.send(PUBLISH | 2, TOPIC + number.to_bytes(2, "big") + str(number).encode())
        publisher.send(PINGREQ, b"")
        assert publisher.packet() == (PINGRESP, b"")


def test_what_is_delivered_meanwhile_is_acknowledged_at_once_and_never_written(node, disk):
    with Client(node, "there", clean=False, expiry=3600) as subscriber, RawSession(node, "publisher") as publisher:
        subscriber.subscribe("kept", 1)
        before = disk.control[WRITES]
        for number in range(1, 201):
            publish(publisher, number)
        assert subscriber.payloads(200) == [str(number) for number in range(1, 201)]
        assert disk.control[WRITES] == before


def test_waiting_messages_share_a_write_and_are_acknowledged_after_it(node):
    keep_session(node)
    with RawSession(node, "publisher") as publisher:
        send(publisher, 10)
        for number in range(2, 12):
            assert publisher.packet() == (PUBACK, number.to_bytes(2, "big"))
        node.kill()
    node.start()
    expect_messages(node, 11)


def test_a_stop_writes_what_waits(node):
    keep_session(node)
    with RawSession(node, "publisher") as publisher:
        send(publisher, 3)
    node.terminate()
    node.start()
    expect_messages(node, 4)
