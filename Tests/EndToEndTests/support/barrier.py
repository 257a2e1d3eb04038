"""Orders what one connection has done before what a test does next.

MQTT does not order the packets of two connections, and neither a DISCONNECT nor a QoS 0 message is acknowledged.
"""

from collections.abc import Iterator
from pathlib import Path

from support.control_socket import query
from support.dunlin import Node, until
from support.node_status import status

ESTABLISHED, CLOSE_WAIT = "01", "08"


def wait_until_quiet(*nodes: Node) -> None:
    """Waits until the nodes have read their clients' data, handled the closed connections and drained their links.

    The clients must connect to the plain MQTT port without a proxy, and must not keep publishing.
    """
    for node in nodes:
        until(lambda node=node: _has_handled_input(node), f"{node.name} has handled its clients' input")
    for node in nodes:
        until(lambda node=node: _has_drained_links(node), f"{node.name} has drained its links")


def _has_handled_input(node: Node) -> bool:
    sockets = list(_client_sockets(node))
    if any(state == CLOSE_WAIT or unread for _, state, unread in sockets):
        return False
    # A connection that was reset has no socket any more. The request also passes through each shard's event loop.
    open_ports = {port for port, state, _ in sockets if state == ESTABLISHED}
    clients = [item for item in query(node, "clients")["items"] if item["state"] == "connected" and item["address"]]
    return all(int(item["address"].rsplit(":", 1)[1]) in open_ports for item in clients)


def _client_sockets(node: Node) -> Iterator[tuple[int, str, int]]:
    """The client's port, the TCP state and the unread bytes of each socket on the node's MQTT port."""
    assert node.process
    for table in ("tcp", "tcp6"):
        for row in Path(f"/proc/{node.process.pid}/net/{table}").read_text().splitlines()[1:]:
            _, local, remote, state, queues, *_ = row.split()
            if int(local.split(":")[1], 16) == node.ports["mqtt"]:
                yield int(remote.split(":")[1], 16), state, int(queues.split(":")[1], 16)


def _has_drained_links(node: Node) -> bool:
    links = status(node).get("links")
    return not links or not any(peer["queued_messages"] for peer in links["peers"])
