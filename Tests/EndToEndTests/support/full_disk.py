"""Small volumes that a test can fill."""

import contextlib
import json
import os
import subprocess

import pytest

from support.dunlin import Client, require
from support.members import command
from support.wire import PUBACK, Raw, publish, u16

QUOTA_EXCEEDED = 0x97


class SmallDisk:
    """A file system with a data directory on it."""

    def __init__(self, path, options="size=4m"):
        self.path = path
        self.data = str(path / "data")
        self._filling = path / "filling"
        path.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", path], check=True)

    def fill(self):
        """Uses up the remaining space, as another program might."""
        with contextlib.suppress(OSError), open(self._filling, "ab", buffering=0) as file:
            while True:
                file.write(bytes(4096))

    def take_files(self):
        """Uses up the inodes, so that there is free space but no file can be created."""
        self._filling.mkdir()
        with contextlib.suppress(OSError):
            for number in range(1000):
                (self._filling / str(number)).touch()

    def free(self):
        subprocess.run(["rm", "-r", self._filling], check=True)

    def remount(self, how):
        subprocess.run(["mount", "-o", f"remount,{how}", self.path], check=True)

    def unmount(self):
        subprocess.run(["umount", "--lazy", self.path], check=True)


@pytest.fixture
def small_disk(tmp_path):
    require(os.geteuid() == 0, "mounts need root")
    disk = SmallDisk(tmp_path / "disk", "size=4m,nr_inodes=100")
    yield disk
    disk.unmount()


def stored(node):
    """The topics of the retained messages below `kept`."""
    with Client(node) as client:
        client.subscribe("kept/#", 1)
        client.subscribe("end", 1)
        client.publish("end", "", 1)
        topics = set()
        while (message := client.receive()).topic != "end":
            topics.add(message.topic)
        return topics


def is_failing(node):
    done = command("status", "--json", "--node", node.name, folder=node.control)
    return json.loads(done.stdout)["storage"]["failing"]


def keep(node, topic):
    """Publishes a retained message, and returns the PUBACK's reason code."""
    with Raw(node.mqtt) as client:
        client.connect("publisher")
        client.send(publish(topic, b"x" * 1000, 1, 1, retain=True))
        first, body = client.packet()
        assert (first, body[:2]) == (PUBACK, u16(1))
        return body[2] if len(body) > 2 else 0
