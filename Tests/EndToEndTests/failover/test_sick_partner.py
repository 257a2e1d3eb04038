"""A standby that is running but unhealthy does no more harm than a dead one."""

import contextlib
import errno
import os

import pytest

from support.dunlin import Client, require, until
from support.failover import wait_for_copies
from support.full_disk import SmallDisk
from support.node_status import status
from support.outage import create_sessions, expect_queued, send
from support.outbox import outbox, start
from support.power import FAIL_SYNC, FAIL_WRITE, Disk
from support.replicas import in_step, wait_for_replica_writes
from support.sensor import Sensor
from support.tiers import full_only


def test_publishers_are_still_acknowledged_when_the_standbys_disk_is_full(cluster, tmp_path):
    require(os.geteuid() == 0, "mounts need root")
    with contextlib.ExitStack() as stack:
        disk = SmallDisk(tmp_path / "disk", "size=64m")
        stack.callback(disk.unmount)
        active, standby = nodes = start(cluster, [tmp_path / "data", disk.data])
        create_sessions(standby, ["archive"], nodes)
        until(lambda: disk.fill() or status(standby)["storage"]["failing"], "the disk is full")
        # The snapshots exceed the link's capacity, and need 40 windows that would each take a timeout.
        camera = stack.enter_context(Sensor(active, "camera", size=100_000, retain=True))
        sensor = stack.enter_context(Sensor(active, "data/flow", retain=True))
        for _ in range(2):
            last = camera.publish(400)[-1]
            sensor.publish(400)
            until(lambda: disk.fill() or not (camera.unanswered or sensor.unanswered), "all messages are answered")
        assert active.log().count("acknowledgement timed out") == 1
        assert outbox(active)[standby.name] < 800 + 500, "snapshots without subscribers must not fill the outbox"
        disk.free()
        expect_queued(standby, "archive", nodes, flow=range(800))
        with Client(standby) as panel:
            panel.subscribe("camera", 1)
            while int(panel.receive().payload) != last:
                pass


@pytest.mark.parametrize(
    ("which", "error", "recovers"),
    [
        (FAIL_WRITE, errno.EIO, False),
        (FAIL_WRITE, errno.EIO, True),
        full_only(FAIL_WRITE, errno.EROFS, False),
        full_only(FAIL_WRITE, errno.ENOSPC, False),
        full_only(FAIL_SYNC, errno.EIO, False),
    ],
)
def test_a_replica_survives_disk_errors_on_its_node(cluster, tmp_path, which, error, recovers):
    disk = Disk(tmp_path / "power")
    active = cluster.node(flags=["--data", str(tmp_path / "data")])
    standby = cluster.node(join=[active], flags=["--data", disk.data], environment=disk.environment)
    wait_for_copies(cluster.nodes)
    create_sessions(active, ["archive"], cluster.nodes)
    send(active, "old", range(100))
    wait_for_replica_writes(active, standby)
    alone = status(active)["replicas"]["alone_seconds"]
    disk.set(which, error)
    create_sessions(active, ["other"], [active])
    until(lambda: status(active)["replicas"]["alone_seconds"] > alone + 4, "rebuilding has failed too")
    if not recovers:
        active.pause()
    disk.set(which, 0)
    if recovers:
        until(lambda: in_step(active), "replication resumes")
        until(lambda: len(list(disk.root.glob("data/copies/*/*"))) == 1, "only the new replica is left")
    active.kill()
    expect_queued(standby, "archive", [standby], old=range(100))
