"""Operators restart, add, drain and restore nodes while a host is unreachable. No acknowledged message is lost."""

import os
import shutil

import pytest

from support.backups import backup
from support.dunlin import scaled, until
from support.failover import wait_for_copies
from support.members import command
from support.node_status import status, wait_for_links
from support.outage import Hosts, Merged, create_sessions, expect_queued, send, wait_for_merge, wait_for_sessions
from support.tiers import full_only

REPLACEMENTS = 6


@pytest.mark.parametrize(
    ("network", "role", "how"),
    [
        (2, "replica", "sigterm"),
        full_only(2, "replica", "kill"),
        full_only(2, "replica", "power"),
        *(full_only(3, role, how) for role in ("replica", "third") for how in ("sigterm", "kill", "power")),
    ],
    indirect=["network"],
)
def test_messages_survive_a_restart_of_the_node_that_acknowledged_them(cluster, network, tmp_path, seed, role, how):
    hosts = Hosts(cluster, network, tmp_path)
    primary, *survivors = nodes = hosts.start(len(network.hosts), can_lose_power=how == "power")
    partner = survivors[0 if role == "replica" else 1]
    create_sessions(primary, ["early", "late"], nodes)
    send(partner, "meter", range(10))
    hosts.power_off(primary)
    hosts.wait_until_dead(primary)
    send(partner, "meter", range(10, 50))
    hosts.restart(partner, how, seed)
    send(partner, "meter", range(50, 90))
    # A node that hands its adopted sessions to another one keeps residual queues, which are merged with them later.
    has_residual_queues = (role, how) == ("replica", "sigterm") and len(survivors) > 1
    expected = Merged(range(90), direct_from=50) if has_residual_queues else range(90)
    # One client reconnects during the outage, and the other after it.
    expect_queued(partner, "early", survivors, meter=expected)
    hosts.heal()
    primary.start()
    wait_for_merge(nodes, offline=2)
    expect_queued(partner, "late", nodes, meter=expected)
    expect_queued(primary, "early", nodes)


@pytest.mark.parametrize("network", [4], indirect=True)
@pytest.mark.full
def test_a_replacement_node_routes_to_the_sessions_of_the_unreachable_host(cluster, network, tmp_path):
    hosts = Hosts(cluster, network, tmp_path)
    primary, _, third = nodes = hosts.start(3)
    create_sessions(primary, ["meter"], nodes)
    send(third, "existing", range(10))
    hosts.power_off(primary)
    hosts.wait_until_dead(primary)
    replacement = hosts.add()
    wait_for_links(*hosts.reachable)
    send(replacement, "replacement", range(50))
    send(third, "existing", range(10, 50))
    expect_queued(third, "meter", hosts.reachable, existing=range(50), replacement=range(50))


@pytest.mark.parametrize("network", [4], indirect=True)
@pytest.mark.parametrize("when", ["declared dead", full_only("immediately")])
@pytest.mark.full
def test_sessions_survive_a_drain_of_their_replica_node(cluster, network, tmp_path, when):
    hosts = Hosts(cluster, network, tmp_path)
    primary, replica, *survivors = nodes = hosts.start(4)
    clients = [f"meter{number}" for number in range(scaled(4, 20))]
    create_sessions(primary, clients, nodes)
    send(primary, "before", range(10))
    hosts.power_off(primary)
    if when == "declared dead":
        hosts.wait_until_dead(primary)
    assert command("drain", "--node", replica.name, folder=replica.control).returncode == 0
    replica.expect_exit()
    send(survivors[0], "after", range(10))
    # The drained node's replica has residual queues, which are being merged with the sessions.
    after = Merged(range(10), direct_from=0)
    for number, client in enumerate(clients):
        expect_queued(survivors[number % 2], client, survivors, before=range(10), after=after)


@pytest.mark.parametrize("network", [2], indirect=True)
@pytest.mark.parametrize("when", ["declared dead", full_only("immediately")])
@pytest.mark.full
def test_restoring_an_older_backup_loses_nothing_that_the_replica_has(cluster, network, tmp_path, when):
    # The WAN profile leaves about 20 seconds to restore the node before it is declared dead.
    hosts = Hosts(cluster, network, tmp_path, ["--gossip-profile", "wan"] if when == "immediately" else [])
    primary, replica = nodes = hosts.start(2)
    create_sessions(primary, ["old"], nodes)
    send(primary, "meter", range(10))
    backup(primary, tmp_path / "backup")
    create_sessions(primary, ["new"], nodes)
    send(primary, "meter", range(10, 60))
    hosts.power_off(primary)
    shutil.rmtree(hosts.data[primary])
    shutil.copytree(tmp_path / "backup", hosts.data[primary])
    if when == "declared dead":
        hosts.wait_until_dead(primary)
    # Healing first would let a refused connection prove the death, which triggers an ordinary failover.
    primary.start()
    hosts.heal()
    wait_for_merge(nodes, offline=2)
    expect_queued(replica, "old", nodes, meter=range(60))
    expect_queued(primary, "new", nodes, meter=range(10, 60))


@pytest.mark.full
@pytest.mark.parametrize("network", [3 + REPLACEMENTS], indirect=True)
def test_replaced_hosts_leave_no_promoted_replicas_descriptors_or_replica_folders(cluster, network, tmp_path):
    hosts = Hosts(cluster, network, tmp_path, ["--shards", "1"])
    current, *permanent = nodes = hosts.start(3)
    clients = [f"meter{number}" for number in range(5)]
    create_sessions(current, clients, nodes)

    def descriptors():
        return sum(len(os.listdir(f"/proc/{node.process.pid}/fd")) for node in permanent)

    def replica_folders():
        return {path.name for node in permanent for path in hosts.data[node].glob("copies/*")}

    baseline, replaced = descriptors(), set()
    for turn in range(REPLACEMENTS):
        numbers = range(10 * turn, 10 * turn + 10)
        send(permanent[0], "meter", numbers)
        hosts.power_off(current)
        hosts.wait_until_dead(current)
        replaced.add(current.name)
        current = hosts.add()
        wait_for_copies(hosts.reachable)
        for client in clients:
            expect_queued(current, client, [permanent[0]], meter=numbers)
    wait_for_sessions(hosts.reachable, offline=len(clients))
    until(lambda: not replica_folders() & replaced, "the replica folders of the replaced hosts are deleted")
    # The margin allows for different replica placement, and for attempts to reach the replaced hosts.
    until(lambda: descriptors() <= baseline + 20, f"the nodes have about {baseline} open descriptors again")


@pytest.mark.full
@pytest.mark.parametrize("network", [2], indirect=True)
def test_the_lone_survivor_counts_messages_for_adopted_sessions_as_unsafe(cluster, network, tmp_path):
    hosts = Hosts(cluster, network, tmp_path)
    primary, survivor = nodes = hosts.start(2)
    create_sessions(primary, ["meter"], nodes)
    send(survivor, "meter", range(10), qos=1)
    assert status(survivor)["replicas"]["unsafe"] == 0
    hosts.power_off(primary)
    wait_for_sessions([survivor], offline=1)
    before = status(survivor)["replicas"]["unsafe"]
    send(survivor, "meter", range(10, 40), qos=1)
    until(lambda: status(survivor)["replicas"]["unsafe"] >= before + 30, "each unreplicated message is counted")
