"""Builds the load generator, leaves sessions on nodes, and waits for their replicas."""

from __future__ import annotations

import argparse
import socket
import subprocess
from typing import Any

from cluster import MQLOAD, ROOT, packet, text, until


def is_in_step(node: Any) -> bool:
    """Whether the node has a replica node that is in sync."""
    return any(backup["in_step"] for backup in node.status().get("replicas", {}).get("backups", []))


def wait_for_backups(nodes: list[Any]) -> None:
    until(lambda: all(is_in_step(node) for node in nodes), "each node is the other's backup")


def build_load() -> None:
    MQLOAD.parent.mkdir(exist_ok=True)
    subprocess.run(["cc", "-O2", "-o", MQLOAD, ROOT / "Benchmarks/mqload/mqload.c", "-lpthread", "-lm"], check=True)


def leave_sessions(node: Any, count: int, together: int = 500) -> None:
    """Creates persistent sessions with one subscription each, in batches, because each waits for disk and replica."""
    for first in range(0, count, together):
        sockets = []
        for number in range(first, first + together):
            connection = socket.create_connection(node.address, timeout=30)
            connect = packet(0x10, text("MQTT") + bytes([4, 0, 0, 0]) + text(f"many-{number}"))
            connection.sendall(connect + packet(0x82, b"\x00\x01" + text(f"many/{number}") + b"\x01"))
            sockets.append(connection)
        for connection in sockets:
            answers = b""
            while len(answers) < 9:
                part = connection.recv(9 - len(answers))
                assert part, "the node closed the connection"
                answers += part
            connection.close()


def is_replicated(storage: str, flags: list[str]) -> bool:
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument("--replicas", type=int, default=int(storage == "data"))
    return parser.parse_known_args(flags)[0].replicas > 0
