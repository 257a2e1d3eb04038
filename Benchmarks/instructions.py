#!/usr/bin/env python3
"""Compares two builds by the instructions they execute per message, as counted by callgrind.

    Benchmarks/instructions.py ../before/.build/release/node .build/release/node
    Benchmarks/instructions.py OLD NEW --scenarios cross-node --profiles /tmp/profiles
    Benchmarks/instructions.py NODE NODE --scenarios=-q --bound 10 --new-flags="--failover-replay '#'"

Build both with the same options. The count covers user space in all threads of all nodes. Each scenario is run with a
small and a large number of messages, and the difference is reported, which leaves out startup and connections.
In the connect scenarios, the unit is one client that connects and disconnects. Every node has one shard.
Use an idle machine: periodic work also counts, and under callgrind a busy machine makes links time out.

The exit status is 0 if no scenario rises by more than the bound, 3 if one does, and 1 if a run fails.
"""

import argparse
import json
import random
import shlex
import shutil
import sys
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path

from cluster import Client, packet, text
from compare import make_mqload
from harness.callgrind import ProfiledNode, Scenario, executable, run, start_node
from harness.storm import Storm

BASELINE_MESSAGES: int = 1_000
BASELINE_CONNECTS: int = 20
BATCH_MESSAGES: int = 50


SCENARIOS: list[Scenario] = [
    Scenario("local-q0", qos=0, messages=20_000),
    Scenario("local-q1", qos=1, messages=10_000),
    Scenario("cross-node-q0", qos=0, messages=10_000, nodes=2),
    Scenario("cross-node-q1", qos=1, messages=10_000, nodes=2, is_batched=True),
    # At QoS 1 a local subscriber may acknowledge before the message is stored, so that the count depends on timing.
    Scenario("persistent-q2", qos=2, messages=4_000, is_persistent=True),
    # With fewer messages, variations in the small run change the result by several percent.
    Scenario("persistent-replicated-q1", qos=1, messages=20_000, nodes=2, is_persistent=True, is_batched=True),
    Scenario("retained-replay", qos=0, messages=20_000, is_replay=True),
    Scenario("connect-local", qos=0, messages=200, is_connect=True),
    Scenario("connect-cluster", qos=0, messages=200, nodes=2, is_connect=True),
]


def connect_and_disconnect(node: ProfiledNode, clients: int) -> None:
    storm = Storm()
    # One client at a time, so that the count does not depend on how the node batches them.
    for number in range(clients):
        storm.connect([node.address], f"run{node.dumps}-{number}", count=1, window=1)
        storm.disconnect()


def send_messages(nodes: list[ProfiledNode], scenario: Scenario, messages: int) -> None:
    """Sends messages from the first node to the last."""
    arguments = f"pair -p 10 -q {scenario.qos} -s 176 --fill json -n {messages} --timeout 60 --json".split()
    arguments += ["--pub-host", nodes[0].addresses["mqtt"], "--sub-host", nodes[-1].addresses["mqtt"]]
    # The persistent sessions of an earlier run must not receive this run's messages.
    arguments += ["--prefix", f"run{nodes[0].dumps}", *(["--keep"] if scenario.is_persistent else [])]
    if lost := json.loads(run(make_mqload(False), *arguments))["lost"]:
        sys.exit(f"{scenario.name}: {nodes[0].program} lost {lost} messages")


class BatchClient(Client):
    """Sends and acknowledges QoS 1 messages with one write for each batch."""

    def publish_batch(self, topic: str, payloads: list[bytes]) -> int:
        """Returns the size of a packet. The payloads must have equal lengths."""
        packets = [
            packet(0x32, text(topic) + number.to_bytes(2, "big") + payload)
            for number, payload in enumerate(payloads, 1)
        ]
        self._socket.sendall(b"".join(packets))
        self.take(4 * len(packets))
        return len(packets[0])

    def receive_batch(self, payloads: list[bytes], packet_size: int) -> None:
        """Returns when the node has processed the acknowledgements."""
        acknowledgements = b""
        for payload in payloads:
            received = self.take(packet_size)
            if not received.endswith(payload):
                sys.exit("a message was lost, duplicated or reordered")
            acknowledgements += packet(0x40, received[-len(payload) - 2 : -len(payload)])
        self._socket.sendall(acknowledgements + packet(0xC0, b""))
        self.take(2)


