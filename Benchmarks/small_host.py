#!/usr/bin/env python3
"""Measures what limits a gateway pair that is not under load: flash wear, logins and the readiness check.

Requires Linux and a release build of node. `wear` also needs root, because it counts writes at the loop devices of two
ext4 volumes. Its traffic is 20 messages of 200 bytes a second from 20 devices, and each node has two shards.
"""

import argparse
import contextlib
import os
import random
import re
import resource
import shlex
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from cluster import ROOT, Client, Node, cluster, packet, text
from compare import free_port
from harness.deep_queues import wait
from harness.pairs import RECOMMENDED
from harness.process_use import used
from harness.remote_brokers import Uplink
from harness.replicas import is_in_step


@dataclass(frozen=True)
class Traffic:
    name: str
    qos: int
    has_uplink: bool
    flags: tuple[str, ...] = ()


TRAFFIC: list[Traffic] = [
    Traffic("QoS 0 with an uplink", 0, True),
    Traffic("QoS 0 with an uplink", 0, True, RECOMMENDED),
    Traffic("QoS 1 to a local subscriber", 1, False),
    Traffic("QoS 1 with an uplink", 1, True),
    Traffic("QoS 1 with an uplink", 1, True, RECOMMENDED),
]


@contextlib.contextmanager
def card(options: argparse.Namespace) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(dir=options.directory) as folder:
        make = "truncate -s 1G image && mkfs.ext4 -q -b 4096 -E lazy_itable_init=0,lazy_journal_init=0 image"
        subprocess.run(f"{make} && mkdir card && mount -o loop,noatime image card", shell=True, cwd=folder, check=True)
        try:
            yield Path(folder, "card")
        finally:
            subprocess.run(["umount", "--lazy", "card"], cwd=folder, check=True)


def written(volume: Path) -> int:
    subprocess.run(["sync", "-f", volume], check=True)
    device: int = volume.stat().st_dev
    return 512 * int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6])


def connect(node: Node, name: str, password: str | None = None, is_clean: bool = True) -> tuple[socket.socket, int]:
    """Returns the connection and the return code of CONNACK."""
    login: bytes = b"" if password is None else text(name) + text(password)
    connection = socket.create_connection(node.address, timeout=60)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    flags: int = 2 * is_clean | 0xC0 * bool(login)
    connection.sendall(packet(0x10, text("MQTT") + bytes([4, flags, 0, 0]) + text(name) + login))
    return connection, connection.recv(4)[3]


def consume(node: Node) -> None:
    """Acknowledges every message at once, until the node stops."""
    with connect(node, "historian", is_clean=False)[0] as connection, contextlib.suppress(ConnectionError):
        connection.sendall(packet(0x82, b"\0\1" + text("plant/#") + b"\1"))
        stream = connection.makefile("rb")
        stream.read(5)
        while head := stream.read(3):
            body: bytes = stream.read(head[1] & 0x7F | head[2] << 7)
            if head[0] & 2:
                connection.sendall(packet(0x40, body[2 + body[1] :][:2]))


def publish(devices: list[socket.socket], qos: int, seconds: float) -> None:
    generator, due, number = random.Random(1), time.monotonic(), 0
    end: float = due + seconds
    while (due := due + generator.expovariate(20)) < end:
        time.sleep(max(0, due - time.monotonic()))
        number = number % 65_535 + 1
        body: bytes = text(f"plant/{number % 100}") + number.to_bytes(2, "big") * qos + generator.randbytes(200)
        devices[number % len(devices)].sendall(packet(0x30 | qos << 1, body))


def wear_row(options: argparse.Namespace, traffic: Traffic) -> str:
    with contextlib.ExitStack() as stack:
        volumes: list[Path] = [stack.enter_context(card(options)) for _ in range(2)]
        (remote,), directory = stack.enter_context(cluster(options, count=1))
        uplink = stack.enter_context(contextlib.closing(Uplink(remote, round_trip_ms=60)))
        uplink.open()
        flags: list[str] = ["--shards", "2", *traffic.flags]
        if traffic.has_uplink:
            flags += ["--uplink-to", f"mqtt://{uplink.host}", "--uplink-client-id", "site", "--uplink-out", "plant/#"]
        nodes: list[Node] = []
        for volume in volumes:
            nodes.append(Node(options, directory, nodes[:1], flags=[*flags, "--data", str(volume / "data")]))
            stack.callback(nodes[-1].stop)
        wait(lambda: all(map(is_in_step, nodes)), "the replicas are in sync", 60)
        threading.Thread(target=consume, args=(nodes[0],), daemon=True).start()
        devices = [stack.enter_context(connect(nodes[0], f"device{number}")[0]) for number in range(20)]
        publish(devices, traffic.qos, 10)
        before: list[int] = [written(volume) for volume in volumes]
        publish(devices, traffic.qos, options.seconds)
        most: int = max(written(volume) - start for volume, start in zip(volumes, before, strict=True))
        assert bool(remote.status()["broker"]["publishes_received"]) == traffic.has_uplink
    return f"| {traffic.name} | {' '.join(traffic.flags) or 'default'} | {most * 86_400 / options.seconds / 1e9:.2f} |"


