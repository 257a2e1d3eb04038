"""A node reaches its limit of open files."""

import contextlib
import os
import pathlib
import signal
import socket
import time
import urllib.request

import pytest

from support.control_socket import query
from support.dunlin import PATIENCE, Client, settle, until
from support.measurements import record
from support.wire import CONNACK, Raw, connect

LIMIT = 128


def processor_seconds(node):
    """The CPU time that the node's process has used."""
    fields = pathlib.Path(f"/proc/{node.process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def open_files(node):
    return len(list(pathlib.Path(f"/proc/{node.process.pid}/fd").iterdir()))


def limited_to(files):
    return ["sh", "-c", f'ulimit -n {files}; exec "$@"', "sh"]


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
        prefix=limited_to(LIMIT),
    )
    with Raw(node.mqtt) as first:
        first.connect("first")
        crowd = []
        try:
            for _ in range(2 * LIMIT):
                crowd.append(socket.create_connection(node.mqtt, PATIENCE))
            node.wait_for_log(r"process open file limit reached \(128\).*ulimit -n")
            # Connections are also pending on all other listeners.
            for listener in ("ws", "gossip", "link"):
                for _ in range(LIMIT // 4):
                    crowd.append(socket.create_connection((node.address, node.ports[listener]), PATIENCE))
            (path,) = node.control.glob("*.sock")
            crowd.append(socket.socket(socket.AF_UNIX))
            crowd[-1].connect(str(path))
            begin, used = time.monotonic(), processor_seconds(node)
            until(lambda: time.monotonic() - begin > 2, "it can be told how busy the node is")
            record("open_files.cpu_cores", (processor_seconds(node) - used) / (time.monotonic() - begin))
            first.expect_ping()
            assert open_files(node) < LIMIT
        finally:
            for connection in crowd:
                connection.close()
        with Raw(node.mqtt) as late:
            late.send(connect("late"))
            first_byte, body = late.packet()
            assert (first_byte, body[1]) == (CONNACK, 0)
    # The warning is logged at most once a minute.
    assert node.log().count("process open file limit reached") <= 1 + (time.monotonic() - started) // 60


def test_a_connection_limit_above_the_open_file_limit_is_lowered_with_a_warning(cluster):
    node = cluster.node(flags=["--max-connections", "1000"], prefix=limited_to(256))
    node.wait_for_log(r"--max-connections is 1000, but the open file limit of 256 allows only 128 .*ulimit -n")
    with contextlib.ExitStack() as stack:
        for number in range(128):
            stack.enter_context(Raw(node.mqtt)).connect(f"client{number}")
        late = stack.enter_context(Raw(node.mqtt))
        late.send(connect("late"))
        first_byte, body = late.packet()
        assert (first_byte, body[1]) == (CONNACK, 0x89)


def test_operators_and_peers_reach_a_node_after_a_burst_of_clients_has_used_its_descriptors(cluster):
    ports = {"mqtt": 0, "ws": 0, "console": 0, "gossip": 0, "link": 0}
    node = cluster.node(flags=["--connect-timeout", "3600", "--shards", "4"], ports=ports, prefix=limited_to(256))
    with Client(node) as subscriber, contextlib.ExitStack() as stack:
        subscriber.subscribe("alarm")
        # The connections collect in the backlogs, so the node finds them all at once.
        node.pause()
        for _ in range(200):
            for listener in ("mqtt", "ws"):
                stack.enter_context(socket.create_connection((node.address, node.ports[listener]), PATIENCE))
        node.process.send_signal(signal.SIGCONT)
        node.wait_for_log(r"process open file limit reached \(256\)")
        assert open_files(node) <= 256 - 32
        with urllib.request.urlopen(f"http://{node.ready['console']}/metrics", timeout=PATIENCE) as page:
            assert b"process_max_fds 256" in page.read()
        assert query(node, "status")
        settle(subscriber, "alarm", [cluster.node(join=[node])])
