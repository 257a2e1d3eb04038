"""A data directory that was copied while a node used it."""

import shutil

import pytest

from support.dunlin import Client

MISSING = "without its write-ahead log"


@pytest.fixture
def used(cluster, tmp_path):
    """The data directory of a running node."""
    node = cluster.node(flags=["--data", str(tmp_path / "data")])
    with Client(node) as client:
        client.publish("kept", "x", 1, retain=True)
    return tmp_path / "data"


def start_with_copy(cluster, tmp_path, used, *names):
    copy = tmp_path / "copy"
    copy.mkdir()
    for name in names:
        shutil.copy(used / name, copy / name)
    return cluster.node(flags=["--data", str(copy)])


def test_a_database_without_its_write_ahead_log_is_reported_as_incomplete(cluster, tmp_path, used):
    node = start_with_copy(cluster, tmp_path, used, "dunlin.db")
    node.wait_for_log(f"warning.*missing=.*dunlin.db-wal.*{MISSING}.*node backup")


def test_a_missing_change_log_is_reported(cluster, tmp_path, used):
    node = start_with_copy(cluster, tmp_path, used, "dunlin.db", "dunlin.db-wal")
    node.wait_for_log(f"warning.*missing=.*dunlin.changes.*{MISSING}.*node backup")


def test_a_database_with_both_logs_is_complete(cluster, tmp_path, used):
    node = start_with_copy(cluster, tmp_path, used, "dunlin.db", "dunlin.db-wal", "dunlin.changes")
    with Client(node) as client:
        client.subscribe("kept", 1)
        assert client.receive().payload == b"x"
    assert MISSING not in node.log()


def test_a_killed_node_restarts_without_a_warning_about_missing_files(cluster, tmp_path, used):
    (node,) = cluster.nodes
    node.kill()
    node.start_anywhere()
    with Client(node) as client:
        client.subscribe("kept", 1)
        assert client.receive().payload == b"x"
    assert node.terminate() == 0
    node.start_anywhere()
    assert MISSING not in node.log()
