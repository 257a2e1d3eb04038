"""Many clients close their connections at the same moment."""

import contextlib
import resource
import signal
import socket
import struct
from pathlib import Path

import pytest

from support.dunlin import until
from support.wire import PUBLISH, SUBACK, Raw, connect, properties, publish, subscribe, text

# An event loop doubles the number of sockets in a pass whenever the pass is full, starting with 64. This many are
# enough for a pass whose connections take several turns to end.
CLIENTS = 4100
RETURNING = 50
CLEAN_START_WITH_WILL = 0x06
RETAINED_WILL = 0x20


@pytest.fixture
def many_descriptors():
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(limits[0], 2 * CLIENTS), limits[1]))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)


def open_sockets(node):
    return sum(descriptor.is_socket() for descriptor in Path(f"/proc/{node.process.pid}/fd").iterdir())


@pytest.mark.usefixtures("many_descriptors")
@pytest.mark.parametrize(
    ("retain", "suffix", "is_reset"),
    [(0, "", False), (0, "", True), (RETAINED_WILL, "-new", False)],
    ids=["same ID", "same ID, reset", "retained, new ID"],
)
@pytest.mark.matrix(every=3)
def test_when_many_clients_close_at_once_each_will_follows_the_last_message_and_precedes_the_next_connection(
    cluster, retain, suffix, is_reset
):
    # All sockets are open before the first client sends CONNECT, which can take long on a busy machine.
    node = cluster.node(flags=["--shards", "1", "--connect-timeout", "600"])
    with contextlib.ExitStack() as stack:
        monitor = stack.enter_context(Raw(node.mqtt))
        monitor.connect("monitor")
        monitor.send(subscribe("status/+"))
        assert monitor.packet()[0] == SUBACK
        clients = {f"status/{number}": stack.enter_context(Raw(node.mqtt)) for number in range(CLIENTS)}
        for topic, client in clients.items():
            client.connect(topic, flags=CLEAN_START_WITH_WILL | retain, rest=properties() + text(topic) + text("will"))
        returning = {topic: stack.enter_context(Raw(node.mqtt)) for topic in list(clients)[:: CLIENTS // RETURNING]}

        # The node is paused so that it finds all of the closed connections together.
        node.process.send_signal(signal.SIGSTOP)
        try:
            for topic, client in clients.items():
                client.send(publish(topic, b"last"))
                client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", is_reset, 0))
                client.socket.close()
            for topic, client in returning.items():
                client.send(connect(topic + suffix) + publish(topic, b"back"))
        finally:
            node.process.send_signal(signal.SIGCONT)

        received = {topic: [] for topic in clients}
        for _ in range(2 * CLIENTS + len(returning)):
            kind, body = monitor.packet()
            assert kind == PUBLISH
            received[body[2 : 2 + body[1]].decode()].append(body[-4:])
        assert received == {topic: [b"last", b"will"] + [b"back"] * (topic in returning) for topic in clients}
        monitor.expect_ping()
        until(lambda: open_sockets(node) < 2 * len(returning), "the node has closed the sockets")
