"""A node dies when a message has reached only some of the nodes that should have it."""

import signal

import pytest

from support.durable import Flow
from support.failover import cluster_with_copies
from support.node_status import routed
from support.replicas import in_step
from support.wire import PUBREC, publish

# The node must die before it gives up waiting for the others.
pytestmark = pytest.mark.alone


def roles(nodes):
    """Returns the primary, its replica node and the third node."""
    owner, *others = nodes
    third, backup = sorted(others, key=lambda node: node.name in in_step(owner))
    return owner, backup, third


@pytest.mark.full
@pytest.mark.parametrize("network", [3], indirect=True)
def test_without_disks_the_publishers_node_keeps_messages_that_the_replica_lacks(cluster, network, tmp_path):
    nodes = cluster_with_copies(cluster, tmp_path, False, network.hosts)
    owner, backup, third = roles(nodes)
    with Flow(owner, "away") as subscriber:
        with routed(*nodes):
            subscriber.subscribe("kept", 1)
    with Flow(third, "publisher", clean=True) as publisher:
        network.cut(*(network.hosts[nodes.index(node)] for node in (owner, backup)))
        publisher.publish("kept", b"on two nodes")
        owner.kill()
        with Flow(third, "away") as subscriber:
            assert subscriber.session_present
            publisher.publish("kept", b"later")
            assert subscriber.message(*subscriber.packet()).payload == b"on two nodes"


@pytest.mark.full
def test_a_retransmitted_message_skips_sessions_whose_replicas_already_have_it(cluster, tmp_path):
    owner, backup, third = roles(cluster_with_copies(cluster, tmp_path, False, [None] * 3))
    with Flow(third, "far") as far:
        with routed(owner, backup, third):
            far.subscribe("kept/#", 2)
    with Flow(owner, "near") as near, Flow(owner, "publisher") as publisher:
        near.subscribe("kept/#", 2)
        # The publisher's acknowledgement waits for this node.
        third.pause()
        publisher.send(publish("kept/once", b"", 2, version=4))
        # A QoS 2 message is delivered only once the replica node has it.
        near.packet()
        owner.kill()
        third.process.send_signal(signal.SIGCONT)
    with Flow(backup, "near") as near, Flow(backup, "publisher") as publisher, Flow(third, "far") as far:
        publisher.send(publish("kept/once", b"", 2, dup=True, version=4))
        publisher.answer(PUBREC)
        publisher.send(publish("kept/end", b"", 2, 2, version=4))
        for subscriber in (near, far):
            assert [message.topic for message in subscriber.messages_until("kept/end")] == ["kept/once"]


def test_an_adopted_session_uses_no_packet_identifier_that_the_dead_node_may_have_assigned(cluster, tmp_path):
    owner, backup = cluster_with_copies(cluster, tmp_path, False, [None] * 2)

    def next_identifier(node):
        with Flow(node, "device") as device, Flow(node, "publisher", clean=True) as publisher:
            device.subscribe("kept", 1)
            publisher.send(publish("kept", node.name.encode(), 1, version=4))
            while (message := device.message(*device.packet())).payload.decode() != node.name:
                pass
            return message.identifier

    last = next_identifier(owner)
    owner.kill()
    # This many messages may be in flight to a client.
    assert next_identifier(backup) > last + 1000
