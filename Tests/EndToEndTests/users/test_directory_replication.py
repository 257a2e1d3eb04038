"""Directory changes hold despite partitions, backups, wrong clocks and failing disks, and in mixed clusters."""

import contextlib
import json
import signal
import sqlite3
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import support.directory_hosts
from support import dunlin
from support.backups import backup
from support.directory_support import (
    ACCEPTED,
    BAD_CREDENTIALS,
    BANNED,
    NOT_AUTHORIZED,
    PASSWORD,
    PENDING,
    REFUSED,
    add_user,
    admin,
    change,
    listed,
    log_in,
    login_code,
    secured_cluster,
    secured_node,
    set_password,
)
from support.dunlin import PATIENCE, until
from support.full_disk import small_disk  # noqa: F401
from support.members import wait_for_state
from support.node_status import wait_for_links
from support.power import Disk
from support.tiers import full_only
from support.wallclock import DAY, WallClock

hosts = support.directory_hosts.hosts

ALONE = {"gossip": "off", "link": "off"}


def findings(node):
    """The messages of kind `directory` from `node check`."""
    differences = json.loads(admin(node, "check", "--json").stdout)["differences"]
    return [difference["message"] for difference in differences if difference["kind"] == "directory"]


def wait_for_finding(node, text):
    until(lambda: any(text in message for message in findings(node)), f"node check reports '{text}'")


def conflicts(node):
    """Maps each user to whether its versions conflict."""
    return {user["name"]: user["conflict"] for user in listed(node, "user")}


def start_after_exchange(node):
    """Starts a node, which knows its peers' changes when it is ready unless a timeout of 2 s or more expired."""
    start, began = node.log_length(), time.monotonic()
    node.start_anywhere()
    if time.monotonic() - began >= 2:
        node.wait_for_log("directory updated from a peer", start)


@pytest.mark.parametrize("network", [2, full_only(3)], indirect=True)
def test_a_user_deleted_during_a_partition_is_revoked_on_all_nodes_after_it_heals(network, hosts):
    *others, isolated = hosts
    add_user(others[0], "alice")
    with log_in(others[-1], "alice") as near, log_in(isolated, "alice") as far:
        network.isolate(network.hosts[-1])
        assert change(others[0], "user", "delete", "alice", status=PENDING) == [isolated.name]
        near.expect_disconnect(NOT_AUTHORIZED)
        far.expect_ping()
        assert login_code(isolated, "alice") == ACCEPTED
        assert add_user(isolated, "bob", status=PENDING) == [node.name for node in others]
        network.heal()
        far.expect_disconnect(NOT_AUTHORIZED)
    for node in hosts:
        until(lambda node=node: login_code(node, "bob") == ACCEPTED, f"{node.name} has the isolated node's user")
        assert login_code(node, "alice") == BAD_CREDENTIALS


@pytest.mark.full
@pytest.mark.parametrize("network", [2], indirect=True)
def test_conflicting_user_changes_during_a_partition_never_widen_access(network, hosts):
    first, second = hosts
    add_user(first, "alice")
    add_user(first, "bob")
    network.isolate(network.hosts[1])
    change(first, "user", "delete", "alice", status=PENDING)
    set_password(second, "alice", "later", status=PENDING)
    set_password(first, "bob", "left", status=PENDING)
    set_password(second, "bob", "right", status=PENDING)
    network.heal()
    for node in hosts:
        until(lambda node=node: conflicts(node)["bob"], f"{node.name} shows the conflict")
        assert login_code(node, "alice", "later") == BAD_CREDENTIALS
        assert {login_code(node, "bob", password) for password in ("left", "right", PASSWORD)} == {BAD_CREDENTIALS}
    wait_for_finding(first, "bob")
    wait_for_links(*hosts)
    set_password(second, "bob", "agreed")
    for node in hosts:
        assert not conflicts(node)["bob"]
        assert login_code(node, "bob", "agreed") == ACCEPTED


