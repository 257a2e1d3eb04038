"""Machines join, leave and are replaced, and the cluster either keeps their sessions or says whose are missing."""

import os
import shutil
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.absent_members import forget, kill
from support.aging import alert_kinds, client_ids, expect_numbers, leave_session, put
from support.control_socket import query
from support.dunlin import BINARY, until
from support.durable import Flow
from support.failover import wait_for_copies
from support.members import by_name, command
from support.node_check import check
from support.node_status import status, wait_for_links, wait_for_routes

UNREPLICATED = ("--replicas", "0")


@pytest.fixture
def add(cluster, tmp_path):
    def add(*flags, **options):
        data = tmp_path / f"data{len(cluster.nodes)}"
        running = [node for node in cluster.nodes if node.process.poll() is None]
        node = cluster.node(flags=["--data", str(data), "--drain-time", "0", *flags], **{"join": running} | options)
        node.data = data
        wait_for_links(*running, node)
        return node

    return add


def alerts(node):
    return {(item["kind"], item["node"]) for item in query(node, "alerts")["items"]}


def expect_alerts(nodes, *expected):
    for node in nodes:
        until(lambda node=node: alerts(node) == set(expected), f"{node.name} has exactly the alerts {expected}")


def restart(node):
    assert node.terminate() == 0
    node.start()


def test_a_seed_with_an_empty_disk_rejoins_its_cluster_before_it_serves_clients(add):
    seed, other = add(), add()
    leave_session(other, "valve", "commands")
    assert seed.terminate() == 0
    shutil.rmtree(seed.data)
    seed.name, seed.join = "blank", [seed]
    put(seed.start(), "commands", 1)
    expect_numbers(other, "valve", [1])
    expect_alerts([seed, other])


def test_a_node_raises_an_alert_until_it_has_reached_its_seed(cluster):
    seed = cluster.node()
    assert seed.terminate() == 0
    node = cluster.node(join=[seed])
    expect_alerts([node], ("seed_unreachable", node.name))
    expect_alerts([seed.start(), node])


def test_stored_sessions_do_not_move_to_a_node_without_storage(cluster, add):
    first, second = add(), add()
    volatile = cluster.node(join=[first])
    wait_for_links(first, second, volatile)
    expect_alerts([first], ("no_storage", volatile.name))
    names = {f"valve{number}" for number in range(6)}
    for name in names:
        leave_session(first, name, "commands")
    assert command("drain", "--node", first.name, folder=first.control).returncode == 0
    assert client_ids(second) == names
    first.expect_exit()
    done = command("drain", "--node", second.name, folder=second.control)
    assert done.returncode == 1 and "6 persistent sessions did not move" in done.stderr
    second.expect_exit()
    assert not client_ids(volatile)
    until(lambda: ("sessions_missing", second.name) in alerts(volatile), "the cluster reports the sessions")
    assert ("sessions", second.name) in {(item["kind"], item["node"]) for item in check(volatile, 1)["differences"]}


@pytest.mark.full
def test_a_node_that_joins_during_an_outage_keeps_messages_for_the_absent_member(add):
    first, absent = add(*UNREPLICATED), add(*UNREPLICATED)
    leave_session(absent, "valve", "commands")
    kill(absent, first)
    new = add(*UNREPLICATED)
    put(new, "commands", 1)
    restart(new)
    put(new, "commands", 2)
    expect_numbers(absent.start(), "valve", [1, 2])


@pytest.mark.parametrize("joins_first", [False, True])
@pytest.mark.full
def test_a_replaced_member_stays_replaced_after_restarts(add, joins_first):
    old, *nodes = add(), add(), add()
    leave_session(old, "valve", "commands")
    if joins_first:
        nodes.append(add())
    wait_for_copies([old, *nodes])
    kill(old, nodes[0])
    if not joins_first:
        expect_alerts(nodes, ("member_dead", old.name))
        nodes.append(add())
    expect_alerts(nodes)
    for node in nodes:
        restart(node)
        wait_for_copies(nodes)
    expect_alerts(nodes)
    assert by_name(nodes[0])[old.name]["replaced_by"] == nodes[-1].name


def test_each_member_that_joins_and_then_stops_has_an_alert_until_it_is_forgotten(add):
    first, names = add(), []
    for _ in range(2):
        extra = add()
        wait_for_copies([first, extra])
        expect_alerts([first])
        assert extra.terminate() == 0
        names.append(extra.name)

    def stopped():
        return {node for kind, node in alerts(first) if kind == "member_stopped"}

    while names:
        until(lambda: stopped() == set(names), f"the alerts name {names}")
        assert forget(first, names.pop()).returncode == 0
    until(lambda: not stopped(), "no stopped member remains")


