"""Whatever makes a node refuse or delay messages, ordinary clients resume by themselves when it ends."""

import contextlib
import errno
import os
import signal
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import pytest

from support.dunlin import Client, require, until
from support.durable import Flow
from support.failover import wait_for_copies
from support.full_disk import SmallDisk
from support.node_status import status, wait_for_routes
from support.outage import Consumer, create_sessions, send
from support.power import FAIL_SYNC, FAIL_WRITE, STALLED, SYNC_DELAY, Disk
from support.replicas import in_step
from support.sensor import Sensor
from support.tiers import full_only
from support.wire import PUBACK, PUBCOMP, PUBREL, packet, publish

# More than Paho has in flight.
READINGS = 30
QUEUE_LIMIT = ["--queue-full", "reject", "--max-queued-messages", "400"]


class Site:
    """The sensors' node, perhaps a partner, and the offline session "archive"."""

    def __init__(self, cluster, directory, stack, reason):
        self.received = defaultdict(list)
        self.disks = []
        for number in range(reason.nodes):
            if reason.fault in (full_disk, full_partner):
                require(os.geteuid() == 0, "mounts need root")
                disk, environment = SmallDisk(directory / f"disk{number}", "size=32m"), None
                stack.callback(disk.unmount)
            else:
                disk = Disk(directory / f"disk{number}")
                environment = disk.environment
            self.disks.append(disk)
            cluster.node(join=cluster.nodes[:1], flags=["--data", disk.data, *reason.flags], environment=environment)
        self.nodes = cluster.nodes
        self.node, self.partner, self.home = self.nodes[0], self.nodes[-1], self.nodes[-1 if reason.is_remote else 0]
        if reason.nodes > 1:
            wait_for_copies(self.nodes)
        create_sessions(self.home, ["archive"], self.nodes)

    def drain(self):
        with Consumer(self.home, "archive") as archive:
            for stream, numbers in archive.collect(*self.nodes).items():
                self.received[stream] += numbers
            archive.leave()


def disk_fault(which, value):
    def fault(site):
        site.disks[0].set(which, value)
        yield lambda: value == STALLED or status(site.node)["storage"]["failures"] > 1
        site.disks[0].set(which, 0)

    return fault


def full_disk(site, index=0):
    node, disk = site.nodes[index], site.disks[index]
    # A node reserves some space, and frees more by deleting its replicas.
    until(lambda: disk.fill() or status(node)["storage"]["failing"], "the disk is full")
    yield lambda: True
    disk.free()
    until(lambda: not status(node)["storage"]["failing"], "the disk has space")


def full_partner(site):
    yield from full_disk(site, 1)


def full_queue(site):
    with Flow(site.node, "filler", version=5, clean=True) as filler:

        def is_refused():
            filler.send(b"".join(publish("data/filler", b"0", 1, number + 1) for number in range(100)))
            return [filler.packet() for _ in range(100)][-1][1][2:3] == b"\x97"

        until(is_refused, "the queue is full")
        yield lambda: True
        # The archive's own marker waits for the queue too.
        site.drain()


def dead_partner(site):
    site.partner.kill()
    until(lambda: not in_step(site.node), "the node has no replica")
    alone = status(site.node)["replicas"]["alone_seconds"]
    yield lambda: status(site.node)["replicas"]["alone_seconds"] > alone + 2
    site.partner.start()
    wait_for_copies(site.nodes)


def frozen_partner(site):
    site.partner.pause()
    yield lambda: not in_step(site.node)
    site.partner.process.send_signal(signal.SIGCONT)
    wait_for_copies(site.nodes)
    wait_for_routes(*site.nodes)


def full_retained_store(site):
    with Client(site.node) as client:
        client.publish("large", "x" * 29_000, 1, retain=True)
        yield lambda: True
        client.publish("large", "", 1, retain=True)


def slow_subscriber(site):
    with Flow(site.node, "slow", clean=True) as slow:
        slow.subscribe("data/#", 1)
        send(site.node, "filler", range(260), qos=1)
        yield lambda: True


def rate_limit(site):
    yield lambda: "rate limit reached" in site.node.log()


@dataclass
class Reason:
    # A generator that begins the fault, yields whether it has had its effect, and clears it.
    fault: Callable
    flags: Sequence[str] = ()
    nodes: int = 1
    is_remote: bool = False
    # MQTT 5 publishers are refused at once.
    refuses: bool = False
    retain: bool = False


