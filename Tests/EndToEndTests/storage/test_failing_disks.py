"""A pair of which one disk fails, hangs, is slow or is small, and a node with little memory."""

import errno
import os
import resource
import shutil
import subprocess

import pytest

from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, require, until
from support.durable import Flow, Refused
from support.full_disk import SmallDisk
from support.node_status import status
from support.power import FAIL_SYNC, FAIL_WRITE, STALLED, SYNC_DELAY, Disk
from support.queues import Queues
from support.replicas import in_step, wait_for_backup
from support.tiers import full_only
from support.wire import PUBACK, publish


def start_pair(cluster, *directories, environments=(None, None), flags=()):
    first = cluster.node("first", flags=["--data", str(directories[0]), *flags], environment=environments[0])
    second = cluster.node("second", [first], ["--data", str(directories[1]), *flags], environment=environments[1])
    wait_for_backup(first, second)
    wait_for_backup(second, first)
    return first, second


def provoke_write(node):
    with Flow(node, "", clean=True) as flow:
        flow.send(publish("other", b"x", 1, retain=True, version=4))


def wait_for_adoption(node):
    node.wait_for_log("replica promoted")
    until(lambda: not status(node)["replicas"]["stand_ins"], "the sessions are adopted")


@pytest.mark.parametrize(
    "which, value, reason",
    [
        (SYNC_DELAY, STALLED, "does not respond"),
        full_only(FAIL_WRITE, errno.EROFS, "read-only"),
        full_only(FAIL_SYNC, errno.EIO, "error"),
    ],
)
def test_a_node_with_a_failing_disk_exits_and_its_partner_serves_the_queues(cluster, tmp_path, which, value, reason):
    disk = Disk(tmp_path / "power")
    failing, partner = start_pair(cluster, disk.data, tmp_path / "data", environments=(disk.environment, None))
    queues = Queues.create(failing, 3)
    queues.fill(failing, 300, 1_000)
    disk.set(which, value)
    provoke_write(failing)
    storage = until(lambda: (found := status(failing)["storage"]).get("error") and found, "the fault is noticed")
    assert storage["failing"] and reason in storage["error"]
    failing.expect_exit(1)
    assert "replace the disk" in failing.log()
    queues.expect_all(partner)


@pytest.mark.full
def test_both_nodes_keep_running_if_both_disks_fail(cluster, tmp_path):
    disks = [Disk(tmp_path / name) for name in "ab"]
    nodes = start_pair(cluster, *(disk.data for disk in disks), environments=[disk.environment for disk in disks])
    queues = Queues.create(nodes[0], 1)
    queues.fill(nodes[0], 10)
    for disk, node in zip(disks, nodes, strict=True):
        disk.set(FAIL_WRITE, errno.EIO)
        provoke_write(node)
    # A write is retried once a second, and a node steps aside after 15 s.
    until(lambda: all(status(node)["storage"]["failures"] > 20 for node in nodes), "the faults have lasted")
    assert not any(map(in_step, nodes))
    for disk in disks:
        disk.set(FAIL_WRITE, 0)
    wait_for_backup(*nodes)
    queues.expect_all(nodes[1])


def test_a_node_with_a_read_only_disk_waits_outside_the_cluster(cluster, tmp_path):
    require(os.geteuid() == 0, "mounts need root")
    disk = SmallDisk(tmp_path / "disk", "size=32m")
    try:
        node, partner = start_pair(cluster, disk.data, tmp_path / "data")
        node.terminate()
        disk.remount("ro")
        command = [BINARY, "--data", disk.data, "--bind", node.address, "--control-socket", "off"]
        command += [f"--{listener}-port=0" for listener in node.ports]
        with subprocess.Popen(command, env=ENVIRONMENT, stderr=subprocess.PIPE, text=True) as process:
            try:
                assert any("staying out of the cluster" in line for line in process.stderr)
                assert not status(partner)["links"]["peers"]
                disk.remount("rw")
                wait_for_backup(partner, node)
            finally:
                process.kill()
                process.wait(PATIENCE)
    finally:
        disk.unmount()


@pytest.mark.full
def test_a_failover_loses_no_message_if_each_disk_sync_takes_500_ms(cluster, tmp_path):
    disks = [Disk(tmp_path / name) for name in "ab"]
    for disk in disks:
        disk.set(SYNC_DELAY, 500)
    nodes = [cluster.node(flags=["--data", disks[0].data], environment=disks[0].environment)]
    queues = Queues.create(nodes[0], 1)
    nodes.append(cluster.node(join=nodes[:1], flags=["--data", disks[1].data], environment=disks[1].environment))
    until(lambda: queues.fill(nodes[0], 1) or all(map(in_step, nodes)), "the replicas are built under load")
    queues.fill(nodes[0], 100, window=10)
    assert not any("failing" in node.log() or "no in-sync replica;" in node.log() for node in nodes)
    nodes[0].kill()
    disks[1].set(SYNC_DELAY, 0)
    queues.expect_all(nodes[1])