def test_missing_sessions_are_reported_until_their_member_is_forgotten(add):
    first, dead = add(*UNREPLICATED), add(*UNREPLICATED)
    leave_session(dead, "valve", "commands")
    kill(dead, first)
    new = add(*UNREPLICATED)
    expect_alerts([first, new], ("member_dead", dead.name), ("sessions_missing", dead.name))
    assert by_name(new)[dead.name]["sessions_missing"]
    assert first.terminate() == 0
    until(lambda: forget(new, dead.name).returncode == 0, "the member is forgotten")
    expect_alerts([first.start(), new])
    assert dead.name not in by_name(first)


@pytest.mark.parametrize("disk_returns", [False, True])
def test_a_node_that_returns_with_an_empty_disk_raises_an_alert_for_its_missing_sessions(add, tmp_path, disk_returns):
    first, second = add(*UNREPLICATED), add(*UNREPLICATED)
    leave_session(second, "valve", "commands")
    kill(second, first)
    shelf = shutil.move(second.data, tmp_path / "shelf")
    expect_alerts([second.start(), first], ("sessions_missing", second.name))
    (label,) = set(by_name(first)) - {first.name, second.name}
    if disk_returns:
        assert second.terminate() == 0
        shutil.rmtree(second.data)
        shutil.move(shelf, second.data)
        second.start()
    else:
        assert forget(first, label).returncode == 0
    expect_alerts([first, second])


@pytest.mark.parametrize("has_session", [False, True])
@pytest.mark.matrix(every=2)
def test_a_replicated_node_that_returns_with_an_empty_disk_after_a_power_cut_raises_no_alert(add, has_session):
    nodes = [add(), add()]
    if has_session:
        leave_session(nodes[1], "valve", "commands")
    wait_for_copies(nodes)
    for step in ("pause", "kill"):
        for node in nodes:
            getattr(node, step)()
    shutil.rmtree(nodes[1].data)
    wait_for_copies([node.start() for node in nodes])
    expect_alerts(nodes)


def test_a_joining_node_receives_the_retained_messages_once(cluster):
    old = cluster.grow(3)
    wait_for_links(*old)
    count, size = 200, 10_000
    with Flow(old[0], "", clean=True) as flow:
        for number in range(count):
            flow.publish(f"twin/{number}", os.urandom(size), retain=True)
    until(lambda: all(status(node)["broker"]["retained_messages"] == count for node in old), "all have the messages")
    new = cluster.node(join=old)
    wait_for_links(*old, new)
    peers = [peer["counters"] for peer in status(new)["links"]["peers"]]
    assert count * size < sum(peer["bytes_received"] + peer["bytes_sent"] for peer in peers) < 1.5 * count * size


@pytest.mark.full
@pytest.mark.timeout(300)
@pytest.mark.parametrize("network", [2], indirect=True)
def test_a_slow_drain_continues_and_extends_the_timeout_of_systemd(add, network, tmp_path):
    near, far = network.hosts
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        variables = {"NOTIFY_SOCKET": manager.getsockname()}
        old = add(*UNREPLICATED, address=near.address, prefix=near.prefix, environment=variables)
        new = add(*UNREPLICATED, address=far.address, prefix=far.prefix)
        names = {f"valve{number}" for number in range(300)}
        with Flow(old, "", clean=True) as flow:
            for name in sorted(names):
                leave_session(old, name, name)
                flow.publish(name, os.urandom(10_000))
        wait_for_routes(old, new)
        limit = "tc qdisc add dev eth0 root tbf rate 1mbit burst 32k latency 20ms"
        subprocess.run([*near.prefix, *limit.split()], check=True)
        manager.settimeout(120)
        with ThreadPoolExecutor() as pool:
            notifications = pool.submit(lambda: set(iter(lambda: manager.recv(100), b"END")))
            path = next(old.control.glob(f"{near.address}*"))
            done = subprocess.run([BINARY, "drain", "--node", path], capture_output=True, timeout=200, check=False)
            manager.sendto(b"END", manager.getsockname())
    assert done.returncode == 0, done.stderr
    old.expect_exit()
    assert client_ids(new) == names and "sessions_missing" not in alert_kinds(new)
    assert b"EXTEND_TIMEOUT_USEC=30000000" in notifications.result()
