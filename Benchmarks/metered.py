#!/usr/bin/env python3
"""Measures what an uplink costs on a metered link, beside mosquitto's bridge, and prints a Markdown table.

Requires Linux, root, iproute2, openssl, mosquitto, a build of node and the tests' Python. Each station has a network
namespace of its own, behind an interface with an MTU of 1,400 bytes and a round trip of 300 ms. The figures are that
interface's IP bytes in both directions, with TLS and QoS 1. All stations run at once, for about three minutes.

The exit status is 0 if all goals are met, 3 if one is missed, and 1 if a run fails.
"""

import argparse
import contextlib
import itertools
import json
import random
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from cluster import ROOT, Client, Node, packet, text, until
from harness.callgrind import executable
from harness.rigs import support

MONTH_SECONDS: int = 30 * 86_400
ROUND_TRIP_SECONDS: float = 0.3
HEADQUARTERS: str = "10.77.0.1"
MOSQUITTO_PORT: int = 8884
BACKLOG: int = 20_000
SETTINGS: int = 300
SIGNALS: list[tuple[str, str, float]] = [
    ("discharge_pressure", "bar", 4.2),
    ("suction_pressure", "bar", 1.1),
    ("flow_rate", "m3/h", 310),
    ("motor_current", "A", 58),
    ("motor_speed", "rpm", 1470),
    ("bearing_temp", "degC", 61),
    ("vibration_rms", "mm/s", 2.4),
    ("wet_well_level", "m", 3.1),
]


@dataclass(frozen=True)
class Job:
    """A station's traffic. `rate` is in messages per second. The goal is in the job's unit, or relative to `peer`."""

    kind: str = "steady"
    form: str = "json"
    rate: float = 0
    batch_seconds: int = 0
    is_mosquitto: bool = False
    goal: float | None = None
    peer: "Job | None" = None

    @property
    def unit(self) -> str:
        return {"steady": "MB a month", "backlog": "bytes a message", "reconnection": "kB"}[self.kind]


def jobs() -> list[Job]:
    peers: dict[str, Job] = {form: Job(form=form, rate=8, is_mosquitto=True) for form in ("json", "random")}
    found: list[Job] = [*peers.values(), Job(goal=10), Job("reconnection", goal=10)]
    found += [Job(rate=8, batch_seconds=wait, goal=goal, peer=peers["json"]) for wait, goal in ((0, 0.5), (10, 0.1))]
    found.append(Job(form="random", rate=8, goal=1.05, peer=peers["random"]))
    for form in ("json", "binary"):
        for rate, wait, goal in ((1, 10, 180), (20, 1, 2500), (0.1, 60, 25)):
            found.append(Job(form=form, rate=rate, batch_seconds=wait, goal=goal))
        found.append(Job("backlog", form, goal=40))
    return found


def readings(form: str, rate: float, seed: int) -> Iterator[tuple[str, bytes]]:
    """Synthetic readings of five pumps: about 180 bytes of JSON, 64 like Sparkplug's, or 180 random ones."""
    dice: random.Random = random.Random(seed)
    levels: list[float] = [level for _ in range(5) for _, _, level in SIGNALS]
    for number in itertools.count():
        point: int = number % len(levels)
        pump, (tag, unit, _) = f"pump{point // len(SIGNALS) + 1}", SIGNALS[point % len(SIGNALS)]
        levels[point] *= 1 + dice.gauss(0, 0.004)
        values: list[float] = [levels[point] * (1 + sign * dice.random() / 50) for sign in (0, -1, 1)]
        moment: float = 1_800_000_000 + number / (rate or 1) + dice.random() * 0.04
        stamp: bytes = struct.pack("<Q", int(moment * 1000))[:6]
        fields: dict[str, Any] = {"ts": datetime.fromtimestamp(moment, UTC).isoformat()[:23] + "Z", "station": "ps01"}
        fields |= {"asset": pump, "tag": tag, "unit": unit, "quality": "GOOD", "src": "plc1", "seq": number}
        fields |= {name: round(value, 3) for name, value in zip(("value", "min", "max"), values, strict=True)}
        metrics: list[bytes] = [
            bytes([0x12, 16, 0x10, point * 3 + index, 0x18]) + stamp + b"\x20\x09\x65" + struct.pack("<f", value)
            for index, value in enumerate(values)
        ]
        payloads: dict[str, bytes] = {
            "json": json.dumps(fields, separators=(",", ":")).encode(),
            "binary": b"\x08" + stamp + b"".join(metrics) + bytes([0x18, number % 128]),
            "random": dice.randbytes(180),
        }
        yield f"plant/{pump}/{tag}", payloads[form]


