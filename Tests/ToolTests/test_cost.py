"""The stall probe of Benchmarks/harness/cost.py counts the CPU time of event loops, and no other delay."""

import contextlib
import subprocess
import sys
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest

from cluster import Client
from harness.cost import StallProbe

WORK_SECONDS: float = 0.4
# Assigns its clients to two event loops in turn. A PUBLISH makes its loop work, or wait while another thread works.
SERVER: str = f"""
import itertools, selectors, socket, threading, time

def work():
    end = time.thread_time() + {WORK_SECONDS}
    while time.thread_time() < end:
        pass

def serve(selector):
    while True:
        for key, _ in selector.select():
            request = key.fileobj.recv(1000)
            if not request:
                selector.unregister(key.fileobj)
                continue
            if request.endswith(b"loop"):
                work()
            elif request.endswith(b"worker"):
                worker = threading.Thread(target=work)
                worker.start()
                worker.join()
            key.fileobj.sendall({{0x10: b"\\x20\\2\\0\\0", 0x32: b"\\x40\\2\\0\\1", 0xC0: b"\\xd0\\0"}}[request[0]])

listener = socket.create_server(("127.0.0.1", 0))
loops = [selectors.EpollSelector() for _ in range(2)]
for loop in loops:
    threading.Thread(target=serve, args=(loop,)).start()
print(listener.getsockname()[1], flush=True)
for loop in itertools.cycle(loops):
    loop.register(listener.accept()[0], selectors.EVENT_READ)
"""


@pytest.fixture
def node() -> Iterator[Any]:
    with subprocess.Popen([sys.executable, "-c", SERVER], stdout=subprocess.PIPE) as process:
        assert process.stdout
        yield SimpleNamespace(process=process, address=("127.0.0.1", int(process.stdout.readline())))
        process.kill()


def stall_during_work(node: Any, thread: bytes, loop: int) -> float:
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(contextlib.closing(Client(node))) for _ in range(2)]
        probe = stack.enter_context(contextlib.closing(StallProbe(node)))
        clients[loop].publish_all(["work"], thread)
        return probe.finish()


@pytest.mark.parametrize("loop", [0, 1])
def test_the_stall_probe_counts_work_on_any_event_loop(node: Any, loop: int) -> None:
    assert WORK_SECONDS / 4 < stall_during_work(node, b"loop", loop) < 1.25 * WORK_SECONDS


def test_the_stall_probe_ignores_work_outside_the_event_loops(node: Any) -> None:
    assert stall_during_work(node, b"worker", 0) < WORK_SECONDS / 4


def test_the_stall_probe_fails_if_the_node_exits(node: Any) -> None:
    with contextlib.closing(StallProbe(node)) as probe:
        node.process.kill()
        node.process.wait()
        with pytest.raises(SystemExit, match="stopped responding"):
            probe.finish()
