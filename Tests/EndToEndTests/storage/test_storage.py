"""What a node with a data directory has after it was killed, and when it does not start."""

import random
import socket
import subprocess

import pytest

import support.storage
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, Client, until
from support.storage import retained
from support.wire import PUBACK, connect, publish, u16

small_disk = support.storage.small_disk


def refused(*flags):
    """What a node that does not start says."""
    done = subprocess.run(
        [BINARY, "--bind", "127.0.0.1", "--mqtt-port", "0", "--ws-port", "off", "--gossip-port", "off", *flags],
        capture_output=True,
        text=True,
        timeout=PATIENCE,
        env=ENVIRONMENT,
    )
    assert done.returncode == 1, done.stderr
    assert done.stdout == ""
    return done.stderr


def test_retained_messages_outlive_a_kill_and_a_stop(cluster, tmp_path):
    node = cluster.node("n", flags=["--data", str(tmp_path / "data")])
    with Client(node) as client:
        client.publish("a/kept", "old", 1, retain=True)
        client.publish("a/kept", "new", 2, retain=True)
        client.publish("a/cleared", "x", 1, retain=True)
        client.publish("a/cleared", "", 1, retain=True)
    node.kill()
    node.start()
    assert retained(node, "a/#", 1) == {"a/kept": "new"}
    with Client(node) as client:
        # QoS 0 has no acknowledgement, so the delivery shows that the node has the message.
        client.subscribe("a/unsure", 0)
        client.publish("a/unsure", "x", 0, retain=True)
        assert client.receive().payload == b"x"
    assert node.terminate() == 0
    node.start()
    assert retained(node, "a/#", 2) == {"a/kept": "new", "a/unsure": "x"}
    assert node.terminate() == 0


def test_a_data_directory_in_use_is_refused(cluster, tmp_path):
    data = str(tmp_path / "data")
    cluster.node("n", flags=["--data", data])
    assert f"the data directory {data} is in use by another process" in refused("--data", data)


def test_what_cannot_be_a_data_directory_is_refused(tmp_path):
    assert "does not exist" in refused("--data", str(tmp_path / "no" / "data"))
    (tmp_path / "file").write_text("x")
    assert "not a directory" in refused("--data", str(tmp_path / "file"))


def test_a_damaged_database_is_set_aside_and_the_node_starts(cluster, tmp_path):
    data = tmp_path / "data"
    node = cluster.node("n", flags=["--data", str(data)])
    with Client(node) as client:
        for index in range(500):
            client.publish(f"d/{index}", "x" * 200, 1 if index == 499 else 0, retain=True)
    assert node.terminate() == 0
    database = data / "dunlin.db"
    content = bytearray(database.read_bytes())
    middle = len(content) // 2 // 4096 * 4096
    content[middle : middle + 4096] = random.Random(1).randbytes(4096)
    database.write_bytes(content)
    node.start()
    node.wait_for_log("corrupt and has been moved aside")
    assert [path.name for path in data.glob("dunlin.db.damaged-*")]
    with Client(node) as client:
        client.publish("new", "x", 1, retain=True)
    assert node.terminate() == 0


def test_a_full_disk_is_told_to_clients_and_recovered_from(cluster, small_disk):
    node = cluster.node("n", flags=["--data", str(small_disk / "data"), "--refusal-delay", "1"])
    filler = small_disk / "filler"
    with open(filler, "wb", buffering=0) as file:
        with pytest.raises(OSError):
            while True:
                file.write(bytes(4096))
    with socket.create_connection(node.mqtt, timeout=PATIENCE) as raw:
        raw.sendall(connect("c"))
        assert raw.recv(1024)[3] == 0

        def answer(identifier, retain):
            raw.sendall(publish("t", b"x" * 100_000, 1, identifier, retain=retain))
            reply = raw.recv(1024)
            assert (reply[0], reply[2:4]) == (PUBACK, u16(identifier))
            return reply[4] if len(reply) > 4 else 0

        node.wait_for_log("storage is full")
        assert answer(1, True) == 0x97
        assert answer(2, False) in (0, 0x10)
        filler.unlink()
        node.wait_for_log("storage has free space again")
        assert answer(3, True) in (0, 0x10)
    node.kill()
    node.start()
    assert retained(node, "t", 1) == {"t": "x" * 100_000}