def test_restoring_a_backup_does_not_undo_later_user_changes_and_bans(cluster, tmp_path):
    first, second = secured_cluster(cluster, tmp_path, 2)
    add_user(second, "alice")
    add_user(second, "bob")
    backup(second, tmp_path / "copy")
    with contextlib.closing(sqlite3.connect(tmp_path / "copy" / "dunlin.db")) as database:
        rows = database.execute("SELECT name FROM setting WHERE name LIKE 'directory/user/%'").fetchall()
    assert sorted(rows) == [("directory/user/alice",), ("directory/user/bob",)]
    change(second, "user", "delete", "alice")
    set_password(first, "bob", "changed")
    change(second, "ban", "add", "client", "stolen")
    assert second.terminate() == 0
    second.flags[second.flags.index("--data") + 1] = str(tmp_path / "copy")
    start_after_exchange(second)
    assert login_code(second, "alice") == BAD_CREDENTIALS
    wait_for_links(first, second)
    # Once this is confirmed, the first node has merged everything that the restored one holds.
    add_user(second, "carol")
    for node in (first, second):
        assert login_code(node, "alice") == login_code(node, "bob") == BAD_CREDENTIALS
        assert login_code(node, "bob", "changed") == ACCEPTED
        assert login_code(node, "carol", client_id="stolen") == BANNED
        assert PASSWORD not in node.log() and "$7$" not in node.log()
    assert findings(first) == []


@pytest.mark.parametrize("ahead", [365 * DAY, full_only(-365 * DAY)])
def test_a_wrong_clock_does_not_prevent_a_later_user_deletion_from_taking_effect(cluster, tmp_path, ahead):
    right = secured_node(cluster, tmp_path)
    wrong = secured_node(cluster, tmp_path, join=[right], environment=WallClock(tmp_path, "n2", ahead).environment)
    wait_for_links(right, wrong)
    for author, revoker in ((wrong, right), (right, wrong)):
        add_user(author, "alice")
        with log_in(author, "alice") as client:
            change(revoker, "user", "delete", "alice")
            client.expect_disconnect(NOT_AUTHORIZED)
        assert login_code(right, "alice") == login_code(wrong, "alice") == BAD_CREDENTIALS


