"""A server whose every byte the test chooses, and client commands to run against it."""

import contextlib
import socket
import subprocess
from collections.abc import Iterator

from support import wire
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE


class Peer(wire.Raw):
    """The server's end of the next connection."""

    def __init__(self, server: socket.socket) -> None:
        self.socket = server.accept()[0]
        self.socket.settimeout(PATIENCE)

    def accept(self, properties: bytes = b"") -> bytes:
        """Accepts the client and returns the body of its CONNECT."""
        first, body = self.packet()
        assert first == wire.CONNECT
        self.send(wire.packet(wire.CONNACK, b"\0\0" + properties))
        return bytes(body)


def listen(host: str = "127.0.0.1", port: int = 0) -> socket.socket:
    server: socket.socket = socket.create_server((host, port))
    server.settimeout(PATIENCE)
    return server


def address_options(server: socket.socket) -> list[str]:
    host, port = server.getsockname()
    return ["-h", host, "-p", str(port)]


@contextlib.contextmanager
def running(*words: str | bytes) -> Iterator[subprocess.Popen[bytes]]:
    pipe: int = subprocess.PIPE
    with subprocess.Popen([BINARY, *words], stdin=pipe, stderr=pipe, bufsize=0, env=ENVIRONMENT) as process:
        try:
            yield process
        finally:
            process.kill()
