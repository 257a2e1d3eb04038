"""A node starts on an unwritable disk. It serves all stored data, and acknowledges nothing that it cannot store."""

import subprocess

import pytest

import support.full_disk
from support.dunlin import ENVIRONMENT, PATIENCE, Client, Node, until
from support.full_disk import QUOTA_EXCEEDED, SmallDisk, is_failing, keep, stored
from support.tiers import full_only
from support.wire import PUBLISH, SUBACK, Raw, subscribe, u16, u32

small_disk = support.full_disk.small_disk

FAILS = r"storage write failed"
WORKS = r"storage writes recovered"


@pytest.mark.parametrize("full", [SmallDisk.fill, SmallDisk.take_files], ids=["blocks", "files"])
@pytest.mark.parametrize("end", ["killed", full_only("stopped")])
def test_a_node_starts_on_a_full_disk_with_all_stored_data(small_disk, cluster, end, full):
    node = cluster.node("n", flags=["--data", small_disk.data, "--refusal-delay", "0"])
    with Raw(node.mqtt) as away:
        away.connect("away", flags=0, props=b"\x11" + u32(3600))
        away.send(subscribe("queue", options=1))
        assert away.packet() == (SUBACK, u16(1) + b"\x00\x01")
    assert keep(node, "kept/before") == 0
    with Client(node) as publisher:
        publisher.publish("queue", "waits", 1)
    if end == "killed":
        node.kill()
    else:
        assert node.terminate() == 0
    full(small_disk)
    begin = node.log_length()
    node.start_anywhere()
    assert stored(node) == {"kept/before"}
    with Raw(node.mqtt) as away:
        assert away.connect("away", flags=0, props=b"\x11" + u32(3600))[0] == 1
        first, body = away.packet()
        assert first & 0xF0 == PUBLISH and body.endswith(b"waits")
    taken = set()
    if end == "stopped" or full is SmallDisk.fill:
        # The log of a killed node still has some allocated space.
        while keep(node, topic := f"kept/{len(taken)}") != QUOTA_EXCEEDED:
            taken.add(topic)
            assert len(taken) < 1000
        node.wait_for_log("storage is full" if full is SmallDisk.fill else FAILS, begin)
        assert is_failing(node)
    small_disk.free()
    until(lambda: not is_failing(node), "storage recovers")
    assert keep(node, "kept/after") == 0
    assert not is_failing(node)
    node.kill()
    node.start_anywhere()
    assert stored(node) >= {"kept/before", "kept/after"} | taken
    assert "corrupt" not in node.log()


def test_a_node_starts_on_a_disk_that_has_become_read_only(small_disk, cluster):
    node = cluster.node("n", flags=["--data", small_disk.data, "--refusal-delay", "0"])
    assert keep(node, "kept/before") == 0
    node.kill()
    small_disk.remount("ro")
    begin = node.log_length()
    node.start_anywhere()
    assert stored(node) == {"kept/before"}
    assert keep(node, "kept/refused") == QUOTA_EXCEEDED
    node.wait_for_log(f"{FAILS}.*read-only", begin)
    small_disk.remount("rw")
    node.wait_for_log(WORKS, begin)
    assert keep(node, "kept/after") == 0


def test_the_first_start_on_a_full_disk_reports_the_cause(small_disk, cluster, tmp_path):
    small_disk.fill()
    flags = ["--data", small_disk.data, "--refusal-delay", "0"]
    command = Node(tmp_path, "n", flags=flags).command()
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, env=ENVIRONMENT)
    assert (done.returncode, done.stdout) == (1, "")
    assert "the file system is full" in done.stderr and "free up disk space" in done.stderr
    small_disk.free()
    assert keep(cluster.node("n", flags=flags), "kept/first") == 0
