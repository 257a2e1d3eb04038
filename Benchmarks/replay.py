#!/usr/bin/env python3
"""Measures what failover replay costs the remaining node of a pair, and prints a Markdown table with the goals.

Requires Linux, a release build of node, and the tests' Python. The pair has the settings of `init` and two shards per
node, but its clients use neither TLS nor passwords. They have clean sessions, and subscribe at QoS 0.

    dashboards      60 clients of a stopped node return to 10 MB of messages, under a memory high-water mark of 200 MiB
    devices         5,000 clients of a killed node return to one message each, with and without --failover-replay
    subscriptions   one client of a killed node sends 1,000 SUBSCRIBE packets, and each matches five messages

A stall is the CPU time that an event loop uses while another client waits for it.

The exit status is 0 if all goals are met, 3 if one is missed, and 1 if a run fails.
"""

import argparse
import contextlib
import math
import resource
import sys
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass

from cluster import ROOT, Client, Node, packet, text
from harness.callgrind import executable
from harness.cost import TIMEOUT_SECONDS, Cost, measure_cost, wait_until_idle
from harness.deep_queues import MIB, NUMBER_BYTES, wait
from harness.device_client import PUBLISH, SUBACK, SUBSCRIBE
from harness.logins import Results
from harness.reader import Reader, serve
from harness.rigs import STALL_MILLISECONDS_MAX, initial_pair
from harness.storm import connect_packet

REPLAY: tuple[str, ...] = ("--failover-replay", "plant/#")
MEMORY_MARK_MIB: int = 200
# A connection gets a replay for only 1,024 SUBSCRIBE packets, so further filters share packets.
SUBSCRIBE_PACKETS_MAX: int = 1000

# The numbers of messages in the order of their arrival, by topic.
Messages = dict[bytes, list[int]]


@dataclass
class Workload:
    # The topic filters of each client, by client ID.
    filters: dict[str, list[str]]
    # The topic of each message that is published while the clients are offline.
    topics: list[str]
    payload_bytes: int = NUMBER_BYTES
    stops_gracefully: bool = False


class Subscriber(Reader):
    """Sends CONNECT and all SUBSCRIBE packets without waiting for responses, and records the messages that arrive."""

    def __init__(self, node: Node, name: str, filters: list[str], expected: Messages) -> None:
        size: int = math.ceil(len(filters) / SUBSCRIBE_PACKETS_MAX)
        groups: list[list[str]] = [filters[first : first + size] for first in range(0, len(filters), size)]
        requests: list[bytes] = [
            packet(SUBSCRIBE, number.to_bytes(2, "big") + b"".join(text(name) + b"\0" for name in group))
            for number, group in enumerate(groups, 1)
        ]
        self._expected: Messages = expected
        self._received: Messages = defaultdict(list)
        self._missing_subacks: int = len(requests)
        self._missing_messages: int = sum(map(len, expected.values()))
        super().__init__(node)
        self.connection.sendall(connect_packet(name, is_persistent=False) + b"".join(requests))

    @property
    def is_waiting(self) -> bool:
        return self._missing_subacks > 0 or self._missing_messages > 0

    @property
    def is_complete(self) -> bool:
        """Whether the client has subscribed, and has received each expected message once and in its topic's order."""
        return not self.is_waiting and self._received == self._expected

    def _handle(self, first: int, body: bytes) -> None:
        if first == SUBACK:
            self._missing_subacks -= 1
        elif first == PUBLISH:
            end: int = 2 + int.from_bytes(body[:2], "big")
            self._received[body[2:end]].append(int.from_bytes(body[end : end + NUMBER_BYTES], "big"))
            self._missing_messages -= 1


def subscribe(stack: contextlib.ExitStack, node: Node, workload: Workload, missed: Messages) -> list[Subscriber]:
    """Connects all clients at once, and serves them. They stay connected until the stack is closed."""
    subscribers: list[Subscriber] = []
    for name, filters in workload.filters.items():
        topics = missed.keys() if filters == ["plant/#"] else missed.keys() & map(str.encode, filters)
        subscribers.append(Subscriber(node, name, filters, {topic: missed[topic] for topic in topics}))
        stack.enter_context(subscribers[-1].connection)
    serve(node, subscribers)
    return subscribers


def publish(node: Node, workload: Workload) -> Messages:
    published: Messages = defaultdict(list)
    with contextlib.closing(Client(node)) as publisher:
        for number, topic in enumerate(workload.topics):
            publisher.publish(topic, number.to_bytes(NUMBER_BYTES, "big").ljust(workload.payload_bytes, b"x"))
            published[topic.encode()].append(number)
        # This PUBACK shows that the node has accepted all earlier messages.
        publisher.publish_all(["end"], b"")
    return published


def interrupt(victim: Node, survivor: Node, workload: Workload) -> None:
    """Ends a node while the workload's clients are subscribed there."""
    with contextlib.ExitStack() as stack:
        if not all(subscriber.is_complete for subscriber in subscribe(stack, victim, workload, {})):
            sys.exit("the clients could not subscribe before the failover")
        # A node reports its subscribers to its peers in the background.
        wait_until_idle([victim, survivor])
        if workload.stops_gracefully:
            victim.process.terminate()
            victim.process.wait(TIMEOUT_SECONDS)
        victim.stop()

    def is_alone() -> bool:
        return all(peer["state"] != "connected" for peer in survivor.status()["links"]["peers"])

    wait(is_alone, "the remaining node has finished the failover", TIMEOUT_SECONDS)


