"""Connects many MQTT 3.1.1 clients concurrently and keeps them connected, so that disconnects are measured apart."""

import contextlib
import multiprocessing
import os
import selectors
import socket
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass

from cluster import packet, text

TIMEOUT_SECONDS: int = 60
CONNACK: bytes = b"\x20\x02\x00\x00"
SUBACK: bytes = b"\x90\x03\x00\x01\x01"
DISCONNECT: bytes = b"\xe0\x00"


def connect_packet(name: str, is_persistent: bool, has_will: bool = False) -> bytes:
    flags = (0 if is_persistent else 0x02) | (0x04 if has_will else 0)
    will = text(f"status/{name}") + text("offline") if has_will else b""
    return packet(0x10, text("MQTT") + bytes([4, flags, 0, 0]) + text(name) + will)


def expect(connection: socket.socket, expected: bytes) -> None:
    received = b""
    while len(received) < len(expected) and (part := connection.recv(len(expected) - len(received))):
        received += part
    if received != expected:
        sys.exit(f"a client expected {expected.hex(' ')} but received {received.hex(' ') or 'end of file'}")


@dataclass
class Storm:
    is_persistent: bool = False
    has_will: bool = False
    subscribes: bool = False

    def __post_init__(self) -> None:
        self._connections: list[socket.socket] = []

    def connect(self, addresses: list[tuple[str, int]], prefix: str, count: int, window: int) -> list[float]:
        """Uses the addresses in turn, with at most `window` clients waiting. Returns the seconds that each took."""
        times: list[float] = []
        with selectors.DefaultSelector() as selector:
            for number in range(count):
                name, began = f"{prefix}-{number}", time.monotonic()
                connection = socket.socket()
                self._connections.append(connection)
                connection.settimeout(TIMEOUT_SECONDS)
                connection.connect(addresses[number % len(addresses)])
                connection.sendall(connect_packet(name, self.is_persistent, self.has_will))
                selector.register(connection, selectors.EVENT_READ, (connection, name, began, CONNACK))
                times += self._read_replies(selector, timeout=0)
                while number + 1 - len(times) >= window:
                    times += self._read_replies(selector, TIMEOUT_SECONDS)
            while len(times) < count:
                times += self._read_replies(selector, TIMEOUT_SECONDS)
        return times

    def connect_at_once(self, addresses: list[tuple[str, int]], prefix: str, count: int) -> list[float]:
        """Opens all connections, then sends all CONNECTs. Returns the seconds from the start until each reply."""
        connections = [socket.socket() for _ in range(count)]
        self._connections += connections
        packets = [connect_packet(f"{prefix}-{number}", self.is_persistent, self.has_will) for number in range(count)]

        def send() -> None:
            # With autogroup scheduling, a session's share of the CPU does not depend on the number of nodes.
            os.setsid()
            for number, connection in enumerate(connections):
                connection.connect(addresses[number % len(addresses)])
            for connection, request in zip(connections, packets, strict=True):
                connection.sendall(request)

        for connection in connections:
            connection.settimeout(TIMEOUT_SECONDS)
        sender, began = multiprocessing.get_context("fork").Process(target=send, daemon=True), time.monotonic()
        sender.start()
        sender.join()
        if sender.exitcode:
            sys.exit("the clients could not connect; lower --connects or set --window")
        times: list[float] = []
        with selectors.DefaultSelector() as selector:
            for number, connection in enumerate(connections):
                selector.register(connection, selectors.EVENT_READ, (connection, f"{prefix}-{number}", began, CONNACK))
            while len(times) < count:
                times += self._read_replies(selector, TIMEOUT_SECONDS)
        return times

    def disconnect(self) -> None:
        """Returns when the nodes have closed all connections."""
        for connection in self._connections:
            connection.sendall(DISCONNECT)
        for connection in self._connections:
            with connection, contextlib.suppress(ConnectionResetError):
                connection.recv(1)
        self._connections.clear()

    def _read_replies(self, selector: selectors.BaseSelector, timeout: float) -> Iterator[float]:
        events = selector.select(timeout)
        if timeout and not events:
            sys.exit(f"{len(selector.get_map())} clients received no reply within {timeout} s")
        for key, _ in events:
            connection, name, began, expected = key.data
            expect(connection, expected)
            if self.subscribes and expected == CONNACK:
                connection.sendall(packet(0x82, b"\x00\x01" + text(f"commands/{name}") + b"\x01"))
                selector.modify(connection, selectors.EVENT_READ, (connection, name, began, SUBACK))
            else:
                selector.unregister(connection)
                yield time.monotonic() - began
