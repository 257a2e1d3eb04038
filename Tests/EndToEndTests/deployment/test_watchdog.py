"""systemd's watchdog is fed exactly while the event loops respond."""

import contextlib
import ctypes
import os
import pathlib
import select
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.dunlin import PATIENCE, require, until
from support.durable import Flow
from support.power import STALLED, SYNC_DELAY, SYNCS_BEGUN, Disk
from support.wire import publish

PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207
WAIT_FOR_THREADS = 0x40000000
TIMEOUT = 0.4


@pytest.fixture
def manager(tmp_path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        manager.settimeout(PATIENCE)
        yield manager


def variables(manager):
    return {"NOTIFY_SOCKET": manager.getsockname(), "WATCHDOG_USEC": str(int(TIMEOUT * 1e6))}


def expect_feeding(manager):
    while select.select([manager], [], [], 0)[0]:
        manager.recv(100)
    assert [manager.recv(100) for _ in range(10)] == [b"WATCHDOG=1"] * 10


@contextlib.contextmanager
def suspended(thread):
    ptrace = ctypes.CDLL(None).ptrace
    require(ptrace(PTRACE_SEIZE, thread, None, None) == 0, "ptrace is not permitted")
    assert ptrace(PTRACE_INTERRUPT, thread, None, None) == 0
    os.waitpid(thread, WAIT_FOR_THREADS)
    try:
        yield
    finally:
        ptrace(PTRACE_DETACH, thread, None, None)


def test_a_hang_of_any_event_loop_stops_the_watchdog_notifications(cluster, manager):
    def is_starved():
        return not (select.select([manager], [], [], TIMEOUT)[0] and manager.recv(100))

    node = cluster.node(flags=["--console-port", "off", "--control-socket", "off"], environment=variables(manager))
    until(lambda: manager.recv(100) == b"READY=1", "the node is ready")
    threads = pathlib.Path(f"/proc/{node.process.pid}/task").iterdir()
    loops = [int(thread.name) for thread in threads if (thread / "comm").read_text().startswith("NIO-ELT")]
    assert len(loops) >= 2
    for thread in loops:
        expect_feeding(manager)
        with suspended(thread):
            until(is_starved, "the feeding stops")
    expect_feeding(manager)
    assert node.terminate() == 0


def test_a_hung_disk_does_not_stop_watchdog_notifications_during_or_after_startup(cluster, tmp_path, manager):
    disk = Disk(tmp_path / "power")
    disk.set(SYNC_DELAY, STALLED)
    with ThreadPoolExecutor(1) as pool:
        start = pool.submit(
            cluster.node, flags=["--data", disk.data], environment=disk.environment | variables(manager)
        )
        until(lambda: disk.control[SYNCS_BEGUN], "the start waits for the disk")
        expect_feeding(manager)
        disk.set(SYNC_DELAY, 0)
        until(lambda: manager.recv(100) == b"READY=1", "the node is ready")
    disk.set(SYNC_DELAY, STALLED)
    with Flow(start.result(), "sensor", clean=True) as sensor:
        sensor.send(publish("state", b"x", 1, retain=True, version=4))
        sensor.packet_within(TIMEOUT)
        expect_feeding(manager)
