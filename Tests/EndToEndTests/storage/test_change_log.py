"""Acknowledged changes that are only in the change log survive crashes and full disks, and are part of backups."""

import os
import random
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from support.backups import Publisher, backup, names, restart
from support.data_files import CHANGE_LOG, applied_rows, stored_rows
from support.dunlin import ENVIRONMENT, PATIENCE, require, scaled, until
from support.durable import Flow
from support.full_disk import SmallDisk, is_failing, keep, stored
from support.outage import Consumer, expect_queued, send
from support.power import DIE_AT_CALL, DIE_AT_WAL_WRITE, Disk
from support.tiers import full_only
from support.wire import PINGREQ, PINGRESP, packet

COUNT = 20
DELIVERIES = "SELECT count(*) FROM delivery"


def start(cluster, data, environment=None):
    """Starts a node and queues `COUNT` messages for an offline session."""
    node = cluster.node(flags=["--data", str(data)], environment=environment)
    with Consumer(node, "meter", is_new=True) as consumer:
        consumer.leave()
    send(node, "parts", range(COUNT), qos=1)
    return node


def assert_unapplied(data):
    assert applied_rows(Path(data), DELIVERIES) == [(0,)], "the messages should be only in the change log"


def acknowledge(consumer, count):
    for _ in range(count):
        consumer.acknowledge(consumer.message(*consumer.packet()))


@pytest.mark.parametrize("failure", ["kill", "power"])
def test_the_change_log_is_recovered_after_a_crash_and_removed_on_a_graceful_stop(cluster, tmp_path, seed, failure):
    disk = Disk(tmp_path / "power")
    data = Path(disk.data)
    node = start(cluster, data, disk.environment)
    node.kill()
    if failure == "power":
        disk.cut(seed, 0)
    assert_unapplied(data)
    send(node.start_anywhere(), "parts", range(COUNT, 2 * COUNT), qos=1)
    assert node.terminate() == 0
    assert CHANGE_LOG not in names(data)
    assert applied_rows(data, DELIVERIES) == [(2 * COUNT,)]
    expect_queued(node.start_anywhere(), "meter", [node], parts=range(2 * COUNT))


def test_change_log_recovery_stops_at_a_torn_record_and_keeps_earlier_messages(cluster, tmp_path):
    node = start(cluster, tmp_path / "data")
    send(node, "torn", range(1), qos=1)
    node.kill()
    log = tmp_path / "data" / CHANGE_LOG
    content = log.read_bytes()
    log.write_bytes(content[: content.index(b"data/torn")].ljust(len(content), b"\0"))
    expect_queued(node.start_anywhere(), "meter", [node], parts=range(COUNT))


@pytest.mark.parametrize("kept", [full_only(0), 50, full_only(100)])
def test_a_power_loss_while_a_full_log_is_applied_loses_nothing(cluster, tmp_path, seed, kept):
    disk = Disk(tmp_path / "power")
    node = start(cluster, disk.data, disk.environment)
    disk.set(DIE_AT_WAL_WRITE, random.Random(seed).randrange(100, 800))
    with Flow(node, "", clean=True) as publisher, pytest.raises(ConnectionError):
        for number in range(1000):
            publisher.publish("data/large", str(number).encode().ljust(20_000))
    node.expect_exit(-signal.SIGKILL)
    disk.cut(seed, kept)
    with Consumer(node.start_anywhere(), "meter") as consumer:
        received = consumer.collect(node)
    assert received["parts"] == list(range(COUNT))
    assert received["large"] in (list(range(number)), list(range(number + 1)))


