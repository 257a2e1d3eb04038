"""Sessions of TLS clients migrate and fail over under load, between nodes with several shards and encrypted links.

`scripts/test --sanitize` runs this to exercise the memory that threads share. `loaded.py` says what is checked.
"""

import socket
import ssl
from functools import partial

import pytest

from support.certificates import make_authority
from support.crowd import Crowd
from support.dunlin import PATIENCE
from support.failover import cluster_with_copies, told, wait_for_copies
from support.key_files import key_file
from support.keys import new_key

pytestmark = [pytest.mark.alone, pytest.mark.sanitize]


def tls_connection(node, context):
    host, port = node.ready["mqtts"].rsplit(":", 1)
    return context.wrap_socket(socket.create_connection((host, int(port)), timeout=PATIENCE), server_hostname=host)


def test_nothing_is_lost_in_migrations_a_failover_and_a_drain(cluster, tmp_path, seed):
    authority = make_authority(tmp_path, ["127.0.0.1", "127.0.0.2", "127.0.0.3"])
    flags = [*authority.flags, "--mqtts-port", "0", "--shards", "3", *key_file(tmp_path / "keys", new_key()).flags]
    nodes = cluster_with_copies(cluster, tmp_path, True, [None] * 3, flags)
    context = ssl.create_default_context(cafile=authority.certificate)
    # The third node keeps plain connections, which the broker writes to in a different way.
    for node in nodes[:2]:
        node.connection = partial(tls_connection, node, context)
    crowd = Crowd(nodes, seed)
    with told("migrations", seed):
        crowd.go_home()
        for client in crowd.clients:
            if client.node is not None:
                client.leave()
            client.connect(crowd.random.choice([node for node in nodes if node is not client.home]))
            crowd.go_on(200)
        crowd.settle()
    with told("a failover", seed):
        crowd.go_home()
        crowd.go_on(1000)
        crowd.kill(nodes[0])
        crowd.go_on(1000)
        crowd.start(nodes[0])
        crowd.settle()
        crowd.during(lambda: wait_for_copies(nodes))
    with told("a drain", seed):
        crowd.go_home()
        crowd.go_on(1000)
        crowd.open.remove(nodes[1])
        crowd.during(nodes[1].terminate)
        crowd.go_on(1000)
        crowd.settle()
    print(crowd.figures())
