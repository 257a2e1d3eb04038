"""A real Serf agent in the ring: both sides list each other."""

import re

import pytest

from support.dunlin import until
from support.serf import SerfAgent
from support.tiers import full_only


@pytest.fixture
def agent(cluster, tmp_path):
    """Two nodes and an agent in one ring."""
    first, _second = cluster.grow(2)
    agent = SerfAgent("127.0.0.100", tmp_path / "serf.log", join=first.gossip)
    yield agent
    agent.kill()


def test_an_agent_takes_what_nodes_send_compressed_and_in_small_packets(cluster, tmp_path):
    flags = ["--gossip-compress", "--gossip-mtu", "1000", "--gossip-profile", "local"]
    first = cluster.node(flags=flags)
    second = cluster.node(join=[first], flags=flags)
    agent = SerfAgent("127.0.0.101", tmp_path / "serf.log", join=first.gossip)
    try:
        for node in (first, second):
            agent.wait_for_status(node, "alive")
        # What comes after joining goes over packets.
        third = cluster.node(join=[second], flags=flags)
        agent.wait_for_status(third, "alive")
        assert third.terminate() == 0
        agent.wait_for_status(third, "left")
        assert not re.search(r"\[ERR\](?!.*i/o timeout)", agent.log())
    finally:
        agent.kill()


def test_serf_lists_the_nodes_with_their_tags(cluster, agent):
    for node in cluster.nodes:
        member = agent.wait_for_status(node, "alive")
        assert member["addr"] == node.gossip
        assert str(node.ports["link"]) in member["tags"].values(), member["tags"]


def test_the_nodes_list_the_agent_and_notice_that_it_leaves(cluster, agent):
    for node in cluster.nodes:
        node.wait_for_log(agent.name)
    seen = {node: node.log_length() for node in cluster.nodes}
    agent.leave()
    for node in cluster.nodes:
        node.wait_for_log(rf"{agent.name}.*left|left.*{agent.name}", start=seen[node])


def test_the_nodes_notice_that_the_agent_is_killed(cluster, agent):
    for node in cluster.nodes:
        node.wait_for_log(agent.name)
    seen = {node: node.log_length() for node in cluster.nodes}
    agent.kill()
    for node in cluster.nodes:
        node.wait_for_log(rf"{agent.name}.*failed|failed.*{agent.name}", start=seen[node])


def test_serf_sees_a_node_leave(cluster, agent):
    node = cluster.nodes[1]
    agent.wait_for_status(node, "alive")
    assert node.terminate() == 0
    agent.wait_for_status(node, "left")


def test_a_node_joins_through_an_agent(cluster, agent):
    late = cluster.node(join=[agent.address])
    agent.wait_for_status(late, "alive")
    for node in cluster.nodes[:-1]:
        node.wait_for_log(late.name)


@pytest.mark.parametrize("ending", ["left", full_only("failed")])
def test_a_node_that_comes_back_at_another_address_is_known_there(cluster, agent, ending):
    first, second = cluster.nodes
    agent.wait_for_status(second, "alive")
    if ending == "left":
        assert second.terminate() == 0
    else:
        second.kill()
    agent.wait_for_status(second, ending)
    seen = first.log_length()
    second.address = "127.0.0.77"
    second.ports = dict.fromkeys(second.ports, 0)
    second.start()
    first.wait_for_log(rf"address={second.gossip} .*name={second.name}\b.*member (joined|restarted)", start=seen)
    until(
        lambda: (member := agent.members()[second.name])["status"] == "alive" and member["addr"] == second.gossip,
        f"the agent lists the new address: {agent.members()}\n{agent.log()}",
    )
    assert not re.search(r"onflict", agent.log()), agent.log()


@pytest.mark.full
def test_of_two_agents_with_one_name_the_later_one_ends(cluster, tmp_path):
    nodes = cluster.grow(3)
    agents = [SerfAgent("127.0.0.102", tmp_path / "first.log", join=nodes[0].gossip)]
    first = agents[0]
    try:
        for node in nodes:
            first.wait_for_status(node, "alive")
            node.wait_for_log(f"{first.name}.*member joined")
        # Through the first one, so that each hears of the other and asks the nodes who is meant.
        agents.append(SerfAgent("127.0.0.103", tmp_path / "second.log", join=first.address, name=first.name))
        assert agents[1].wait() == 0
        assert "minority in name conflict" in agents[1].log()
        until(lambda: "majority in name conflict" in first.log(), f"the first one stays:\n{first.log()}")
        assert first.members()[first.name]["addr"] == first.address
        for node in nodes:
            node.wait_for_log(
                rf"claimant={agents[1].address} holder={first.address} .*two live nodes have the same name"
            )
    finally:
        for agent in agents:
            agent.kill()


def test_an_agent_with_the_name_of_a_node_ends_and_the_node_stays(cluster, tmp_path):
    first, second, _third = cluster.grow(3)
    agent = SerfAgent("127.0.0.104", tmp_path / "serf.log", join=first.gossip, name=second.name)
    try:
        assert agent.wait() == 0
        second.wait_for_log(rf"claimant={agent.address} holder={second.gossip} .*two live nodes have the same name")
        assert second.process.poll() is None
    finally:
        agent.kill()
