#!/usr/bin/env python3
"""Runs a light workload on three nodes for hours, and checks that memory, descriptors and disk use level off.

The nodes have --data, users, encrypted links and a bridge to a fourth node. Four devices connect each second, each with
a new client ID, topics, will and retained message. Their sessions expire and their retained messages are deleted, so
the live state has a constant size. Numbered QoS 1 messages go to a session that migrates between the nodes, to a share
group and across the bridge. Requires Linux and a release build of node. The system chooses all ports.

    Benchmarks/soak.py --csv soak.csv
    Benchmarks/soak.py --node ../before/.build/release/node --minutes 90

The report is printed at the end of the run, or after SIGTERM. Growth is the least-squares slope of the samples in each
half hour, counted back from the end. The exit status is 1 if growth in the last half hour exceeds a limit, an
acknowledged message or a session is lost, a node exits, or more than 1 % of the workload's steps fail.
"""

import argparse
import contextlib
import csv
import http.client
import json
import math
import os
import signal
import statistics
import subprocess
import sys
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator
from dataclasses import asdict, dataclass, fields
from functools import partial
from pathlib import Path
from typing import TextIO

from cluster import ROOT, Node, cluster
from harness.callgrind import executable, run
from harness.deep_queues import file_size
from harness.device_client import TIMEOUT_SECONDS, Device
from harness.logins import admin, write_private
from harness.remote_brokers import positive, wait_for_replicas

STEPS_PER_SECOND: int = 4
CONNECTED_DEVICES: int = 40
RETAINED_MESSAGES: int = 200
TEMPORARY_FILTERS: int = 20
DEVICE_EXPIRY_SECONDS: int = 60
SERVICE_EXPIRY_SECONDS: int = 3600
WINDOW_MINUTES: int = 30
USERS: list[str] = [f"user-{number}" for number in range(5)]
HTTP_PATHS: list[str] = ["/metrics", *(f"/api/v1/{name}" for name in ("clients", "alerts", "nodes", "history"))]
PAYLOAD: bytes = b"x" * 200
NUMBERED: str = "plant/numbered"
# The growth per hour that still counts as level, by field of `Sample`.
GROWTH_LIMITS: dict[str, float] = {"anonymous_kb": 1000, "descriptors": 10, "disk_kb": 500}


@dataclass(frozen=True)
class Sample:
    minute: float
    node: str
    anonymous_kb: int
    descriptors: int
    disk_kb: int
    sessions: int
    retained: int
    queued: int


class Service:
    """A long-lived client with a persistent session. It reconnects after a failure."""

    def __init__(
        self, node: Node, name: str, user: str, counts: Counter[str], on_message: Callable[[str, bytes], object]
    ) -> None:
        self._connect: Callable[[Node], Device] = lambda node: Device(
            node, name, expiry=SERVICE_EXPIRY_SECONDS, user=user, on_message=on_message
        )
        self._counts: Counter[str] = counts
        self._device: Device = self._connect(node)

    def connection(self) -> Device:
        if not self._device.is_connected:
            self._resume(self._device.node)
        return self._device

    def poll(self) -> None:
        self.connection().poll()

    def migrate(self, next_node: Callable[[Node], Node]) -> None:
        self.connection().disconnect()
        self._resume(next_node(self._device.node))

    def _resume(self, node: Node) -> None:
        self._device = self._connect(node)
        self._counts["sessions resumed" if self._device.is_resumed else "sessions lost"] += 1


