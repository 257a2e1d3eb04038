"""A medium decays while the kernel's cache still has the files."""

import contextlib
import mmap
import os
import subprocess

import pytest

from support.dunlin import PATIENCE, require, until
from support.failover import wait_for_copies
from support.node_status import status
from support.outage import Consumer, create_sessions, expect_queued, send
from support.outbox import start
from support.replicas import wait_for_replica_writes
from support.tiers import full_only

SIZE = 3000


class Card:
    """An ext4 file system in an image."""

    def __init__(self, directory):
        self.image, self.path = directory / "image", directory / "card"
        self.path.mkdir()
        subprocess.run(["mkfs.ext4", "-q", "-b", "4096", self.image, "200M"], check=True)

    def mount(self):
        return subprocess.run(["mount", "-o", "loop", self.image, self.path], check=False).returncode == 0

    def unmount(self):
        subprocess.run(["umount", "--lazy", self.path], check=True)

    def rot(self, content):
        """Flips a bit in each occurrence, and returns their number."""
        subprocess.run(["sync", "-f", self.path], check=True)
        count = 0
        with self.image.open("r+b") as file, mmap.mmap(file.fileno(), 0) as medium:
            while (offset := medium.find(content)) >= 0:
                medium[offset] ^= 1
                count += 1
        return count


@pytest.mark.parametrize(("place", "count"), [("replica", 3000), full_only("database", 3000), full_only("log", 200)])
def test_the_scrub_finds_silent_disk_corruption_and_repairs_it_from_the_other_node(cluster, tmp_path, place, count):
    require(os.geteuid() == 0, "mounts need root")
    card = Card(tmp_path)
    if not card.mount():
        pytest.skip("this machine has no loop devices")
    with contextlib.ExitStack() as stack:
        stack.callback(card.unmount)
        decaying, partner = nodes = start(cluster, [card.path / "data", tmp_path / "data"])
        primary, replica = reversed(nodes) if place == "replica" else nodes
        create_sessions(primary, ["archive"], nodes)
        send(primary, "flow", range(count), qos=1, size=SIZE)
        wait_for_replica_writes(primary, replica)
        assert card.rot(b"data/flow123 ")

        def is_found():
            if place == "log":
                # The log is compared with the cache, from which some hosts drop idle pages within seconds.
                (card.path / "data/dunlin.changes").read_bytes()
            return ("was corrupt" if place == "database" else "is corrupt") in decaying.log()

        # The second scrub follows two minutes after the first.
        until(is_found, "the decay is reported", seconds=120 + PATIENCE)
        if place == "database":
            # It has restarted on other ports.
            partner.wait_for_log("replica promoted")
            with Consumer(partner, "archive") as consumer:
                received = consumer.gather([partner], flow=range(count))
            # Each message arrives once. Only the one that the replica has restored may be late.
            assert received.keys() == {"flow"} and received["flow"].index(123) >= 123
            received["flow"].remove(123)
            assert received["flow"] == [*range(123), *range(124, count)]
            return
        assert status(decaying)["storage"]["damage"]
        if place == "replica":
            until(lambda: partner.log().count("replica is in sync") > 1, "the replica is rebuilt")
        wait_for_copies(nodes)
        partner.pause()
        decaying.kill()
        partner.kill()
        card.unmount()
        assert card.mount()
        expect_queued(decaying.start(), "archive", [decaying], flow=range(count))
