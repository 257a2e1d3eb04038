#!/usr/bin/env python3
"""Measures the cost of a stop, failure or join in a pair with --data, and prints a Markdown table with the goals.

Requires Linux and a release build of node.

    Benchmarks/recovery.py broadcast   a node stops or is killed with a 200 kB image queued for 1,000 devices
    Benchmarks/recovery.py adopt       CPU time to adopt 100,000 sessions, compared with a restart
    Benchmarks/recovery.py join        CPU time to join with a million retained messages, compared with a restart
    Benchmarks/recovery.py logins      CPU time per password login at the partner after a failover

Each scenario runs with one and with two shards. `SCENARIO --help` lists the options. CPU times include one status
request every 0.25 s. The exit status is 0 if all goals are met, 3 if one is missed, and 1 if a run fails.
"""

import argparse
import contextlib
import math
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import Client, Node, are_in_step, cluster
from harness.callgrind import run
from harness.deep_queues import wait
from harness.device_client import NEVER_EXPIRES, Device
from harness.logins import Results, admin, can_log_in, write_private
from harness.pairs import CommandLine, create_offline_session, node_flags, pair, with_shards, written_bytes
from harness.remote_brokers import cpu_seconds, positive
from harness.replicas import is_in_step, leave_sessions

VERIFIED_DEVICES: int = 20
SESSION_BATCH: int = 500


def finishes(options: argparse.Namespace, condition: Callable[[], bool]) -> bool:
    """Whether the condition holds within the timeout. A status request to an overloaded node may fail."""
    deadline = time.monotonic() + options.timeout
    while time.monotonic() < deadline:
        with contextlib.suppress(subprocess.CalledProcessError):
            if condition():
                return True
        time.sleep(0.25)
    return False


def wait_for_writes(options: argparse.Namespace, *nodes: Node) -> None:
    """Returns after a second in which the nodes have written almost nothing."""

    def is_idle() -> bool:
        before = written_bytes(*nodes)
        time.sleep(1)
        return written_bytes(*nodes) - before < 100_000

    wait(is_idle, "the nodes have finished writing", options.timeout, interval=0)


def has_adopted(node: Node, sessions: int) -> bool:
    status = node.status()
    return status["broker"]["clients_disconnected"] >= sessions and not status["replicas"]["stand_ins"]


def restart_cpu_seconds(options: argparse.Namespace, nodes: list[Node], statistic: str, count: int) -> float:
    """Kills the nodes, and restarts only the first, until its broker statistic has reached `count`."""
    for node in reversed(nodes):
        node.stop()
    nodes[0].start()
    wait(lambda: nodes[0].status()["broker"][statistic] >= count, "the node has loaded its data", options.timeout)
    return cpu_seconds(nodes[0])


def add_comparison(report: Results, what: str, seconds: float, restart: float, goal: int, is_finished: bool) -> None:
    shown = f"{seconds:.2f} s against {restart:.2f} s for a restart: {seconds / restart:.1f} times"
    is_met = is_finished and seconds <= goal * restart
    report.add(what, shown if is_finished else f"unfinished after {shown}", f"≤ {goal} times", is_met)


def verify_image(options: argparse.Namespace, node: Node, name: str, image: bytes) -> None:
    payloads: list[bytes] = []
    device = Device(node, name, expiry=NEVER_EXPIRES, on_message=lambda topic, payload: payloads.append(payload))
    device.poll(options.timeout)
    device.disconnect()
    if payloads != [image]:
        sys.exit(f"{name} did not receive exactly one intact image; it received {len(payloads)} messages")


