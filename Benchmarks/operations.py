#!/usr/bin/env python3
"""Measures operator commands on large amounts of data, and prints a Markdown table with the targets.

Requires Linux, a release build of node, and free disk space of about five times the data.

    Benchmarks/operations.py import    imports a mosquitto.db with a million messages into a pair of nodes
    Benchmarks/operations.py queue     shows and purges a 1 GB queue

Memory is anonymous memory, resident or swapped, sampled every 2 ms. A node's extra memory is its peak during a command
minus the least that it had before that command or an earlier one. The memory target applies to the sum of the node's
extra memory and the command's peak. The exit status is 1 if a target is missed or a result is wrong.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import random
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cluster import ROOT, Client, Node, cluster
from harness.deep_queues import MIB, NUMBER_BYTES, Queue, wait
from harness.replicas import is_in_step

IMPORT_TARGET_SECONDS: int = 60
MEMORY_TARGET_MIB: int = 64
SAMPLE_SECONDS: float = 0.002

# The chunk types of a mosquitto.db, and two values of a queue entry.
CONFIGURATION, MESSAGE, ENTRY, RETAINED, SUBSCRIPTION, CLIENT = range(1, 7)
STATE_QUEUED: int = 11
DIRECTION_OUT: int = 1


def anonymous_bytes(pid: int) -> int:
    """Returns 0 for a process that has exited."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        lines = Path(f"/proc/{pid}/status").read_text().splitlines()
        return sum(int(line.split()[1]) * 1024 for line in lines if line.startswith(("RssAnon:", "VmSwap:")))
    return 0


@dataclass
class Measurement:
    output: Any
    seconds: float
    node_peak: int
    command_peak: int


def measure(options: argparse.Namespace, node: Node, directory: Path, *arguments: str) -> Measurement:
    """Runs a command against the node, and exits if it fails."""
    command = [options.node, *arguments, "--json", "--node", node.name]
    environment = os.environ | {"DUNLIN_CONTROL_SOCKET": f"{directory}/control/"}
    node_peak, command_peak, began = anonymous_bytes(node.process.pid), 0, time.monotonic()
    with tempfile.TemporaryFile() as output, subprocess.Popen(command, stdout=output, env=environment) as process:
        while process.poll() is None:
            node_peak = max(node_peak, anonymous_bytes(node.process.pid))
            command_peak = max(command_peak, anonymous_bytes(process.pid))
            if time.monotonic() - began > options.timeout:
                process.kill()
                sys.exit(f"not within {options.timeout:g} s: node {' '.join(arguments)}")
            time.sleep(SAMPLE_SECONDS)
        seconds = time.monotonic() - began
        if process.returncode != 0:
            sys.exit(f"node {' '.join(arguments)} exited with status {process.returncode}")
        output.seek(0)
        return Measurement(json.load(output), seconds, node_peak, command_peak)


def expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        sys.exit(f"{what}: expected {expected}, found {actual}")


def verdict(is_met: bool) -> str:
    return "met" if is_met else "**missed**"


def node_flags(options: argparse.Namespace, count: int, size: int) -> list[str]:
    """Settings for queues of `count` messages. Backpressure begins at a quarter of a queue's limits."""
    flags = ["--max-queued-messages", str(max(100_000, 5 * count)), "--sync", options.sync]
    return flags + ["--max-queued-bytes", str(max(64 * MIB, 5 * count * (size + 64))), "--console-port", "off"]


def chunk(kind: int, body: bytes) -> bytes:
    return struct.pack(">II", kind, len(body)) + body


def message_chunk(number: int, topic: bytes, payload: bytes, retain: bool) -> bytes:
    """A QoS 1 message without a source, properties or an expiry time."""
    fields = struct.pack(">IHHHHHBB", len(payload), 0, 0, 0, len(topic), 0, 1, retain)
    return chunk(MESSAGE, struct.pack("<Qq", number, 0) + fields + topic + payload)