def measure_wear(options: argparse.Namespace) -> None:
    print("| traffic | settings | GB a day on the busier card |\n|---|---|---|")
    with ThreadPoolExecutor(len(TRAFFIC)) as pool:
        print(*pool.map(lambda traffic: wear_row(options, traffic), TRAFFIC), sep="\n")


def measure_waiting(options: argparse.Namespace) -> None:
    with cluster(options, count=2, data=True, flags=RECOMMENDED) as (nodes, _):
        with contextlib.closing(Client(nodes[0], "offline")) as subscriber:
            subscriber.subscribe("data", qos=1)
        with contextlib.closing(Client(nodes[0])) as publisher:
            began: float = time.monotonic()
            publisher.publish_all(["data"] * 2000, bytes(200), window=1)
    print(f"A publisher that waits for each PUBACK: {2000 / (time.monotonic() - began):.0f} messages a second")


def login_milliseconds(nodes: list[Node], logins: list[list[str]], expected: int) -> float:
    before: float = used(nodes)[0]
    for name, password in logins:
        connection, code = connect(nodes[0], name, password, is_clean=False)
        connection.close()
        assert code == expected, f"{name} got the return code {code}"
    return used(nodes)[0] - before


def measure_logins(options: argparse.Namespace) -> None:
    flags: list[str] = ["--users", "--cluster-secret", "the secret of the benchmark"]
    with cluster(options, count=2, data=True, flags=flags) as (nodes, directory):
        (directory / "names").write_text("".join(f"device{number}\n" for number in range(2000)))
        add: list[str] = [
            "env",
            f"DUNLIN_CONTROL_SOCKET={directory}/control/",
            options.node,
            "user",
            "add",
            "--node",
            nodes[0].name,
        ]
        subprocess.check_output([*add, "operator"], input=b"a chosen password\n")
        output: str = subprocess.check_output([*add, "--generate", "--names", f"{directory}/names"], text=True)
        logins: list[list[str]] = [line.split(":") for line in output.splitlines()]
        print(f"First logins of {len(logins)} devices: {login_milliseconds(nodes, logins, 0) / 1000:.1f} CPU seconds")
        outdated: list[list[str]] = [[name, "outdated"] for name, _ in logins[:10]]
        login_milliseconds(nodes, outdated, 4)
        share: float = login_milliseconds(nodes, outdated * 10, 4) / (10 * 5000)
        print(f"Ten devices that repeat an outdated password every 5 s: {share:.2%} of a core")


def measure_readiness(options: argparse.Namespace) -> None:
    port, runs = str(free_port()), 200
    script: str = re.findall(r'script "(/usr/bin/bash .*)"', (ROOT / "deploy/gateway/keepalived.conf").read_text())[0]
    command: list[str] = shlex.split(script.replace("\\r", "\r").replace("7948", port))
    with cluster(options, count=1, data=True) as (nodes, directory):
        nodes.append(
            Node(options, directory, nodes[:1], True, flags=["--console-bind", "127.0.0.1", "--console-port", port])
        )
        wait(lambda: all(map(is_in_step, nodes)), "the replicas are in sync", 60)

        def total() -> float:
            return used(nodes[1:])[0] + 1000 * sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

        before: float = total()
        for _ in range(runs):
            subprocess.run(command, check=True, env={}, stdin=subprocess.DEVNULL)
        print(f"keepalived's readiness check: {(total() - before) / runs:.1f} ms of CPU time, including the node's")


def main() -> None:
    parts = {"wear": measure_wear, "waiting": measure_waiting, "logins": measure_logins, "readiness": measure_readiness}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="+", choices=list(parts))
    parser.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the executable")
    parser.add_argument("--seconds", type=int, default=60, help="how long to count writes (60)")
    parser.add_argument("--directory", default="/var/tmp", help="where to create the volumes and data directories")
    options = parser.parse_args()
    for part in options.parts:
        parts[part](options)


if __name__ == "__main__":
    main()
