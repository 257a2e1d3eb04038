#!/usr/bin/env python3
"""Measures a bridge to a remote Dunlin node, verifies every message, and prints a Markdown table with the goals.

Requires Linux and a release build of node; `cpu` also requires mosquitto and a C compiler for mqload.

    Benchmarks/bridge.py drain      time to forward 72,000 queued messages at a round trip of 100 ms
    Benchmarks/bridge.py memory     peak resident size with 1.7 million queued messages
    Benchmarks/bridge.py takeover   time from a gateway's declared death until its partner forwards
    Benchmarks/bridge.py cpu        CPU time per forwarded QoS 1 message, compared with mosquitto's bridge

`SCENARIO --help` lists the options. The exit status is 1 if a message is lost, corrupt, out of order or duplicated.
"""

from __future__ import annotations

import argparse
import contextlib
import getpass
import json
import os
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

from cluster import MQLOAD, ROOT, Client, Node, Report, cluster
from compare import free_port, wait_for_listener
from harness.deep_queues import END, MIB, NUMBER_BYTES, Queue, wait
from harness.remote_brokers import LOOPBACK, Mosquitto, Uplink, cpu_seconds, positive, wait_for_replicas
from harness.replicas import build_load

PREFIX: str = "plant"
PUBLISHERS: int = 16
# With Python's default switch interval, a busy subscriber would delay each of the uplink's threads by up to 5 ms.
SWITCH_SECONDS: float = 0.0002
NODE_FLAGS: list[str] = ["--console-port", "off", "--log-format", "json"]


class Backlog:
    """Messages that wait at a gateway, and their persistent QoS 1 subscriber at the remote broker."""

    def __init__(self, options: argparse.Namespace, gateway: Any, remote: Node, count: int) -> None:
        self._queue: Queue = Queue(f"{PREFIX}/backlog", count, options.message_bytes, options.timeout)
        self._end: bytes = END.ljust(options.message_bytes)
        with contextlib.closing(Client(remote, self._queue.name)) as subscriber:
            subscriber.subscribe(self._queue.name, qos=1)
        self._queue.publish(gateway)
        with contextlib.closing(Client(gateway)) as publisher:
            publisher.publish_all([self._queue.name], self._end)
        self._subscriber: socket.socket = self._queue.resume(remote)

    def receive(self) -> tuple[float, float]:
        """Verifies all messages, and returns the wall-clock times at which the first and the last one arrived."""
        expected = self._queue.payloads()
        first = 0.0
        with self._subscriber, contextlib.suppress(TimeoutError):
            for index, payload in enumerate(self._queue.receive(self._subscriber)):
                first = first or time.time()
                if payload != next(expected, self._end):
                    found = "the end" if payload == self._end else int.from_bytes(payload[:NUMBER_BYTES], "big")
                    sys.exit(f"expected message {index} of {self._queue.count}, but received {found}")
                if payload == self._end:
                    return first, time.time()
        sys.exit(f"nothing arrived for {self._queue.timeout:g} s; {sum(1 for _ in expected):,} messages are missing")

    def receive_in_any_order(self) -> float:
        """Returns the wall-clock time at which all messages have arrived."""
        missing = {self._end, *self._queue.payloads()}
        with self._subscriber, contextlib.suppress(TimeoutError):
            for payload in self._queue.receive(self._subscriber):
                missing.discard(payload)
                if not missing:
                    return time.time()
        sys.exit(f"nothing arrived for {self._queue.timeout:g} s; {len(missing):,} messages are missing")


@contextlib.contextmanager
def remote_broker(options: argparse.Namespace, data: bool) -> Iterator[Node]:
    # The environment may have a write delay for the gateways.
    flags = [*NODE_FLAGS, "--receive-maximum", str(options.window), "--write-delay", "0"]
    with cluster(options, count=1, data=data, flags=flags) as (nodes, _):
        yield nodes[0]