def database(retained: int, size: int, queues: list[Queue]) -> Iterator[bytes]:
    """A mosquitto.db in format 6, as a 64-bit little-endian machine writes it."""
    yield b"\x00\xb5\x00mosquitto db" + struct.pack(">II", 0, 6)
    yield chunk(CONFIGURATION, struct.pack("<QBB6x", retained + sum(queue.count for queue in queues), 1, 8))
    generator = random.Random(1)
    for number in range(1, retained + 1):
        yield message_chunk(number, b"plant/%d/%d" % divmod(number, 100), generator.randbytes(size), True)
    firsts = [retained + 1 + index * queue.count for index, queue in enumerate(queues)]
    for first, queue in zip(firsts, queues, strict=True):
        for number, payload in enumerate(queue.payloads(), first):
            yield message_chunk(number, queue.name.encode(), payload, False)
    for first, queue in zip(firsts, queues, strict=True):
        name = queue.name.encode()
        yield chunk(CLIENT, struct.pack(">qIHHHH4x", 0, 0xFFFF_FFFF, 0, len(name), 1883, 0) + name)
        for index in range(queue.count):
            fields = struct.pack(">HHBBBB", index % 65_535 + 1, len(name), 1, STATE_QUEUED, 0, DIRECTION_OUT)
            yield chunk(ENTRY, struct.pack("<Q", first + index) + fields + name)
    for queue in queues:
        name = queue.name.encode()
        yield chunk(SUBSCRIPTION, struct.pack(">IHHBB2x", 0, len(name), len(name), 1, 0) + name + name)
    for number in range(1, retained + 1):
        yield chunk(RETAINED, struct.pack("<Q", number))


def run_import(options: argparse.Namespace) -> dict[str, float]:
    """Imports a generated database, and verifies every queued message at the other node."""
    count, size = options.queued // options.sessions, options.message_bytes
    queues = [Queue(f"device{number}", count, size, options.timeout) for number in range(options.sessions)]
    with cluster(options, count=2, data=True, flags=node_flags(options, count, size)) as (nodes, directory):
        path = directory / "mosquitto.db"
        with path.open("wb") as file:
            file.writelines(database(options.retained, size, queues))
        file_bytes = path.stat().st_size
        wait(lambda: all(map(is_in_step, nodes)), "the empty replicas are in sync", options.timeout)
        before = anonymous_bytes(nodes[0].process.pid)
        result = measure(options, nodes[0], directory, "import", str(path))
        expected = {"retained": options.retained, "sessions": len(queues), "messages": count * len(queues)}
        expect("imported", {name: result.output[name] for name in expected}, expected)
        wait(
            lambda: nodes[1].status()["broker"]["retained_messages"] == options.retained,
            "the other node has all retained messages",
            options.timeout,
        )
        for queue in queues:
            queue.verify(nodes[1])
    return {
        "retained": options.retained,
        "queued": count * len(queues),
        "file_mib": file_bytes / MIB,
        "seconds": result.seconds,
        "node_extra_mib": (result.node_peak - before) / MIB,
        "command_mib": result.command_peak / MIB,
    }


def measure_import(options: argparse.Namespace) -> bool:
    result = run_import(options)
    is_met = result["seconds"] < IMPORT_TARGET_SECONDS
    print("| retained | queued | file, MiB | seconds | node's extra memory, MiB | command's memory, MiB | target |")
    print("|---|---|---|---|---|---|---|")
    print(
        f"| {result['retained']:,} | {result['queued']:,} | {result['file_mib']:.1f} | {result['seconds']:.1f} "
        f"| {result['node_extra_mib']:.1f} | {result['command_mib']:.1f} "
        f"| under {IMPORT_TARGET_SECONDS} s: {verdict(is_met)} |"
    )
    print("\nAll queued messages arrived once and in order at the other node.")
    return is_met


