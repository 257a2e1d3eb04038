#!/usr/bin/env python3
"""Measures what a cluster of three nodes on one host takes, and prints a Markdown table with the goals.

Only the Python standard library, a release build of node and a C compiler for mqload are needed; for `heal` also root and
iproute2, for a network that can be torn.

    Benchmarks/cluster.py                              all figures, in about three minutes
    Benchmarks/cluster.py subscribe takeover           some of them
"""

import argparse
import contextlib
import functools
import itertools
import json
import os
import pathlib
import shutil
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parents[1]
MQLOAD = ROOT / ".build/mqload"

_numbers = itertools.count(1)


@functools.cache
def memory_flags(binary):
    """The flags for a node without a data directory. Releases before 0.8.0 would take "off" for a directory's name."""
    stores_by_default = b"XDG_STATE_HOME" in subprocess.check_output([binary, "--experimental-dump-help"])
    return ("--data", "off") if stores_by_default else ()


class Node:
    def __init__(self, options, directory, seeds=(), data=False, host=None, flags=()):
        number = next(_numbers)
        self.name = f"n{number}"
        self.host = host
        self._control = directory / "control"
        address = host.address if host else f"127.0.0.{number % 250 + 1}"
        self._command = [*(host.prefix if host else []), options.node, "--name", self.name, "--bind", address]
        self._command += ["--mqtt-port", "0", "--ws-port", "off", "--gossip-port", "0", "--link-port", "0"]
        self._node = options.node
        if data:
            self._command += ["--data", str(directory / self.name)]
        elif "--data" not in flags:
            self._command += memory_flags(options.node)
            if not {"--replicas", "--config"} & set(flags):
                # Otherwise the nodes that join would replicate in memory, and the first node would not.
                self._command += ["--replicas", "0"]
        self._command += flags
        self._log = directory / f"{self.name}.log"
        self.start(seeds)

    def start(self, seeds=()):
        joins = [word for seed in seeds for word in ("--join", seed.ready["gossip"])]
        began = time.perf_counter()
        with open(self._log, "ab") as log:
            self.process = subprocess.Popen(
                self._command + joins,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                env=os.environ | {"DUNLIN_CONTROL_SOCKET": f"{self._control}/"},
            )
        line = self.process.stdout.readline()
        if not line.startswith("ready "):
            sys.exit(f"{self._node} does not start: {self._log.read_text()}")
        self.began, self.ready_after = began, time.perf_counter() - began
        self.ready = dict(field.split("=", 1) for field in line.split()[1:])
        address, port = self.ready["mqtt"].rsplit(":", 1)
        self.address = (address, int(port))

    def status(self):
        command = [self._node, "status", "--json", "--node", self.name]
        environment = os.environ | {"DUNLIN_CONTROL_SOCKET": f"{self._control}/"}
        return json.loads(subprocess.run(command, check=True, capture_output=True, env=environment).stdout)

    def stop(self):
        self.process.kill()
        self.process.wait()


def are_in_step(nodes, entries=None, retained=None):
    """Whether all have all of the others; with so many topic filters in all, and so many retained messages."""
    statuses = [node.status() for node in nodes]
    digests = {node.name: status["links"]["own_table"]["digest"] for node, status in zip(nodes, statuses)}
    for status in statuses:
        peers = status["links"]["peers"]
        if len(peers) != len(nodes) - 1 or not all(peer["in_step"] for peer in peers):
            return False
        if any(peer["table"]["digest"] != digests[peer["name"]] for peer in peers):
            return False
        total = status["links"]["own_table"]["entries"] + sum(peer["table"]["entries"] for peer in peers)
        if entries is not None and total != entries or retained not in (None, status["broker"]["retained_messages"]):
            return False
    return True


def until(condition, what, seconds=30):
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"not within {seconds} s: {what}")
        time.sleep(0.005)


@contextlib.contextmanager
def cluster(options, count=3, data=False, hosts=None, flags=()):
    directory = pathlib.Path(tempfile.mkdtemp(dir=options.directory))
    nodes = []
    try:
        for number in range(count):
            nodes.append(Node(options, directory, nodes[:1], data, hosts[number] if hosts else None, flags))
        until(lambda: are_in_step(nodes), "all nodes are in step")
        yield nodes, directory
    finally:
        for node in nodes:
            node.stop()
        shutil.rmtree(directory)


def text(string):
    return struct.pack("!H", len(string)) + string.encode()


def packet(first, body):
    length, size = len(body), b""
    while True:
        size += bytes([length % 128 | (128 if length > 127 else 0)])
        length //= 128
        if not length:
            return bytes([first]) + size + body


