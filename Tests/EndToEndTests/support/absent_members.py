"""Kills and forgets members, and reads what `node check` reports about them."""

import json
import subprocess
from pathlib import Path

from support.cluster import Cluster
from support.console import FREE
from support.dunlin import Node, until
from support.members import command, wait_for_state
from support.node_check import asked
from support.node_status import wait_for_links
from support.replicas import in_step


def start(cluster: Cluster, count: int, replicas: int = 1, data: Path | None = None) -> list[Node]:
    nodes: list[Node] = []
    for number in range(count):
        storage = ["--data", str(data / f"data{number}")] if data else []
        nodes.append(cluster.node(join=nodes[:1], ports=FREE, flags=["--replicas", str(replicas), *storage]))
    wait_for_links(*nodes)
    until(lambda: all(len(in_step(node)) == replicas for node in nodes), "all replicas are in sync")
    return nodes


def kill(victim: Node, *survivors: Node) -> None:
    victim.kill()
    for node in survivors:
        wait_for_state(node, victim.name, "dead")


def forget(node: Node, name: str, *flags: str) -> subprocess.CompletedProcess[str]:
    return command("forget", name, "--yes", "--node", node.name, *flags, folder=node.control)


def findings(node: Node) -> set[tuple[str, str]]:
    return {(finding["kind"], finding["node"]) for finding in json.loads(asked(node).stdout)["differences"]}
