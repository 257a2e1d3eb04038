"""Replicating nodes are partitioned under load. Clients that stay on their node are not affected.

`loaded.py` says exactly what is checked.
"""

import os
import time

import pytest

from support.crowd import RATE, Crowd
from support.dunlin import PATIENCE
from support.failover import cluster_with_copies, told, wait_for_copies
from support.node_status import wait_for_links
from support.replicas import in_step
from support.tiers import full_only
from support.wire import CONNACK, connect, packet

# The duration of each partition, in seconds. For a longer manual run, use 1,60,900.
CUTS = [float(seconds) for seconds in os.environ.get("DUNLIN_CUTS", "2").split(",")]

# After a partition of more than this many seconds, nodes stop waiting for each other's sessions until they reconnect.
SHORT_CUT = 4

# The maximum backlog of each publisher. A node queues 100,000 messages for a client, and a client that changes sides
# may have every message queued twice.
WAITING = 10_000

pytestmark = [pytest.mark.alone, pytest.mark.timeout(600 + sum(60 + 3 * seconds for seconds in CUTS))]


@pytest.mark.parametrize(
    ("network", "where", "is_one_way"),
    [(2, "data", False), full_only(3, "memory", False), full_only(2, "memory", True), full_only(3, "data", True)],
    indirect=["network"],
    ids=["2 with data", "3 with memory", "2 with memory, one way", "3 with data, one way"],
)
def test_a_partition_under_load_loses_no_messages(cluster, network, tmp_path, seed, where, is_one_way):
    nodes = cluster_with_copies(cluster, tmp_path, where == "data", network.hosts)
    crowd = Crowd(nodes, seed, has_movers=True)
    for seconds in CUTS:
        with told(f"cut of {seconds:g} s", seed):
            crowd.go_home()
            crowd.rate = min(RATE, WAITING / seconds)
            crowd.go_on(500)
            far, host = crowd.random.choice([*zip(nodes, network.hosts, strict=True)])
            began = time.monotonic()
            if is_one_way:
                for other in set(network.hosts) - {host}:
                    network.cut_one_way(host, other)
            else:
                network.isolate(host)
            crowd.part([far])
            crowd.go_on_for(seconds / 2)
            crowd.change_sides()
            crowd.call(0.3)
            crowd.go_on_for(seconds / 2)
            network.heal()
            if time.monotonic() - began > SHORT_CUT:
                crowd.during(lambda: wait_for_links(*nodes))
            crowd.unite()
            crowd.rate = RATE
            crowd.go_on(1000)
            crowd.settle(2 * PATIENCE + seconds)
            crowd.during(lambda: wait_for_copies(nodes))
    with told("the end", seed):
        # Allow duplicated or late messages to show up.
        crowd.go_home()
        crowd.go_on(500)
        crowd.settle()
    print(crowd.figures())


@pytest.mark.full
@pytest.mark.parametrize("network", [3], indirect=True)
def test_a_client_resumes_its_session_just_after_its_primary_and_replica_node_were_declared_dead(
    cluster, network, tmp_path
):
    owner, *others = nodes = cluster_with_copies(cluster, tmp_path, False, network.hosts)
    far, backup = sorted(others, key=lambda node: node.name in in_step(owner))
    hello = connect("sensor", version=4, flags=0)
    with owner.connection() as client:
        client.sendall(hello)
        assert client.recv(4) == packet(CONNACK, b"\x00\x00")
    start = far.log_length()
    network.isolate(network.hosts[nodes.index(far)])
    for node in (owner, backup):
        far.wait_for_log(rf"name={node.name}\b.*member failed", start)
    with far.connection() as client:
        client.sendall(hello)
        network.heal()
        assert client.recv(4) == packet(CONNACK, b"\x01\x00")
