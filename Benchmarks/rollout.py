#!/usr/bin/env python3
"""Measures what one message for many recipients costs, beside mosquitto, and prints a Markdown table.

Requires Linux, a release build of node, mosquitto and the tests' Python. The pair has the settings of `init`, two
shards per node and the memory mark of a host with 256 MiB. All clients use one node. Recipients begin to read a second
late, as on a slow network. mosquitto has persistence, but writes nothing during a job.

CPU time and written bytes are those of both nodes. Added memory is the rise of the serving node's resident memory at
its peak. Unsent bytes are those in its sockets before the recipients read, which version 2 of control groups also
charges.

The exit status is 0 if all goals are met, 3 if one is missed, and 1 if a run fails. The goals for every row are a peak
below the mark, including the unsent bytes, and no stall above 100 ms of CPU time.
"""

import argparse
import contextlib
import getpass
import random
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cluster import ROOT, cluster, packet, text
from compare import free_port, wait_for_listener
from harness.callgrind import executable
from harness.cost import StallProbe, wait_until_idle
from harness.deep_queues import MIB
from harness.device_client import PUBLISH
from harness.process_use import used
from harness.remote_brokers import LOOPBACK, Mosquitto
from harness.rigs import STALL_MILLISECONDS_MAX, initial_pair
from harness.rollout_client import Device, receive, serve

MARK_BYTES: int = 256 * MIB * 4 // 5
FLAGS: tuple[str, ...] = ("--memory-mark", str(MARK_BYTES), "--max-packet-size", "5M")
# mosquitto copies a payload for each connected recipient, so larger jobs would exhaust the machine's memory.
MOSQUITTO_BYTES_MAX: int = 1 << 30
# 250 and 4,090 bytes are just below the two thresholds for sharing.
SIZES: list[int] = [250, 1000, 4090, 50_000, 200_000, 1_500_000, 4_000_000]
READING: bytes = b'{"battery": 90, "humidity": 52, "linkquality": 187, "temperature": 21.37, "voltage": 2965}'
HEADER: str = (
    "| job | payload | recipients | broker | added MiB | peak MiB | unsent MiB | written MB | CPU ms | stall ms "
    "| goals |\n|---|---|---|---|---|---|---|---|---|---|---|"
)


def memory(node: Any, field: str) -> int:
    return 1024 * int(Path(f"/proc/{node.process.pid}/status").read_text().split(f"{field}:")[1].split()[0])


class Run:
    """One job on fresh brokers. The first broker serves the clients."""

    def __init__(self, nodes: list[Any], size: int, count: int) -> None:
        self.nodes: list[Any] = nodes
        self.count: int = count
        self.payload: bytes = random.Random(size).randbytes(size)
        self.added_bytes: int = 0
        self.peak_bytes: int = 0
        self.unsent_bytes: int = 0
        self.written_bytes: int = 0
        self.cpu_milliseconds: float = 0
        self.stall_milliseconds: float = 0

    def connect(self, filters: Callable[[int], list[str]], qos: int = 1, *, is_persistent: bool = True) -> list[Device]:
        """Does not wait for the responses."""
        devices: list[Device] = []
        for number in range(self.count):
            devices.append(Device(self.nodes[0].address, f"device{number}", is_persistent=is_persistent))
            if names := filters(number):
                devices[-1].subscribe(names, qos)
            # Do not overflow the listener's backlog.
            if number % 50 == 49:
                time.sleep(0.005)
        return devices

    def subscribe(self) -> list[Device]:
        devices: list[Device] = self.connect(lambda _: ["firmware"])
        serve(devices)
        return devices

    def publish(self, topics: list[str], *, retain: bool = False) -> None:
        publisher: Device = Device(self.nodes[0].address, "publisher")
        for first in range(0, len(topics), 10):
            for topic in topics[first : first + 10]:
                publisher.publish(topic, self.payload, retain=retain)
            serve([publisher])
        publisher.disconnect()

    def receive_late(self, devices: list[Device]) -> None:
        time.sleep(1)
        rows: list[list[str]] = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
        port: str = f":{self.nodes[0].address[1]:04X}"
        self.unsent_bytes = sum(int(row[4].split(":")[0], 16) for row in rows if row[1].endswith(port))
        receive(devices, [self.payload])

    @contextlib.contextmanager
    def measure(self) -> Iterator[None]:
        node: Any = self.nodes[0]
        wait_until_idle(self.nodes)
        Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")
        with contextlib.closing(StallProbe(node)) as probe:
            resident, (cpu, written) = memory(node, "VmRSS"), used(self.nodes)
            yield
            wait_until_idle(self.nodes)
            self.stall_milliseconds = 1000 * probe.finish()
        self.peak_bytes = memory(node, "VmHWM")
        self.added_bytes = self.peak_bytes - resident
        self.cpu_milliseconds, self.written_bytes = used(self.nodes)[0] - cpu, used(self.nodes)[1] - written

    @property
    def missed_goals(self) -> list[str]:
        is_large: bool = self.peak_bytes + self.unsent_bytes > MARK_BYTES
        return ["memory"] * is_large + ["stall"] * (self.stall_milliseconds > STALL_MILLISECONDS_MAX)

    def cells(self) -> list[str]:
        sizes: list[float] = [self.added_bytes / MIB, self.peak_bytes / MIB, self.unsent_bytes / MIB]
        times: list[float] = [self.cpu_milliseconds, self.stall_milliseconds]
        return [*(f"{size:,.1f}" for size in [*sizes, self.written_bytes / 1e6]), *(f"{ms:,.0f}" for ms in times)]


