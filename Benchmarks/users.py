#!/usr/bin/env python3
"""Measures users and roles on three nodes with --data, and prints a Markdown table with the goals.

It needs the Python standard library and a release build of node; `roles` also needs valgrind and a C compiler.

    Benchmarks/users.py                                          all figures
    Benchmarks/users.py revoke join --users 1000 --connections 100
    Benchmarks/users.py roles --profiles profiles

The exit status is 0 if all goals are met, 3 if one is missed, and 1 if a run fails.
"""

import argparse
import base64
import hashlib
import json
import random
import resource
import select
import shutil
import socket
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from cluster import ROOT, Node, are_in_step, cluster, packet, text, until
from harness.callgrind import ProfiledNode, Scenario, executable, run, start_node
from harness.logins import PASSWORD, TIMEOUT_SECONDS, Results, admin, can_log_in, send_connect, write_private

FIGURES: list[str] = ["revoke", "join", "roles"]
# The default of mosquitto 2.0, which keeps thousands of logins cheap.
ITERATIONS: int = 101
REVOCATIONS: list[str] = ["user disable", "user delete", "user passwd", "ban add user"]
CONNECT_WINDOW: int = 100
# A batch has one message for each topic, so the cache of a client's last allowed topic never applies.
TOPICS: int = 1_000
# The denial overlaps the subscriptions, so each delivery is checked as well as each publish.
RULES: list[tuple[str, str]] = [
    *((access, f"site/{number}/+/state") for access in ("read", "write") for number in range(8)),
    ("read", "devices/%u/#"),
    ("write", "devices/%u/#"),
    ("deny", "devices/+/+/secret"),
]
# Batching and timers make instruction counts vary between runs.
TOLERANCE_PERCENT: int = 3


def expect(client: socket.socket, expected: bytes) -> None:
    data = b""
    while len(data) < len(expected) and (part := client.recv(len(expected) - len(data))):
        data += part
    if data != expected:
        sys.exit(f"expected {expected[:40].hex()} from a node, but received {data[:40].hex() or 'nothing'}")


@contextmanager
def subscribers(addresses: Sequence[str], users: Sequence[str], prefix: str) -> Iterator[list[socket.socket]]:
    """One persistent session with one subscription for each entry of `users`, spread evenly over the addresses."""
    clients: list[socket.socket] = []
    with ExitStack() as stack:
        for first in range(0, len(users), CONNECT_WINDOW):
            for number, user in enumerate(users[first : first + CONNECT_WINDOW], first):
                client = send_connect(addresses[number % len(addresses)], user, f"{prefix}-{number}")
                clients.append(stack.enter_context(client))
                client.sendall(packet(0x82, b"\x00\x01" + text(f"devices/{user}/#") + b"\x00"))
            for client in clients[first:]:
                expect(client, b"\x20\x02\x00\x00" + b"\x90\x03\x00\x01\x00")
        yield clients


def ping(clients: Sequence[socket.socket]) -> None:
    for client in clients:
        client.sendall(b"\xc0\x00")
    for client in clients:
        expect(client, b"\xd0\x00")


def password_hash(generator: random.Random, is_usable: bool = True) -> str:
    salt = generator.randbytes(12)
    key = hashlib.pbkdf2_hmac("sha512", PASSWORD.encode(), salt, ITERATIONS) if is_usable else generator.randbytes(64)
    return f"$7${ITERATIONS}${base64.b64encode(salt).decode()}${base64.b64encode(key).decode()}"


