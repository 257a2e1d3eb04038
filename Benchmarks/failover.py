#!/usr/bin/env python3
"""Measures the cost of replication, and how soon the clients of a dead node resume their sessions on its replica node.

Requires iproute2, a release build of node and a C compiler for mqload. `vanish` also requires root, to partition the
network.

    Benchmarks/failover.py                   all measurements, in about six minutes
    Benchmarks/failover.py kill sessions     only these
"""

from __future__ import annotations

import argparse
import itertools
import json
import os
import pathlib
import re
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from cluster import MQLOAD, ROOT, Client, Node, Report, are_in_step, cluster, quantile, until
from harness.replicas import build_load, leave_sessions, wait_for_backups

COPIES = ["--replicas", "1"]
NO_COPIES = ["--replicas", "0"]
# The number of messages that are queued for a session before its node dies.
WAITING = 10


def pair(options: argparse.Namespace, data: bool, hosts: list[Any] | None = None) -> Any:
    return cluster(options, count=2, data=data, hosts=hosts, flags=COPIES)


def leave_session(node: Any, name: str, place: Any) -> None:
    """Leaves a persistent session with queued messages."""
    client = Client(node, name, place)
    client.subscribe(name, qos=1)
    client.close()
    Client(node, place=place).publish_all([name] * WAITING, b"x" * 256)


def failovers(
    options: argparse.Namespace, rounds: int, data: bool, hosts: list[Any] | None, end: Any
) -> Iterator[float]:
    """Seconds from a node's failure until its client has resumed its session on the other node."""
    from support.network import within_namespace

    def place_of(node: Any) -> Any:
        return lambda: within_namespace(node.host.prefix if node.host else [])

    with pair(options, data, hosts) as (nodes, directory):
        for number in range(rounds):
            wait_for_backups(nodes)
            dying, other = nodes
            name = f"moves-{number}"
            leave_session(dying, name, place_of(dying))
            began = time.perf_counter()
            end(dying)
            client = Client(other, name, place_of(other))
            yield time.perf_counter() - began
            assert client.is_resumed
            client.close()
            if dying.host:
                dying.stop()
                dying.host.network.heal()
            nodes[:] = [other, Node(options, directory, [other], data, dying.host, COPIES)]


def measure_kill(options: argparse.Namespace, report: Any) -> None:
    for data in (True, False):
        times = list(failovers(options, 50, data, None, lambda node: node.stop()))
        where = "with `--data`" if data else "in memory"
        report.add_times(f"process killed, until CONNACK with the session, {where}", 200, times)


def host_failovers(options: argparse.Namespace, rounds: int) -> list[float]:
    """Like `failovers`, for a host that is disconnected from the network."""
    from support.network import Network

    network = Network(2)
    try:
        for host in network.hosts:
            host.network = network
        return list(failovers(options, rounds, True, network.hosts, lambda node: network.isolate(node.host)))
    finally:
        network.stop()


def measure_vanish(options: argparse.Namespace, report: Any) -> None:
    from support.network import namespaces_possible

    if not namespaces_possible():
        return print("vanish is not measured: it needs root and iproute2", file=sys.stderr)
    report.add_times("host vanished, until CONNACK with the session", 3500, host_failovers(options, 20))