def test_a_power_loss_during_recovery_loses_nothing(cluster, tmp_path, seed):
    disk, generator = Disk(tmp_path / "power"), random.Random(seed)
    node = start(cluster, disk.data, disk.environment)
    node.kill()
    shutil.copytree(disk.root, tmp_path / "crashed")
    environment = ENVIRONMENT | disk.environment | {"DUNLIN_CONTROL_SOCKET": "off"}
    # A start makes about this many file system calls.
    for call in generator.sample(range(1, 81), scaled(2, 80)):
        print(f"power loss at call {call}")
        disk.put(tmp_path / "crashed")
        disk.set(DIE_AT_CALL, call)
        with subprocess.Popen(node.command(), stdout=subprocess.PIPE, env=environment) as process:
            try:
                # Returns when the node is dead or ready.
                process.stdout.readline()
            finally:
                process.kill()
        disk.cut(f"{seed} {call}", generator.choice([0, 50, 100]))
        expect_queued(node.start_anywhere(), "meter", [node], parts=range(COUNT))
        node.kill()


@pytest.mark.parametrize("trigger", ["timer", "suback", "stop"])
def test_acknowledged_messages_are_deleted_while_their_subscriber_stays_connected(cluster, tmp_path, trigger):
    node = start(cluster, tmp_path / "data")
    with Consumer(node, "meter") as consumer:
        acknowledge(consumer, COUNT)
        if trigger == "timer":
            until(lambda: stored_rows(tmp_path / "data", DELIVERIES) == [(0,)], "the deletions are stored")
        elif trigger == "suback":
            consumer.subscribe("barrier", 1)
        else:
            consumer.send(packet(PINGREQ))
            consumer.answer(PINGRESP)
            assert node.terminate() == 0
        node.stop()
    expect_queued(node.start_anywhere(), "meter", [node])


def test_a_backup_under_load_includes_unapplied_changes(cluster, tmp_path):
    node = start(cluster, tmp_path / "data")
    publisher = Publisher(node, "data/load")
    publisher.start()
    until(lambda: publisher.acknowledged > COUNT, "the publisher makes progress")
    before = publisher.acknowledged
    backup(node, tmp_path / "backup")
    publisher.is_over.set()
    publisher.join(PATIENCE)
    send(node, "later", range(1), qos=1)
    assert names(tmp_path / "backup") == ["dunlin.db"]
    # A log that is left in the directory must not be replayed over a restored database.
    shutil.copy(tmp_path / "data" / CHANGE_LOG, tmp_path / "backup")
    with Consumer(restart(node, tmp_path / "backup"), "meter") as consumer:
        received = consumer.collect(node)
    assert received == {"parts": list(range(COUNT)), "load": list(range(1, len(received["load"]) + 1))}
    assert len(received["load"]) >= before


@pytest.fixture
def volume(tmp_path):
    """Large enough for a change log, which is not used when space is low."""
    require(os.geteuid() == 0, "mounts need root")
    disk = SmallDisk(tmp_path / "disk", "size=32m")
    yield disk
    disk.unmount()


@pytest.mark.parametrize("obstacle", ["full", "read-only"])
@pytest.mark.matrix(every=2)
def test_the_log_is_recovered_on_an_unwritable_volume(volume, cluster, obstacle):
    node = start(cluster, volume.data)
    assert keep(node, "kept/before") == 0
    node.kill()
    assert_unapplied(volume.data)
    if obstacle == "full":
        volume.fill()
    else:
        volume.remount("ro")
    assert stored(node.start_anywhere()) == {"kept/before"}
    if obstacle == "full":
        volume.free()
    else:
        volume.remount("rw")
    until(lambda: not is_failing(node) and keep(node, "kept/after") == 0, "storage recovers")
    node.kill()
    assert stored(node.start_anywhere()) == {"kept/before", "kept/after"}
    expect_queued(node, "meter", [node], parts=range(COUNT))


def test_unapplied_changes_survive_when_another_program_fills_the_volume(volume, cluster):
    node = start(cluster, volume.data)
    volume.fill()
    node.wait_for_log("storage is full")
    node.kill()
    volume.free()
    expect_queued(node.start_anywhere(), "meter", [node], parts=range(COUNT))
