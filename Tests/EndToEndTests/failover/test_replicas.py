"""Replication of a node's sessions: what the primary and the replica node report, and what clients observe."""

import signal

import pytest

from support.dunlin import PUBLISH, RawSession, until
from support.members import by_name, command
from support.node_check import check
from support.node_status import routed, status, wait_for_links
from support.replicas import (
    PINGREQ,
    PINGRESP,
    PUBACK,
    TOPIC,
    expect_messages,
    in_step,
    keep_session,
    publish,
    wait_for_backup,
)
from support.system_topics import Watcher
from support.tiers import full_only

QUOTA_EXCEEDED = b"\x97"


@pytest.fixture(params=["data", full_only("memory")])
def pair(request, cluster, tmp_path):
    """Two nodes that replicate to each other, and whether they have data directories."""
    has_data = request.param == "data"

    def flags(name):
        data = ["--data", str(tmp_path / name)] if has_data else []
        return ["--replicas", "1", "--sys-interval", "1", *data]

    first = cluster.node("first", flags=flags("first"))
    second = cluster.node("second", join=[first], flags=flags("second"))
    wait_for_backup(first, second)
    wait_for_backup(second, first)
    return first, second, has_data


def test_two_nodes_replicate_to_each_other_and_report_it(pair):
    first, second, has_data = pair
    keep_session(first)

    def copy():
        copies = status(second)["replicas"]["copies"]
        return copies[0] if copies else {}

    until(lambda: copy().get("sessions") == 1, "the session is in the copy")
    assert (copy()["owner"], copy()["whole"]) == (first.name, True)
    text = command("status", "--node", first.name, folder=first.control).stdout
    assert f"\n  replicated to  {second.name} in sync\n" in text
    text = command("status", "--node", second.name, folder=second.control).stdout
    assert f"\n  replicas held  {first.name} complete, sessions 1, " in text
    # A node without a data directory replicates from an in-memory store, which it does not report as storage.
    assert ("storage" in status(first)) == has_data
    tags = by_name(second)[first.name]["tags"]
    assert (tags["replicas"], "storage" in tags) == ("1", has_data)
    with Watcher(first, "$SYS/broker/#") as watcher:
        watcher.wait("$SYS/broker/replicas/backups", "1")
        watcher.wait("$SYS/broker/replicas/copies", "1")
        until(lambda: ("$SYS/broker/storage/writes" in watcher.values()) == has_data, "only a disk has figures")
    assert check(first)["differences"] == []


def test_messages_with_only_some_of_their_replicas_are_counted(cluster):
    first = cluster.node("first", flags=["--replicas", "2"])
    second = cluster.node("second", join=[first], flags=["--replicas", "2"])
    wait_for_backup(first, second)
    keep_session(first)
    with RawSession(first, "publisher") as publisher:
        for number in range(1, 4):
            publish(publisher, number)
        cluster.node("third", join=[first], flags=["--replicas", "2"])
        until(lambda: len(in_step(first)) == 2, "both replicas are in sync")
        publish(publisher, 4)
    replicas = status(first)["replicas"]
    assert (replicas["under_replicated"], replicas["unsafe"]) == (3, 0)


def test_publishes_are_still_acknowledged_and_counted_as_unsafe_after_the_replica_node_is_killed(pair):
    first, second, _ = pair
    keep_session(first)
    with RawSession(first, "publisher") as publisher:
        for number in range(1, 11):
            publish(publisher, number)
        assert status(first)["replicas"]["unsafe"] == 0
        start = first.log_length()
        second.kill()
        # The socket's timeout limits how long each acknowledgement may take.
        publish(publisher, 11)
        until(lambda: in_step(first) == [], "the node knows that it is alone")
        publish(publisher, 12)
        until(lambda: status(first)["replicas"]["unsafe"] >= 1, "what is acknowledged alone is counted")
    first.wait_for_log("no in-sync replica;", start)
    assert "no replica is in sync" in command("status", "--node", first.name, folder=first.control).stdout
    second.start()
    wait_for_backup(first, second)
    expect_messages(first, 12)
    assert first.log(start).count("no in-sync replica;") == 1


