"""A backlog follows a session that migrated during a partition, even if the session's former node fails."""

import pytest

from support.dunlin import until
from support.members import wait_for_state
from support.node_status import status
from support.outage import Hosts, create_sessions, expect_queued, send, wait_for_merge


def has_delivered(node, peer):
    links = status(node)["links"]["peers"]
    return any(link["name"] == peer.name and link["in_step"] and link["queued_messages"] == 0 for link in links)


@pytest.mark.parametrize("network", [3], indirect=True)
@pytest.mark.full
def test_a_backlog_survives_the_failure_of_the_node_that_must_forward_it(cluster, network, tmp_path):
    hosts = Hosts(cluster, network, tmp_path)
    source, destination, third = nodes = hosts.start(3)
    create_sessions(source, ["meter"], nodes)
    hosts.isolate(third)
    hosts.wait_until_dead(third)
    wait_for_state(third, source.name, "dead")
    expect_queued(destination, "meter", [destination])
    send(third, "backlog", range(20))
    # The source receives the backlog, but forwards it only once the other two nodes are linked.
    network.cut(*(host for host in network.hosts if host.address != source.address))
    network.partition(network.hosts)
    until(lambda: has_delivered(third, source), "the source has acknowledged the backlog")
    source.kill()
    hosts.heal()
    wait_for_merge([destination, third], offline=1)
    expect_queued(destination, "meter", [destination, third], backlog=range(20))