def thread_seconds(process: int) -> dict[str, float]:
    """The CPU time of each event loop and of each thread pool, by name."""
    times: dict[str, float] = {}
    for task in pathlib.Path(f"/proc/{process}/task").iterdir():
        fields = (task / "stat").read_text().rpartition(")")[2].split()
        name = (task / "comm").read_text().strip()
        times[name] = times.get(name, 0) + (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    return times


def sent_bytes(process: int) -> int:
    """The bytes sent on the connections that a process has opened, which are those to other nodes."""
    lines = subprocess.run(["ss", "-tinpOH"], check=True, capture_output=True, text=True).stdout.splitlines()
    sent = [re.search(r"bytes_sent:(\d+)", line) for line in lines if f"pid={process}," in line]
    return sum(int(match[1]) for match in sent if match)


def load(node: Any, *arguments: str, is_kept: bool = True) -> dict[str, Any]:
    hosts = ["--host", node.ready["mqtt"], "--settle", "500", "-q", "1", "--fill", "json"] + ["--keep"] * is_kept
    done = subprocess.run([MQLOAD, "pair", *hosts, *arguments, "--json"], capture_output=True, text=True)
    if done.returncode != 0:
        sys.exit(f"mqload: {done.stderr}")
    figures: dict[str, Any] = json.loads(done.stdout)
    return figures


def measure_cost(options: argparse.Namespace, report: Any) -> None:
    """The CPU time per QoS 1 message to persistent sessions, on the busiest thread of their node."""
    build_load()
    loads = [("10,000 a second", ["-r", "10000"]), ("as fast as it goes", [])]
    for data, (pace, arguments) in itertools.product((True, False), loads):
        what = f"{'with' if data else 'without'} `--data`, {pace}"
        costs: dict[bool, list[float]] = {False: [], True: []}
        for _ in range(5):
            for has_copies, column in costs.items():
                with cluster(options, count=2, data=data, flags=COPIES if has_copies else NO_COPIES) as (nodes, _):
                    if has_copies:
                        wait_for_backups(nodes)
                    process = nodes[0].process.pid
                    before = thread_seconds(process)
                    figures = load(nodes[0], "-p", "16", "-s", "256", "-d", "2", *arguments)
                    after = thread_seconds(process)
                    busiest = max(seconds - before.get(thread, 0) for thread, seconds in after.items())
                    column.append(1e6 * busiest / figures["delivered"])
        alone, copied = (statistics.median(column) for column in costs.values())
        ratio = copied / alone
        shown = f"{copied:.2f} µs against {alone:.2f} µs: {ratio:.2f} times"
        report.add(f"a message's time on the busiest thread, {what}", shown, "≤ 1.33 times", ratio <= 1.33)


def leave_queues(node: Any, count: int) -> None:
    for number in range(count):
        client = Client(node, f"away-{number}")
        client.subscribe(f"away/{number}", qos=1)
        client.close()


def measure_queued(options: argparse.Namespace, report: Any) -> None:
    """Like `measure_cost`, for offline clients, so that every message is replicated."""
    count, sessions = 300_000, 16
    for data in (True, False):
        costs: dict[bool, list[float]] = {False: [], True: []}
        for _, (has_copies, column) in itertools.product(range(3), costs.items()):
            with cluster(options, count=2, data=data, flags=COPIES if has_copies else NO_COPIES) as (nodes, _):
                if has_copies:
                    wait_for_backups(nodes)
                leave_queues(nodes[0], sessions)
                before = thread_seconds(nodes[0].process.pid)
                Client(nodes[0]).publish_all((f"away/{number % sessions}" for number in range(count)), b"x" * 256)
                after = thread_seconds(nodes[0].process.pid)
                column.append(1e6 * max(seconds - before.get(name, 0) for name, seconds in after.items()) / count)
        alone, copied = (statistics.median(column) for column in costs.values())
        what = f"a message's time on the busiest thread, {'with' if data else 'without'} `--data`, clients are away"
        shown = f"{copied:.2f} µs against {alone:.2f} µs: {copied / alone:.2f} times"
        report.add(what, shown, "≤ 1.33 times", copied / alone <= 1.33)


def measure_latency(options: argparse.Namespace, report: Any) -> None:
    """The time from PUBLISH to PUBACK for single messages to an offline client, without `--data`."""
    for where, index in (("the same", 0), ("another", 1)):
        worst = []
        for flags in (NO_COPIES, COPIES):
            with cluster(options, count=2, flags=flags) as (nodes, _):
                if flags is COPIES:
                    wait_for_backups(nodes)
                leave_queues(nodes[0], 1)
                client, times = Client(nodes[index]), []
                for _ in range(500):
                    time.sleep(0.005)
                    began = time.perf_counter()
                    client.publish_all(["away/0"], b"x" * 256)
                    times.append(1000 * (time.perf_counter() - began))
                worst.append(quantile(times, 0.99))
        shown = f"p99 {worst[1]:.2f} ms against {worst[0]:.2f} ms"
        report.add(
            f"PUBACK of a lone message, publisher at {where} node", shown, "≤ 1 ms more", worst[1] - worst[0] <= 1
        )


def measure_bytes(options: argparse.Namespace, report: Any) -> None:
    """An offline client gets the messages too, because a message that all receivers acknowledged is not replicated."""
    build_load()
    for what, goal, arguments in [
        ("1 publisher, 300 a second", 50, ["-p", "1", "-r", "300", "-d", "5"]),
        ("100 publishers, 20,000 a second", 30, ["-p", "100", "-r", "20000", "-d", "3"]),
    ]:
        with pair(options, data=True) as (nodes, _):
            wait_for_backups(nodes)
            absent = Client(nodes[0], "away")
            absent.subscribe("#", qos=1)
            absent.close()
            process = nodes[0].process.pid
            before = sent_bytes(process)
            figures = load(nodes[0], "-s", "176", *arguments, is_kept=False)
            each = (sent_bytes(process) - before) / figures["delivered"]
        report.add(f"bytes to the backup for a message of 176 bytes, {what}", f"{each:.1f}", f"≤ {goal}", each <= goal)


def resident(node: Any) -> int:
    status = pathlib.Path(f"/proc/{node.process.pid}/status").read_text()
    return 1024 * next(int(line.split()[1]) for line in status.splitlines() if line.startswith("VmRSS:"))


def measure_memory(options: argparse.Namespace, report: Any) -> None:
    """The memory for messages of 100 bytes that are queued for offline clients, without `--data`."""
    count, sessions = 200_000, 100
    grown = {}
    for has_copies in (False, True):
        with cluster(options, count=2, flags=COPIES if has_copies else ()) as (nodes, _):
            if has_copies:
                wait_for_backups(nodes)
            leave_queues(nodes[0], sessions)
            before = [resident(node) for node in nodes]
            Client(nodes[0]).publish_all((f"away/{number % sessions}" for number in range(count)), b"x" * 100)
            grown[has_copies] = [(resident(node) - start) / count for node, start in zip(nodes, before, strict=True)]
    alone, (owner, backup) = grown[False][0], grown[True]
    shown = f"{owner:,.0f} bytes at its node, {backup:,.0f} at the backup; {alone:,.0f} without copies"
    report.add("memory for a message of 100 bytes that waits, without `--data`", shown, "none", True)


def measure_sessions(options: argparse.Namespace, report: Any, count: int = 100_000) -> dict[str, float]:
    with pair(options, data=True) as (nodes, _):
        first, other = nodes
        leave_sessions(first, count)
        wait_for_backups(nodes)
        latencies: list[tuple[float, float]] = []
        is_over = threading.Event()

        def ping() -> None:
            client = Client(other)
            while not is_over.wait(0.002):
                began = time.perf_counter()
                client.publish_all(["ping"], b"x")
                latencies.append((began, time.perf_counter() - began))

        thread = threading.Thread(target=ping)
        thread.start()
        time.sleep(2)
        began = time.perf_counter()
        first.stop()
        assert Client(other, "many-7").is_resumed
        first_after = time.perf_counter() - began
        assert all(Client(other, f"many-{number}").is_resumed for number in range(count - 100, count))
        all_after = time.perf_counter() - began
        is_over.set()
        thread.join()
    during = [latency for start, latency in latencies if start >= began - 0.01]
    shown = f"first client after {first_after:.2f} s, 100 more after {all_after:.2f} s"
    report.add(f"a killed node's {count:,} sessions are open", shown, "≤ 3 s", all_after <= 3)
    report.add(
        "meanwhile, PUBLISH to PUBACK of another client there",
        f"p99 {1000 * quantile(during, 0.99):.1f} ms, max {1000 * max(during):.1f} ms",
        "none",
        True,
    )
    return {"first_seconds": first_after, "hundred_more_seconds": all_after}


def measure_heal(options: argparse.Namespace, report: Any) -> None:
    """A client changes sides, so a replica of 10,000 sessions has been promoted when the network heals."""
    from support.network import Network, namespaces_possible, within_namespace

    if not namespaces_possible():
        return print("heal is not measured: it needs root and iproute2", file=sys.stderr)
    count, times = 10_000, []
    network = Network(2)
    try:
        with pair(options, True, network.hosts) as (nodes, _):
            first, other = nodes
            with within_namespace(first.host.prefix):
                leave_sessions(first, count)
            for number in range(5):
                wait_for_backups(nodes)
                network.isolate(first.host)
                client = Client(other, f"many-{number}", lambda: within_namespace(other.host.prefix))
                assert client.is_resumed
                until(lambda: not first.status()["links"]["peers"], "it is alone")
                network.heal()
                began = time.perf_counter()
                # Each session has one filter, so a session that is still at both nodes shows as one too many.
                until(lambda: are_in_step(nodes, count), "tables and sessions are equal")
                times.append(time.perf_counter() - began)
                client.close()
    finally:
        network.stop()
    report.add_times(f"heal with {count:,} kept sessions, until tables and sessions agree", 2000, times, 1)


MEASURES: dict[str, Callable[[argparse.Namespace, Any], object]] = {
    "kill": measure_kill,
    "vanish": measure_vanish,
    "cost": measure_cost,
    "queued": measure_queued,
    "latency": measure_latency,
    "heal": measure_heal,
    "bytes": measure_bytes,
    "memory": measure_memory,
    "sessions": measure_sessions,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("figures", nargs="*", choices=[*MEASURES, []], metavar="FIGURE", help=", ".join(MEASURES))
    parser.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the Dunlin binary")
    parser.add_argument("--directory", help="where data directories are made (the default is that for temporary files)")
    options = parser.parse_args()
    sys.path.insert(0, str(ROOT / "Tests/EndToEndTests"))
    report = Report()
    for name in options.figures or MEASURES:
        MEASURES[name](options, report)
    report.print()


if __name__ == "__main__":
    main()
