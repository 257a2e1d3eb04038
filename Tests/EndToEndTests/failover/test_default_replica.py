"""A node with `--data off` that joins a cluster still has a replica, and says what a failure would lose."""

import pytest

from support.dunlin import Client, until
from support.members import command
from support.node_check import check
from support.node_status import status

NOTICE = "this node's sessions and queued messages"


def passes(node, *flags):
    return command("check", "--wait", "50", "--node", node.name, *flags, folder=node.control).returncode == 0


@pytest.mark.parametrize("returns_to", [0, 2], ids=["at the first node, which has no replication", "at the replica"])
def test_a_session_survives_a_node_that_has_only_the_join_flag(cluster, returns_to):
    nodes = cluster.grow(3)
    assert passes(nodes[1], "--strict")
    with Client(nodes[1], "logger", clean=False, expiry=600) as logger:
        logger.subscribe("alarms", 1)
    assert passes(nodes[1])
    with Client(nodes[0]) as sensor:
        for payload in "12345":
            sensor.publish("alarms", payload, 1)
    nodes[1].kill()
    with Client(nodes[returns_to], "logger", clean=False, expiry=600) as logger:
        assert logger.session_present and logger.payloads(5) == list("12345")


def test_the_check_passes_when_no_member_can_hold_the_default_replica(cluster):
    first, second = cluster.grow(2)
    assert passes(first, "--strict") and "replicas" not in status(second)
    third = cluster.node(join=[first], flags=["--drain-time", "0"])
    assert passes(second) and status(second)["replicas"]["backups"][0]["in_step"]
    assert third.terminate() == 0
    assert passes(second)
    assert "no_replica" not in [alert["kind"] for alert in check(second)["alerts"]]


def test_the_only_node_with_a_data_directory_is_given_no_default_replica_to_hold(cluster, tmp_path):
    durable = cluster.node(flags=["--data", str(tmp_path / "data")])
    others = [cluster.node(join=[durable]) for _ in range(2)]
    assert passes(durable) and "replicas" not in status(durable)
    assert [status(node)["replicas"]["backups"][0]["name"] for node in others] == [others[1].name, others[0].name]


def test_each_node_logs_once_what_its_failure_would_lose_when_its_first_peer_joins(cluster):
    first = cluster.node()
    assert NOTICE not in first.log()
    second = cluster.node(join=[first])
    third = cluster.node(join=[first], flags=["--replicas", "0"])
    first.wait_for_log("would not survive its failure; for failover, set --data to a directory")
    second.wait_for_log("until a node joins that can hold their replica")
    third.wait_for_log("remove --replicas 0")
    assert passes(first) and "replicas" not in status(third)
    assert [node.log().count(NOTICE) for node in cluster.nodes] == [1, 1, 1]
    # Other hosts cannot reach ports on loopback.
    assert "unprotected" not in first.log()


@pytest.mark.parametrize("network", [2], indirect=True)
@pytest.mark.parametrize("secret", [None, "aaaabbbbccccddddeeee1234"])
def test_a_node_on_a_network_says_that_its_cluster_ports_are_unprotected_unless_it_has_a_secret(
    cluster, network, secret
):
    for host in network.hosts:
        options = {"address": host.address, "prefix": host.prefix, "environment": {"DUNLIN_CLUSTER_SECRET": secret}}
        node = cluster.node(join=[network.hosts[0].address], ports={"gossip": 7946}, **options)
    until(lambda: "replicated in memory: they survive its failure" in node.log(), "the notice")
    assert ("cluster ports are unprotected" in node.log()) == (secret is None)
