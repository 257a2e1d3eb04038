"""Queries a node through its control socket. Starting a command for each poll would take far more CPU time."""

import json
import socket
from pathlib import Path
from typing import Any

from support.dunlin import PATIENCE, Node


def query(node: Node, command: str) -> Any:
    """Returns what `node COMMAND --json` prints."""
    # The socket is named after the gossip address, or after a listener's if gossip is off.
    paths: list[Path] = [node.control / f"{address}.sock" for address in node.ready.values()]
    # A node that listens on all addresses uses the one that it advertises.
    paths += node.control.glob(f"*:{node.ports.get('gossip')}.sock")
    path: Path | None = next((path for path in paths if path.exists()), None)
    assert path, f"{node.name} has no socket in {node.control}"
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(PATIENCE)
        connection.connect(str(path))
        connection.sendall(json.dumps({"version": 1, "command": command, "body": {}}).encode() + b"\n")
        response: dict[str, Any] = json.load(connection.makefile("rb"))
    assert "body" in response, response
    return response["body"]