@contextlib.contextmanager
def gateways(
    options: argparse.Namespace, uplink: Uplink, count: int = 1, data: bool = True
) -> Iterator[tuple[list[Node], Path]]:
    """Yields the nodes and their directory. The first node starts alone, so it runs the bridge."""
    with tempfile.NamedTemporaryFile("w", suffix=".yaml", dir=options.directory) as file:
        settings = [f"to: mqtt://{uplink.host}", "client-id: gateway", "retry-max: 1"]
        settings += [f"max-inflight: {options.window}", f'out: [{{topics: "{PREFIX}/#", qos: {options.qos}}}]']
        print("bridges:\n  hq:", *settings, sep="\n    ", file=file, flush=True)
        with cluster(options, count=count, data=data, flags=[*NODE_FLAGS, "--config", file.name]) as (nodes, directory):
            wait_for_replicas(options, nodes)
            yield nodes, directory


@contextlib.contextmanager
def mosquitto_gateway(options: argparse.Namespace, uplink: Uplink) -> Iterator[Mosquitto]:
    with tempfile.TemporaryDirectory(dir=options.directory) as directory:
        port = free_port()
        lines = [f"user {getpass.getuser()}", "persistence true", f"persistence_location {directory}/"]
        lines += ["max_queued_messages 0", f"max_inflight_messages {options.window}", "set_tcp_nodelay true"]
        lines += ["allow_anonymous true", f"listener {port} {LOOPBACK}"]
        lines += ["connection hq", f"address {uplink.host}", "remote_clientid gateway", "cleansession false"]
        lines += ["bridge_protocol_version mqttv50", "notifications false", "restart_timeout 1 2"]
        path, log = Path(directory, "mosquitto.conf"), Path(directory, "mosquitto.log")
        path.write_text("\n".join([*lines, f"topic {PREFIX}/# out 1", ""]))
        with log.open("wb") as output, subprocess.Popen([options.mosquitto, "-c", path], stderr=output) as process:
            try:
                wait_for_listener(process, LOOPBACK, port, log)
                yield Mosquitto(process, (LOOPBACK, port))
            finally:
                process.kill()


def measure_drain(options: argparse.Namespace, report: Report) -> dict[str, float]:
    """Measures from the bridge's TCP connection until a subscriber of a remote with --data has the last message."""
    with (
        remote_broker(options, data=True) as remote,
        contextlib.closing(Uplink(remote, options.round_trip)) as uplink,
        gateways(options, uplink) as (nodes, _),
    ):
        backlog = Backlog(options, nodes[0], remote, options.messages)
        uplink.open()
        _, last = backlog.receive()
    seconds = last - uplink.connection_times[0]
    # A message occupies the window for one round trip at QoS 1, and for two at QoS 2.
    minimum = options.messages / options.window * options.qos * options.round_trip / 1000
    goal = 10 * options.qos
    what = f"draining {options.messages:,} messages, QoS {options.qos}, round trip {options.round_trip:g} ms"
    report.add(what, f"{seconds:.2f} s; the window allows {minimum:.2f} s", f"≤ {goal} s", seconds <= goal)
    return {"seconds": seconds, "minimum_seconds": minimum}


def take_peak_mib(node: Node) -> float:
    """Returns the peak resident size since the previous call or the start of the process."""
    process = Path(f"/proc/{node.process.pid}")
    kibibytes = int((process / "status").read_text().partition("VmHWM:")[2].split()[0])
    (process / "clear_refs").write_text("5")
    return kibibytes * 1024 / MIB


def measure_memory(options: argparse.Namespace, report: Report) -> None:
    """Measures the peak resident size while the queue fills, after all gateways restart, and while it drains."""
    with (
        remote_broker(options, data=False) as remote,
        contextlib.closing(Uplink(remote, options.round_trip)) as uplink,
        gateways(options, uplink, count=2 if options.pair else 1) as (nodes, _),
    ):

        def add_peaks(phase: str) -> None:
            wait_for_replicas(options, nodes)
            for node in nodes:
                role = "replica" if node.status()["bridges"][0]["state"] == "standby" else "gateway"
                peak = take_peak_mib(node)
                what = f"{role} with {options.messages:,} messages, {phase}"
                report.add(what, f"{peak:.1f} MiB", "< 100 MiB", peak < 100)

        backlog = Backlog(options, nodes[0], remote, options.messages)
        add_peaks("filling")
        # The replica is killed first, so that it does not adopt the queue.
        for node in reversed(nodes):
            node.stop()
        for index, node in enumerate(nodes):
            node.start(nodes[:index])
        add_peaks("after a restart")
        uplink.open()
        backlog.receive()
        add_peaks("draining")


