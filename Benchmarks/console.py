#!/usr/bin/env python3
"""Measures the HTTP response times of a node with many clients, and the effect of those requests on MQTT latency.

Requires a release build of node and a C compiler for mqload, and takes about two minutes.

    Benchmarks/console.py
"""

from __future__ import annotations

import argparse
import contextlib
import http.client
import itertools
import json
import os
import pathlib
import select
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import Any

from cluster import MQLOAD, ROOT, Node, Report
from harness.process_use import load, resident

KEPT, CONNECTED = 100_000, 10_000
# Latency is measured this often with and without HTTP requests, alternately, because a single p99 is mostly noise.
ROUNDS = 12
# The requests of a console that shows the cluster and a list of clients, and typical searches.
PATHS = [
    "/metrics",
    "/api/v1/nodes",
    "/api/v1/clients?limit=50",
    "/api/v1/clients?search=*77*&limit=50",
    "/api/v1/clients?sort=received&limit=50",
    "/api/v1/client?id=nobody",
    "/api/v1/subscriptions?topic=plant/1",
    "/api/v1/events",
]


def latency(node: Any) -> float:
    """The 99th percentile of the latency from one client to another, in milliseconds."""
    done = subprocess.run(
        [*load(node, "pair", "-p", "20", "-q", "1", "-r", "2000", "-d", "3"), "--json"], capture_output=True, text=True
    )
    if done.returncode != 0:
        sys.exit(f"mqload: {done.stderr}")
    return float(json.loads(done.stdout)["lat_us_p99"]) / 1000


@contextlib.contextmanager
def asking(node: Any, times: dict[str, list[float]]) -> Iterator[None]:
    """Sends ten requests a second, as a few console users would."""
    command = [sys.executable, __file__, "--ask", node.ready["console"]]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        process.stdout.readline()
        yield
        for path, seconds in json.loads(process.communicate("")[0]).items():
            times.setdefault(path, []).extend(seconds)


def ask(address: str) -> dict[str, list[float]]:
    """Sends requests until standard input closes."""
    # This process simulates another machine, and must not take CPU time from the clients that are measured.
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    print(flush=True)
    connection = http.client.HTTPConnection(address, timeout=10)
    times: dict[str, list[float]] = {path: [] for path in PATHS}
    for path in itertools.cycle(PATHS):
        if select.select([sys.stdin], [], [], 0.1)[0]:
            return times
        began = time.perf_counter()
        connection.request("GET", path)
        response = connection.getresponse()
        response.read()
        times[path].append(time.perf_counter() - began)
        assert response.status in (200, 404), (path, response.status)
    return times


def measure(options: argparse.Namespace, report: Report) -> None:
    with tempfile.TemporaryDirectory(dir=options.directory) as directory:
        node = Node(options, pathlib.Path(directory), flags=["--console-port", "0", "--console-anonymous", "loopback"])
        try:
            storm = ["storm", "--sub-each", "--conn-window", "200"]
            # Connect in batches, because of the limit on a process's open files.
            for number in range(KEPT // CONNECTED):
                kept = load(node, *storm, "-c", str(CONNECTED), "--keep", "--hold", "0")
                subprocess.run([*kept, "--prefix", f"kept{number}-"], check=True, capture_output=True)
            with subprocess.Popen(
                [*load(node, *storm, "-c", str(CONNECTED), "--hold", "300"), "--prefix", "held"],
                stdout=subprocess.DEVNULL,
            ) as held:
                while node.status()["broker"]["clients_connected"] < CONNECTED:
                    time.sleep(0.5)
                before, rounds = resident(node), []
                times: dict[str, list[float]] = {}
                for _ in range(ROUNDS):
                    alone = latency(node)
                    with asking(node, times):
                        rounds.append((alone, latency(node)))
                quiet, busy = (statistics.median(column) for column in zip(*rounds, strict=True))
                grown = (resident(node) - before) / 2**20
                held.kill()
        finally:
            node.stop()
    clients = f"{KEPT:,} kept sessions, {CONNECTED:,} connections"
    for path, seconds in times.items():
        report.add_times(f"`{path}` with {clients}", 100, seconds)
    shown = f"{busy:.3f} ms against {quiet:.3f} ms"
    report.add("p99 of messages while somebody asks", shown, "at most a tenth more", busy <= 1.1 * quiet)
    report.add("memory for the answers", f"{grown:.1f} MiB", "≤ 16 MiB", grown <= 16)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the binary to measure")
    parser.add_argument("--directory", help="where the node keeps its files while it runs")
    parser.add_argument("--ask", metavar="ADDRESS", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.ask:
        return print(json.dumps(ask(options.ask)))
    MQLOAD.parent.mkdir(exist_ok=True)
    subprocess.run(["cc", "-O2", "-o", MQLOAD, ROOT / "Benchmarks/mqload/mqload.c", "-lpthread", "-lm"], check=True)
    report = Report()
    measure(options, report)
    report.print()


if __name__ == "__main__":
    main()