class Client:
    """A client of MQTT 3.1.1; with a name it has a kept session."""

    def __init__(self, node, name="", place=contextlib.nullcontext):
        with place():
            self._socket = socket.create_connection(node.address, timeout=10)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        began = time.perf_counter()
        self._socket.sendall(packet(0x10, text("MQTT") + bytes([4, 0 if name else 2, 0, 0]) + text(name)))
        answer = self.take(4)
        self.connected_after = time.perf_counter() - began
        assert answer[3] == 0, f"CONNACK {answer.hex()}"
        self.is_resumed = answer[2] == 1

    def take(self, count):
        data = b""
        while len(data) < count:
            part = self._socket.recv(count - len(data))
            assert part, "the node closed the connection"
            data += part
        return data

    def subscribe(self, *filters, qos=0):
        """Returns the seconds until SUBACK."""
        began = time.perf_counter()
        self._socket.sendall(packet(0x82, b"\x00\x01" + b"".join(text(name) + bytes([qos]) for name in filters)))
        answer = self.take(2)
        size = answer[1] & 0x7F | (self.take(1)[0] << 7 if answer[1] & 0x80 else 0)
        assert 0x80 not in self.take(size)[2:]
        return time.perf_counter() - began

    def publish(self, topic, payload=b"x", retain=False):
        self._socket.sendall(packet(0x30 | retain, text(topic) + payload))

    def publish_all(self, topics, payload, retain=False, window=200):
        """At QoS 1, until all are acknowledged."""
        topics = list(topics)
        for first in range(0, len(topics), window):
            part = topics[first : first + window]
            self._socket.sendall(
                b"".join(
                    packet(0x32 | retain, text(topic) + struct.pack("!H", number + 1) + payload)
                    for number, topic in enumerate(part)
                )
            )
            self.take(4 * len(part))

    def receive(self) -> bytes:
        """Acknowledges a QoS 1 message of less than 128 bytes, and returns its payload."""
        body: bytes = self.take(self.take(2)[1])
        start: int = 2 + body[1]
        self._socket.sendall(packet(0x40, body[start : start + 2]))
        return body[start + 2 :]

    def close(self):
        self._socket.close()


def quantile(values, share):
    values = sorted(values)
    return values[min(len(values) - 1, int(len(values) * share))]


class Report:
    def __init__(self):
        self._rows = []

    def add(self, what, shown, goal, is_met):
        self._rows.append(f"| {what} | {shown} | {goal}: {'met' if is_met else '**missed**'} |")
        print(self._rows[-1], file=sys.stderr, flush=True)

    def add_times(self, what, goal, times, share=0.99):
        milliseconds = [1000 * seconds for seconds in times]
        high = quantile(milliseconds, share)
        name = "max" if share == 1 else f"p{100 * share:g}"
        shown = f"{quantile(milliseconds, 0.5):.1f} ms, {name} {high:.1f} ms ({len(times)})"
        self.add(what, shown, f"{name} ≤ {goal} ms", high <= goal)

    def print(self):
        print("| figure | measured (so many times) | goal |\n|---|---|---|", *self._rows, sep="\n")


def measure_subscribe(options, report):
    """A filter that nobody had: from SUBSCRIBE at one node to SUBACK, and from there to a message of another node."""
    subscribed, delivered = [], []
    with cluster(options) as (nodes, _):
        subscriber, publisher = Client(nodes[1]), Client(nodes[2])
        for number in range(1000):
            topic = f"first/{number:04}"
            subscribed.append(subscriber.subscribe(topic))
            began = time.perf_counter()
            publisher.publish(topic)
            # At QoS 0: what is not routed at once never comes, and this waits in vain.
            subscriber.take(4 + len(topic) + 1)
            delivered.append(time.perf_counter() - began)
    report.add_times("SUBSCRIBE to SUBACK", 20, subscribed)
    report.add_times("SUBACK to a delivery from another node", 5, delivered)


def measure_takeover(options, report):
    for data in (False, True):
        with cluster(options, data=data) as (nodes, _):
            client = Client(nodes[0], "moves")
            client.subscribe("queued", qos=1)
            client.close()
            Client(nodes[0]).publish_all(["queued"] * 1000, b"x" * 256)
            times = []
            for number in range(1, 151):
                client = Client(nodes[number % 3], "moves")
                assert client.is_resumed
                times.append(client.connected_after)
                client.close()
            where = "with `--data`" if data else "in memory"
            report.add_times(f"takeover of a session with 1,000 messages, {where}", 100, times)


def join(options, nodes, directory, entries, retained):
    node = Node(options, directory, nodes[:1])
    try:
        until(lambda: are_in_step([*nodes, node], entries, retained), "the new node is in step")
        in_step = time.perf_counter() - node.began
    finally:
        node.stop()
    until(lambda: are_in_step(nodes), "the others know that it is gone")
    return node.ready_after, in_step