def declared_death(log: Path, seconds: float) -> float:
    """The wall-clock time at which the node with this log last declared a member dead."""

    def lines() -> list[str]:
        return [line for line in log.read_text().splitlines() if '"message":"member failed"' in line]

    wait(lambda: bool(lines()), "the partner declares the gateway dead", seconds)
    return datetime.strptime(json.loads(lines()[-1])["time"], "%Y-%m-%dT%H:%M:%S.%f%z").timestamp()


def take_over(options: argparse.Namespace, is_killed: bool) -> tuple[float, float]:
    """Returns the seconds to the first forwarded message from the declared death, and from the failure."""
    with (
        remote_broker(options, data=True) as remote,
        contextlib.closing(Uplink(remote, options.round_trip)) as uplink,
        gateways(options, uplink, count=2) as (nodes, directory),
    ):
        active, partner = sorted(nodes, key=lambda node: node.status()["bridges"][0]["state"] == "standby")
        backlog = Backlog(options, active, remote, options.messages)
        wait_for_replicas(options, nodes)
        failure = time.time()
        # The uplink opens when the active node can no longer use it, but before the partner's first attempt.
        active.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, active.process.pid, os.WSTOPPED)
        uplink.open()
        if is_killed:
            active.stop()
        first, _ = backlog.receive()
        return first - declared_death(directory / f"{partner.name}.log", options.timeout), first - failure


def measure_takeover(options: argparse.Namespace, report: Report) -> None:
    """Measures from the partner's "member failed" log line until a remote subscriber has the first message."""
    for failure, is_killed in (("process killed", True), ("host frozen", False)):
        declared, total = zip(*(take_over(options, is_killed) for _ in range(options.rounds)), strict=True)
        shown = f"{statistics.median(declared):.2f} s, max {max(declared):.2f} s ({options.rounds})"
        shown += f"; {statistics.median(total):.2f} s from the failure"
        what = f"declared death to the first of {options.messages:,} messages, {failure}"
        report.add(what, shown, "max ≤ 2 s", max(declared) <= 2)


def publish_live(options: argparse.Namespace, gateway: Node | Mosquitto, remote: Node, case: str) -> tuple[int, float]:
    """Returns the number of messages that reached the remote subscribers, and the seconds that this took."""
    command = [MQLOAD, "pair", "--pub-host", "{}:{}".format(*gateway.address), "--sub-host", remote.ready["mqtt"]]
    command += ["--prefix", PREFIX, "-p", PUBLISHERS, "-q", 1, "-s", options.message_bytes, "-d", options.seconds]
    command += ["--fill", "json", "--settle", 0, "--json", *([] if case == "saturated" else ["-r", case])]
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True)
    result = json.loads(done.stdout) if done.returncode == 0 else None
    if not result or any(result[fault] for fault in ("lost", "duplicates", "out_of_order")):
        sys.exit(f"mqload: {done.stderr}")
    return result["delivered"], result["seconds"]


def forwarding_cost(options: argparse.Namespace, remote: Node, broker: str, case: str) -> tuple[float, float]:
    """Returns a new gateway's microseconds of CPU time per message, and its messages per second."""
    with contextlib.ExitStack() as stack:
        uplink = stack.enter_context(contextlib.closing(Uplink(remote, options.round_trip)))
        if case != "backlog":
            uplink.open()
        gateway: Node | Mosquitto
        if broker == "mosquitto":
            gateway = stack.enter_context(mosquitto_gateway(options, uplink))
        else:
            (gateway,), _ = stack.enter_context(gateways(options, uplink, data=not options.without_data))
        if case == "backlog":
            backlog = Backlog(options, gateway, remote, options.messages)
            before = cpu_seconds(gateway)
            uplink.open()
            # mosquitto reorders messages that it receives during a connection attempt.
            last = backlog.receive_in_any_order() if broker == "mosquitto" else backlog.receive()[1]
            count, seconds = options.messages, last - uplink.connection_times[0]
        else:
            # Waits for the bridge to connect, and warms it up.
            Backlog(options, gateway, remote, 100).receive_in_any_order()
            before = cpu_seconds(gateway)
            count, seconds = publish_live(options, gateway, remote, case)
        return 1e6 * (cpu_seconds(gateway) - before) / count, count / seconds


