"""Fills and reads deep queues, and samples what they use."""

from __future__ import annotations

import contextlib
import os
import random
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import Client, Node, packet, text

MIB: int = 1 << 20
NUMBER_BYTES: int = 8
END: bytes = b"end"


class Usage:
    """The peak memory and disk usage of a node from now on, including any restart."""

    def __init__(self, node: Node, directory: Path) -> None:
        self.node: Node = node
        self.data: Path = directory / node.name
        # Resets the kernel's record of the peak, which also covers the time between samples.
        Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")
        self.memory_peak: int = 0
        self.disk_peak: int = 0
        self.sample()
        self.memory_before: int = self.memory_peak
        self.disk_before: int = self.disk_peak

    def sample(self) -> None:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            for line in Path(f"/proc/{self.node.process.pid}/status").read_text().splitlines():
                if line.startswith("VmHWM:"):
                    self.memory_peak = max(self.memory_peak, int(line.split()[1]) * 1024)
        size = sum(file_size(Path(folder, name)) for folder, _, names in os.walk(self.data) for name in names)
        self.disk_peak = max(self.disk_peak, size)

    def results(self) -> dict[str, float]:
        sizes = {
            "memory_before_mib": self.memory_before,
            "memory_extra_mib": self.memory_peak - self.memory_before,
            "disk_before_mib": self.disk_before,
            "disk_peak_mib": self.disk_peak,
        }
        return {name: round(size / MIB, 1) for name, size in sizes.items()}


def file_size(path: Path) -> int:
    try:
        return path.stat().st_size
    except FileNotFoundError:
        return 0


@contextlib.contextmanager
def sampling(*usages: Usage) -> Iterator[None]:
    done = threading.Event()

    def run() -> None:
        is_last = False
        while not is_last:
            is_last = done.wait(0.05)
            for usage in usages:
                usage.sample()

    with ThreadPoolExecutor(1) as pool:
        sampler = pool.submit(run)
        try:
            yield
        finally:
            done.set()
            sampler.result()


def wait(condition: Callable[[], bool], what: str, seconds: float, interval: float = 0.25) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"not within {seconds:g} s: {what}")
        time.sleep(interval)


def request(node: Node, name: str, seconds: float) -> socket.socket:
    """Sends CONNECT without waiting for the response. A client with a name has a persistent session."""
    connection = socket.create_connection(node.address, timeout=seconds)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.sendall(packet(0x10, text("MQTT") + bytes([4, 0 if name else 2, 0, 0]) + text(name)))
    return connection


def read(connection: socket.socket, count: int) -> bytes:
    data = b""
    while len(data) < count:
        part = connection.recv(count - len(data))
        if not part:
            raise ConnectionError("the node closed the connection")
        data += part
    return data


class Queue:
    """An offline session and its numbered, incompressible messages. Its name is also its topic."""

    def __init__(self, name: str, count: int, size: int, timeout: float) -> None:
        self.name: str = name
        self.count: int = count
        self.size: int = size
        self.timeout: float = timeout
        self.resumed_at: float = 0
        # A PUBLISH packet up to its packet identifier.
        self.header: bytes = packet(0x32, text(name) + bytes(2 + size))[: -2 - size]

    def payloads(self) -> Iterator[bytes]:
        generator = random.Random(self.name)
        for number in range(self.count):
            yield number.to_bytes(NUMBER_BYTES, "big") + generator.randbytes(self.size - NUMBER_BYTES)

    def fill(self, node: Node) -> None:
        with contextlib.closing(Client(node, self.name)) as subscriber:
            subscriber.subscribe(self.name, qos=1)
        self.publish(node)

    def publish(self, node: Node) -> None:
        window = max(1, min(1000, MIB // self.size, self.count))
        headers = [self.header + number.to_bytes(2, "big") for number in range(1, window + 1)]
        payloads = self.payloads()
        with request(node, "", self.timeout) as publisher:
            read(publisher, 4)
            while batch := [header + payload for header, payload in zip(headers, payloads, strict=False)]:
                publisher.sendall(b"".join(batch))
                read(publisher, 4 * len(batch))

    def resume(self, node: Node) -> socket.socket:
        """Connects, and retries while the node is unavailable."""
        deadline = time.monotonic() + self.timeout
        while time.monotonic() < deadline:
            with contextlib.suppress(ConnectionError), request(node, self.name, self.timeout) as connection:
                is_present, code = read(connection, 4)[2:]
                if code == 0:
                    if not is_present:
                        sys.exit(f"{self.name}: the session is not present")
                    self.resumed_at = time.monotonic()
                    return connection.dup()
            time.sleep(0.2)
        sys.exit(f"{self.name}: no connection was accepted within {self.timeout:g} s")

    def receive(self, connection: socket.socket) -> Iterator[bytes]:
        """Yields payloads, and acknowledges them once per read."""
        header = len(self.header)
        length = header + 2 + self.size
        data = b""
        while part := connection.recv(MIB):
            data += part
            starts = range(header, len(data) - len(data) % length, length)
            connection.sendall(b"".join(b"\x40\x02" + data[start : start + 2] for start in starts))
            for start in starts:
                yield data[start + 2 : start + 2 + self.size]
            data = data[len(starts) * length :]
        sys.exit(f"{self.name}: the node closed the connection")

    def verify(self, node: Node) -> None:
        # A final message reveals missing or surplus messages without a timeout.
        end = END.ljust(self.size)
        with self.resume(node) as connection, contextlib.closing(Client(node)) as publisher:
            publisher.publish_all([self.name], end)
            expected = self.payloads()
            for index, payload in enumerate(self.receive(connection)):
                if payload != next(expected, end):
                    found = "the end" if payload == end else f"number {int.from_bytes(payload[:NUMBER_BYTES], 'big')}"
                    sys.exit(f"{self.name}: wrong message after {index} of {self.count} correct ones: {found}")
                if payload == end:
                    return
