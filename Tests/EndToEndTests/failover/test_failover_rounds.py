"""Replicating nodes are killed in turn under load. No acknowledged message is lost, order is preserved, and QoS 2
messages and wills arrive once.

`loaded.py` says exactly what is checked.
"""

import os

import pytest

from support.crowd import Crowd
from support.dunlin import PATIENCE, scaled, until
from support.failover import cluster_with_copies, told, wait_for_copies
from support.power import SYNC_DELAY, Disk
from support.replicas import in_step
from support.tiers import full_only

# The number of kills, spread over four kinds of cluster. For a longer manual run, use 100.
FAILOVERS = int(os.environ.get("DUNLIN_FAILOVERS", scaled("4", "10")))
KINDS = [(2, "data"), (2, "memory"), (3, "data"), (3, "memory")]

pytestmark = [pytest.mark.alone, pytest.mark.timeout(600 + 15 * FAILOVERS)]


@pytest.mark.parametrize(
    "kind", [full_only(0), full_only(1), 2, full_only(3)], ids=[f"{count} with {where}" for count, where in KINDS]
)
@pytest.mark.full
def test_repeated_failovers_under_load_lose_no_messages(cluster, tmp_path, seed, kind):
    count, where = KINDS[kind]
    nodes = cluster_with_copies(cluster, tmp_path, where == "data", [None] * count)
    crowd = Crowd(nodes, seed)
    for number in range(FAILOVERS // 4 + (kind < FAILOVERS % 4)):
        with told(f"kill {number + 1}", seed):
            crowd.go_home()
            crowd.go_on(crowd.random.randrange(300, 1000))
            killed = crowd.random.choice(nodes)
            crowd.kill(killed)
            crowd.call(0.5)
            crowd.go_on(crowd.random.randrange(1, 1000))
            crowd.start(killed)
            crowd.go_on(crowd.random.randrange(1, 1000))
            crowd.settle()
            crowd.during(lambda: wait_for_copies(nodes))
    with told("the end", seed):
        # Allow duplicated or late messages to show up.
        crowd.go_home()
        crowd.go_on(500)
        crowd.settle()
    print(crowd.figures())


@pytest.mark.full
def test_a_replica_node_with_a_slow_disk_gets_a_complete_replica_under_load(cluster, tmp_path, seed):
    disk = Disk(tmp_path / "slow")
    flags = ["--replicas", "1", "--data"]
    first = cluster.node("n0", flags=[*flags, disk.data], environment=disk.environment)
    second = cluster.node("n1", join=[first], flags=[*flags, str(tmp_path / "data")])
    wait_for_copies([first, second])
    crowd = Crowd([first, second], seed)
    crowd.go_home()
    # Connect all clients, so that the stored data does not grow.
    crowd.call(1)
    crowd.go_on(500)
    crowd.kill(second)
    disk.set(SYNC_DELAY, 100)
    crowd.go_on(500)
    crowd.start(second)
    with told("load goes on", seed):
        crowd.during(lambda: until(lambda: in_step(first), f"{second.name} has a whole copy", 2 * PATIENCE))
        crowd.settle()