@pytest.mark.full
def test_user_changes_and_bans_replicate_between_the_last_release_and_the_current_build(cluster, tmp_path, monkeypatch):
    new = secured_node(cluster, tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr(dunlin, "BINARY", dunlin.OLD_BINARY)
        old = secured_node(cluster, tmp_path, join=[new])
    wait_for_links(new, old)
    assert add_user(new, "alice") == change(old, "ban", "add", "client", "stolen") == []
    for node in (new, old):
        assert login_code(node, "alice") == ACCEPTED
        assert login_code(node, "alice", client_id="stolen") == BANNED
        assert findings(node) == []
    for step, node in enumerate((old, new, old)):
        with log_in(node, "alice", client_id="moving", persistent=True) as client:
            assert client.session_present == (step > 0)


@pytest.mark.full
def test_user_changes_stay_pending_on_a_dead_member_until_it_is_forgotten(cluster, tmp_path):
    first, second = secured_cluster(cluster, tmp_path, 2)
    second.kill()
    wait_for_state(first, second.name, "dead")
    assert add_user(first, "alice", status=PENDING) == [second.name]
    assert first.terminate() == 0
    first.start_anywhere()
    assert add_user(first, "bob", status=PENDING) == [second.name]
    third = secured_node(cluster, tmp_path, join=[first])
    wait_for_links(first, third)
    assert add_user(third, "carol", status=PENDING) == [second.name]
    assert admin(first, "forget", second.name).returncode == 0
    assert add_user(third, "dave") == []


@pytest.mark.full
def test_a_user_change_is_pending_on_a_frozen_member_and_applies_when_it_resumes(cluster, tmp_path):
    first, frozen, third = secured_cluster(cluster, tmp_path, 3)
    add_user(first, "alice")
    with log_in(frozen, "alice") as late, log_in(third, "alice") as prompt:
        frozen.pause()
        assert change(first, "user", "disable", "alice", status=PENDING) == [frozen.name]
        prompt.expect_disconnect(NOT_AUTHORIZED)
        frozen.process.send_signal(signal.SIGCONT)
        late.expect_disconnect(NOT_AUTHORIZED)


@pytest.mark.full
def test_check_reports_members_that_run_without_users_or_a_data_directory(cluster, tmp_path):
    first = secured_node(cluster, tmp_path)
    second = secured_node(cluster, tmp_path, join=[first], users=False)
    third = cluster.node(join=[first], flags=["--cluster-key-file", str(tmp_path / "n1.key")])
    wait_for_links(first, second, third)
    assert add_user(first, "alice", status=PENDING) == [second.name, third.name]
    assert change(second, "ban", "add", "client", "stolen", status=PENDING) == [third.name]
    assert login_code(third, client_id="stolen") == BANNED
    wait_for_finding(first, f"{second.name} runs without --users")
    wait_for_finding(first, f"{third.name} has no data directory")
    done = admin(third, "ban", "delete", "client", "stolen")
    assert done.returncode == REFUSED and "--data" in done.stderr


@pytest.mark.full
def test_simultaneous_user_changes_on_all_nodes_reach_every_node(cluster, tmp_path):
    nodes = secured_cluster(cluster, tmp_path, 3)
    with ThreadPoolExecutor(9) as pool:
        list(pool.map(lambda number: add_user(nodes[number % 3], f"user{number}", None), range(45)))
    assert [len(listed(node, "user")) for node in nodes] == [45] * 3


def test_a_change_survives_a_power_loss_regardless_of_the_sync_setting(cluster, tmp_path, seed):
    disk = Disk(tmp_path / "power")
    flags = ["--data", disk.data, "--sync", "os", "--write-delay", "1000"]
    node = cluster.node(ports=ALONE, flags=flags, environment=disk.environment)
    change(node, "ban", "add", "client", "stolen")
    node.kill()
    disk.cut(seed, 0)
    assert login_code(node.start_anywhere(), client_id="stolen") == BANNED


@pytest.mark.full
def test_a_user_deletion_on_a_read_only_disk_is_enforced_at_once_and_stored_later(small_disk, cluster):  # noqa: F811
    node = cluster.node(ports=ALONE, flags=["--data", small_disk.data, "--users"])
    add_user(node, "alice")
    assert node.terminate() == 0
    # On a disk that is only full, the reserve would have space for this change.
    small_disk.remount("ro")
    with log_in(node.start_anywhere(), "alice") as client:
        assert change(node, "user", "delete", "alice", status=PENDING) == [node.name]
        client.expect_disconnect(NOT_AUTHORIZED)
    small_disk.remount("rw")
    node.wait_for_log("directory writes recovered")
    node.kill()
    assert login_code(node.start_anywhere(), "alice") == BAD_CREDENTIALS


def test_a_node_does_not_start_with_an_unreadable_record(cluster, tmp_path):
    node = cluster.node(ports=ALONE, flags=["--data", str(tmp_path / "data")])
    change(node, "ban", "add", "client", "stolen")
    assert node.terminate() == 0
    with contextlib.closing(sqlite3.connect(tmp_path / "data" / "dunlin.db")) as database, database:
        database.execute("UPDATE setting SET value = 'AAAA', checksum = NULL WHERE name LIKE 'directory/%'")
    arguments = [*node.command(), "--control-socket", "off"]
    done = subprocess.run(arguments, capture_output=True, text=True, timeout=PATIENCE, env=dunlin.ENVIRONMENT)
    assert done.returncode > 0 and "is corrupt or from a newer release" in done.stderr