def run(*words: Any) -> str:
    return subprocess.run([*map(str, words)], check=True, capture_output=True, text=True).stdout


def start_mosquitto(stack: contextlib.ExitStack, path: Path, lines: list[str], prefix: list[str]) -> None:
    path.write_text("\n".join(["user root", "allow_anonymous true", "max_queued_messages 0", *lines, ""]))
    process: subprocess.Popen[bytes] = subprocess.Popen([*prefix, "mosquitto", "-c", path], stderr=subprocess.DEVNULL)
    stack.callback(process.kill)


class Station:
    """A gateway with its modem, and a device that publishes to it."""

    def __init__(self, number: int, job: Job, options: argparse.Namespace, stack: contextlib.ExitStack) -> None:
        self.job: Job = job
        self.name: str = f"ps{number:02}"
        self.node: Node | None = None
        self._folder: Path = options.folder
        self._namespace: str = f"{options.folder.name}-{number}"
        self._prefix: list[str] = ["ip", "netns", "exec", self._namespace]
        self._readings: Iterator[tuple[str, bytes]] = readings(job.form, job.rate, number)
        self._connect_modem(f"10.77.{number}.2", stack)
        address: tuple[str, int] = ("127.0.0.1", 1883)
        if job.is_mosquitto:
            lines: list[str] = ["listener 1883", "connection hq", f"address {HEADQUARTERS}:{MOSQUITTO_PORT}"]
            lines += [
                f"bridge_cafile {options.ca}",
                f"remote_clientid {self.name}",
                f'topic plant/# out 1 "" {self.name}/',
            ]
            start_mosquitto(stack, self._folder / f"{self.name}.conf", lines, self._prefix)
            until(lambda: ":1883" in run(*self._prefix, "ss", "-ltn"), "mosquitto listens")
        else:
            flags: list[str] = ["--uplink-to", f"mqtts://{HEADQUARTERS}", "--uplink-tls-ca", options.ca]
            flags += ["--uplink-client-id", self.name, "--uplink-prefix", f"{self.name}/", "--uplink-out", "plant/#"]
            flags += ["--uplink-in", "commands/#", "--uplink-health-topic", f"{self.name}/health", "--shards", "1"]
            flags += ["--uplink-batch-time", str(job.batch_seconds)]
            host: SimpleNamespace = SimpleNamespace(address="127.0.0.1", prefix=self._prefix)
            self.node = Node(options, self._folder, data=True, host=host, flags=flags)
            stack.callback(self.node.stop)
            address = self.node.address
        self._device: Client = Client(
            SimpleNamespace(address=address), place=lambda: support("network").within_namespace(self._prefix)
        )

    def _connect_modem(self, address: str, stack: contextlib.ExitStack) -> None:
        run("ip", "netns", "add", self._namespace)
        stack.callback(run, "ip", "netns", "del", self._namespace)
        line: Any = support("delay_line").DelayLine(ROUND_TRIP_SECONDS / 2)
        stack.callback(line.close)
        # With one Ethernet address for both ends, they need no ARP.
        settings: list[str] = ["address", "02:00:00:00:00:02", "mtu", "1400", "arp", "off", "addrgenmode", "none"]
        run("ip", "link", "set", line.INTERFACES[0], "name", self.name, *settings)
        run("ip", "link", "set", line.INTERFACES[1], "name", "modem", "netns", self._namespace)
        run("ip", "link", "set", self.name, "up")
        run("ip", "route", "add", address, "dev", self.name)
        for words in (["link", "set", "modem", *settings], ["address", "add", f"{address}/16", "dev", "modem"]):
            run("ip", "-n", self._namespace, *words)
        for interface in ("lo", "modem"):
            run("ip", "-n", self._namespace, "link", "set", interface, "up")

    def ip_bytes(self) -> int:
        counters: Any = json.loads(run("ip", "-n", self._namespace, "-j", "-s", "link", "show", "modem"))[0]["stats64"]
        return sum(way["bytes"] - 14 * way["packets"] for way in counters.values())

    def bridge(self) -> dict[str, Any]:
        return self.node.status()["bridges"][0] if self.node else {"state": "connected", "queued_messages": 0}

    def publish(self, count: int) -> None:
        for first in range(0, count, 200):
            part: list[tuple[str, bytes]] = list(itertools.islice(self._readings, min(200, count - first)))
            packets = (packet(0x32, text(t) + struct.pack("!H", n + 1) + p) for n, (t, p) in enumerate(part))
            self._device._socket.sendall(b"".join(packets))
            self._device.take(4 * len(part))

    def settle(self) -> None:
        """Waits until the queue is empty and the link is quiet."""
        while True:
            before: int = self.ip_bytes()
            time.sleep(2)
            bridge: dict[str, Any] = self.bridge()
            if (bridge["state"], bridge["queued_messages"], self.ip_bytes()) == ("connected", 0, before):
                return

    def redial(self, meanwhile: Callable[[], None]) -> int:
        """The bytes from a reset of the connection until the link is quiet again."""
        run("ip", "-n", self._namespace, "link", "set", "modem", "down")
        run(*self._prefix, "ss", "-K", "dst", HEADQUARTERS)
        meanwhile()
        before: int = self.ip_bytes()
        run("ip", "-n", self._namespace, "link", "set", "modem", "up")
        self.settle()
        return self.ip_bytes() - before

    def measure(self, seconds: int) -> float:
        self.settle()
        # This fills the compressor's window, and exceeds a batch.
        self.publish(600)
        if self.job.kind != "steady":
            self.settle()
            count: int = BACKLOG if self.job.kind == "backlog" else 0
            return self.redial(lambda: self.publish(count)) / (count or 1000)
        # The count begins after the first batch, and covers a whole number of them.
        start, before = time.monotonic(), 0
        warm_up: int = 75
        for tick in range((warm_up + seconds) * 40):
            time.sleep(max(0, start + tick / 40 - time.monotonic()))
            before = self.ip_bytes() if tick == warm_up * 40 else before
            if self.job.rate and tick % round(40 / self.job.rate) == 0:
                self.publish(1)
        return (self.ip_bytes() - before) / seconds * MONTH_SECONDS / 1e6


