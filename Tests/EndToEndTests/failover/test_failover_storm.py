"""A node with thousands of connected clients fails, and all of them reconnect to the others at once."""

import contextlib
import os
import resource
import signal
import time

import pytest

from support import dunlin, wire
from support.dunlin import require, until
from support.failover import cluster_with_copies
from support.node_status import status

CLIENTS = int(os.environ.get("DUNLIN_STORM_CLIENTS", "10000"))
# The last clients wait for all others.
PATIENCE = 3 * dunlin.PATIENCE

pytestmark = [pytest.mark.full, pytest.mark.alone]


@pytest.fixture
def sockets():
    """Allows a socket for each client, and closes them all."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    require(hard >= CLIENTS + 500, f"{CLIENTS + 500} open files are needed")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with contextlib.ExitStack() as stack:
        yield stack
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def connect_all(sockets, nodes, first_packet=lambda _: b"", numbers=range(CLIENTS)):
    """Clients with persistent sessions and wills. None waits for its CONNACK."""
    clients = []
    for number in numbers:
        client = sockets.enter_context(wire.Raw(nodes[number % len(nodes)].mqtt))
        will = wire.text(f"state/{number}") + wire.text("offline")
        client.send(wire.connect(f"c{number}", version=4, flags=0x0C, rest=will) + first_packet(number))
        clients.append(client)
    return clients


def subscribe_all(sockets, node):
    clients = connect_all(sockets, [node], lambda n: wire.subscribe(f"to/{n}", options=1, version=4))
    for client in clients:
        assert [client.packet(PATIENCE)[0] for _ in range(2)] == [wire.CONNACK, wire.SUBACK]
    return clients


def expect_sessions(clients):
    resumed = sum(client.packet(PATIENCE) == (wire.CONNACK, b"\x01\x00") for client in clients)
    assert resumed == CLIENTS


def publish_to_all(node, payload):
    with wire.Raw(node.mqtt) as publisher:
        publisher.connect("", version=4)
        publisher.send(b"".join(wire.publish(f"to/{n}", payload, 1, n + 1, version=4) for n in range(CLIENTS)))
        assert all(publisher.packet(PATIENCE)[0] == wire.PUBACK for _ in range(CLIENTS))


def receive(client):
    """Topic and payload of the next message, which has QoS 1 and is acknowledged."""
    while (answer := client.packet(PATIENCE))[0] == wire.PUBACK:
        pass
    first, body = answer
    assert first in (0x32, 0x3A), answer
    end = 2 + int.from_bytes(body[:2], "big")
    client.send(wire.packet(wire.PUBACK, body[end : end + 2]))
    return body[2:end], body[end + 2 :]


@pytest.mark.parametrize(("count", "failure"), [(2, "killed"), (3, "killed"), (3, "silent")])
def test_in_a_reconnect_storm_after_a_failover_all_sessions_resume_and_wills_precede_new_messages(
    cluster, tmp_path, sockets, count, failure
):
    failing, *others = nodes = cluster_with_copies(cluster, tmp_path, True, [None] * count)
    watcher = sockets.enter_context(wire.Raw(others[-1].mqtt))
    watcher.connect("watcher", version=4)
    watcher.send(wire.subscribe("state/#", options=1, version=4))
    assert watcher.packet()[0] == wire.SUBACK
    clients = subscribe_all(sockets, failing)
    publish_to_all(others[0], b"before")

    began = time.monotonic()
    if failure == "killed":
        failing.kill()
    else:
        failing.pause()
    for client in clients:
        client.reset()
    clients = connect_all(sockets, others, lambda n: wire.publish(f"state/{n}", b"online", 1, version=4))
    publish_to_all(others[-1], b"during")
    expect_sessions(clients)
    print(f"{CLIENTS} clients have their sessions after {time.monotonic() - began:.1f} s")
    for client in clients:
        assert [receive(client)[1] for _ in range(2)] == [b"before", b"during"]
    states = {}
    for _ in range(2 * CLIENTS):
        topic, state = receive(watcher)
        states.setdefault(topic, []).append(state)
    assert sum(seen == [b"offline", b"online"] for seen in states.values()) == CLIENTS

    # If the node resumes, each client has two sessions, which must be merged.
    if failure == "silent":
        failing.process.send_signal(signal.SIGCONT)
        until(lambda: status(failing)["links"]["own_table"]["entries"] == 0, "its sessions have left", PATIENCE)
    until(lambda: not any(status(node)["replicas"]["stand_ins"] for node in others), "the copy is closed", PATIENCE)
    publish_to_all(nodes[0 if failure == "silent" else 1], b"after")
    for client in clients:
        assert receive(client)[1] == b"after"


def test_clients_that_time_out_keep_their_new_connections_on_another_node(cluster, tmp_path, sockets):
    failing, first, second = cluster_with_copies(cluster, tmp_path, True, [None] * 3)
    clients = subscribe_all(sockets, failing)
    failing.pause()
    for client in clients:
        client.reset()
    impatient = connect_all(sockets, [first])
    # The node has read every CONNECT, so the clients' next connections count as newer.
    until(lambda: status(first)["broker"]["connects_received"] == CLIENTS, "all have connected", PATIENCE)
    for client in impatient:
        client.reset()
    # The clients reconnect in reverse order.
    clients = connect_all(sockets, [second], numbers=reversed(range(CLIENTS)))
    expect_sessions(clients)
    until(lambda: status(first)["broker"]["clients_disconnected"] == 0, "all sessions have left", PATIENCE)
    publish_to_all(first, b"after")
    assert all(receive(client)[1] == b"after" for client in clients)
