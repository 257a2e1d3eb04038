"""What nodes have used, and a load on their web console."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

from cluster import MQLOAD, Node


def load(node: Any, *arguments: str) -> list[str]:
    return [str(MQLOAD), *arguments, "-H", node.ready["mqtt"], "--src-ips", "20", "--prefix", "bench"]


def resident(node: Any) -> int:
    return int(node.status()["broker"]["resident_bytes"])


def used(nodes: list[Node]) -> tuple[float, int]:
    """The nodes' CPU milliseconds and the bytes that they have written to their disks."""
    files: list[str] = [Path(f"/proc/{node.process.pid}/io").read_text() for node in nodes]
    written: int = sum(int(text.split("\nwrite_bytes:")[1].split()[0]) for text in files)
    # Linux derives the CPU clock of a process from its ID. Unlike /proc, it is exact and includes ended threads.
    return 1000 * sum(time.clock_gettime(~node.process.pid << 3 | 2) for node in nodes), written