def measure_cpu(options: argparse.Namespace, report: Report) -> None:
    """Measures the gateway's user and system time. Live cases include receiving the messages; `backlog` does not.

    mosquitto has persistence enabled, but only saves every 30 minutes, so it writes nothing during a run.
    """
    if not shutil.which(options.mosquitto):
        sys.exit(f"{options.mosquitto} not found; install mosquitto or set --mosquitto")
    build_load()
    with remote_broker(options, data=False) as remote:
        for case in options.cases:
            runs: dict[str, list[tuple[float, float]]] = {"dunlin": [], "mosquitto": []}
            for number in range(options.rounds):
                for broker in sorted(runs, reverse=number % 2 == 1):
                    runs[broker].append(forwarding_cost(options, remote, broker, case))
            (cost, rate), (peer_cost, peer_rate) = (
                map(statistics.median, zip(*results, strict=True)) for results in runs.values()
            )
            load = f"{int(case):,} a second" if case.isdecimal() else case
            what = f"CPU per message {'without' if options.without_data else 'with'} `--data`, {load}"
            shown = f"{cost:.2f} µs against mosquitto's {peer_cost:.2f} µs: {cost / peer_cost:.2f} times"
            shown += f"; {rate:,.0f}/s against {peer_rate:,.0f}/s ({options.rounds})"
            report.add(what, shown, "≤ 0.5 times", cost <= peer_cost / 2)


def cpu_case(text: str) -> str:
    return text if text in ("saturated", "backlog") else str(positive(text))


def parse_options(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    scenarios = parser.add_subparsers(dest="scenario", required=True)

    def scenario(
        name: str, measure: Callable[[argparse.Namespace, Report], object], messages: int, round_trip: int
    ) -> argparse.ArgumentParser:
        formatter = argparse.ArgumentDefaultsHelpFormatter
        command = scenarios.add_parser(name, description=measure.__doc__, formatter_class=formatter)
        command.set_defaults(measure=measure, qos=1)
        command.add_argument("--messages", type=positive, default=messages, help="size of the backlog")
        command.add_argument("--message-bytes", type=positive, default=200, help="payload size")
        command.add_argument("--round-trip", type=positive, default=round_trip, help="milliseconds on the uplink")
        command.add_argument("--window", type=positive, default=1000, help="messages in flight on the uplink")
        command.add_argument("--timeout", type=positive, default=120, help="seconds to wait for each step")
        command.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the executable")
        command.add_argument("--directory", default="/var/tmp", help="where to create the data directories")
        return command

    drain = scenario("drain", measure_drain, messages=72_000, round_trip=100)
    memory = scenario("memory", measure_memory, messages=1_700_000, round_trip=1)
    takeover = scenario("takeover", measure_takeover, messages=10_000, round_trip=4)
    cpu = scenario("cpu", measure_cpu, messages=72_000, round_trip=4)
    for command in (drain, takeover):
        command.add_argument("--qos", type=int, choices=[1, 2], default=1, help="QoS of the bridge's rule")
    memory.add_argument("--pair", action="store_true", help="run two gateways, and also report the replica")
    takeover.add_argument("--rounds", type=positive, default=3, help="takeovers per kind of failure")
    cases = ["saturated", "backlog", "1000", "5000"]
    cpu.add_argument("--cases", nargs="+", type=cpu_case, default=cases, help="numbers are messages per second")
    cpu.add_argument("--rounds", type=positive, default=2, help="runs per case and broker")
    cpu.add_argument("--seconds", type=positive, default=2, help="duration of a live run")
    cpu.add_argument("--without-data", action="store_true", help="run the Dunlin gateway with --data off")
    cpu.add_argument("--mosquitto", default=shutil.which("mosquitto") or "/usr/sbin/mosquitto", help="its executable")
    options = parser.parse_args(arguments)
    if options.message_bytes < 24:
        parser.error("--message-bytes must be at least 24")
    return options


def main() -> None:
    options = parse_options(sys.argv[1:])
    sys.setswitchinterval(SWITCH_SECONDS)
    report = Report()
    options.measure(options, report)
    report.print()


if __name__ == "__main__":
    main()