def connected(run: Run) -> None:
    """A QoS 1 message for connected persistent sessions."""
    devices: list[Device] = run.subscribe()
    with run.measure():
        run.publish(["firmware"])
        run.receive_late(devices)


def offline(run: Run) -> None:
    """A QoS 1 message for offline sessions."""
    for device in run.subscribe():
        device.disconnect()
    with run.measure():
        run.publish(["firmware"])


def returning(run: Run) -> None:
    """The clients of offline sessions return for a stored message."""
    offline(run)
    with run.measure():
        run.receive_late(run.connect(lambda _: []))


def retained(run: Run) -> None:
    """Persistent sessions subscribe to a retained message at QoS 1."""
    run.publish(["firmware"], retain=True)
    devices: list[Device] = run.connect(lambda _: [])
    serve(devices)
    with run.measure():
        for device in devices:
            device.subscribe(["firmware"], 1)
        run.receive_late(devices)


def fetch(run: Run) -> None:
    """Clients connect in turn and fetch a retained message from one node with `--data off`, and read at once."""
    run.publish(["firmware"], retain=True)
    with run.measure():
        for number in range(run.count):
            device: Device = Device(run.nodes[0].address, f"device{number}")
            device.subscribe(["firmware"], 1)
            receive([device], [run.payload])
            device.disconnect()


def wildcards(run: Run) -> None:
    """Clients subscribe to five wildcard filters at one node with `--data off`, among five retained topics each."""
    run.publish(
        [f"site/{site}/unit{unit}/tag{site}-{unit}" for site in range(run.count) for unit in range(5)], retain=True
    )

    def filters(site: int) -> list[str]:
        return [f"site/{site}/+/+", f"site/+/alarm{site}/#", f"+/{site}/status", f"+/+/+/tag{site}-0", f"cmd/{site}/#"]

    with run.measure():
        receive(run.connect(filters, qos=0, is_persistent=False), [run.payload] * 6)


def updates(run: Run) -> None:
    """For 60 s, 1,000 QoS 0 updates a second of random retained topics, which count as the recipients."""
    topics: list[str] = [f"N/plant/unit{number % 40}/value{number}" for number in range(run.count)]
    publisher, choices = Device(run.nodes[0].address, "controller"), random.Random(1)

    def update(names: list[str]) -> None:
        publisher.connection.sendall(b"".join(packet(PUBLISH | 1, text(name) + READING) for name in names))

    update(topics)
    with run.measure():
        began: float = time.monotonic()
        for step in range(1, 601):
            update(choices.choices(topics, k=100))
            time.sleep(max(0, began + step / 10 - time.monotonic()))


@dataclass
class Job:
    perform: Callable[[Run], None]
    sizes: list[int]
    counts: list[int]
    has_pair: bool = True


