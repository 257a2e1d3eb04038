"""`node backup` copies a running node's data, from which another node can start."""

import contextlib
import random
import sqlite3
import stat
import subprocess

import pytest

from support.backups import Publisher, backup, names, restart
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, Client, until
from support.durable import Flow
from support.members import command
from support.storage import retained, small_disk  # noqa: F401
from support.wire import PUBCOMP, PUBREC, PUBREL, packet, publish, u16


def refusal(*arguments, **options):
    done = command("backup", *map(str, arguments), **options)
    assert (done.returncode, done.stdout) == (1, "")
    assert done.stderr.startswith("Error: ")
    return done.stderr


@pytest.fixture
def node(cluster, tmp_path):
    return cluster.node("n", flags=["--data", str(tmp_path / "data")])


def test_a_node_starts_from_a_backup_taken_under_load(node, tmp_path):
    copy = tmp_path / "copy"
    with Flow(node, "away") as flow:
        flow.subscribe("load", 1)
    with Client(node) as client:
        client.publish("kept", "value", qos=1, retain=True)
        # Enough data that the backup needs several steps.
        for index in range(50):
            client.publish(f"large/{index}", random.Random(index).randbytes(500_000), qos=1, retain=True)
    publisher = Publisher(node, "load")
    publisher.start()
    until(lambda: publisher.acknowledged > 20, "messages come")
    before = publisher.acknowledged
    made = backup(node, copy)
    after = publisher.acknowledged
    until(lambda: publisher.acknowledged > after, "the node goes on")
    publisher.is_over.set()
    publisher.join(PATIENCE)
    assert (made["node"], made["path"]) == ("n", str(copy))
    assert made["bytes"] > 25_000_000
    assert names(copy) == ["dunlin.db"]
    assert stat.S_IMODE(copy.stat().st_mode) == 0o700
    assert stat.S_IMODE((copy / "dunlin.db").stat().st_mode) == 0o600
    restart(node, copy)
    assert "corrupt" not in node.log()
    with Flow(node, "away") as flow:
        assert flow.session_present
        with Client(node) as client:
            client.publish("load", "end", qos=1)
        numbers = []
        while (message := flow.message(*flow.packet())).payload != b"end":
            flow.acknowledge(message)
            numbers.append(int(message.payload))
    # The backup has everything that was acknowledged before it began, without gaps.
    assert numbers == list(range(1, len(numbers) + 1))
    assert len(numbers) >= before
    assert retained(node, "kept", 1) == {"kept": "value"}


def test_a_backup_includes_the_other_files_of_the_data_directory(node, tmp_path):
    (tmp_path / "data" / "keys").write_text("secret\n")
    backup(node, tmp_path / "copy")
    assert names(tmp_path / "copy") == ["dunlin.db", "keys"]
    assert (tmp_path / "copy" / "keys").read_text() == "secret\n"


def test_a_relative_path_is_resolved_in_the_commands_working_directory(node, tmp_path):
    here = tmp_path / "here"
    here.mkdir()
    done = subprocess.run(
        [BINARY, "backup", "monday/"],
        capture_output=True,
        text=True,
        timeout=PATIENCE,
        cwd=here,
        env=ENVIRONMENT | {"DUNLIN_CONTROL_SOCKET": f"{node.control}/"},
    )
    assert (done.returncode, done.stderr) == (0, "")
    first, second, *_ = done.stdout.splitlines()
    assert first.startswith(f"Backed up n to {here}/monday (")
    assert second.endswith("empty data directory.")
    assert names(here) == ["monday"]


def test_a_stopped_node_is_backed_up_with_the_data_flag(node, tmp_path):
    with Client(node) as client:
        client.publish("kept", "value", qos=1, retain=True)
    node.kill()
    data = tmp_path / "data"
    assert "--data DIR" in refusal(tmp_path / "copy", folder=node.control)
    done = command("backup", str(tmp_path / "copy"), "--data", str(data))
    assert done.returncode == 0, done.stderr
    restart(node, tmp_path / "copy")
    assert retained(node, "kept", 1) == {"kept": "value"}


def test_a_backup_can_omit_retained_messages_that_other_nodes_have(node, tmp_path):
    with Client(node) as client:
        client.publish("kept", "value", qos=1, retain=True)
    backup(node, tmp_path / "copy", "--without-retained")
    restart(node, tmp_path / "copy")
    assert retained(node, "kept", 0) == {}