class Workload:
    def __init__(self, nodes: list[Node], remote: Node) -> None:
        self.counts: Counter[str] = Counter()
        # For each receiver, the topics of the acknowledged messages that it has not received yet.
        self.missing: dict[str, set[str]] = {"migrating session": set(), "share group": set(), "bridge": set()}
        self._nodes: list[Node] = nodes
        self._devices: deque[tuple[int, Device]] = deque()
        self._services: list[Service] = []
        self._publishers: list[Service] = [self._service(node, f"publisher-{node.name}") for node in nodes]
        self._migrating: list[Service] = [
            self._receiver(nodes[0], "historian", f"{NUMBERED}/#", "migrating session"),
            self._receiver(nodes[1], "worker-1", f"$share/workers/{NUMBERED}/#", "share group"),
            self._receiver(nodes[2], "worker-2", f"$share/workers/{NUMBERED}/#", "share group"),
        ]
        self._headquarters: Service = self._receiver(remote, "headquarters", f"{NUMBERED}/#", "bridge")
        self._monitor: Service = self._service(nodes[1], "monitor", self._count_monitored)
        for topic_filter in ("will/#", "commands/#"):
            self._monitor.connection().subscribe(topic_filter)

    def step(self, number: int) -> None:
        self.counts["steps"] += 1
        actions = (self._publish, self._add_device, self._remove_device, self._resubscribe, self._migrate, self._scrape)
        outcomes = [self._attempt(partial(action, number)) for action in actions]
        self.counts["steps failed"] += not all(outcomes)
        self._poll()

    def finish(self) -> None:
        """Waits for the messages that are still in flight."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while any(self.missing.values()) and time.monotonic() < deadline:
            time.sleep(1 / STEPS_PER_SECOND)
            self._poll()

    def _service(
        self, node: Node, name: str, on_message: Callable[[str, bytes], object] = lambda topic, payload: None
    ) -> Service:
        self._services.append(Service(node, name, USERS[0] if node in self._nodes else "", self.counts, on_message))
        return self._services[-1]

    def _receiver(self, node: Node, name: str, topic_filter: str, receiver: str) -> Service:
        service = self._service(node, name, lambda topic, payload: self.missing[receiver].discard(topic))
        service.connection().subscribe(topic_filter)
        return service

    def _count_monitored(self, topic: str, payload: bytes) -> None:
        self.counts["wills received" if topic.startswith("will/") else "commands received"] += 1

    def _next_node(self, node: Node) -> Node:
        return self._nodes[self._nodes.index(node) - 1]

    def _attempt(self, action: Callable[[], object]) -> bool:
        """Returns whether the action succeeded. One failure on a busy machine must not end a run of several hours."""
        try:
            action()
        except (OSError, http.client.HTTPException) as error:
            self.counts["errors"] += 1
            print(f"{time.strftime('%T')} {error!r}", file=sys.stderr, flush=True)
            return False
        return True

    def _poll(self) -> None:
        for service in self._services:
            self._attempt(service.poll)
        for _, device in self._devices:
            if device.is_connected:
                self._attempt(device.poll)

    def _publish(self, number: int) -> None:
        publisher = self._publishers[number % len(self._publishers)].connection()
        topic = f"{NUMBERED}/{number}"
        publisher.publish(topic, PAYLOAD)
        # Receivers are read by this thread too, so none can have handled the message yet.
        self.counts["messages acknowledged"] += 1
        for topics in self.missing.values():
            topics.add(topic)
        if number >= RETAINED_MESSAGES:
            publisher.publish(f"state/{number - RETAINED_MESSAGES}", b"", qos=0, retain=True)

    def _add_device(self, number: int) -> None:
        node, user = self._nodes[number % len(self._nodes)], USERS[number % len(USERS)]
        expiry = DEVICE_EXPIRY_SECONDS if number % 2 else 0
        device = Device(node, f"device-{number}", expiry=expiry, user=user, will_topic=f"will/{number}")
        self._devices.append((number, device))
        self.counts["devices"] += 1
        device.subscribe(f"commands/{number}/#")
        if number % 5 == 0:
            device.subscribe(f"$share/group-{number}/jobs/{number}/+")
        device.publish(f"state/{number}", PAYLOAD, qos=number // len(self._nodes) % 3, retain=True)

    def _remove_device(self, _: int) -> None:
        if len(self._devices) <= CONNECTED_DEVICES:
            return
        number, device = self._devices.popleft()
        if number % 7 < 2 or not device.is_connected:
            device.drop()
            self.counts["wills expected"] += 1
        else:
            device.disconnect()
            if number % 8 == 1:
                device = Device(
                    self._next_node(device.node),
                    device.name,
                    expiry=DEVICE_EXPIRY_SECONDS,
                    user=USERS[number % len(USERS)],
                )
                self.counts["sessions resumed" if device.is_resumed else "sessions lost"] += 1
                device.disconnect()
        if number % 4 == 3:
            # The session is offline, and expires with this message in its queue.
            self._headquarters.connection().publish(f"commands/{number}/reboot", PAYLOAD)
            self.counts["commands sent"] += 1

    def _resubscribe(self, number: int) -> None:
        if number % 2 == 0:
            self._monitor.connection().subscribe(f"temporary/{number // 2}/+/state")
            self._monitor.connection().unsubscribe(f"temporary/{number // 2 - TEMPORARY_FILTERS}/+/state")

    def _migrate(self, number: int) -> None:
        turn, remainder = divmod(number, 3 * STEPS_PER_SECOND)
        if remainder == 0:
            self._migrating[turn % len(self._migrating)].migrate(self._next_node)

    def _scrape(self, number: int) -> None:
        turn, remainder = divmod(number, 5 * STEPS_PER_SECOND)
        if remainder == 0:
            address, path = self._nodes[turn % len(self._nodes)].ready["console"], HTTP_PATHS[turn % len(HTTP_PATHS)]
            with contextlib.closing(http.client.HTTPConnection(address, timeout=TIMEOUT_SECONDS)) as connection:
                connection.request("GET", path)
                response = connection.getresponse()
                response.read()
            if response.status != http.HTTPStatus.OK:
                raise ConnectionError(f"GET {path} returned {response.status}")


@contextlib.contextmanager
def site(options: argparse.Namespace) -> Iterator[tuple[list[Node], Node, Path]]:
    """Yields the three nodes, the remote broker and the nodes' directory. The third node has two shards."""
    with cluster(options, count=1, flags=["--console-port", "off"]) as ((remote,), remote_directory):
        key = write_private(remote_directory / "key", run(options.node, "key", "generate"))
        flags = ["--users", "--cluster-key-file", key, "--log-format", "json"]
        flags += ["--console-port", "0", "--console-anonymous", "loopback"]
        flags += ["--uplink-to", f"mqtt://{remote.ready['mqtt']}", "--uplink-client-id", "site"]
        flags += ["--uplink-out", "plant/#", "--uplink-in", "commands/#"]
        with cluster(options, count=2, data=True, flags=[*flags, "--shards", "1"]) as (nodes, directory):
            nodes.append(Node(options, directory, nodes[:1], data=True, flags=[*flags, "--shards", "2"]))
            wait_for_replicas(options, nodes)
            commands = [["role", "set", "all", "--read", "#", "--write", "#"]]
            commands += [["user", "add", user, "--role", "all", "--iterations", "4096"] for user in USERS]
            for command in commands:
                admin(options.node, f"{directory}/control/", *command, "--node", nodes[0].name)
            yield nodes, remote, directory