def send_batches(nodes: list[ProfiledNode], messages: int, is_persistent: bool) -> None:
    """Sends QoS 1 messages from the first node to the last. They compress equally well in every run."""
    topic = f"run{nodes[0].dumps}/pr/0/v"
    generator = random.Random(topic)
    name = f"run{nodes[0].dumps}" if is_persistent else ""
    with closing(BatchClient(nodes[0])) as publisher, closing(BatchClient(nodes[-1], name)) as subscriber:
        subscriber.subscribe(topic, qos=1)
        for _ in range(messages // BATCH_MESSAGES):
            payloads = [
                json.dumps({f"temperature_of_sensor_{n}": generator.randrange(10**5, 10**6) for n in range(5)}).encode()
                for _ in range(BATCH_MESSAGES)
            ]
            subscriber.receive_batch(payloads, publisher.publish_batch(topic, payloads))


def replay_retained(node: ProfiledNode, messages: int) -> None:
    """Leaves only the replay for the next count."""
    prefix = f"run{node.dumps}"
    topics = [f"{prefix}/{number // 100:04}/{number % 100:02}" for number in range(messages)]
    with closing(Client(node)) as client:
        client.publish_all(topics, bytes(32), retain=True)
        node.take_count()
        client.subscribe(f"{prefix}/#")
        client.take(messages * (4 + len(topics[0]) + 32))


def count(nodes: list[ProfiledNode], scenario: Scenario, messages: int) -> int:
    """Runs the scenario, and returns the instructions that all nodes executed."""
    if scenario.is_connect:
        connect_and_disconnect(nodes[0], messages)
    elif scenario.is_replay:
        replay_retained(nodes[0], messages)
    elif scenario.is_batched:
        send_batches(nodes, messages, scenario.is_persistent)
    else:
        send_messages(nodes, scenario, messages)
    return sum(node.take_count() for node in nodes)


def measure(program: str, scenario: Scenario, profiles: Path | None) -> float:
    """Instructions per message."""
    with ExitStack() as stack:
        nodes: list[ProfiledNode] = []
        for _ in range(scenario.nodes):
            nodes.append(stack.enter_context(start_node(program, scenario, nodes)))
        for node in nodes if len(nodes) > 1 else []:
            node.wait_for_peer(needs_replica=scenario.is_persistent)
        few = BASELINE_CONNECTS if scenario.is_connect else BASELINE_MESSAGES
        count(nodes, scenario, few)  # Warm-up: includes startup and lazy initialization.
        baseline = count(nodes, scenario, few)
        total = count(nodes, scenario, few + scenario.messages)
        if profiles:
            for node in nodes:
                node.save_profile(profiles, scenario.name)
        return (total - baseline) / scenario.messages


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old", type=executable, help="the node binary to compare against")
    parser.add_argument("new", type=executable, help="the node binary with the change")
    parser.add_argument("--scenarios", default="", metavar="TEXT", help="run only scenarios whose name contains TEXT")
    parser.add_argument("--bound", type=float, default=3, metavar="PERCENT", help="the allowed increase (default: 3)")
    parser.add_argument("--profiles", type=Path, metavar="DIR", help="save the profiles for callgrind_annotate in DIR")
    parser.add_argument("--new-flags", type=shlex.split, default=[], metavar="FLAGS", help="more flags for NEW only")
    options = parser.parse_args()
    scenarios = [scenario for scenario in SCENARIOS if options.scenarios in scenario.name]
    if not scenarios:
        parser.error(f"no scenario matches '{options.scenarios}'; choose from {', '.join(s.name for s in SCENARIOS)}")
    if not shutil.which("valgrind"):
        sys.exit("valgrind is not installed; install it with: apt-get install valgrind")
    print("| scenario | old | new | change |\n|---|---|---|---|", flush=True)
    regressions = []
    for scenario in scenarios:
        old = measure(options.old, scenario, options.profiles and options.profiles / "old")
        changed = replace(scenario, flags=(*scenario.flags, *options.new_flags))
        new = measure(options.new, changed, options.profiles and options.profiles / "new")
        percent = 100 * (new / old - 1)
        print(f"| {scenario.name} | {old:,.0f} | {new:,.0f} | {percent:+.1f} % |", flush=True)
        if percent > options.bound:
            regressions.append(scenario.name)
    if regressions:
        print(f"\nInstructions per message rose by more than {options.bound:g} % in: {', '.join(regressions)}")
    return 3 if regressions else 0


if __name__ == "__main__":
    sys.exit(main())