def measure_join(options, report):
    for count, rounds, goal in [(0, 15, 300), (100_000, 5, 3000)]:
        with cluster(options, count=2) as (nodes, directory):
            holders = []
            for first in range(0, count, 1000):
                holders.append(Client(nodes[0]))
                for part in range(first, first + 1000, 200):
                    holders[-1].subscribe(*(f"site/{number}/+/state" for number in range(part, part + 200)))
            Client(nodes[0]).publish_all((f"kept/{number}" for number in range(count)), b"x" * 100, retain=True)
            until(lambda: are_in_step(nodes, count, count), "both nodes have all")
            times = [join(options, nodes, directory, count, count) for _ in range(rounds)]
        what = f"join, {count:,} filters and retained messages"
        report.add_times(f"{what}: serves clients", goal, [ready for ready, _ in times], 1)
        report.add_times(f"{what}: in step", goal, [in_step for _, in_step in times], 1)


def measure_heal(options, report):
    sys.path.insert(0, str(ROOT / "Tests/EndToEndTests"))
    from support.network import Network, namespaces_possible, within_namespace

    if not namespaces_possible():
        return print("heal is not measured: it needs root and iproute2", file=sys.stderr)
    network = Network(3)
    times = []
    try:
        with cluster(options, hosts=network.hosts) as (nodes, _):
            entries = 0
            for number in range(6):
                network.isolate(network.hosts[number % 3])
                alone = nodes[number % 3]
                until(lambda: all(p["state"] != "connected" for p in alone.status()["links"]["peers"]), "it is alone")
                for node in nodes:
                    client = Client(node, place=lambda: within_namespace(node.host.prefix))
                    client.subscribe(*(f"torn/{node.name}/{number}/{filter}" for filter in range(200)))
                    client.publish_all((f"torn/{topic}" for topic in range(200)), b"%d" % number, retain=True)
                    alone.clients = [*getattr(alone, "clients", []), client]
                    entries += 200
                network.heal()
                began = time.perf_counter()
                until(lambda: are_in_step(nodes, entries, 200), "the tables are equal")
                times.append(time.perf_counter() - began)
    finally:
        network.stop()
    report.add_times("heal of a partition", 2000, times, 1)


def measure_forward(options, report):
    MQLOAD.parent.mkdir(exist_ok=True)
    subprocess.run(["cc", "-O2", "-o", MQLOAD, ROOT / "Benchmarks/mqload/mqload.c", "-lpthread", "-lm"], check=True)

    def load(nodes, qos):
        hosts = ["--pub-host", nodes[0].ready["mqtt"], "--sub-host", nodes[-1].ready["mqtt"]]
        pids = ["--pid", ",".join(str(node.process.pid) for node in nodes)]
        arguments = ["pair", "-p", "100", "-q", str(qos), "-s", "256", "--fill", "json", "-d", "2", "--settle", "500"]
        done = subprocess.run([MQLOAD, *arguments, *hosts, *pids, "--json"], capture_output=True, text=True)
        if done.returncode != 0:
            sys.exit(f"mqload: {done.stderr}")
        figures = json.loads(done.stdout)
        return figures["cpu_us_per_unit"], figures["deliver_rate"]

    for qos, goal in [(0, 1.5), (1, 2)]:
        results = {1: [], 2: []}
        for _ in range(3):
            for count in results:
                with cluster(options, count=count) as (nodes, _):
                    results[count].append(load(nodes, qos))
        (local, local_rate), (linked, rate) = (
            [statistics.median(column) for column in zip(*results[count])] for count in results
        )
        rates = f"{rate / 1000:,.0f} k/s against {local_rate / 1000:,.0f} k/s"
        shown = f"{linked:.2f} µs against {local:.2f} µs: {linked / local:.2f} times; {rates}"
        what = f"over a link against locally, QoS {qos}"
        if qos == 0 and rate >= 300_000:
            # The ratio is the goal where the machine is too small for that.
            report.add(what, shown, "≥ 300 k/s", True)
        else:
            report.add(what, shown, f"≤ {goal:g} times", linked / local <= goal)


MEASURES = {
    "subscribe": measure_subscribe,
    "takeover": measure_takeover,
    "join": measure_join,
    "heal": measure_heal,
    "forward": measure_forward,
}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("figures", nargs="*", choices=[*MEASURES, []], metavar="FIGURE", help=", ".join(MEASURES))
    parser.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the Dunlin binary")
    parser.add_argument("--directory", help="where data directories are made (the default is that for temporary files)")
    options = parser.parse_args()
    report = Report()
    for name in options.figures or MEASURES:
        MEASURES[name](options, report)
    report.print()


if __name__ == "__main__":
    main()
