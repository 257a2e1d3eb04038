#!/usr/bin/env python3
"""Measures how three new workers drain a share group's backlog after a node is killed, and verifies every job.

Each of three nodes has one offline member of the group and receives a third of the jobs, at QoS 1. One node is then
killed, and three workers with new client IDs connect to the other two. Requires Linux, a release build of node, and
free disk space of about five times the queued data.

Extra memory is a node's peak resident size while the jobs are queued, or while they are drained, minus its resident
size at the start of that phase. The exit status is 3 if a job is lost or corrupt, or extra memory exceeds the bound.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import random
import select
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from cluster import ROOT, Client, Node, are_in_step, cluster, packet, text
from harness.deep_queues import MIB, NUMBER_BYTES, Usage, read, request, sampling, wait
from harness.replicas import is_in_step

TOPIC: str = "jobs"
FILTER: str = f"$share/workers/{TOPIC}"
WORKERS: int = 3
PUBLISH, SUBACK = 0x30, 0x90
# Workers continue for this long after the last missing job, to count late duplicates.
LINGER_SECONDS: float = 1


class Jobs:
    """Numbered, incompressible jobs, and a record of those that have arrived."""

    def __init__(self, count: int, size: int) -> None:
        self.count: int = count
        self.size: int = size
        self.missing: int = count
        self.duplicates: int = 0
        self.corrupt: int = 0
        self.first_at: float | None = None
        self.last_at: float | None = None
        self._has_arrived = bytearray(count)
        self._lock = threading.Lock()
        # Larger than any compression window, so that overlapping payloads do not shrink on cluster links.
        self._noise: bytes = random.Random(1).randbytes(32 * MIB + size)

    def payload(self, number: int) -> bytes:
        start = number * self.size % (32 * MIB)
        return number.to_bytes(NUMBER_BYTES, "big") + self._noise[start : start + self.size - NUMBER_BYTES]

    def publish(self, node: Node, numbers: range, timeout: float) -> None:
        window = max(1, min(1000, MIB // self.size))
        header = packet(PUBLISH | 2, text(TOPIC) + bytes(2 + self.size))[: -2 - self.size]
        with request(node, "", timeout) as publisher:
            read(publisher, 4)
            for start in range(0, len(numbers), window):
                batch = dict(enumerate(numbers[start : start + window], 1))
                publisher.sendall(b"".join(header + i.to_bytes(2, "big") + self.payload(n) for i, n in batch.items()))
                read(publisher, 4 * len(batch))

    def record(self, payloads: list[bytes]) -> None:
        now = time.monotonic()
        with self._lock:
            for payload in payloads:
                number = int.from_bytes(payload[:NUMBER_BYTES], "big")
                if number >= self.count or payload != self.payload(number):
                    self.corrupt += 1
                elif self._has_arrived[number]:
                    self.duplicates += 1
                else:
                    self._has_arrived[number] = True
                    self.missing -= 1
                    self.first_at, self.last_at = self.first_at or now, now


def split(data: bytes) -> tuple[list[tuple[int, bytes]], bytes]:
    """Returns the first byte and the body of each complete packet, and the remaining bytes."""
    packets: list[tuple[int, bytes]] = []
    start = 0
    while True:
        length = 0
        for index, byte in enumerate(data[start + 1 : start + 5]):
            length |= (byte & 0x7F) << 7 * index
            if byte < 0x80:
                break
        else:
            return packets, data[start:]
        body = start + 2 + index
        if body + length > len(data):
            return packets, data[start:]
        packets.append((data[start], data[body : body + length]))
        start = body + length


def work(node: Node, name: str, jobs: Jobs, timeout: float) -> int:
    """Acknowledges jobs until all have arrived or none has for `timeout` seconds. Returns how many it received."""
    began, received, data = time.monotonic(), 0, b""
    identifier = 2 + len(TOPIC)
    with request(node, name, timeout) as connection:
        if code := read(connection, 4)[3]:
            sys.exit(f"{name}: the connection was refused with code {code}")
        connection.sendall(packet(0x82, b"\x00\x01" + text(FILTER) + b"\x01"))
        while time.monotonic() - (jobs.last_at or began) < (timeout if jobs.missing else LINGER_SECONDS):
            if not select.select([connection], [], [], 0.1)[0]:
                continue
            if not (part := connection.recv(MIB)):
                sys.exit(f"{name}: the node closed the connection")
            packets, data = split(data + part)
            if unexpected := {kind for kind, _ in packets if kind & 0xF0 not in (PUBLISH, SUBACK)}:
                sys.exit(f"{name}: unexpected packet {unexpected.pop():#x}")
            bodies = [body for kind, body in packets if kind != SUBACK]
            connection.sendall(b"".join(b"\x40\x02" + body[identifier : identifier + 2] for body in bodies))
            jobs.record([body[identifier + 2 :] for body in bodies])
            received += len(bodies)
    return received


def measure(options: argparse.Namespace) -> dict[str, Any]:
    jobs = Jobs(round(options.gigabytes * 10**9) // options.message_bytes, options.message_bytes)
    # Backpressure begins at a quarter of a queue's limits.
    flags = ["--max-queued-messages", str(max(100_000, 5 * jobs.count)), "--console-port", "off"]
    flags += ["--max-queued-bytes", str(max(64 * MIB, 5 * jobs.count * (jobs.size + 64)))]
    with cluster(options, count=3, data=True, flags=flags) as (nodes, directory):
        for node in nodes:
            with contextlib.closing(Client(node, f"old-{node.name}")) as member:
                member.subscribe(FILTER, qos=1)

        def is_settled() -> bool:
            is_offline = not any(node.status()["broker"]["clients_connected"] for node in nodes)
            return is_offline and are_in_step(nodes) and all(map(is_in_step, nodes))

        wait(is_settled, "the members are offline and the empty replicas are in sync", options.timeout)
        filling = [Usage(node, directory) for node in nodes]
        with sampling(*filling):
            for index, node in enumerate(nodes):
                jobs.publish(node, range(index, jobs.count, len(nodes)), options.timeout)
            wait(is_settled, "the replicas are in sync", options.timeout)
        victim, *survivors = nodes
        draining = [Usage(node, directory) for node in survivors]
        with sampling(*draining), ThreadPoolExecutor(WORKERS) as pool:
            began = time.monotonic()
            victim.stop()
            workers = [
                pool.submit(work, survivors[number % len(survivors)], f"new-{number}", jobs, options.timeout)
                for number in range(WORKERS)
            ]
            shares = [worker.result() for worker in workers]
    memory: dict[str, dict[str, float]] = {node.name: {} for node in nodes}
    for phase, usages in [("fill", filling), ("drain", draining)]:
        for usage in usages:
            memory[usage.node.name][f"{phase}_extra_mib"] = usage.results()["memory_extra_mib"]
    return {
        "jobs": jobs.count,
        "lost": jobs.missing,
        "corrupt": jobs.corrupt,
        "duplicates": jobs.duplicates,
        "jobs_by_worker": shares,
        "first_job_seconds": jobs.first_at and round(jobs.first_at - began, 1),
        "drain_seconds": jobs.last_at and round(jobs.last_at - began, 1),
        "nodes": memory,
    }


def show(results: dict[str, Any]) -> None:
    print("| node | extra while queueing, MiB | extra while draining, MiB |")
    print("|---|---|---|")
    for name, memory in results["nodes"].items():
        print(f"| {name} | {memory['fill_extra_mib']} | {memory.get('drain_extra_mib', 'killed')} |")
    print(
        "\nOf {jobs:,} jobs, {lost:,} were lost, {corrupt:,} corrupt and {duplicates:,} duplicated.".format(**results)
    )
    shares = ", ".join(f"{count / results['jobs']:.0%}" for count in results["jobs_by_worker"])
    print(f"The workers received {shares} of the jobs.")
    if results["drain_seconds"] is not None:
        print("The first arrived {first_job_seconds} s after the kill, the last {drain_seconds} s.".format(**results))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gigabytes", type=float, default=1, help="total payload of all jobs (1)")
    parser.add_argument("--message-bytes", type=int, default=1000, help="payload size (1000)")
    parser.add_argument("--memory-bound", type=float, default=64, help="extra memory allowed per node, in MiB (64)")
    parser.add_argument("--timeout", type=float, default=120, help="seconds to wait for a step or the next job (120)")
    parser.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the executable")
    parser.add_argument("--directory", default="/var/tmp", help="where to create the data directories")
    parser.add_argument("--json", action="store_true", help="print JSON instead of a Markdown table")
    options = parser.parse_args()
    if not NUMBER_BYTES <= options.message_bytes <= options.gigabytes * 10**9:
        parser.error(f"--message-bytes must be between {NUMBER_BYTES} and the total payload")
    results = measure(options)
    if options.json:
        print(json.dumps(results))
    else:
        show(results)
    extra = max(size for memory in results["nodes"].values() for size in memory.values())
    if results["lost"] or results["corrupt"] or extra > options.memory_bound:
        sys.exit(3)


if __name__ == "__main__":
    main()
