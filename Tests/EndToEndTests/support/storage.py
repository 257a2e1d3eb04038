"""Stored retained messages, and a small volume."""

import subprocess

import pytest

from support.dunlin import Client, require


def retained(node, topic_filter, count):
    """What a new subscriber gets, by topic."""
    with Client(node) as client:
        client.subscribe(topic_filter, 1)
        messages = [client.receive() for _ in range(count)]
        # Nothing more is retained when what is published now comes next.
        client.publish(topic_filter.replace("#", "end"), "end")
        assert client.receive().payload == b"end"
    return {message.topic: message.payload.decode() for message in messages}


@pytest.fixture
def small_disk(tmp_path):
    """A file system of 8 MiB."""
    path = tmp_path / "disk"
    path.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", "size=8m", "tmpfs", str(path)]
    done = subprocess.run(mount, capture_output=True, text=True)
    require(done.returncode == 0, f"a file system cannot be mounted: {done.stderr}")
    yield path
    subprocess.run(["umount", "-l", str(path)], check=True)
