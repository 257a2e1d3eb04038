"""Serves many MQTT clients from one thread."""

import abc
import selectors
import socket
import time
from collections.abc import Sequence

from cluster import Node
from harness.cost import TIMEOUT_SECONDS, are_idle
from harness.deep_queues import MIB

# Clients stop waiting for an idle node after this time, which is longer than a node waits for a peer's messages.
SILENCE_SECONDS: int = 6


class Reader(abc.ABC):
    """A connection that splits the data it receives into packets."""

    def __init__(self, node: Node) -> None:
        self._buffer: bytes = b""
        self.connection: socket.socket = socket.create_connection(node.address, timeout=TIMEOUT_SECONDS)

    @property
    @abc.abstractmethod
    def is_waiting(self) -> bool:
        """Whether the client expects more packets."""

    @abc.abstractmethod
    def _handle(self, first: int, body: bytes) -> None:
        """Receives the first byte and the body of each packet."""

    def read(self) -> bool:
        """Handles the packets that have arrived. Returns False if the node has closed the connection."""
        try:
            part: bytes = self.connection.recv(MIB)
        except ConnectionResetError:
            return False
        data, start = self._buffer + part, 0
        while bounds := body_bounds(data, start):
            self._handle(data[start], data[bounds[0] : bounds[1]])
            start = bounds[1]
        self._buffer = data[start:]
        return bool(part)


def body_bounds(data: bytes, start: int) -> tuple[int, int] | None:
    """The start and end of the body of the packet at `start`, or None if the packet is incomplete."""
    length: int = 0
    for index, byte in enumerate(data[start + 1 : start + 5]):
        length |= (byte & 0x7F) << 7 * index
        if byte < 0x80:
            body: int = start + 2 + index
            return (body, body + length) if body + length <= len(data) else None
    return None


def serve(node: Node, readers: Sequence[Reader]) -> None:
    """Reads until no client is waiting and no data is left, or until the node has nothing more to send."""
    waiting = {reader for reader in readers if reader.is_waiting}
    deadline: float = time.monotonic() + TIMEOUT_SECONDS
    with selectors.DefaultSelector() as selector:
        for reader in readers:
            selector.register(reader.connection, selectors.EVENT_READ, reader)
        while time.monotonic() < deadline:
            events = selector.select(SILENCE_SECONDS if waiting else 0)
            if not events and (not waiting or are_idle([node]) and not selector.select(0)):
                return
            for key, _ in events:
                if not (is_open := key.data.read()):
                    selector.unregister(key.fileobj)
                if not is_open or not key.data.is_waiting:
                    waiting.discard(key.data)