def test_a_restore_publishes_no_wills_of_clients_that_were_connected(node, tmp_path):
    with Client(node, "watcher", clean=False, expiry=1000) as watcher:
        watcher.subscribe("state/#", 1)
    with Client(node, will={"topic": "state/press", "payload": "gone", "qos": 1}):
        backup(node, tmp_path / "copy")
        restart(node, tmp_path / "copy")
    with Client(node, "watcher", clean=False, expiry=1000) as watcher:
        assert watcher.session_present
        watcher.publish("state/end", "end", qos=1)
        assert watcher.payloads(1) == ["end"]


def test_a_packet_identifier_in_use_during_the_backup_loses_no_message_after_a_restore(node, tmp_path):
    with Client(node, "watcher", clean=False, expiry=1000) as watcher:
        watcher.subscribe("t", 1)
    with Flow(node, "press") as flow:
        flow.send(publish("t", b"then", 2, 1, version=4))
        flow.answer(PUBREC)
        backup(node, tmp_path / "copy")
        flow.send(packet(PUBREL, u16(1)))
        flow.answer(PUBCOMP)
    restart(node, tmp_path / "copy")
    with Flow(node, "press") as flow:
        flow.publish("t", b"now", 2)
    with Client(node, "watcher", clean=False, expiry=1000) as watcher:
        assert watcher.payloads(2) == ["then", "now"]


def test_an_unusable_destination_is_reported_and_left_unchanged(node, tmp_path):
    full = tmp_path / "full"
    full.mkdir()
    (full / "letter").write_text("mine")
    at = {"folder": node.control}
    assert f"{full} already exists" in refusal(full, **at)
    assert "already exists" in refusal(tmp_path / "data", **at)
    assert "is inside the data directory" in refusal(tmp_path / "data" / "copy", **at)
    assert "No such file or directory" in refusal(tmp_path / "no" / "copy", **at)
    assert names(full) == ["letter"]
    assert not [name for name in names(tmp_path) + names(tmp_path / "data") if "part" in name or "copy" in name]
    done = command("backup", "x", "--data", "y", "--node", "z")
    assert done.returncode == 64 and "--data" in done.stderr


def test_a_node_without_a_data_directory_refuses_a_backup(cluster, tmp_path):
    node = cluster.node()
    assert "has no data directory" in refusal(tmp_path / "copy", folder=node.control)
    assert not (tmp_path / "copy").exists()


def test_a_disk_that_fills_during_a_backup_is_reported_and_left_empty(node, tmp_path, small_disk):  # noqa: F811
    (tmp_path / "data" / "tokens").write_bytes(random.Random(0).randbytes(10_000_000))
    assert "No space left on device" in refusal(small_disk / "copy", folder=node.control)
    assert names(small_disk) == []


def test_insufficient_space_is_reported_before_the_disk_fills(node, small_disk):  # noqa: F811
    with Client(node) as client:
        for index in range(20):
            client.publish(f"large/{index}", random.Random(index).randbytes(500_000), qos=1, retain=True)
    assert "not enough disk space" in refusal(small_disk / "copy", folder=node.control)
    assert names(small_disk) == []


@pytest.mark.full
def test_a_killed_command_leaves_no_partial_backup_that_looks_complete(node, tmp_path):
    with Client(node) as client:
        for index in range(100):
            client.publish(f"large/{index}", random.Random(index).randbytes(500_000), qos=1, retain=True)
    place = tmp_path / "backups"
    place.mkdir()
    process = subprocess.Popen(
        [BINARY, "backup", str(place / "copy"), "--data", str(tmp_path / "data")], env=ENVIRONMENT
    )
    until(lambda: names(place), "the copy is begun")
    process.kill()
    process.wait(PATIENCE)
    # On a fast disk, the backup may already have finished.
    if "copy" in names(place):
        with contextlib.closing(sqlite3.connect(place / "copy" / "dunlin.db")) as database:
            assert database.execute("SELECT count(*) FROM retained").fetchone() == (100,)
    backup(node, place / "again")
    assert "again" in names(place)


@pytest.mark.full
def test_two_simultaneous_backups_are_both_complete(node, tmp_path):
    with Client(node) as client:
        client.publish("kept", "value", qos=1, retain=True)
    flags = ["--node", node.name]
    environment = ENVIRONMENT | {"DUNLIN_CONTROL_SOCKET": f"{node.control}/"}
    processes = [
        subprocess.Popen([BINARY, "backup", str(tmp_path / name), *flags], env=environment, stdout=subprocess.DEVNULL)
        for name in ("first", "second")
    ]
    assert [process.wait(PATIENCE) for process in processes] == [0, 0]
    for name in ("first", "second"):
        restart(node, tmp_path / name)
        assert retained(node, "kept", 1) == {"kept": "value"}
