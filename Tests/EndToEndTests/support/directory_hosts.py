"""Hosts for clusters with users, which a test can partition."""

import pytest

from support.directory_support import secured_node
from support.node_status import wait_for_links


@pytest.fixture
def hosts(cluster, network, tmp_path):
    for host in network.hosts:
        secured_node(cluster, tmp_path, address=host.address, prefix=host.prefix, join=cluster.nodes[:1])
    wait_for_links(*cluster.nodes)
    return list(cluster.nodes)
