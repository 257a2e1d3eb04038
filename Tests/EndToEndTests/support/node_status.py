"""Reads `node status`, and waits for links and routes."""

import contextlib
import time

from support.control_socket import query
from support.dunlin import until

# The shortest timeout with which a SUBACK waits for other nodes (docs/internals/failover-timing.md).
SUBACK_WAIT_SECONDS = 0.1


def status(node):
    return query(node, "status")


def counter(node, name):
    return status(node)["gossip"]["counters"][name]


def peer(node, other):
    peers = status(node)["links"]["peers"]
    return next((peer for peer in peers if peer["name"] == other.name), {})


def wait_for_links(*nodes):
    for node in nodes:
        for other in nodes:
            if other is not node:
                until(lambda: peer(node, other).get("in_step"), f"{node.name} is in step with {other.name}")


def wait_for_routes(*nodes):
    """Waits until each node has the subscriptions that the others have now."""
    versions = {node.name: status(node)["links"]["own_table"]["version"] for node in nodes}

    def has_routes(node):
        known = {link["name"]: link["table"]["version"] for link in status(node)["links"]["peers"] if link["in_step"]}
        return all(known.get(name, -1) >= version for name, version in versions.items() if name != node.name)

    until(lambda: all(has_routes(node) for node in nodes), "all nodes have each other's subscriptions")


@contextlib.contextmanager
def routed(*nodes):
    """All nodes know the subscriptions made in this block when it ends.

    A prompt SUBACK guarantees that, so this only waits if the broker may have stopped waiting for its peers.
    """
    began = time.monotonic()
    yield
    if time.monotonic() - began >= SUBACK_WAIT_SECONDS:
        wait_for_routes(*nodes)
