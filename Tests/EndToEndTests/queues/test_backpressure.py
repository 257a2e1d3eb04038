"""Publishers on any node notice a subscriber that is slow or whose queue is full."""

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.directory_support import ACCEPTED, Login, add_user, log_in, secured_cluster, set_role
from support.dunlin import unique, until
from support.durable import Flow
from support.failover import cluster_with_copies
from support.node_status import status
from support.outage import Consumer, create_sessions, expect_queued, send
from support.tiers import full_only
from support.wire import PUBCOMP, PUBREL, packet, publish, u16

LIMIT = 10
QUOTA_EXCEEDED = 0x97
REJECT = ["--max-queued-messages", str(LIMIT), "--queue-full", "reject"]


@contextlib.contextmanager
def publisher(node, qos=1):
    """Yields a function that publishes a number and returns whether it was accepted."""
    with Flow(node, unique("publisher"), version=5, clean=True) as flow:

        def is_accepted(number, topic="data/parts"):
            flow.send(publish(topic, str(number).encode(), qos))
            reason = flow.packet()[1][2:3]
            if reason == bytes([QUOTA_EXCEEDED]):
                return False
            assert reason in (b"", b"\0")
            if qos == 2:
                flow.send(packet(PUBREL, u16(1)))
                assert flow.packet()[0] == PUBCOMP
            return True

        yield is_accepted


def fill(is_accepted):
    """Returns the numbers that were accepted before the first rejection."""
    count = next(number for number in range(10_000) if not is_accepted(number))
    assert count >= LIMIT
    return range(count)


@pytest.mark.parametrize(("source", "qos"), [(1, 2), full_only(1, 1), full_only(0, 1), full_only(0, 2)])
def test_publishes_for_a_full_queue_are_rejected_until_the_subscriber_drains_it(cluster, tmp_path, source, qos):
    nodes = cluster_with_copies(cluster, tmp_path, True, [None] * 2, REJECT)
    create_sessions(nodes[0], ["store"], nodes)
    with publisher(nodes[source], qos) as is_accepted:
        accepted = fill(is_accepted)
        assert is_accepted(0, "other")
        assert "a subscriber's queue is full" in nodes[source].wait_for_log("message rejected.*")[0]
        # The session migrates with more messages than its limit.
        with Consumer(nodes[1], "store") as consumer:
            assert take(consumer, len(accepted)) == list(accepted)
            until(lambda: is_accepted(-1), "the topic is accepted again")
            assert take(consumer, 1) == [-1]


def take(consumer, count, pause=0):
    numbers = []
    while len(numbers) < count:
        kind, body = consumer.packet()
        if kind == PUBREL:
            consumer.send(packet(PUBCOMP, body))
            continue
        message = consumer.message(kind, body)
        time.sleep(pause)
        consumer.acknowledge(message)
        numbers.append(int(message.payload))
    return numbers


def test_an_offline_members_full_queue_blocks_its_share_group_only_until_another_member_connects(cluster, tmp_path):
    home, other = cluster_with_copies(cluster, tmp_path, True, [None] * 2, REJECT)
    with Flow(home, "old") as old:
        old.subscribe("$share/g/data/#", 1)
    until(lambda: status(home)["broker"]["clients_disconnected"] == 1, "the member is offline")
    with publisher(other) as is_accepted, Flow(home, "new") as new:
        accepted, early = fill(is_accepted), []
        new.subscribe("$share/g/data/#", 1, lambda message: early.append(int(message.payload)))
        assert sorted(early + take(new, len(accepted) - len(early))) == list(accepted)
        until(lambda: is_accepted(-1), "the group accepts messages again")


def test_a_full_queue_does_not_block_topics_that_its_client_may_not_read(cluster, tmp_path):
    (node,) = secured_cluster(cluster, tmp_path, 1, flags=REJECT)
    set_role(node, "limited", read=["#"], deny=["secret"])
    set_role(node, "writer", write=["#"])
    for name in ("limited", "writer"):
        add_user(node, name, roles=[name])
    with Login(node, "limited", client_id="store", persistent=True) as client:
        client.subscribe("#", 1)
    with log_in(node, "writer") as writer:
        fill(lambda _: writer.publish("open") == ACCEPTED)
        assert writer.publish("secret") == ACCEPTED


@pytest.mark.full
@pytest.mark.alone
def test_a_steady_subscriber_loses_nothing_to_a_faster_publisher_on_another_node(cluster, tmp_path):
    flags = ["--max-queued-messages", "400", "--max-inflight", "10"]
    nodes = cluster_with_copies(cluster, tmp_path, True, [None] * 2, flags)
    numbers = range(2000)
    with Consumer(nodes[0], "store", is_new=True) as consumer, ThreadPoolExecutor(1) as pool:
        received = pool.submit(take, consumer, len(numbers), 0.004)
        send(nodes[1], "parts", numbers, qos=1)
        assert received.result() == list(numbers)
        consumer.leave()
    expect_queued(nodes[0], "store", nodes)
