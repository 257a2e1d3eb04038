"""What a job costs a node: CPU time, peak memory, and the longest stall of its other clients."""

import contextlib
import multiprocessing
import select
import socket
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path

from cluster import Node
from harness.deep_queues import Usage, read, request, wait
from harness.process_use import used
from harness.storm import CONNACK, expect
from harness.usage import thread_time, thread_times

TIMEOUT_SECONDS: int = 300
PINGREQ: bytes = b"\xc0\x00"
PINGRESP: bytes = b"\xd0\x00"
PROBE_INTERVAL_SECONDS: float = 0.005
# Enough work to make one event loop stand out from the other threads of an idle node.
IDENTIFYING_PINGS: int = 500
IDLE_SAMPLE_SECONDS: float = 0.3
# The share of a core that timers and the probe may use.
IDLE_SHARE: float = 0.1


@dataclass
class Cost:
    # Of all threads.
    cpu_seconds: float = 0
    peak_resident_bytes: int = 0
    stall_seconds: float = 0
    elapsed_seconds: float = 0


class StallProbe:
    """Finds the longest stall: the CPU time that an event loop uses while a client on it waits for PINGRESP.

    Wall-clock time would include the time that other programs take from the node, and the CPU time of the whole process
    would include threads that delay no client, such as the storage writer. So the probe has one connection to each
    event loop, and reads the clock of that loop's thread. It runs in its own process, so that it need not wait for the
    benchmark's clients.

    A reading counts only if it was taken after the request was sent and before the response arrived. A busy machine can
    therefore make a stall appear shorter, but not longer. A loop that blocks without using the CPU is not detected.
    """

    def __init__(self, node: Node) -> None:
        """The node must be idle, and no other client may connect until this returns."""
        loops: dict[int, socket.socket] = connect_to_each_loop(node)
        # A forked process would keep the benchmark's connections open.
        context = multiprocessing.get_context("spawn")
        self._pipe, remote = context.Pipe()
        self._process = context.Process(target=probe, args=(node.process.pid, loops, remote), daemon=True)
        self._process.start()
        remote.close()
        for connection in loops.values():
            connection.close()
        self._pipe.recv()

    def finish(self) -> float:
        """Returns the longest stall in seconds."""
        try:
            self._pipe.send(None)
            return self._pipe.recv()
        except (EOFError, ConnectionError):
            sys.exit("the node stopped responding to the stall probe")

    def close(self) -> None:
        self._process.kill()
        self._process.join()
        self._pipe.close()


def connect_to_each_loop(node: Node) -> dict[int, socket.socket]:
    """Connections by the ID of the thread that serves them. A node assigns clients to its event loops in turn."""
    loops: dict[int, socket.socket] = {}
    while True:
        connection = request(node, "", TIMEOUT_SECONDS)
        expect(connection, CONNACK)
        before = thread_times(node)
        for _ in range(IDENTIFYING_PINGS):
            connection.sendall(PINGREQ)
            expect(connection, PINGRESP)
        [(thread, _)] = (thread_times(node) - before).most_common(1)
        if thread in loops:
            connection.close()
            return loops
        loops[thread] = connection


def probe(pid: int, loops: dict[int, socket.socket], pipe: Connection) -> None:
    """Reports that it has started, pings until it receives a message, and then reports the longest stall."""

    def longest_stall(thread: int) -> float:
        longest: float = 0
        is_last: bool = False
        while not is_last:
            is_last = pipe.poll(PROBE_INTERVAL_SECONDS)
            longest = max(longest, time_ping(loops[thread], pid, thread))
        return longest

    with ThreadPoolExecutor(len(loops)) as pool:
        stalls = pool.map(longest_stall, loops)
        pipe.send(None)
        pipe.send(max(stalls))


def time_ping(connection: socket.socket, pid: int, thread: int) -> float:
    """The CPU seconds that the thread is known to have used between the request and the response."""
    poller, deadline = select.poll(), time.monotonic() + TIMEOUT_SECONDS
    poller.register(connection, select.POLLIN)
    connection.sendall(PINGREQ)
    began = confirmed = latest = thread_time(pid, thread)
    while not poller.poll(0) and time.monotonic() < deadline:
        confirmed = latest
        poller.poll(1000 * PROBE_INTERVAL_SECONDS)
        latest = thread_time(pid, thread)
    read(connection, len(PINGRESP))
    return (confirmed - began) / 1e9


def cpu_seconds(nodes: list[Node]) -> float:
    return used(nodes)[0] / 1000


def are_idle(nodes: list[Node]) -> bool:
    before: float = cpu_seconds(nodes)
    time.sleep(IDLE_SAMPLE_SECONDS)
    return cpu_seconds(nodes) - before < IDLE_SHARE * IDLE_SAMPLE_SECONDS


def wait_until_idle(nodes: list[Node]) -> None:
    wait(lambda: are_idle(nodes), "the nodes are idle", TIMEOUT_SECONDS, interval=0)


@contextlib.contextmanager
def measure_cost(node: Node, directory: Path, *peers: Node) -> Iterator[Cost]:
    """The result is filled in when the block has ended and the nodes are idle again, so that deferred work counts.

    The CPU time and the stall include the peers, but the memory does not.
    """
    cost, nodes = Cost(), [node, *peers]
    wait_until_idle(nodes)
    with contextlib.ExitStack() as stack:
        probes = [stack.enter_context(contextlib.closing(StallProbe(member))) for member in nodes]
        memory, before, began = Usage(node, directory), cpu_seconds(nodes), time.monotonic()
        yield cost
        wait_until_idle(nodes)
        cost.stall_seconds = max(stalls.finish() for stalls in probes)
        cost.cpu_seconds = cpu_seconds(nodes) - before
        cost.elapsed_seconds = time.monotonic() - began
        memory.sample()
        cost.peak_resident_bytes = memory.memory_peak