def start_headquarters(options: argparse.Namespace, stack: contextlib.ExitStack) -> Node:
    run("ip", "address", "add", f"{HEADQUARTERS}/32", "dev", "lo")
    authority: Any = support("certificates").make_authority(options.folder, [HEADQUARTERS])
    options.ca = authority.certificate
    host: SimpleNamespace = SimpleNamespace(address=HEADQUARTERS, prefix=[])
    node: Node = Node(options, options.folder, data=True, host=host, flags=[*authority.flags, "--mqtts-port", "8883"])
    stack.callback(node.stop)
    lines: list[str] = [f"listener {MOSQUITTO_PORT}", f"certfile {authority.flags[1]}", f"keyfile {authority.flags[3]}"]
    start_mosquitto(stack, options.folder / "hq.conf", lines, [])
    return node


def report(stations: list[Station], figures: dict[Job, float]) -> bool:
    print("| job | payload | a second | batch-time | broker | cost | goal | counted by the bridge |")
    print("|---" * 8 + "|")
    are_met: bool = True
    for station in stations:
        job: Job = station.job
        limit: float | None = job.goal * (figures[job.peer] if job.peer else 1) if job.goal else None
        is_met: bool = limit is None or figures[job] <= limit
        share: float | None = station.bridge()["wire_bytes"] / station.ip_bytes() if station.node else None
        are_met = are_met and is_met and abs((share or 1) - 1) <= 0.1
        cells: list[Any] = [job.kind, job.form, job.rate, job.batch_seconds, "Dunlin" if station.node else "mosquitto"]
        cells += [
            f"{figures[job]:,.1f} {job.unit}",
            f"{limit:,.1f}: {'met' if is_met else '**missed**'}" if limit else "",
        ]
        print("|", " | ".join(map(str, [*cells, f"{share:.1%}" if share else ""])), "|")
    return are_met


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--node", type=executable, default=str(ROOT / ".build/release/node"), help="the build to run")
    parser.add_argument("--minutes", type=int, default=2, choices=range(1, 61), metavar="N", help="(default: 2)")
    options: argparse.Namespace = parser.parse_args()
    sys.path.append(str(ROOT / "Tests/EndToEndTests"))
    if not support("network").namespaces_possible():
        sys.exit("error: network namespaces need root and iproute2")
    support("network").enter_own_namespace()
    with contextlib.ExitStack() as stack:
        options.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="metered")))
        office: Client = Client(start_headquarters(options, stack))
        stations: list[Station] = []
        for number, job in enumerate(jobs(), 1):
            for setting in range(SETTINGS if job.kind == "reconnection" else 0):
                payload: bytes = json.dumps({"value": setting, "note": "x" * 150}).encode()
                office.publish_all([f"ps{number:02}/commands/setting{setting}"], payload, retain=True)
            stations.append(Station(number, job, options, stack))
        with ThreadPoolExecutor(len(stations)) as pool:
            figures: list[float] = list(pool.map(lambda station: station.measure(60 * options.minutes), stations))
        return 0 if report(stations, dict(zip(jobs(), figures, strict=True))) else 3


if __name__ == "__main__":
    sys.exit(main())