def fail_over(options: argparse.Namespace, workload: Workload, *flags: str) -> tuple[Cost, int]:
    """Returns the cost of the clients' return to the remaining node, and the number that got all they should."""
    with initial_pair(options, *flags) as ((victim, survivor), directory), contextlib.ExitStack() as stack:
        interrupt(victim, survivor, workload)
        published: Messages = publish(survivor, workload)
        with measure_cost(survivor, directory) as cost:
            subscribers = subscribe(stack, survivor, workload, published if REPLAY[0] in flags else {})
        # Duplicates can follow the last expected message.
        serve(survivor, [subscriber for subscriber in subscribers if subscriber.is_complete])
        return cost, sum(subscriber.is_complete for subscriber in subscribers)


def measure_replay(options: argparse.Namespace, report: Results, what: str, workload: Workload, *flags: str) -> Cost:
    """Reports the goals that all scenarios have."""
    cost, complete = fail_over(options, workload, *REPLAY, *flags)
    clients, stall = len(workload.filters), 1000 * cost.stall_seconds
    report.add(f"{what}: complete replays", f"{complete:,} of {clients:,}", "all", complete == clients)
    goal: str = f"≤ {STALL_MILLISECONDS_MAX} ms"
    report.add(f"{what}: longest stall", f"{stall:.0f} ms", goal, stall <= STALL_MILLISECONDS_MAX)
    return cost


def report_cpu_time(options: argparse.Namespace, report: Results, what: str, cost: Cost, seconds_max: float) -> None:
    # The bound does not shrink with the workload, because part of the cost is fixed.
    bound: float = seconds_max * max(1, options.scale)
    report.add(f"{what}: CPU time", f"{cost.cpu_seconds:.2f} s", f"≤ {bound:g} s", cost.cpu_seconds <= bound)


def measure_dashboards(options: argparse.Namespace, report: Results) -> None:
    count: int = math.ceil(60 * options.scale)
    what: str = f"{count:,} dashboards"
    filters = {f"dashboard{number}": ["plant/#"] for number in range(count)}
    topics = [f"plant/machine{number % 100}/telemetry" for number in range(10_000)]
    workload = Workload(filters, topics, payload_bytes=1000, stops_gracefully=True)
    cost = measure_replay(options, report, what, workload, "--memory-mark", str(MEMORY_MARK_MIB * MIB))
    peak: float = cost.peak_resident_bytes / MIB
    report.add(f"{what}: peak memory", f"{peak:.0f} MiB", f"< {MEMORY_MARK_MIB} MiB", peak < MEMORY_MARK_MIB)
    report.add_without_goal(f"{what}: CPU time", f"{cost.cpu_seconds:.2f} s")


def measure_devices(options: argparse.Namespace, report: Results) -> None:
    count: int = math.ceil(5000 * options.scale)
    what: str = f"{count:,} devices"
    topics = [f"plant/device{number}/command" for number in range(count)]
    workload = Workload({f"device{number}": [topic] for number, topic in enumerate(topics)}, topics)
    report_cpu_time(options, report, what, measure_replay(options, report, what, workload), seconds_max=1)
    cost, complete = fail_over(options, workload)
    if complete < count:
        sys.exit(f"only {complete:,} of {what} could subscribe without --failover-replay")
    report.add_without_goal(f"{what} without replay: longest stall", f"{1000 * cost.stall_seconds:.0f} ms")
    report.add_without_goal(f"{what} without replay: CPU time", f"{cost.cpu_seconds:.2f} s")


def measure_subscriptions(options: argparse.Namespace, report: Results) -> None:
    count: int = math.ceil(1000 * options.scale)
    what: str = f"{count:,} subscriptions"
    tags = [f"plant/line{number % 20}/tag{number}" for number in range(count)]
    cost = measure_replay(options, report, what, Workload({"scada": tags}, tags * 5))
    report_cpu_time(options, report, what, cost, seconds_max=0.5)


SCENARIOS: dict[str, Callable[[argparse.Namespace, Results], None]] = {
    "dashboards": measure_dashboards,
    "devices": measure_devices,
    "subscriptions": measure_subscriptions,
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=f"{', '.join(SCENARIOS)} (all)")
    parser.add_argument("--node", type=executable, default=str(ROOT / ".build/release/node"), help="the executable")
    parser.add_argument("--directory", default="/var/tmp", help="where to create the data directories")
    parser.add_argument(
        "--scale",
        type=float,
        default=1,
        help="multiplies the numbers of dashboards, devices and subscriptions, and above 1 the CPU time goals (1)",
    )
    options, report = parser.parse_args(), Results()
    if unknown := set(options.scenarios) - SCENARIOS.keys():
        parser.error(f"unknown scenario {min(unknown)}; choose from {', '.join(SCENARIOS)}")
    if not 0 < options.scale <= 10:
        parser.error("--scale must be above 0 and at most 10")
    scenarios: list[str] = options.scenarios or list(SCENARIOS)
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    # A node reserves some descriptors for itself.
    if "devices" in scenarios and limit < 5000 * options.scale + 1000:
        parser.error(f"the open file limit of {limit} is too low; raise it or lower --scale")
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    sys.path.append(str(ROOT / "Tests/EndToEndTests"))
    for name in scenarios:
        SCENARIOS[name](options, report)
    report.print()
    return 3 if report.is_missed else 0


if __name__ == "__main__":
    sys.exit(main())