class UserCluster:
    """A running cluster, and the measurements that share its imported users."""

    def __init__(self, options: argparse.Namespace, nodes: list[Any], folder: Path, report: Results) -> None:
        self.options, self.nodes, self.folder, self.report = options, nodes, folder, report
        self.users = [f"device-{number:06}" for number in range(options.users)]
        # Only these log in. The others have random hashes, which are much faster to generate.
        self.active = random.Random(1).sample(self.users, options.connections)

    def admin(self, node: Any, *arguments: str) -> str:
        return admin(self.options.node, f"{self.folder}/control/", *arguments, "--node", node.name)

    def report_memory(self, when: str, nodes: list[Any]) -> None:
        lines = [line for node in nodes for line in Path(f"/proc/{node.process.pid}/status").read_text().splitlines()]
        now, peak = (max(int(line.split()[1]) for line in lines if line.startswith(key)) for key in ("VmRSS", "VmHWM"))
        self.report.add_without_goal(f"resident memory {when}", f"{now / 1024:.0f} MiB, peak {peak / 1024:.0f} MiB")

    def measure_import(self) -> None:
        generator, active, roles = random.Random(2), set(self.active), [{"rolename": "device"}]
        clients = [
            {"username": user, "encoded_password": password_hash(generator, user in active), "roles": roles}
            for user in self.users
        ]
        file = write_private(self.folder / "dynamic-security.json", json.dumps({"clients": clients, "roles": roles}))
        self.report_memory("without users", self.nodes)
        began = time.perf_counter()
        self.admin(self.nodes[0], "user", "import", file)
        self.report.add_without_goal(f"import of {len(self.users):,} users", f"{time.perf_counter() - began:.2f} s")
        self.report_memory("after the import", self.nodes)
        self.admin(self.nodes[0], "role", "set", "device", *(f"--{access}={topic}" for access, topic in RULES))

    def time_start(self, node: Any) -> float:
        """Seconds from the start of the process until it is ready and a random sample of users has logged in."""
        until(lambda: all(can_log_in(node.ready["mqtt"], user) for user in self.active[:20]), "users can log in")
        return float(time.perf_counter() - node.began)

    def check_users(self, node: Any) -> None:
        listed = json.loads(self.admin(node, "user", "list", "--json"))["items"]
        if [user["name"] for user in listed] != self.users:
            sys.exit(f"{node.name} lists {len(listed):,} users, which are not the {len(self.users):,} imported ones")

    def measure_join(self, flags: list[str]) -> None:
        joins, restarts = [], []
        for number in range(self.options.rounds):
            node = Node(self.options, self.folder, self.nodes[:1], data=True, flags=flags)
            try:
                joins.append(self.time_start(node))
                if number == 0:
                    self.report_memory("after joining", [node])
                    self.check_users(node)
                # A killed member would be pending for every later change.
                node.process.terminate()
                node.process.wait(TIMEOUT_SECONDS)
            finally:
                node.stop()
            until(lambda: are_in_step(self.nodes), "the new node has left")
        self.report.add_times(f"join with {len(self.users):,} users", 5000, joins, 1)
        node = self.nodes[-1]
        for _ in range(self.options.rounds):
            node.stop()
            node.start(self.nodes[:1])
            restarts.append(self.time_start(node))
            until(lambda: are_in_step(self.nodes), "the restarted node is linked")
        self.report.add_times(f"restart after SIGKILL with {len(self.users):,} users", 5000, restarts, 1)
        self.report_memory("after a restart", [node])
        self.check_users(node)

    def time_revocation(self, number: int, command: str, user: str, clients: Sequence[socket.socket]) -> float:
        """Seconds from the start of the command until the nodes have closed all of these connections."""
        ping(clients)
        with select.epoll() as poll, ThreadPoolExecutor(1) as executor:
            for client in clients:
                poll.register(client, select.EPOLLRDHUP | select.EPOLLONESHOT)
            remaining, began = len(clients), time.perf_counter()
            request = executor.submit(self.admin, self.nodes[number % len(self.nodes)], *command.split(), user)
            while remaining and (closed := poll.poll(TIMEOUT_SECONDS)):
                remaining -= len(closed)
            seconds = time.perf_counter() - began
            request.result()
        if remaining:
            sys.exit(f"{remaining} connections are still open after `node {command} {user}`")
        return seconds

    def measure_revoke(self) -> None:
        addresses = [node.ready["mqtt"] for node in self.nodes]
        users = self.active.copy()
        with subscribers(addresses, users, "device") as clients:
            self.report_memory(f"with {len(clients):,} connections in the cluster", self.nodes)
            for command in REVOCATIONS:
                times = []
                for number in range(self.options.rounds):
                    user = users.pop()
                    with subscribers(addresses, [user] * len(addresses), user) as revoked:
                        times.append(self.time_revocation(number, command, user, [*revoked, clients.pop()]))
                self.report.add_times(f"`node {command}` until disconnected on all nodes", 1000, times, 1)
            ping(clients)
        until(lambda: not any(node.status()["broker"]["clients_connected"] for node in self.nodes), "clients are gone")
        with subscribers(addresses, [users[0]] * len(self.active), "shared") as clients:
            times = [self.time_revocation(0, "user disable", users[0], clients)]
        self.report.add_times(f"`node user disable` for one user with {len(clients):,} connections", 1000, times, 1)


