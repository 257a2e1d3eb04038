"""A replica node is isolated while its primary chooses another and then dies. The stale replica restores no old state.

`loaded.py` says exactly what is checked under load.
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
    """Connects a client with a persistent session from the node's own host."""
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
def test_a_stale_replica_restores_no_old_state(cluster, network, tmp_path, seed, where):
    nodes = cluster_with_copies(cluster, tmp_path, where == "data", network.hosts)
    owner = nodes[0]
    former, other = sorted(nodes[1:], key=lambda node: node.name not in in_step(owner))
    # The primary's backlog for an isolated node is lost when the primary dies, so that node has no clients.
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
