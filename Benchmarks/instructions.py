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
import os
import random
import re
import select
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from cluster import Client, memory_flags, packet, text
from compare import make_mqload
from storm import Storm

TIMEOUT_SECONDS: int = 600
BASELINE_MESSAGES: int = 1_000
BASELINE_CONNECTS: int = 20
BATCH_MESSAGES: int = 50
# A node reads DUNLIN_ variables as settings. Fixed hash seeds make the counts repeatable.
ENVIRONMENT: dict[str, str] = {name: value for name, value in os.environ.items() if not name.startswith("DUNLIN_")} | {
    "SWIFT_DETERMINISTIC_HASHING": "1"
}


@dataclass(frozen=True)
class Scenario:
    name: str
    qos: int
    messages: int
    nodes: int = 1
    is_persistent: bool = False
    flags: tuple[str, ...] = ()
    # Whether `messages` is a number of clients that connect and disconnect instead.
    is_connect: bool = False
    # Whether the messages are retained beforehand, and sent to one new subscription.
    is_replay: bool = False
    # Whether QoS 1 messages are sent in fixed batches, one at a time. Otherwise the scheduling of the processes decides
    # how many messages share the cost of a read, a link frame, a compression flush and a write.
    is_batched: bool = False


SCENARIOS: list[Scenario] = [
    Scenario("local-q0", qos=0, messages=20_000),
    Scenario("local-q1", qos=1, messages=10_000),
    Scenario("cross-node-q0", qos=0, messages=10_000, nodes=2),
    Scenario("cross-node-q1", qos=1, messages=10_000, nodes=2, is_batched=True),
    # At QoS 1 a local subscriber may acknowledge before the message is stored, so that the count depends on timing.
    Scenario("persistent-q2", qos=2, messages=4_000, is_persistent=True),
    Scenario("persistent-replicated-q1", qos=1, messages=4_000, nodes=2, is_persistent=True, is_batched=True),
    Scenario("retained-replay", qos=0, messages=20_000, is_replay=True),
    Scenario("connect-local", qos=0, messages=200, is_connect=True),
    Scenario("connect-cluster", qos=0, messages=200, nodes=2, is_connect=True),
]


def run(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, env=ENVIRONMENT)
    if done.returncode != 0:
        sys.exit(f"{' '.join(map(str, command))} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


@dataclass
class ProfiledNode:
    """A node that runs under callgrind."""

    program: str
    folder: Path
    pid: int
    addresses: dict[str, str]
    dumps: int = 0

    @property
    def profile(self) -> Path:
        return self.folder / f"callgrind.{self.dumps}"

    @property
    def address(self) -> tuple[str, int]:
        host, port = self.addresses["mqtt"].rsplit(":", 1)
        return host, int(port)

    def take_count(self) -> int:
        """The instructions executed since the previous call."""
        # Waits for valgrind to poll instead of interrupting it with ptrace, which many systems do not allow.
        run("vgdb", "--max-invoke-ms=0", f"--pid={self.pid}", "dump")
        self.dumps += 1
        return int(re.findall(r"^totals: (\d+)", self.profile.read_text(errors="replace"), re.MULTILINE)[0])

    def wait_for_peer(self, needs_replica: bool) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            status = json.loads(run(self.program, "status", "--json", "--node", self.folder / "control"))
            peers = status.get("replicas", {}).get("backups", []) if needs_replica else status["links"]["peers"]
            if any(peer["in_step"] for peer in peers):
                return
            time.sleep(0.2)
        sys.exit(f"the nodes did not form a cluster:\n{(self.folder / 'log').read_text()}")


@contextmanager
def start_node(program: str, scenario: Scenario, peers: list[ProfiledNode]) -> Iterator[ProfiledNode]:
    number = len(peers) + 1
    with tempfile.TemporaryDirectory() as folder, open(f"{folder}/log", "wb") as log:
        run("cc", "-shared", "-fPIC", "-o", f"{folder}/preload.so", Path(__file__).with_name("sigsuspend.c"), "-ldl")
        command = ["env", f"LD_PRELOAD={folder}/preload.so"]
        command += ["valgrind", "--tool=callgrind", "--fair-sched=yes", f"--callgrind-out-file={folder}/callgrind"]
        command += [program, "--name", f"n{number}", "--bind", f"127.0.0.{number}", "--shards", "1"]
        command += ["--mqtt-port", "0", "--ws-port", "off", "--gossip-port", "0", "--link-port", "0"]
        # Under callgrind a node is slow enough to be declared dead by the default profile.
        command += ["--gossip-profile", "wan", "--control-socket", f"{folder}/control", *scenario.flags]
        in_memory = [*memory_flags(program), "--replicas", "0"]
        command += ["--data", f"{folder}/data"] if scenario.is_persistent else in_memory
        command += ["--join", peers[0].addresses["gossip"]] if peers else []
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True, env=ENVIRONMENT) as process:
            try:
                assert process.stdout is not None
                is_readable, _, _ = select.select([process.stdout], [], [], TIMEOUT_SECONDS)
                ready = process.stdout.readline() if is_readable else ""
                if not ready.startswith("ready "):
                    sys.exit(f"{program} did not start as a Dunlin node:\n{Path(log.name).read_text()}")
                addresses = dict(field.split("=", 1) for field in ready.split()[1:])
                yield ProfiledNode(program, Path(folder), process.pid, addresses)
            finally:
                process.kill()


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
            profiles.mkdir(parents=True, exist_ok=True)
            for node in nodes:
                shutil.copy(node.profile, profiles / f"{scenario.name}.{node.addresses['name']}")
        return (total - baseline) / scenario.messages


def executable(path: str) -> str:
    if not (found := shutil.which(os.path.abspath(path))):
        raise argparse.ArgumentTypeError(f"'{path}' is not an executable file; give the path of a node binary")
    return found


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
