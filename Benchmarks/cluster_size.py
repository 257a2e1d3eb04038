#!/usr/bin/env python3
"""Measures what each further node costs: when idle, for a connect, for a retained message and for a join.

All nodes run on this host, each with a data directory and one shard, in as many zones of equal size as possible, up to
three. The last node joins when the others have 10 MB of incompressible retained messages.

The exit status is 1 if a join transfers more than 1.5 times that data, or a node holds more than one replica above
the average.
"""

import argparse
import os
import sys
import time
from collections.abc import Callable
from pathlib import Path

from cluster import ROOT, Client, Node, are_in_step, cluster, until
from harness.published_tables import rewrite, table

PAGE: Path = ROOT / "docs/reference/performance.md"
# publish.py rewrites the blocks of the same page that have the default marker.
MARKER: str = "measured separately"
VALUES: int = 1000
VALUE_BYTES: int = 10_000
OPERATIONS: int = 200
# A node keeps a replica node that is not its best choice for 30 s.
SETTLE_SECONDS: int = 35
ROWS: dict[str, str] = {
    "idle": "CPU time of an idle node, ms per second",
    "memory": "Private memory of a node with these messages, MiB",
    "connect": "CPU time of all nodes for one connect, ms",
    "retain": "CPU time of all nodes for one retained message, ms",
    "join": "Link traffic of a join, as a multiple of the retained data",
    "replicas": "Most replicas on one node",
}


def cpu_milliseconds(nodes: list[Node], action: Callable[[], object]) -> float:
    def total() -> int:
        # The ID of a process's CPU clock, as clock_getcpuclockid computes it.
        return sum(time.clock_gettime_ns(~node.process.pid << 3 | 2) for node in nodes)

    before = total()
    action()
    return (total() - before) / 1e6


def private_mebibytes(node: Node) -> float:
    return int(Path(f"/proc/{node.process.pid}/status").read_text().split("RssAnon:")[1].split()[0]) / 1024


def loopback_bytes() -> int:
    return int(Path("/proc/net/dev").read_text().split("lo:")[1].split()[0])


def connect_in_turn(node: Node) -> None:
    for number in range(OPERATIONS):
        Client(node, f"device-{number}").close()


def measure(options: argparse.Namespace, count: int) -> dict[str, float]:
    zones = max(zones for zones in (1, 2, 3) if count % zones == 0)
    with cluster(options, count=0) as (nodes, directory):

        def add() -> None:
            flags = ["--shards", "1", "--console-port", "off", "--zone", f"zone{len(nodes) % zones}"]
            nodes.append(Node(options, directory, nodes[:1], data=True, flags=flags))

        for _ in range(count - 1):
            add()
        publisher = Client(nodes[0])
        for number in range(VALUES):
            publisher.publish_all([f"twin/{number}"], os.urandom(VALUE_BYTES), retain=True)
        until(lambda: are_in_step(nodes, retained=VALUES), "all nodes have the retained messages")
        before = loopback_bytes()
        add()
        until(lambda: are_in_step(nodes, retained=VALUES), "the last node has joined")
        join = (loopback_bytes() - before) / (VALUES * VALUE_BYTES)
        idle = cpu_milliseconds(nodes, lambda: time.sleep(SETTLE_SECONDS))
        topics = [f"state/{number}" for number in range(OPERATIONS)]
        return {
            "idle": idle / SETTLE_SECONDS / count,
            "memory": sum(map(private_mebibytes, nodes)) / count,
            "connect": cpu_milliseconds(nodes, lambda: connect_in_turn(nodes[0])) / OPERATIONS,
            "retain": cpu_milliseconds(nodes, lambda: publisher.publish_all(topics, b"on", True, 1)) / OPERATIONS,
            "join": join,
            "replicas": max(len(node.status()["replicas"]["copies"]) for node in nodes),
        }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the Dunlin binary")
    parser.add_argument("--sizes", type=int, nargs="+", default=[2, 5, 9, 10, 20], help="the numbers of nodes")
    parser.add_argument("--directory", default="/var/tmp", help="where to create the data directories")
    parser.add_argument("--write", action="store_true", help="rewrite its table on the performance page")
    options = parser.parse_args()
    if min(options.sizes) < 2:
        parser.error("a cluster has at least 2 nodes")
    results = [measure(options, count) for count in options.sizes]
    rows = [[title, *(f"{float(f'{result[key]:.2g}'):g}" for result in results)] for key, title in ROWS.items()]
    text = table(["nodes", *map(str, options.sizes)], rows)
    print(text)
    if options.write:
        PAGE.write_text(rewrite(PAGE.read_text(), {"cluster-size": text}, MARKER))
    return int(any(result["join"] > 1.5 or result["replicas"] > 2 for result in results))


if __name__ == "__main__":
    sys.exit(main())
