#!/usr/bin/env python3
"""Measures the memory, disk space and time that two nodes need to move deep queues, and verifies every message.

Requires Linux, a release build of node, and free disk space of about five times the queued data.

    Benchmarks/deep_queue.py failover                   the source is killed, and the destination adopts 1 GB
    Benchmarks/deep_queue.py migration --sessions 100   the clients connect to the destination, one at a time
    Benchmarks/deep_queue.py stop                       the source gets SIGTERM and hands its sessions over
    Benchmarks/deep_queue.py migration --kill source    the source is killed when half of the data has arrived

Extra memory is a node's peak resident size during the move, minus its resident size before the move. Disk usage
includes the peer's replica. The exit status is 1 if a message is lost, corrupt, out of order or duplicated.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import random
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import ROOT, Client, Node, cluster, packet, text
from failover import is_in_step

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


def move(options: argparse.Namespace, queues: list[Queue], source: Usage, destination: Usage) -> None:
    """Returns when the destination has all queues."""
    total = sum(queue.count for queue in queues)
    half = file_size(source.data / "dunlin.db") // 2
    source_process = source.node.process

    def is_halfway() -> bool:
        return file_size(destination.data / "dunlin.db") >= half

    def kill_midway() -> None:
        wait(is_halfway, "half of the data has arrived", options.timeout, interval=0.005)
        victim = source if options.kill == "source" else destination
        victim.sample()
        victim.node.stop()
        if victim is destination:
            if options.scenario == "stop":
                # The source may have exited with the only copy of some sessions.
                source_process.wait(options.timeout)
                source.node.start()
            destination.node.start([source.node])

    def has_arrived() -> bool:
        status = destination.node.status()
        return status["broker"]["queued_messages"] >= total and not status["replicas"]["stand_ins"]

    with ThreadPoolExecutor(1) as pool:
        killer = pool.submit(kill_midway) if options.kill else None
        if options.scenario == "failover":
            source.node.stop()
        elif options.scenario == "stop":
            source_process.terminate()
            source_process.wait(options.timeout)
        else:
            for queue in queues:
                queue.resume(destination.node).close()
        if killer:
            killer.result()
    if options.kill:
        # An interrupted move may leave sessions on either node.
        for queue in queues:
            queue.resume(destination.node).close()
    elif options.scenario != "migration":
        wait(has_arrived, "the destination has adopted all messages", options.timeout)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("scenario", choices=["failover", "migration", "stop"])
    parser.add_argument("--megabytes", type=int, default=1000, help="total payload of all queues (1000)")
    parser.add_argument("--message-bytes", type=int, default=1000, help="payload size (1000)")
    parser.add_argument("--sessions", type=int, default=1, help="number of queues (1)")
    parser.add_argument("--kill", choices=["source", "destination"], help="kill it midway; a destination is restarted")
    parser.add_argument("--sync", default="always", help="the nodes' --sync setting (always)")
    parser.add_argument("--timeout", type=float, default=600, help="seconds to wait for each step (600)")
    parser.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the executable")
    parser.add_argument("--directory", default="/var/tmp", help="where to create the data directories")
    parser.add_argument("--json", action="store_true", help="print JSON instead of a Markdown table")
    options = parser.parse_args()
    if options.message_bytes < NUMBER_BYTES:
        parser.error(f"--message-bytes must be at least {NUMBER_BYTES}")
    if not 1 <= options.sessions <= options.megabytes * 10**6 // options.message_bytes:
        parser.error("--sessions must be between 1 and the number of messages")
    if options.kill and options.megabytes < 12:
        parser.error("--kill requires --megabytes 12 or more, because the database grows in steps of 4 MB")
    if (options.scenario, options.kill) == ("failover", "source"):
        parser.error("a failover begins by killing the source; use --kill destination")
    return options


def main() -> None:
    options = parse_options()
    size = options.message_bytes
    count = options.megabytes * 10**6 // size // options.sessions
    queues = [Queue(f"deep{number}", count, size, options.timeout) for number in range(options.sessions)]
    # Backpressure begins at a quarter of a queue's limits.
    flags = ["--max-queued-messages", str(max(100_000, 5 * count)), "--sync", options.sync, "--drain-time", "0"]
    flags += ["--max-queued-bytes", str(max(64 * MIB, 5 * count * (size + 64))), "--console-port", "off"]
    with cluster(options, count=2, data=True, flags=flags) as (nodes, directory):
        wait(lambda: all(map(is_in_step, nodes)), "the empty replicas are in sync", options.timeout)
        for queue in queues:
            queue.fill(nodes[0])
        wait(lambda: all(map(is_in_step, nodes)), "the replicas are in sync", options.timeout)
        source, destination = (Usage(node, directory) for node in nodes)
        began = time.monotonic()
        with sampling(source, destination):
            move(options, queues, source, destination)
            seconds = round(time.monotonic() - began, 1)
        for queue in queues:
            queue.verify(destination.node)
    results = {"source": source.results(), "destination": destination.results()}
    if options.json:
        print(json.dumps({"messages": count * len(queues), "seconds": seconds, **results}))
        return
    print("| node | resident before, MiB | extra at peak, MiB | disk before, MiB | disk at peak, MiB |")
    print("|---|---|---|---|---|")
    for name, values in results.items():
        print("|", " | ".join([name, *map(str, values.values())]), "|")
    print(f"\nThe move took {seconds} s. All {count * len(queues):,} messages arrived once and in order.")


if __name__ == "__main__":
    main()