def test_a_remounted_volume_with_old_data_does_not_replace_the_newer_replica(cluster, tmp_path):
    volume = tmp_path / "first"
    first, second = start_pair(cluster, volume, tmp_path / "second")
    # The volume counts more batches than the process that runs without it.
    earlier = Queues.create(first, 1, "earlier")
    earlier.fill(first, 100, window=1)
    first.kill()
    wait_for_adoption(second)
    volume.rename(tmp_path / "unmounted")
    first.join = [second]
    wait_for_backup(first.start_anywhere(), second)
    later = Queues.create(first, 1, "later")
    later.fill(first, 10)
    wait_for_backup(first, second)
    first.pause()
    second.kill()
    first.kill()
    shutil.rmtree(volume)
    (tmp_path / "unmounted").rename(volume)
    first.join, second.join = [], [first]
    start = first.start().log_length()
    second.start_anywhere()
    first.wait_for_log(r"its old data is set aside[\s\S]*accepting clients:", start)
    wait_for_backup(first, second)
    later.expect_all(second)
    earlier.expect_all(second)


def test_a_promotion_that_fails_for_lack_of_file_descriptors_is_retried(cluster, tmp_path):
    first, second = start_pair(cluster, tmp_path / "first", tmp_path / "second")
    queues = Queues.create(first, 2)
    queues.fill(first, 20)
    limits = resource.prlimit(second.process.pid, resource.RLIMIT_NOFILE)
    # The failed node's links free a few descriptors.
    used = len(os.listdir(f"/proc/{second.process.pid}/fd"))
    resource.prlimit(second.process.pid, resource.RLIMIT_NOFILE, (used + 2, limits[1]))
    first.kill()
    second.wait_for_log("too many open files.*cannot promote")
    resource.prlimit(second.process.pid, resource.RLIMIT_NOFILE, limits)
    wait_for_adoption(second)
    queues.expect_all(second)


@pytest.mark.full
def test_a_promotion_fits_on_a_disk_that_is_two_thirds_full(cluster, tmp_path):
    require(os.geteuid() == 0, "mounts need root")
    disk = SmallDisk(tmp_path / "disk", "size=64m")
    try:
        first, second = start_pair(cluster, tmp_path / "first", disk.data, flags=["--max-queued-bytes", "64M"])
        queues = Queues.create(first, 10)
        queues.fill(first, 33_000, 900, window=500)
        assert in_step(first)
        first.kill()
        wait_for_adoption(second)
        queues.expect_all(second)
    finally:
        cluster.stop()
        disk.unmount()


def test_the_replicas_on_a_disk_do_not_shrink_the_queue_limit_after_a_restart(cluster, tmp_path):
    require(os.geteuid() == 0, "mounts need root")
    disk = SmallDisk(tmp_path / "disk", "size=64m")
    try:
        first, second = start_pair(cluster, disk.data, tmp_path / "second")
        own, other = Queues.create(first, 1, "own"), Queues.create(second, 1, "other")
        own.fill(first, 1_650, 8_000)
        other.fill(second, 1_650, 8_000)
        assert in_step(first) and in_step(second)
        for node in (first, second):
            node.pause()
        for node in (first, second):
            node.kill()
        # Without clustering, no heartbeat reports the replica, just as in a cluster node's first second.
        alone = cluster.node(
            flags=["--data", str(disk.data), "--name", first.name], ports={"gossip": "off", "link": "off"}
        )
        own.fill(alone, 10, 8_000)
        own.expect_all(alone)
    finally:
        cluster.stop()
        disk.unmount()


def test_a_client_can_fetch_its_queue_above_the_memory_high_water_mark(cluster, tmp_path):
    flags = ["--data", str(tmp_path / "data")]
    node = cluster.node(flags=flags, ports={"gossip": "off", "link": "off"})
    queues = Queues.create(node, 1)
    queues.fill(node, 100)
    node.terminate()
    node.flags += ["--memory-mark", "16M"]
    node.start_anywhere().wait_for_log("above the high-water mark")
    with pytest.raises(Refused):
        Flow(node, "new")
    with Flow(node, queues.names[0]) as flow:
        flow.send(publish(f"q/{queues.names[0]}/end", b"", 1, version=4))
        messages = []
        while len(messages) <= 100:
            kind, body = flow.packet()
            if kind != PUBACK:
                messages.append(flow.message(kind, body))
                flow.acknowledge(messages[-1])
    assert {(message.topic, message.payload) for message in messages[:100]} == queues.acknowledged


@pytest.mark.full
def test_offline_queues_larger_than_the_memory_high_water_mark_block_no_client(cluster, tmp_path):
    node = cluster.node(flags=["--data", str(tmp_path / "data"), "--memory-mark", "128M"])
    queues = Queues.create(node, 2_500)
    queues.fill(node, 25_000, 6_000, window=500)
    Flow(node, "new").close()
    last = Queues(queues.names[-1:])
    last.acknowledged = {message for message in queues.acknowledged if f"/{last.names[0]}/" in message[0]}
    last.expect_all(node)