REASONS = {
    "write errors": Reason(disk_fault(FAIL_WRITE, errno.EIO)),
    "sync errors": Reason(disk_fault(FAIL_SYNC, errno.EIO), nodes=2),
    "read-only disk": Reason(disk_fault(FAIL_WRITE, errno.EROFS)),
    "hung disk": Reason(disk_fault(SYNC_DELAY, STALLED)),
    "full disk": Reason(full_disk),
    "full partner": Reason(full_partner, nodes=2, is_remote=True),
    "frozen partner": Reason(frozen_partner, nodes=2, is_remote=True),
    "full queue": Reason(full_queue, QUEUE_LIMIT, refuses=True),
    "full remote queue": Reason(full_queue, QUEUE_LIMIT, nodes=2, is_remote=True, refuses=True),
    "no replica, reject": Reason(dead_partner, ["--without-replica", "reject"], nodes=2, refuses=True),
    "no replica, wait": Reason(dead_partner, ["--without-replica", "wait"], nodes=2),
    "full retained store": Reason(full_retained_store, ["--max-retained-bytes", "30000"], refuses=True, retain=True),
    "slow subscriber": Reason(slow_subscriber, ["--max-queued-messages", "1000", "--max-inflight", "10"]),
    "rate limit": Reason(rate_limit, ["--client-message-rate", "20"]),
}
CASES = [(name, False) for name in REASONS] + [("full disk", True)]
CASES += [full_only(name, True) for name in ("write errors", "full queue", "no replica, reject")]


@pytest.mark.parametrize(("name", "lasts"), CASES)
def test_publishers_resume_when_the_node_stops_refusing_or_delaying_messages(cluster, tmp_path, name, lasts):
    reason = REASONS[name]
    with contextlib.ExitStack() as stack:
        site = Site(cluster, tmp_path, stack, reason)
        sensors = {
            f"v{version}q{qos}": Sensor(site.node, f"data/v{version}q{qos}", version, qos, 4000, reason.retain)
            for version in (4, 5)
            for qos in (1, 2)
        }
        for sensor in sensors.values():
            stack.enter_context(sensor)
        with contextlib.contextmanager(reason.fault)(site) as has_effect:
            before = status(site.node)["broker"]["publishes_received"]
            for sensor in sensors.values():
                sensor.publish(READINGS)
            until(lambda: status(site.node)["broker"]["publishes_received"] >= before + 80, "the windows are full")
            until(has_effect, "the fault has had its effect")
            if lasts:
                until(
                    lambda: all(s.connections > 1 or not s.unanswered for s in sensors.values()), "all have an answer"
                )
            if lasts or reason.refuses:
                until(lambda: sensors["v5q1"].refused, "an MQTT 5 message is refused")
        for sensor in sensors.values():
            sensor.flush()
            later = sensor.publish(READINGS)
            sensor.flush()
            assert sensor.refused.isdisjoint(later)
            assert sensor.connections == (2 if (lasts or reason.retain) and sensor.version == 4 else 1)

        def missing():
            site.drain()
            for stream, sensor in sensors.items():
                first = READINGS if sensor.version == 5 and (lasts or reason.refuses) else 0
                yield from set(range(first, 2 * READINGS)) - set(site.received[stream])

        until(lambda: not list(missing()), "every reading arrives")
        if not lasts and reason.fault is not frozen_partner:
            assert all(site.received[stream] == sorted(set(site.received[stream])) for stream in sensors)


def test_a_publisher_whose_delayed_messages_exceed_its_buffer_sends_them_again_in_order(cluster, tmp_path):
    with contextlib.ExitStack() as stack:
        site = Site(cluster, tmp_path, stack, REASONS["full queue"])
        camera = stack.enter_context(Sensor(site.node, "data/camera", size=200_000))
        with contextlib.contextmanager(full_queue)(site):
            before = status(site.node)["broker"]["publishes_received"]
            numbers = camera.publish(READINGS)
            until(lambda: status(site.node)["broker"]["publishes_received"] >= before + 20, "the window is full")
        camera.flush()
        site.drain()
        assert (site.received["camera"], camera.connections) == (list(numbers), 2)


def test_a_client_drains_its_queue_while_its_own_message_waits_for_the_space(cluster, tmp_path):
    with contextlib.ExitStack() as stack:
        site = Site(cluster, tmp_path, stack, REASONS["full disk"])
        send(site.node, "old", range(100), size=50_000)
        with contextlib.contextmanager(full_disk)(site), Flow(site.node, "archive", 5, receive_maximum=5) as archive:
            archive.send(publish("result", bytes(100_000), 1, retain=True))
            while (received := archive.packet())[0] != PUBACK:
                if received[0] == PUBREL:
                    archive.send(packet(PUBCOMP, received[1]))
                else:
                    archive.acknowledge(archive.message(*received))
            assert received[1] == b"\0\1"