def take_sample(node: Node, directory: Path, minute: float) -> Sample:
    process, broker = Path(f"/proc/{node.process.pid}"), node.status()["broker"]
    return Sample(
        minute=round(minute, 2),
        node=node.name,
        anonymous_kb=int((process / "status").read_text().partition("RssAnon:")[2].split()[0]) * 1024 // 1000,
        descriptors=len(os.listdir(process / "fd")),
        disk_kb=sum(file_size(path) for path in (directory / node.name).rglob("*")) // 1000,
        sessions=broker["clients_connected"] + broker["clients_disconnected"],
        retained=broker["retained_messages"],
        queued=broker["queued_messages"],
    )


def run_workload(
    options: argparse.Namespace, workload: Workload, nodes: list[Node], directory: Path, output: TextIO
) -> list[Sample]:
    """Runs until the time is up, SIGTERM arrives or a node exits."""
    signals: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, frame: signals.append(number))
    writer = csv.DictWriter(output, [field.name for field in fields(Sample)])
    writer.writeheader()
    samples: list[Sample] = []
    began, next_sample, number = time.monotonic(), 0.0, 0
    while not signals and all(node.process.poll() is None for node in nodes):
        elapsed = time.monotonic() - began
        if elapsed >= next_sample:
            next_sample = (elapsed // options.interval + 1) * options.interval
            for node in nodes:
                try:
                    samples.append(take_sample(node, directory, elapsed / 60))
                except (OSError, subprocess.CalledProcessError) as error:
                    print(f"{time.strftime('%T')} no sample of {node.name}: {error!r}", file=sys.stderr, flush=True)
                else:
                    writer.writerow(asdict(samples[-1]))
            output.flush()
        if elapsed >= 60 * options.minutes:
            break
        workload.step(number)
        number += 1
        time.sleep(max(0, began + number / STEPS_PER_SECOND - time.monotonic()))
    return samples


def half_hours(samples: list[Sample]) -> list[list[Sample]]:
    """Splits one node's samples into windows that share their boundaries, so that the last window is complete."""
    windows: list[list[Sample]] = []
    while len(samples) > 1:
        # The tolerance allows for samples that were taken a little late.
        start = samples[-1].minute - WINDOW_MINUTES - 0.25
        count = max(2, sum(sample.minute >= start for sample in samples))
        windows.insert(0, samples[-count:])
        samples = samples[: 1 - count]
    return windows


def growth_per_hour(window: list[Sample], field: str) -> float:
    hours, values = [sample.minute / 60 for sample in window], [getattr(sample, field) for sample in window]
    return statistics.linear_regression(hours, values).slope


def report_growth(nodes: list[Node], samples: list[Sample]) -> list[str]:
    """Prints the growth in each half hour, and returns the failures."""
    failures = []
    print("| node | minutes | anonymous memory, kB | per hour | descriptors | per hour | disk, kB | per hour |")
    print("|---" * 8 + "|")
    for node in nodes:
        windows = half_hours([sample for sample in samples if sample.node == node.name])
        for window in windows:
            cells = [f"{getattr(window[-1], name):,} | {growth_per_hour(window, name):+,.0f}" for name in GROWTH_LIMITS]
            print(f"| {node.name} | {window[0].minute:.0f} to {window[-1].minute:.0f} | {' | '.join(cells)} |")
        if not windows:
            failures.append(f"{node.name} has too few samples to compute growth")
            continue
        for name, limit in GROWTH_LIMITS.items():
            if (growth := growth_per_hour(windows[-1], name)) > limit:
                failures.append(f"{name} of {node.name} grows by {growth:,.0f} an hour; the limit is {limit:,}")
    return failures


def report_workload(workload: Workload) -> list[str]:
    """Prints the workload's counters, and returns the failures."""
    counts, failures = workload.counts, []
    print("\n| event | count |\n|---|---|")
    for name, count in sorted(counts.items()):
        print(f"| {name} | {count:,} |")
    for receiver, topics in workload.missing.items():
        print(f"| acknowledged messages lost, {receiver} | {len(topics):,} |")
        if topics:
            failures.append(f"the {receiver} lost {len(topics):,} acknowledged messages, such as {min(topics)}")
    if counts["sessions lost"]:
        failures.append(f"{counts['sessions lost']:,} persistent sessions were lost")
    if counts["steps failed"] > counts["steps"] / 100:
        failures.append(f"{counts['steps failed']:,} of {counts['steps']:,} steps failed")
    return failures


def report_logs(nodes: list[Node], directory: Path) -> list[str]:
    """Prints a summary of the warnings and errors in the nodes' logs, and returns the failures."""
    failures = []
    print()
    for node in nodes:
        lines = (directory / f"{node.name}.log").read_text(errors="replace").splitlines()
        entries = [json.loads(line) for line in lines if line.startswith("{") and line.endswith("}")]
        problems = Counter(entry["message"] for entry in entries if entry["level"] in ("warning", "error", "critical"))
        for message, count in problems.most_common():
            print(f"{node.name} logged {count:,} times: {message}")
        if (status := node.process.poll()) is not None:
            failures.append("\n".join([f"{node.name} exited with status {status}; its log ends with:", *lines[-40:]]))
    return failures


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--node", type=executable, default=str(ROOT / ".build/release/node"), help="the Dunlin binary")
    add("--minutes", type=float, default=150, help="duration of the run (150)")
    add("--interval", type=positive, default=60, metavar="SECONDS", help="time between samples (60)")
    add("--csv", type=Path, default=Path(os.devnull), metavar="FILE", help="write each sample to this file")
    add("--directory", default="/var/tmp", help="where to create the data directories")
    parser.set_defaults(timeout=TIMEOUT_SECONDS)
    options = parser.parse_args()
    if not 0 < options.minutes < math.inf:
        parser.error("--minutes must be positive")
    return options


def main() -> int:
    options = parse_options()
    # Until the workload starts there is nothing to report, but the nodes must still be stopped.
    signal.signal(signal.SIGTERM, lambda number, frame: sys.exit("terminated during setup"))
    with options.csv.open("w", newline="") as output, site(options) as (nodes, remote, directory):
        workload = Workload(nodes, remote)
        print(f"{time.strftime('%T')} running for {options.minutes:g} minutes in {directory}", flush=True)
        samples = run_workload(options, workload, nodes, directory, output)
        workload.finish()
        failures = report_growth(nodes, samples) + report_workload(workload) + report_logs(nodes, directory)
    for failure in failures:
        print(f"FAILED: {failure}")
    if not failures:
        print("Memory, descriptors and disk use have levelled off, and no acknowledged message was lost.")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
