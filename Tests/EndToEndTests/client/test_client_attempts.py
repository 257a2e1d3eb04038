"""The client against servers that fail, stall or impose limits."""

import os
import select
import subprocess

import pytest

from support import wire
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, require, until
from support.mock_server import Peer, address_options, listen, running

MESSAGE = ["-t", "t", "-m", "x"]


@pytest.mark.parametrize(
    "response, text",
    [
        (b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n", b"502"),
        (b"HTTP/1.1 101 OK\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\r\n", b"WebSocket upgrade"),
        (b"SSH-2.0-x\r\n", b"WebSocket upgrade"),
        (b"", b"WebSocket upgrade"),
    ],
)
def test_pub_exits_with_an_error_when_the_websocket_upgrade_fails(response, text):
    with listen() as server, running("pub", "--ws", *address_options(server), *MESSAGE) as client:
        with Peer(server) as peer:
            assert peer.socket.recv(4096).startswith(b"GET /mqtt")
            peer.send(response)
        assert client.wait(PATIENCE) == 1
        assert text in client.stderr.read()


@pytest.mark.parametrize("options", [[], ["--ws"], ["--tls-use-os-certs"]])
def test_the_timeout_of_sub_interrupts_a_stalled_connection_attempt(options):
    with listen() as server, running("sub", *options, *address_options(server), "-t", "t", "-W", "1") as client:
        assert client.wait(PATIENCE) == 27


def test_the_client_tries_every_address_of_a_host_name(tmp_path):
    require(os.geteuid() == 0, "a private hosts file needs root")
    hosts = tmp_path / "hosts"
    hosts.write_text("".join(f"127.0.0.{number} broker.test\n" for number in range(1, 5)))
    private = ["unshare", "-m", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', hosts]
    with listen("127.0.0.2") as first, listen("127.0.0.3", first.getsockname()[1]) as second:
        command = [*private, BINARY, "pub", "-h", "broker.test", "-p", str(first.getsockname()[1]), *MESSAGE]
        with subprocess.Popen(command, env={**ENVIRONMENT, "RESOLV_MULTI": "on"}) as client:
            try:
                failing = select.select([first, second], [], [], PATIENCE)[0][0]
                with Peer(failing) as peer:
                    assert peer.packet()[0] == wire.CONNECT
                with Peer(second if failing is first else first) as peer:
                    peer.accept()
                    assert peer.packet() == (wire.PUBLISH, wire.text("t") + b"x")
            finally:
                client.kill()


@pytest.mark.full
def test_a_busy_publisher_reconnects_when_the_server_stops_responding():
    with (
        listen() as server,
        running("pub", *address_options(server), "-t", "t", "-l", "-k", "3") as client,
        Peer(server) as peer,
    ):
        peer.accept()

        def has_reconnected():
            client.stdin.write(b"21.5\n")
            return select.select([server], [], [], 0.1)[0]

        until(has_reconnected, "the client reconnects")


@pytest.mark.parametrize("limit", [100, 129, 132])
@pytest.mark.parametrize("spare", [0, 3])
def test_a_topic_alias_never_exceeds_the_packet_limit(limit, spare):
    topic = "plant/line1"
    size = max(n for n in range(limit) if len(wire.publish(topic, b"x" * n)) <= limit - spare)
    words = ["-V", "5", "-t", topic, "-m", "x" * size]
    with listen() as server, running("pub", *address_options(server), *words), Peer(server) as peer:
        peer.accept(wire.properties(b"\x22" + wire.u16(10) + b"\x27" + wire.u32(limit)))
        first, body = peer.packet()
        if first == wire.SUBSCRIBE:
            first, body = peer.packet()
        assert first == wire.PUBLISH
        assert len(wire.packet(first, body)) <= limit


@pytest.mark.full
def test_remove_retained_clears_more_messages_than_the_clients_default_queue_holds():
    topics = [f"r/{number}" for number in range(25_000)]
    words = ["-t", "#", "--remove-retained", "--retained-only", "-N", "-F", "%r"]
    with listen() as server, running("sub", *address_options(server), *words) as client, Peer(server) as peer:
        peer.accept()
        peer.send(wire.packet(wire.SUBACK, peer.packet()[1][:2] + b"\0"))
        peer.send(b"".join(wire.publish(topic, b"x" * 100, retain=True, version=4) for topic in topics))
        peer.send(wire.publish("live", version=4))
        for topic in topics:
            first, body = peer.packet()
            assert (first, body[:-2]) == (wire.PUBLISH | 3, wire.text(topic))
            peer.send(wire.packet(wire.PUBACK, body[-2:]))
        assert client.wait(PATIENCE) == 0
