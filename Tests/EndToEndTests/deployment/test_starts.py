"""A node receives a stop signal during startup."""

import errno
import os
import pathlib
import signal
import subprocess

import pytest

from support.dunlin import ENVIRONMENT, PATIENCE, Node, require, until
from support.power import STALLED, SYNC_DELAY, Disk


class Starting:
    """A node whose startup is blocked on reading its configuration."""

    def __init__(self, tmp_path, prefix=()):
        self.node = Node(tmp_path, "waiting", prefix=prefix)
        self.path = tmp_path / "configuration"
        os.mkfifo(self.path)
        command = [*self.node.command(), "--config", str(self.path)]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=ENVIRONMENT)
        # The node is now reading, and never reaches the end of the file.
        self._writer = until(self._open, "the node reads its configuration")

    def _open(self):
        try:
            return os.open(self.path, os.O_WRONLY | os.O_NONBLOCK)
        except OSError as error:
            assert error.errno == errno.ENXIO
            return None

    def __enter__(self):
        return self

    def __exit__(self, *_exception):
        os.close(self._writer)
        self.process.kill()
        self.process.communicate()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_stops_a_starting_node(tmp_path, number):
    with Starting(tmp_path) as starting:
        starting.process.send_signal(number)
        output, _ = starting.process.communicate(timeout=PATIENCE)
        assert (starting.process.returncode, output) == (0, b"")


def test_a_signal_stops_a_starting_node_that_is_pid_1_of_a_container(tmp_path):
    require(os.geteuid() == 0, "namespaces of processes need root")
    with Starting(tmp_path, prefix=["unshare", "--pid", "--fork", "--mount-proc"]) as starting:
        outer = starting.process.pid
        (inner,) = pathlib.Path(f"/proc/{outer}/task/{outer}/children").read_text().split()
        try:
            os.kill(int(inner), signal.SIGTERM)
            output, _ = starting.process.communicate(timeout=PATIENCE)
            assert (starting.process.returncode, output) == (0, b"")
        finally:
            if starting.process.poll() is None:
                os.kill(int(inner), signal.SIGKILL)


def test_a_signal_stops_a_starting_node_that_waits_for_the_disk(tmp_path):
    disk = Disk(tmp_path / "power")
    disk.set(SYNC_DELAY, STALLED)
    node = Node(tmp_path, "waiting", flags=["--data", disk.data])
    process = subprocess.Popen(
        node.command(), stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=ENVIRONMENT | disk.environment
    )
    try:
        until((disk.root / "data/lock").exists, "the node opens its data directory")
        process.send_signal(signal.SIGTERM)
        output, log = process.communicate(timeout=PATIENCE)
        assert (process.returncode, output) == (0, b"")
        assert b"received a stop signal during startup" in log
    finally:
        process.kill()
        process.communicate()
