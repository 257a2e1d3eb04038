"""A node whose volume is full still commits deletions, and accepts messages again without intervention."""

from __future__ import annotations

import contextlib
import os
import sqlite3
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from support.disk_reserve import FULL, RECOVERED, fill, send
from support.dunlin import Client, Node, require, settle, until
from support.durable import Flow
from support.full_disk import SmallDisk, is_failing, keep
from support.wire import DISCONNECT, PUBACK, Raw, packet, properties, publish, u16, u32

if TYPE_CHECKING:
    from support.cluster import Cluster


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[SmallDisk]:
    require(os.geteuid() == 0, "mounts need root")
    volume = SmallDisk(tmp_path / "disk")
    yield volume
    volume.unmount()


def start(cluster: Cluster, disk: SmallDisk, *flags: str) -> Node:
    """Starts a node with an offline subscriber."""
    # With the default limits, a queue cannot fill the disk.
    own = ["--shards", "2", "--refusal-delay", "0", "--max-queued-bytes", "64M"]
    node = cluster.node(flags=["--data", disk.data, *own, *flags])
    with Flow(node, "reader") as reader:
        reader.subscribe("queue/#", 2)
    return node


def drain(node: Node, expected: list[str]) -> None:
    """Asserts that these messages arrive once and in order. Refused messages may arrive as well."""
    with Flow(node, "reader") as reader:
        topics = [message.topic for message in reader.messages_until(expected[-1])]
        wanted = set(expected)
        assert [topic for topic in topics if topic in wanted] == expected[:-1]
        # Each SUBACK follows a commit. The second one also covers the last PUBCOMP.
        reader.subscribe("queue/#", 2)
        reader.subscribe("queue/#", 2)


def drain_refused(node: Node) -> None:
    """Reads until storage recovers. Messages that were queued but refused can fill the volume by themselves."""
    with Flow(node, "reader") as reader:

        def has_recovered() -> bool:
            # Acknowledges the messages that arrive before the SUBACK.
            reader.subscribe("queue/#", 2)
            return RECOVERED in node.log()

        until(has_recovered, "storage has free space again")


def expect_recovery(node: Node) -> None:
    until(lambda: not is_failing(node), "storage recovers")
    assert keep(node, "after") == 0
    assert "storage write failed" not in node.log()


def expect_no_redelivery(node: Node, delivered: list[str]) -> None:
    node.kill()
    node.start_anywhere()
    with Flow(node, "reader") as reader:
        with Client(node) as publisher:
            publisher.publish("queue/end", "", 1)
        assert not {message.topic for message in reader.messages_until("queue/end")} & set(delivered)


@pytest.mark.parametrize(
    "volume, size, qos, window",
    [
        ("4m", 20_000, 1, 1),
        ("4m", 20_000, 2, 50),
        ("12m", 1_000_000, 1, 20),
        pytest.param("4m", 10, 1, 500, marks=pytest.mark.full),
        pytest.param("64m", 3000, 1, 500, marks=pytest.mark.full),
    ],
)
@pytest.mark.matrix(every=3)
def test_draining_a_queue_frees_the_volume(
    cluster: Cluster, disk: SmallDisk, volume: str, size: int, qos: int, window: int
) -> None:
    disk.remount(f"size={volume}")
    node = start(cluster, disk)
    queued = fill(node, size, qos, window)
    drain(node, queued)
    drain_refused(node)
    expect_recovery(node)
    expect_no_redelivery(node, queued)


@pytest.mark.parametrize("state", ["running", "stopped", "killed"])
@pytest.mark.matrix(every=3)
def test_a_queue_drains_after_another_program_fills_the_volume(cluster: Cluster, disk: SmallDisk, state: str) -> None:
    node = start(cluster, disk)
    queued = fill(node, qos=2)
    assert is_failing(node)
    if state == "stopped":
        assert node.terminate() == 0
    elif state == "killed":
        node.kill()
    disk.fill()
    if state != "running":
        node.start_anywhere()
    drain(node, queued)
    expect_recovery(node)
    expect_no_redelivery(node, queued)


@pytest.mark.parametrize("cause", ["clean_start", "expiry"])
@pytest.mark.matrix(every=2)
def test_ending_a_session_frees_the_volume(cluster: Cluster, disk: SmallDisk, cause: str) -> None:
    node = start(cluster, disk)
    fill(node, size=1500, window=20)
    disk.fill()
    with Flow(node, "reader", version=5, clean=cause == "clean_start") as reader:
        reader.send(packet(DISCONNECT, b"\x00" + properties(b"\x11" + u32(1))))
        assert reader.is_at_end()
    expect_recovery(node)


def test_deleting_retained_messages_frees_the_volume(cluster: Cluster, disk: SmallDisk) -> None:
    node = start(cluster, disk)
    topics = fill(node, size=1500, window=10, retain=True)
    with Raw(node.mqtt) as client:
        client.connect("cleaner")
        assert send(client, topics, 0, retain=True) == topics
    expect_recovery(node)


@pytest.mark.parametrize("qos", [1, 2])
def test_a_refused_mqtt_3_message_is_not_acknowledged(cluster: Cluster, disk: SmallDisk, qos: int) -> None:
    node = start(cluster, disk)
    queued = fill(node)
    with Flow(node, "old") as publisher:
        publisher.send(publish("queue/old", bytes(100_000), qos, 1, version=4))
        publisher.send(publish("unstored", b"", 1, 2, version=4))
        assert publisher.packet() == (PUBACK, u16(2))
    drain(node, queued)
    expect_recovery(node)
    with Flow(node, "old") as publisher:
        publisher.publish("queue/old", bytes(100_000), qos)
    drain(node, ["queue/old"])


@pytest.mark.parametrize(
    "replicas, migrates",
    [("0", False), pytest.param("1", False, marks=pytest.mark.full), pytest.param("0", True, marks=pytest.mark.full)],
)
def test_messages_from_a_peer_wait_for_space(
    cluster: Cluster, disk: SmallDisk, tmp_path: Path, replicas: str, migrates: bool
) -> None:
    node = start(cluster, disk, "--replicas", replicas)
    peer = cluster.node(join=[node], flags=["--data", str(tmp_path / "peer"), "--replicas", replicas])
    with Client(node) as witness:
        witness.subscribe("live", 0)
        settle(witness, "live", [peer])
        topics = [f"queue/{number}" for number in range(100)]
        with Raw(peer.mqtt) as publisher:
            publisher.connect("publisher")
            assert send(publisher, topics, 80_000, qos=2) == topics
        node.wait_for_log(FULL)
        # The link still carries messages that need no storage.
        settle(witness, "live", [peer])
    drain(peer if migrates else node, topics)
    expect_recovery(node)


def test_the_wal_shrinks_after_a_long_reader(cluster: Cluster, disk: SmallDisk) -> None:
    node = start(cluster, disk)
    wal = Path(disk.data) / "dunlin.db-wal"
    with contextlib.closing(sqlite3.connect(f"file:{disk.data}/dunlin.db?mode=ro", uri=True)) as database:
        database.execute("BEGIN")
        database.execute("SELECT * FROM setting").fetchall()
        queued = fill(node)
        assert wal.stat().st_size > 1 << 20
    until(lambda: wal.stat().st_size <= 128 << 10, "the WAL is truncated")
    expect_recovery(node)
    drain(node, queued)
