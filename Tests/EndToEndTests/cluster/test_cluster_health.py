"""`node check`, readiness and the log report real cluster problems, and only those."""

import os
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.absent_members import findings, forget, kill, start
from support.certificates import make_authority
from support.console import FREE, ask
from support.dunlin import Client, Node, until
from support.key_files import key_file
from support.keys import new_key
from support.links import certificate_flags
from support.members import command, wait_for_state
from support.node_check import check, tally
from support.node_status import counter, status, wait_for_links, wait_for_routes
from support.replicas import in_step, keep_session


def is_ready(node):
    done = command("status", "--ready", "--node", node.name, folder=node.control)
    return done.returncode == 0 and ask(node, "/readyz") == (200, "ok\n")


def wait_for_rejection(node):
    until(lambda: ask(node, "/readyz") == (503, "rejected\n"), f"{node.name} is rejected")
    done = command("status", "--ready", "--node", node.name, folder=node.control)
    assert done.returncode == 1 and "cluster key or link certificate" in done.stderr


@pytest.mark.full
def test_a_dead_member_fails_the_check_on_every_node_until_it_is_replaced_or_forgotten(cluster):
    first, dead, replaced, left = start(cluster, 4, replicas=0)
    assert left.terminate() == 0
    wait_for_state(first, left.name, "left")
    assert check(first)["members"] == tally(3)
    kill(dead, first)
    kill(replaced, first)
    assert findings(first) == {("dead", dead.name), ("dead", replaced.name)}
    replacement = cluster.node(join=[first])
    wait_for_links(first, replacement)
    # A restart replaces no further member.
    assert replacement.terminate() == 0
    replacement.start()
    wait_for_links(first, replacement)
    for node in (first, replacement):
        assert check(node, status=1)["members"] == tally(2, 3)
        assert findings(node) == {("dead", dead.name)}
    assert forget(replacement, dead.name).returncode == 0
    assert check(replacement)["members"] == tally(2)


@pytest.mark.full
def test_a_restarted_survivor_is_ready_and_distinguishes_dead_members_from_those_that_left(cluster, tmp_path):
    first, dead, left = start(cluster, 3, replicas=0, data=tmp_path)
    assert left.terminate() == 0
    wait_for_state(first, left.name, "left")
    kill(dead, first)
    for _ in range(2):
        assert first.terminate() == 0
        first.start_anywhere()
        assert is_ready(first)
        assert findings(first) == {("dead", dead.name)}
    assert forget(first, dead.name).returncode == 0
    assert check(first)["members"] == tally(1)


@pytest.mark.full
def test_a_node_with_an_outdated_key_is_not_ready_until_it_has_the_current_one(cluster, tmp_path):
    current = new_key()
    first = cluster.node(ports=FREE, flags=key_file(tmp_path / "first.keys", current).flags)
    keys = key_file(tmp_path / "second.keys", current)
    second = cluster.node(join=[first], ports=FREE, flags=keys.flags)
    wait_for_links(first, second)
    kill(second, first)
    keys.write(new_key())
    second.start()
    until(lambda: counter(first, "undecryptable"), "the survivor sees the mismatch")
    assert is_ready(first)
    wait_for_rejection(second)
    assert findings(second) == {("rejected", second.name)}
    keys.change([second], current)
    until(lambda: is_ready(second), "the node has joined")


@pytest.mark.parametrize("seed_has_key", [True, False])
@pytest.mark.matrix(every=2)
def test_a_joining_node_is_not_ready_if_only_it_or_only_its_seed_has_a_cluster_key(cluster, tmp_path, seed_has_key):
    flags = key_file(tmp_path / "keys", new_key()).flags
    first = cluster.node(ports=FREE, flags=flags if seed_has_key else [])
    second = cluster.node(join=[first], ports=FREE, flags=[] if seed_has_key else flags)
    assert is_ready(first)
    wait_for_rejection(second)


@pytest.mark.parametrize("has_certificate", [True, False])
@pytest.mark.matrix(every=2)
def test_a_node_with_a_wrong_or_missing_link_certificate_is_not_ready(cluster, tmp_path, has_certificate):
    def certificate(name):
        (tmp_path / name).mkdir()
        return certificate_flags(make_authority(tmp_path / name, ["127.0.0.1"]), "server")

    flags = key_file(tmp_path / "keys", new_key()).flags
    first = cluster.node(ports=FREE, flags=flags + certificate("right"))
    second = cluster.node(join=[first], ports=FREE, flags=flags + (certificate("wrong") if has_certificate else []))
    assert is_ready(first)
    wait_for_rejection(second)
    kill(first, second)
    until(lambda: is_ready(second), "the only remaining node is ready")


@pytest.mark.alone
def test_a_clean_start_and_stop_log_no_warnings(cluster, tmp_path):
    # A node that is starved by other tests would rightly warn of timeouts. Only root runs tests in parallel.
    prefix = ["nice", "-n", "-20"] if os.geteuid() == 0 else []
    flags = key_file(tmp_path / "keys", new_key()).flags
    seed = Node(tmp_path, "n1", flags=[*flags, "--data", str(tmp_path / "n1")], prefix=prefix)
    cluster.nodes.append(seed)
    assert seed.start().terminate() == 0
    others = [
        Node(
            tmp_path,
            f"n{number}",
            f"127.0.0.{number}",
            [seed],
            [*flags, "--data", str(tmp_path / f"n{number}")],
            prefix=prefix,
        )
        for number in (2, 3)
    ]
    cluster.nodes += others
    with ThreadPoolExecutor() as pool:
        list(pool.map(Node.start, others))
        seed.start()
        wait_for_links(*cluster.nodes)
        until(lambda: all("replicas" in status(node) and in_step(node) for node in cluster.nodes), "replicas in sync")
        keep_session(seed)
        assert seed.terminate() == 0
        until(lambda: [in_step(node) for node in others] == [["n3"], ["n2"]], "the others replicate to each other")
        assert list(pool.map(Node.terminate, others)) == [0, 0]
    assert [line for node in cluster.nodes for line in node.log().splitlines() if " warning " in line] == []


@pytest.mark.full
def test_a_seed_or_replica_that_stays_away_causes_a_warning(cluster):
    first, second = start(cluster, 2)
    assert second.terminate() == 0
    alone = cluster.node(join=[second])
    first.wait_for_log(" warning .*no in-sync replica")
    alone.wait_for_log(" warning .*cannot join through seed")


@pytest.mark.full
def test_large_messages_survive_failover_to_nodes_with_a_lower_packet_limit(cluster, tmp_path):
    def node(name, limit, *join):
        flags = ["--max-packet-size", str(limit), "--replicas", "1", "--data", str(tmp_path / name)]
        return cluster.node(name, join=join, flags=flags)

    payload = random.Random(1).randbytes((4 << 20) - 100)
    large = node("large", 4 << 20)
    small = node("small", 1 << 20, large)
    wait_for_links(large, small)
    with Client(large, "offline", clean=False, expiry=300) as offline:
        offline.subscribe("big", 1)
    with Client(small) as live, Client(large) as publisher:
        live.subscribe("big", 1)
        wait_for_routes(large, small)
        for _ in range(3):
            publisher.publish("big", payload, 1, retain=True)
            assert live.receive().payload == payload
    until(lambda: in_step(large) == [small.name], "the replica is in sync")
    kill(large, small)
    late = node("late", 1 << 20, small)
    wait_for_links(small, late)
    with Client(late, "offline", clean=False, expiry=300) as resumed, Client(late) as new:
        assert all(resumed.receive().payload == payload for _ in range(3))
        new.subscribe("big", 1)
        assert new.receive().payload == payload