@pytest.mark.parametrize("what", ["wait", "reject"])
def test_without_a_replica_persistent_messages_are_not_acknowledged(cluster, tmp_path, what):
    flags = ["--replicas", "1", "--without-replica", what, "--data"]
    first = cluster.node("first", flags=[*flags, str(tmp_path / "first")])
    second = cluster.node("second", join=[first], flags=[*flags, str(tmp_path / "second")])
    wait_for_backup(first, second)
    keep_session(first)
    with RawSession(first, "publisher", version=5) as publisher:

        def send(number):
            publisher.send(PUBLISH | 2, TOPIC + number.to_bytes(2, "big") + b"\x00" + str(number).encode())

        send(1)
        assert publisher.packet() == (PUBACK, b"\x00\x01")
        second.kill()
        until(lambda: in_step(first) == [], "the node knows that it is alone")
        send(2)
        if what == "reject":
            kind, body = publisher.packet()
            assert (kind, body[:3]) == (PUBACK, b"\x00\x02" + QUOTA_EXCEEDED)
        publisher.send(PINGREQ, b"")
        assert publisher.packet() == (PINGRESP, b"")
        # A message that need not be stored is acknowledged at once.
        publisher.send(PUBLISH | 2, b"\x00\x05other\x00\x03\x00x")
        if what == "reject":
            assert publisher.packet()[1][:2] == b"\x00\x03"
        second.start()
        if what == "wait":
            assert publisher.packet() == (PUBACK, b"\x00\x02")
            assert publisher.packet()[1][:2] == b"\x00\x03"
        wait_for_backup(first, second)
        send(4)
        assert publisher.packet() == (PUBACK, b"\x00\x04")
    assert status(first)["replicas"]["unsafe"] == 0
    second.kill()
    # Stopping does not wait for a replica node.
    first.stop()


@pytest.mark.full
def test_a_node_that_lacks_its_replica_serves_clients_and_every_node_reports_it(cluster):
    first = cluster.node(flags=["--replicas", "1"])
    keep_session(first)
    with RawSession(first, "publisher") as publisher:
        publish(publisher, 1)
    expect_messages(first, 1)
    # A node without replication hosts no replicas for other nodes.
    second = cluster.node(join=[first], flags=["--replicas", "0"])
    wait_for_links(first, second)
    assert "replicas" not in status(second)
    for node in (first, second):
        differences = check(node, status=1)["differences"]
        assert [(difference["kind"], difference["node"]) for difference in differences] == [("backup", first.name)]
    text = command("check", "--node", second.name, folder=second.control).stdout
    assert f"\n{first.name} has no in-sync replica; " in text


def test_a_node_with_a_data_directory_does_not_replicate_to_one_without(cluster, tmp_path):
    first = cluster.node(flags=["--replicas", "1", "--data", str(tmp_path / "data")])
    second = cluster.node(join=[first], flags=["--replicas", "1"])
    wait_for_backup(second, first)
    assert status(first)["replicas"]["backups"] == []


def test_a_node_with_a_data_directory_replicates_as_soon_as_a_second_one_joins(cluster, tmp_path):
    first = cluster.node(flags=["--data", str(tmp_path / "first")])
    keep_session(first)
    with RawSession(first, "publisher") as publisher:
        publish(publisher, 1)
    assert "replicas" not in status(first)
    assert check(first)["differences"] == []
    assert not (tmp_path / "first" / "copies").exists()
    second = cluster.node(join=[first], flags=["--data", str(tmp_path / "second")])
    wait_for_backup(first, second)
    first.kill()
    expect_messages(second, 1)
    # The node has stored nothing since replication began, but still knows that its replica was complete.
    first.start()
    first.wait_for_log("another node has taken over sessions stored here")


def test_replication_can_be_disabled_on_nodes_with_data_directories(cluster, tmp_path):
    first = cluster.node(flags=["--data", str(tmp_path / "first"), "--replicas", "0"])
    second = cluster.node(join=[first], flags=["--data", str(tmp_path / "second"), "--replicas", "0"])
    wait_for_links(first, second)
    assert "replicas" not in by_name(second)[first.name]["tags"]


def test_without_data_directories_the_publishers_node_counts_as_the_second_copy(cluster):
    owner = cluster.node(flags=["--replicas", "1"])
    others = [cluster.node(join=[owner], flags=["--replicas", "1"]) for _ in range(2)]
    wait_for_links(owner, *others)
    until(lambda: in_step(owner), "it has a backup")
    near, backup = sorted(others, key=lambda node: node.name in in_step(owner))
    with routed(owner, *others):
        keep_session(owner)
    with RawSession(near, "publisher") as publisher:
        start = owner.log_length()
        backup.pause()
        publish(publisher, 1)
        # The acknowledgement did not wait for the replica node to time out.
        assert "no in-sync replica;" not in owner.log(start)
        owner.kill()
        backup.process.send_signal(signal.SIGCONT)
    expect_messages(near, 1)