JOBS: dict[str, Job] = {
    job.perform.__name__: job
    for job in [
        Job(connected, SIZES, [10, 400, 2000]),
        Job(offline, SIZES, [10, 500, 5000]),
        Job(returning, SIZES, [10, 120, 2000]),
        Job(retained, SIZES, [10, 100, 2000]),
        Job(fetch, SIZES, [2000], has_pair=False),
        Job(wildcards, [len(READING)], [200, 2000], has_pair=False),
        Job(updates, [len(READING)], [50_000]),
    ]
}


@contextlib.contextmanager
def start_dunlin(options: argparse.Namespace, job: Job) -> Iterator[list[Any]]:
    with initial_pair(options, *FLAGS) if job.has_pair else cluster(options, count=1, flags=FLAGS) as (nodes, _):
        yield nodes


@contextlib.contextmanager
def start_mosquitto(options: argparse.Namespace, _: Job) -> Iterator[list[Any]]:
    with tempfile.TemporaryDirectory(dir=options.directory) as directory:
        port, path, log = free_port(), Path(directory, "mosquitto.conf"), Path(directory, "mosquitto.log")
        lines: list[str] = [f"user {getpass.getuser()}", "persistence true", f"persistence_location {directory}/"]
        lines += ["set_tcp_nodelay true", "log_dest none", "allow_anonymous true", f"listener {port} {LOOPBACK}"]
        path.write_text("\n".join([*lines, ""]))
        with log.open("wb") as output, subprocess.Popen([options.mosquitto, "-c", path], stderr=output) as process:
            try:
                wait_for_listener(process, LOOPBACK, port, log)
                yield [Mosquitto(process, (LOOPBACK, port))]
            finally:
                process.kill()


def parse_options() -> argparse.Namespace:
    summaries: list[str] = [f"  {name:10} {job.perform.__doc__}" for name, job in JOBS.items()]
    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog="\n".join(["jobs:", *summaries]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("jobs", nargs="*", default=list(JOBS), metavar="JOB", help="the jobs to run (all)")
    parser.add_argument("--node", type=executable, default=str(ROOT / ".build/release/node"), help="the executable")
    parser.add_argument("--mosquitto", default="mosquitto", help="the executable to compare with, or `off`")
    parser.add_argument("--directory", default="/var/tmp", help="where to create the data directories")
    parser.add_argument("--size", type=int, action="append", help="a payload size in bytes, in place of the jobs' own")
    parser.add_argument("--count", type=int, action="append", help="a number of recipients, in place of the jobs' own")
    options = parser.parse_args()
    if unknown := set(options.jobs) - JOBS.keys():
        parser.error(f"unknown job {min(unknown)}; choose from {', '.join(JOBS)}")
    if min([*(options.size or []), *(options.count or []), 1]) < 1:
        parser.error("--size and --count must be at least 1")
    return options


def compare(options: argparse.Namespace, job: Job, size: int, count: int) -> bool:
    """Prints a row for each broker, and returns whether Dunlin has met the goals."""
    brokers = {"Dunlin": start_dunlin, "mosquitto": start_mosquitto}
    if options.mosquitto == "off" or size * count > MOSQUITTO_BYTES_MAX and job.perform not in (offline, fetch):
        del brokers["mosquitto"]
    missed: list[str] = []
    for broker, start in brokers.items():
        with start(options, job) as nodes:
            run: Run = Run(nodes, size, count)
            job.perform(run)
        goals: str = ""
        if broker == "Dunlin":
            missed = run.missed_goals
            goals = f"**missed**: {', '.join(missed)}" if missed else "met"
        print("|", " | ".join([job.perform.__name__, f"{size:,}", f"{count:,}", broker, *run.cells(), goals]), "|")
        sys.stdout.flush()
    return not missed


def main() -> int:
    options = parse_options()
    sys.path.append(str(ROOT / "Tests/EndToEndTests"))
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    print(HEADER, flush=True)
    results: list[bool] = [
        compare(options, job, size, count)
        for job in (JOBS[name] for name in options.jobs)
        for size in options.size or job.sizes
        for count in options.count or job.counts
    ]
    return 0 if all(results) else 3


if __name__ == "__main__":
    sys.exit(main())