def count_instructions(options: argparse.Namespace, name: str, flags: list[str]) -> list[float]:
    """Instructions per message in each round, for a publisher on one node and a subscriber on each of the others."""
    scenario = Scenario(name, qos=0, messages=options.messages, nodes=3, is_persistent=True, flags=tuple(flags))
    nodes: list[ProfiledNode] = []
    with ExitStack() as stack:
        for _ in range(scenario.nodes):
            nodes.append(stack.enter_context(start_node(options.node, scenario, nodes)))
        for node in nodes:
            node.wait_for_peer(needs_replica=True)
        if "--users" in flags:
            control = str(nodes[0].folder / "control")
            admin(options.node, control, "role", "set", "device", *(f"--{access}={topic}" for access, topic in RULES))
            admin(options.node, control, "user", "add", "meter", "--role", "device", "--iterations", "4096")
        first, *others = (node.addresses["mqtt"] for node in nodes)
        receivers = stack.enter_context(subscribers(others, ["meter"] * len(others), "receiver"))
        publisher = stack.enter_context(send_connect(first, "meter"))
        expect(publisher, b"\x20\x02\x00\x00")
        batch = b"".join(packet(0x30, text(f"devices/meter/{n:03}/state") + b"x" * 16) for n in range(TOPICS))

        def count(batches: int) -> int:
            for _ in range(batches):
                publisher.sendall(batch)
                for receiver in receivers:
                    expect(receiver, batch)
            with ThreadPoolExecutor() as executor:
                return sum(executor.map(ProfiledNode.take_count, nodes))

        # If the rules are not enforced, the subscribers receive this and the run fails.
        publisher.sendall(packet(0x30, text("devices/meter/000/secret")))
        count(2)  # Warm-up: includes startup and lazy initialization.
        batches = max(1, scenario.messages // TOPICS)
        counts = [count(batches) / (batches * TOPICS) for _ in range(2 * options.rounds)]
        for node in nodes if options.profiles else []:
            node.save_profile(options.profiles, name)
        return counts


def measure_roles(options: argparse.Namespace, folder: Path, flags: list[str], report: Results) -> None:
    passwords = ["--password-file", write_private(folder / "passwords", f"meter:{password_hash(random.Random(3))}\n")]
    lines = [f"{'pattern' if '%u' in topic else 'topic'} {access} {topic}\n" for access, topic in RULES]
    rules = ["--acl-file", write_private(folder / "acl", "".join(["user meter\n", *lines]))]
    variants = {"acl-file": [*flags, *passwords, *rules], "roles": [*flags, "--users"]}
    # Both clusters run at once, because a node takes about ten seconds to start under callgrind.
    with ThreadPoolExecutor() as executor:
        results = list(executor.map(lambda name: count_instructions(options, name, variants[name]), variants))
    # Timers and other background work only add instructions, so the lowest sample is the most accurate.
    lowest = {}
    for name, counts in zip(variants, results, strict=True):
        lowest[name] = min(counts)
        shown = f"min {lowest[name]:,.0f}, median {statistics.median(counts):,.0f} ({len(counts)})"
        report.add_without_goal(f"instructions per message, {name}", shown)
    percent = 100 * (lowest["roles"] / lowest["acl-file"] - 1)
    goal = f"no more, within {TOLERANCE_PERCENT} %"
    report.add("roles compared with the ACL file", f"{percent:+.1f} %", goal, percent <= TOLERANCE_PERCENT)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("figures", nargs="*", choices=[*FIGURES, []], metavar="FIGURE", help=", ".join(FIGURES))
    parser.add_argument("--node", type=executable, default=str(ROOT / ".build/release/node"), help="the Dunlin binary")
    parser.add_argument("--directory", help="where `revoke` and `join` create data directories")
    parser.add_argument("--users", type=int, default=100_000, help="users to import (default: 100000)")
    parser.add_argument("--connections", type=int, default=10_000, help="connections to all nodes (default: 10000)")
    parser.add_argument("--rounds", type=int, default=5, help="samples per figure, doubled for `roles` (default: 5)")
    parser.add_argument("--messages", type=int, default=10_000, help="messages per sample of `roles` (default: 10000)")
    parser.add_argument("--profiles", type=Path, metavar="DIR", help="save the profiles for callgrind_annotate in DIR")
    options = parser.parse_args()
    options.figures = set(options.figures or FIGURES)
    if not 0 < len(REVOCATIONS) * options.rounds < options.connections <= options.users:
        parser.error(f"the sizes must satisfy 0 < {len(REVOCATIONS)} * rounds < connections <= users")
    if "roles" in options.figures and not shutil.which("valgrind"):
        sys.exit("valgrind is not installed; install it with: apt-get install valgrind")
    return options


def main() -> int:
    options, report = parse_options(), Results()
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    if "revoke" in options.figures and limit < options.connections + 100:
        sys.exit(f"the open file limit of {limit} is too low; raise it or use fewer --connections")
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    with tempfile.TemporaryDirectory() as folder:
        key = write_private(Path(folder) / "key", run(options.node, "key", "generate"))
        flags = ["--cluster-key-file", key, "--console-port", "off"]
        if options.figures & {"revoke", "join"}:
            with cluster(options, data=True, flags=[*flags, "--users"]) as (nodes, directory):
                users = UserCluster(options, nodes, directory, report)
                users.measure_import()
                if "join" in options.figures:
                    users.measure_join([*flags, "--users"])
                if "revoke" in options.figures:
                    users.measure_revoke()
        if "roles" in options.figures:
            measure_roles(options, Path(folder), flags, report)
    report.print()
    return 3 if report.is_missed else 0


if __name__ == "__main__":
    sys.exit(main())