def measure_queue(options: argparse.Namespace) -> bool:
    size = options.message_bytes
    half = options.megabytes * 10**6 // size // 2
    # The topics alternate, so that purging one leaves gaps throughout the queue.
    run = min(half, 100)
    half -= half % run
    steps = [
        (["show"], "count", 2 * half),
        (["show", "--topic", "nothing/#"], "items", []),
        (["purge", "--topic", "deep/a", "--yes"], "deleted", half),
        (["purge", "--yes"], "deleted", half),
    ]
    are_met = True
    with cluster(options, count=1, data=True, flags=node_flags(options, 2 * half, size)) as ((node,), directory):
        with contextlib.closing(Client(node, "deep")) as subscriber:
            subscriber.subscribe("deep/+", qos=1)
        generator = random.Random(1)
        with contextlib.closing(Client(node)) as publisher:
            for _ in range(half // run):
                publisher.publish_all(["deep/a", "deep/b"] * run, generator.randbytes(size))
        print(f"The queue has {2 * half:,} messages of {size:,} bytes.\n")
        print("| command | seconds | node's extra memory, MiB | command's memory, MiB | target |")
        print("|---|---|---|---|---|")
        baseline = sys.maxsize
        for (action, *flags), field, expected in steps:
            baseline = min(baseline, anonymous_bytes(node.process.pid))
            result = measure(options, node, directory, "queue", action, "deep", *flags)
            name = " ".join(["queue", action, *flags])
            expect(f"{name}, {field}", result.output[field], expected)
            extra = result.node_peak - baseline
            is_met = extra + result.command_peak <= MEMORY_TARGET_MIB * MIB
            are_met &= is_met
            print(
                f"| `{name}` | {result.seconds:.2f} | {extra / MIB:.1f} | {result.command_peak / MIB:.1f} "
                f"| {MEMORY_TARGET_MIB} MiB: {verdict(is_met)} |",
                flush=True,
            )
        expect("messages left", measure(options, node, directory, "queue", "show", "deep").output["count"], 0)
    return are_met


def parse_options(arguments: list[str]) -> argparse.Namespace:
    common = argparse.ArgumentParser(add_help=False)
    common.add_argument("--sync", default="always", help="the nodes' --sync setting (always)")
    common.add_argument("--timeout", type=float, default=600, help="seconds to wait for each step (600)")
    common.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the executable")
    common.add_argument("--directory", default="/var/tmp", help="where to create the data directories")
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    scenarios = parser.add_subparsers(dest="scenario", required=True)
    importing = scenarios.add_parser("import", parents=[common])
    importing.add_argument("--retained", type=int, default=100_000, help="number of retained messages (100000)")
    importing.add_argument("--queued", type=int, default=900_000, help="number of messages in all queues (900000)")
    importing.add_argument("--sessions", type=int, default=100, help="number of queues (100)")
    importing.add_argument("--message-bytes", type=int, default=100, help="payload size (100)")
    queue = scenarios.add_parser("queue", parents=[common])
    queue.add_argument("--megabytes", type=int, default=1000, help="total payload of the queue (1000)")
    queue.add_argument("--message-bytes", type=int, default=1000, help="payload size (1000)")
    options = parser.parse_args(arguments)
    if options.message_bytes < NUMBER_BYTES:
        parser.error(f"--message-bytes must be at least {NUMBER_BYTES}")
    if options.scenario == "import" and not (1 <= options.sessions <= options.queued and options.retained >= 0):
        parser.error("--sessions must be between 1 and --queued, and --retained must not be negative")
    if options.scenario == "queue" and options.megabytes * 10**6 < 2 * options.message_bytes:
        parser.error("--megabytes must hold at least two messages")
    return options


def main() -> None:
    options = parse_options(sys.argv[1:])
    is_met = measure_import(options) if options.scenario == "import" else measure_queue(options)
    sys.exit(0 if is_met else 1)


if __name__ == "__main__":
    main()
