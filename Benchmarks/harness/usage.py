"""The CPU time and link traffic of running nodes, read from the kernel so that measuring costs the nodes nothing."""

import contextlib
import re
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from cluster import Node


@dataclass
class Usage:
    seconds: float = 0
    # CPU nanoseconds by node name and thread ID.
    threads: dict[str, Counter[int]] = field(default_factory=dict)
    # TCP payload in both directions, after compression and encryption.
    link_bytes: int = 0
    # TCP segments that carry data.
    link_segments: int = 0

    @property
    def cpu_microseconds(self) -> float:
        return sum(threads.total() for threads in self.threads.values()) / 1000

    def thread_shares(self, node: Node) -> list[float]:
        """Each thread's percentage of the node's CPU time, highest first."""
        threads = self.threads[node.name]
        return [100 * nanoseconds / threads.total() for _, nanoseconds in threads.most_common()]

    def above(self, idle: "Usage") -> tuple[float, float, float]:
        """CPU microseconds, link bytes and link segments, less what idle nodes use in the same time."""
        scale = self.seconds / idle.seconds
        return (
            self.cpu_microseconds - scale * idle.cpu_microseconds,
            self.link_bytes - scale * idle.link_bytes,
            self.link_segments - scale * idle.link_segments,
        )


def thread_time(pid: int, thread: int) -> int:
    """CPU nanoseconds. For a running thread, the value is up to one scheduler tick old."""
    return int(Path(f"/proc/{pid}/task/{thread}/schedstat").read_text().split()[0])


def thread_times(node: Node) -> Counter[int]:
    times: Counter[int] = Counter()
    for task in Path(f"/proc/{node.process.pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # An idle pool thread may exit.
            times[int(task.name)] = thread_time(node.process.pid, int(task.name))
    return times


def link_counters(nodes: list[Node]) -> tuple[Counter[str], Counter[str]]:
    """Bytes and data segments of each link connection, counted at the end that accepted it."""
    accepted = " or ".join(f"src {node.ready['link']}" for node in nodes)
    sizes: Counter[str] = Counter()
    segments: Counter[str] = Counter()
    for line in subprocess.check_output(["ss", "-tinHO", "state", "established", accepted], text=True).splitlines():
        ends = " ".join(line.split()[2:4])
        sizes[ends] = sum(map(int, re.findall(r"\bbytes_(?:sent|received):(\d+)", line)))
        segments[ends] = sum(map(int, re.findall(r"\bdata_segs_(?:out|in):(\d+)", line)))
    return sizes, segments


@contextlib.contextmanager
def measure(nodes: list[Node]) -> Iterator[Usage]:
    """The result is filled in when the block ends. Threads and links that have ended by then are not counted."""
    usage = Usage()
    old_sizes, old_segments = link_counters(nodes)
    began, old_times = time.monotonic(), {node.name: thread_times(node) for node in nodes}
    yield usage
    usage.seconds = time.monotonic() - began
    usage.threads = {node.name: thread_times(node) - old_times[node.name] for node in nodes}
    sizes, segments = link_counters(nodes)
    usage.link_bytes, usage.link_segments = (sizes - old_sizes).total(), (segments - old_segments).total()
    if closed := len(old_sizes.keys() - sizes.keys()):
        print(f"warning: {closed} link connections closed, so the next row is unreliable", file=sys.stderr)
