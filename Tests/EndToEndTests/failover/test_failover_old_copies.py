"""A backup was cut off while its owner got another one and died: its old copy brings nothing back.

`loaded.py` says exactly what is checked of the load.
"""

import pytest

from support.crowd import Crowd
from support.dunlin import PATIENCE, Client, until
from support.failover import cluster_with_copies, told, wait_for_copies
from support.network import within_namespace
from support.node_status import wait_for_links
from support.replicas import in_step

pytestmark = [pytest.mark.full, pytest.mark.alone]


def connect(node):
    """A client with a kept session, on the node's own host."""
    with within_namespace(node.prefix):
        return Client(node, "changes", clean=False, expiry=3600)


def expect_new_only(node):
    with connect(node) as client:
        assert client.session_present
        for topic in ("ended", "new"):
            client.publish(topic, node.name, 1)
        message = client.receive()
        assert (message.topic, message.payload.decode()) == ("new", node.name)
        assert client.messages.empty()


@pytest.mark.parametrize("network", [3], indirect=True)
@pytest.mark.parametrize("where", ["data", "memory"])
def test_an_old_copy_brings_nothing_back(cluster, network, tmp_path, seed, where):
    nodes = cluster_with_copies(cluster, tmp_path, where == "data", network.hosts)
    owner = nodes[0]
    former, other = sorted(nodes[1:], key=lambda node: node.name not in in_step(owner))
    # What the owner keeps for a node that is cut off dies with it, so no client is there.
    crowd = Crowd([owner, other], seed)
    with told("under load", seed):
        crowd.go_home()
        with connect(owner) as client:
            client.subscribe("ended", 1)
        crowd.go_on(1000)
        network.isolate(network.hosts[nodes.index(former)])
        crowd.part([former])
        # The isolated node adopts the sessions too. Its versions are stale by the time they are merged.
        crowd.during(lambda: former.wait_for_log("replica promoted"))
        crowd.during(lambda: until(lambda: in_step(owner) == [other.name], "there is another backup", 3 * PATIENCE))
        with connect(owner) as client:
            client.unsubscribe("ended")
            client.subscribe("new", 1)
        crowd.go_on(1000)
        crowd.kill(owner)
        crowd.go_on(1000)
        crowd.until(lambda: all(client.is_welcome or client.node is None for client in crowd.clients), "all are back")
        crowd.during(lambda: expect_new_only(other))
        network.heal()
        crowd.unite()
        crowd.during(lambda: wait_for_links(other, former))
        crowd.open.append(former)
        crowd.during(lambda: expect_new_only(former))
        crowd.go_on(1000)
        crowd.settle()
    with told("the end", seed):
        crowd.start(owner)
        crowd.during(lambda: wait_for_copies(nodes))
        crowd.go_home()
        crowd.during(lambda: expect_new_only(owner))
        crowd.go_on(500)
        crowd.settle()
    print(crowd.figures())
