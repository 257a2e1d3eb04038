"""Remote brokers and uplinks for benchmarks with bridges."""

from __future__ import annotations

import argparse
import contextlib
import socket
import subprocess
import threading
import time
from dataclasses import dataclass
from queue import SimpleQueue

from cluster import Node
from harness.deep_queues import wait
from harness.replicas import is_in_step

LOOPBACK: str = "127.0.0.1"
# Data and the time at which it is due. Empty data ends the stream.
DelayLine = SimpleQueue[tuple[float, bytes]]


class Uplink:
    """A TCP relay that adds a round trip, without limiting bandwidth. It refuses connections until `open`."""

    def __init__(self, remote: Node, round_trip_ms: float) -> None:
        self._remote: Node = remote
        self._delay: float = round_trip_ms / 2000
        self._server: socket.socket = socket.socket()
        self._server.bind((LOOPBACK, 0))
        self.host: str = f"{LOOPBACK}:{self._server.getsockname()[1]}"
        self.connection_times: list[float] = []

    def open(self) -> None:
        self._server.listen()
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        with self._server, contextlib.suppress(OSError):
            self._server.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client = self._server.accept()[0]
                self.connection_times.append(time.time())
                # The TCP handshake takes one round trip.
                time.sleep(2 * self._delay)
                server = socket.create_connection(self._remote.address)
                for source, destination in ((client, server), (server, client)):
                    destination.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    line: DelayLine = SimpleQueue()
                    threading.Thread(target=self._read, args=(source, line), daemon=True).start()
                    threading.Thread(target=self._write, args=(line, destination), daemon=True).start()

    def _read(self, source: socket.socket, line: DelayLine) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65_536):
                line.put((time.monotonic() + self._delay, data))
        line.put((0, b""))

    def _write(self, line: DelayLine, destination: socket.socket) -> None:
        with contextlib.suppress(OSError):
            for due, data in iter(line.get, (0, b"")):
                if (remaining := due - time.monotonic()) > 0:
                    time.sleep(remaining)
                destination.sendall(data)
            destination.shutdown(socket.SHUT_RDWR)


@dataclass(frozen=True)
class Mosquitto:
    """The attributes of `Node` that clients and measurements use."""

    process: subprocess.Popen[bytes]
    address: tuple[str, int]


def wait_for_replicas(options: argparse.Namespace, nodes: list[Node]) -> None:
    wait(lambda: len(nodes) == 1 or all(map(is_in_step, nodes)), "the replicas are in sync", options.timeout)


def cpu_seconds(gateway: Node | Mosquitto) -> float:
    """Reads the process's CPU clock after a pause, which lets it process the last acknowledgements."""
    time.sleep(0.1)
    # Python lacks clock_getcpuclockid(3), which returns this value on Linux. /proc only counts steps of 10 ms.
    return time.clock_gettime(~gateway.process.pid << 3 | 2)


def positive(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text} is not a positive integer")
    return int(text)
