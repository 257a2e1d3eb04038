"""A message from a peer is safe once its publisher has the PUBACK, however late its subscriber acknowledges it."""

import collections
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.dunlin import PATIENCE, scaled
from support.failover import wait_for_copies
from support.node_status import wait_for_routes
from support.outage import Consumer, send
from support.power import Disk
from support.tiers import full_only

ACKNOWLEDGED = range(scaled(200, 2000))
UNACKNOWLEDGED = range(ACKNOWLEDGED.stop, ACKNOWLEDGED.stop + 10)


def acknowledge_late(consumer, count, delay):
    """Acknowledges each of `count` messages `delay` seconds after its arrival, and returns their numbers."""
    pending, numbers = collections.deque(), []
    while len(numbers) < count:
        wait = pending[0][0] - time.monotonic() if pending else PATIENCE
        if wait <= 0:
            _, message = pending.popleft()
            consumer.acknowledge(message)
            numbers.append(int(message.payload))
        elif (received := consumer.packet_within(wait))[0]:
            pending.append((time.monotonic() + delay, consumer.message(*received)))
        else:
            assert pending, f"only {len(numbers)} of {count} messages arrived"
    return numbers


# Storing is deferred for a subscriber that takes 5 ms, but not for one that takes 50 ms.
@pytest.mark.parametrize(
    ("failure", "delay_ms"),
    [
        ("power", 5),
        ("failover", 5),
        ("kill", 50),
        full_only("power", 50),
        full_only("failover", 50),
        full_only("kill", 5),
    ],
)
@pytest.mark.matrix(every=2)
def test_a_failure_of_the_subscribers_node_loses_nothing(cluster, tmp_path, seed, failure, delay_ms):
    disk, replicas = Disk(tmp_path / "power"), int(failure == "failover")
    # Deliveries are deferred only if the link and the subscriber share a shard.
    flags = ["--shards", "1", "--replicas", str(replicas), "--data"]
    source = cluster.node(flags=[*flags, str(tmp_path / "source")])
    node = cluster.node(join=[source], flags=[*flags, disk.data], environment=disk.environment)
    wait_for_copies([source, node], replicas)
    with Consumer(node, "meter", is_new=True) as consumer, ThreadPoolExecutor(1) as pool:
        wait_for_routes(source, node)
        subscriber = pool.submit(acknowledge_late, consumer, len(ACKNOWLEDGED), delay_ms / 1000)
        send(source, "parts", ACKNOWLEDGED, qos=1)
        assert subscriber.result() == list(ACKNOWLEDGED)
        send(source, "parts", UNACKNOWLEDGED, qos=1)
        node.kill()
    if failure == "power":
        disk.cut(seed, 0)
    survivor = source if failure == "failover" else node.start()
    received = []
    with Consumer(survivor, "meter") as consumer:
        while UNACKNOWLEDGED[-1] not in received:
            message = consumer.message(*consumer.packet())
            consumer.acknowledge(message)
            received.append(int(message.payload))
    # Acknowledged messages may be repeated, because their deletion is stored later.
    assert [number for number in dict.fromkeys(received) if number in UNACKNOWLEDGED] == list(UNACKNOWLEDGED)
