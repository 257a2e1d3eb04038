"""Shared by the tests of what happens when a disk has no room."""

import os

import pytest

from support.control_socket import query
from support.dunlin import require, until
from support.durable import Flow
from support.full_disk import SmallDisk
from support.node_status import status
from support.wire import PUBACK, publish


@pytest.fixture
def disks(tmp_path):
    """Creates volumes of a size in MiB."""
    require(os.geteuid() == 0, "mounts need root")
    created = []

    def create(mebibytes):
        created.append(SmallDisk(tmp_path / f"disk{len(created)}", f"size={mebibytes}m"))
        return created[-1]

    yield create
    for disk in created:
        disk.unmount()


def offer(node, topic, numbers, size=0, window=20):
    """Publishes numbers with MQTT 5, and returns those that were acknowledged with success."""
    numbers, accepted = list(numbers), []
    with Flow(node, "", version=5, clean=True, expiry=0) as flow:
        for first in range(0, len(numbers), window):
            part = dict(enumerate(numbers[first : first + window], 1))
            flow.send(b"".join(publish(topic, str(n).encode().ljust(size), 1, key) for key, n in part.items()))
            for number in part.values():
                if flow.answer(PUBACK)[1][2:3] < b"\x80":
                    accepted.append(number)
    return accepted


def fill_and_wait(node, disk):
    """Until the node has measured the disk again, it routes messages that it may then be unable to acknowledge."""
    disk.fill()
    until(lambda: status(node)["storage"]["failing"], "the node notices the full disk")


def crowd_out(node, disk, topic):
    """Fills the disk as another program would, and uses up the database's free pages with messages for `topic`.

    Returns the numbers that were still accepted. The node needs a short `--refusal-delay`.
    """
    fill_and_wait(node, disk)
    accepted = []
    for size in (2000, 0):
        while more := offer(node, topic, range(len(accepted), len(accepted) + 1), size):
            accepted += more
    return accepted


def queue_lengths(node):
    return {item["id"]: item["queued_messages"] for item in query(node, "clients")["items"]}


def alert_subjects(node, kind):
    return {item["subject"] for item in query(node, "alerts")["items"] if item["kind"] == kind}