def measure_broadcast(options: argparse.Namespace, shards: int, report: Results) -> None:
    """Queues one image for offline devices, then measures until their node has exited and the partner has them all."""
    image, names = os.urandom(options.image_bytes), [f"device-{number}" for number in range(options.devices)]
    for event in options.events:
        with pair(options, shards) as ((primary, partner), _):
            with ThreadPoolExecutor(32) as pool:
                list(pool.map(lambda name: create_offline_session(primary, name, "firmware"), names))
            wait_for_writes(options, primary, partner)
            before = written_bytes(primary, partner)
            updater = Device(primary, "updater")
            updater.publish("firmware", image)
            updater.disconnect()
            wait_for_writes(options, primary, partner)
            queued = (written_bytes(primary, partner) - before) / 1e6
            before, began = written_bytes(partner), time.monotonic()
            primary.process.send_signal(signal.SIGTERM if event == "stop" else signal.SIGKILL)
            status = primary.process.wait(options.timeout)
            if event == "stop" and status != 0:
                sys.exit(f"the stopping node exited with status {status}")
            wait(lambda: has_adopted(partner, options.devices), "the partner has all sessions", options.timeout)
            seconds = time.monotonic() - began
            wait_for_writes(options, partner)
            written = (written_bytes(partner) - before) / 1e6
            for name in names[:: max(1, options.devices // VERIFIED_DEVICES)]:
                verify_image(options, partner, name, image)
        what = with_shards(f"{options.image_bytes / 1000:g} kB for {options.devices:,} devices, {event}", shards)
        report.add_without_goal(f"{what}: written by both nodes to queue it", f"{queued:.1f} MB")
        report.add(f"{what}: written by the partner", f"{written:.1f} MB", "≤ 20 MB", written <= 20)
        report.add(f"{what}: until the partner has all sessions", f"{seconds:.1f} s", "≤ 5 s", seconds <= 5)


def measure_adopt(options: argparse.Namespace, shards: int, report: Results) -> dict[str, float]:
    """Measures the partner's CPU time from the kill until it has adopted and stored all sessions."""
    with pair(options, shards) as (nodes, _):
        primary, partner = nodes
        leave_sessions(primary, options.sessions, together=math.gcd(options.sessions, SESSION_BATCH))
        wait_for_writes(options, *nodes)
        wait(lambda: is_in_step(primary), "the replica is in sync", options.timeout)
        before, began = cpu_seconds(partner), time.monotonic()
        primary.stop()
        is_finished = finishes(options, lambda: has_adopted(partner, options.sessions))
        elapsed = time.monotonic() - began
        if is_finished:
            wait_for_writes(options, partner)
        seconds = cpu_seconds(partner) - before
        restart = restart_cpu_seconds(options, nodes, "clients_disconnected", options.sessions)
    what = with_shards(f"adopting {options.sessions:,} sessions", shards)
    add_comparison(report, f"{what}: CPU time", seconds, restart, 5, is_finished)
    report.add_without_goal(f"{what}: elapsed time", f"{'' if is_finished else 'more than '}{elapsed:.1f} s")
    return {"seconds": elapsed, "cpu_seconds": seconds, "is_finished": is_finished}


def broken_links(node: Node, peer: Node, directory: Path) -> int:
    """Counts the breaks of the link to the peer in a node's log, which also names the links of promoted replicas."""
    lines = (directory / f"{node.name}.log").read_text().splitlines()
    events = [line.rpartition("] ")[2] for line in lines if f" peer={peer.name} " in line and "(promoted" not in line]
    return max(events.count("link lost"), events.count("link up") - 1)


def measure_join(options: argparse.Namespace, shards: int, report: Results) -> None:
    """Measures an empty node's CPU time from its start until it has received and stored all retained messages."""
    count = options.retained
    flags = [*node_flags(shards), "--max-retained-messages", str(max(count, 1_000_000))]
    with cluster(options, count=1, data=True, flags=flags) as (nodes, directory):
        source = nodes[0]
        with contextlib.closing(Client(source)) as publisher:
            topics = (f"state/{number}" for number in range(count))
            publisher.publish_all(topics, b"x" * options.message_bytes, retain=True, window=1000)
        wait_for_writes(options, source)
        before = cpu_seconds(source)
        joining = Node(options, directory, [source], data=True, flags=flags)
        nodes.append(joining)
        is_finished = finishes(options, lambda: are_in_step(nodes, retained=count))
        elapsed = time.perf_counter() - joining.began
        if is_finished:
            wait_for_writes(options, *nodes)
        seconds, source_seconds = cpu_seconds(joining), cpu_seconds(source) - before
        breaks = max(broken_links(source, joining, directory), broken_links(joining, source, directory))
        restart = restart_cpu_seconds(options, nodes, "retained_messages", count)
    what = with_shards(f"joining with {count:,} retained messages", shards)
    add_comparison(report, f"{what}: CPU time of the new node", seconds, restart, 3, is_finished)
    report.add_without_goal(f"{what}: CPU time of its peer", f"{source_seconds:.2f} s")
    report.add_without_goal(f"{what}: elapsed time", f"{'' if is_finished else 'more than '}{elapsed:.1f} s")
    report.add(f"{what}: broken links", str(breaks), "0", breaks == 0)


def login_milliseconds(node: Node, users: list[str]) -> float:
    """Logs each user in once, and returns the node's CPU time per login."""
    before = cpu_seconds(node)
    for user in users:
        if not can_log_in(node.ready["mqtt"], user):
            sys.exit(f"{user} cannot log in at {node.name}")
    return 1000 * (cpu_seconds(node) - before) / len(users)


def measure_logins(options: argparse.Namespace, shards: int, report: Results) -> dict[str, float]:
    """Users with default password hashes log in at one node of an encrypted pair, and at the partner after a kill."""
    users = [f"device-{number}" for number in range(options.devices)]
    with tempfile.TemporaryDirectory() as folder:
        key = write_private(Path(folder, "key"), run(options.node, "key", "generate"))
        with pair(options, shards, "--users", "--cluster-key-file", key) as ((primary, partner), directory):
            for user in users:
                admin(options.node, f"{directory}/control/", "user", "add", user, "--node", primary.name)
            first = login_milliseconds(primary, users)
            time.sleep(options.pause)
            primary.stop()
            wait(lambda: partner.status()["gossip"]["members"]["dead"] > 0, "the failure is detected", options.timeout)
            wait_for_writes(options, partner)
            again = login_milliseconds(partner, users)
    what = with_shards(f"password logins of {options.devices:,} devices", shards)
    report.add_without_goal(f"{what}: CPU time per first login", f"{first:.1f} ms")
    report.add(f"{what}: CPU time per login after a failover", f"{again:.1f} ms", "≤ 2 ms", again <= 2)
    return {"first_ms": first, "after_failover_ms": again}


def main() -> int:
    command_line = CommandLine(__doc__)
    broadcast = command_line.scenario("broadcast", measure_broadcast)
    broadcast.add_argument("--devices", type=positive, default=1000, help="offline sessions")
    broadcast.add_argument("--image-bytes", type=positive, default=200_000, help="payload size")
    events = ["stop", "kill"]
    broadcast.add_argument("--events", nargs="+", choices=events, default=events, help="how the devices' node exits")
    adopt = command_line.scenario("adopt", measure_adopt)
    adopt.add_argument("--sessions", type=positive, default=100_000, help="offline sessions with one subscription each")
    join = command_line.scenario("join", measure_join)
    join.add_argument("--retained", type=positive, default=1_000_000, help="retained messages")
    join.add_argument("--message-bytes", type=positive, default=100, help="payload size")
    logins = command_line.scenario("logins", measure_logins)
    logins.add_argument("--devices", type=positive, default=2000, help="devices, each with its own user")
    logins.add_argument("--pause", type=positive, default=6, help="seconds from the last login to the kill")
    return command_line.run()


if __name__ == "__main__":
    sys.exit(main())
