"""A node reaches its limit of open files."""

import os
import pathlib
import socket
import time

import pytest

from support.dunlin import PATIENCE, until
from support.measurements import record
from support.wire import CONNACK, Raw, connect

LIMIT = 128


def processor_seconds(node):
    """The CPU time that the node's process has used."""
    fields = pathlib.Path(f"/proc/{node.process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def open_files(node):
    return len(list(pathlib.Path(f"/proc/{node.process.pid}/fd").iterdir()))


@pytest.mark.alone
def test_listeners_pause_and_connected_clients_continue_at_the_open_file_limit(cluster, tmp_path):
    started = time.monotonic()
    node = cluster.node(
        flags=[
            "--max-connections",
            "1000",
            "--connect-timeout",
            "3600",
            "--shards",
            "2",
            "--data",
            str(tmp_path / "data"),
        ],
        prefix=["sh", "-c", f'ulimit -n {LIMIT}; exec "$@"', "sh"],
    )
    with Raw(node.mqtt) as first:
        first.connect("first")
        crowd = []
        try:
            for _ in range(2 * LIMIT):
                crowd.append(socket.create_connection(node.mqtt, PATIENCE))
            node.wait_for_log(r"process open file limit reached \(128\).*ulimit -n")
            until(lambda: open_files(node) == LIMIT, "no more files can be opened")
            # Connections are also pending on all other listeners.
            for listener in ("ws", "gossip", "link"):
                crowd.append(socket.create_connection((node.address, node.ports[listener]), PATIENCE))
            (path,) = node.control.glob("*.sock")
            crowd.append(socket.socket(socket.AF_UNIX))
            crowd[-1].connect(str(path))
            begin, used = time.monotonic(), processor_seconds(node)
            until(lambda: time.monotonic() - begin > 2, "it can be told how busy the node is")
            record("open_files.cpu_cores", (processor_seconds(node) - used) / (time.monotonic() - begin))
            first.expect_ping()
        finally:
            for connection in crowd:
                connection.close()
        with Raw(node.mqtt) as late:
            late.send(connect("late"))
            first_byte, body = late.packet()
            assert (first_byte, body[1]) == (CONNACK, 0)
    # The warning is logged at most once a minute.
    assert node.log().count("process open file limit reached") <= 1 + (time.monotonic() - started) // 60
