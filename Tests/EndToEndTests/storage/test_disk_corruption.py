"""One file is corrupted after a crash. A pair loses nothing, nothing corrupt is served, and no loss is silent."""

import itertools
import os
import random
import re
import shutil
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from support.dunlin import Node, require, scaled, until
from support.durable import Flow
from support.full_disk import SmallDisk
from support.node_status import status
from support.power import Disk
from support.queues import Queues
from support.replicas import in_step, wait_for_backup, wait_for_replica_writes

BLOCK = 4096
FILES = ["dunlin.db", "dunlin.db-wal", "dunlin.changes"]
FAULTS = ["flip", "zero", "truncate", "delete", "unreadable"]
# The node whose directory is corrupted, and the folder in it.
PLACES = {
    "single": ("single", "."),
    "primary": ("primary", "."),
    "partner": ("partner", "."),
    "replica": ("partner", "copies/primary/*"),
}
TRIALS = list(itertools.product(PLACES, FILES, FAULTS))
# A trial mostly waits for a node to find its partner, so several run at once.
TRIALS_AT_ONCE = 6
REPORT = re.compile("corrupt|incomplete write|is missing|are missing")


def fill(node):
    """Leaves data in the database, in its write-ahead log and in the change log."""
    queues = Queues.create(node, 4)
    for size, count in [(20_000, 200), (150_000, 2)]:
        queues.fill(node, 200)
        queues.fill(node, 50, retain=True)
        queues.fill(node, count, size)
    queues.fill(node, 100, window=5)
    queues.fill(node, 20, window=5, retain=True)
    return queues


@pytest.fixture(scope="module")
def crashed(shared_cluster, tmp_path_factory):
    """A folder with the data directories of a single node and a pair, and what they have acknowledged."""
    folder = tmp_path_factory.mktemp("crashed")

    def start(name, **options):
        return shared_cluster.node(name, flags=["--data", str(folder / name / "data")], **options)

    for name in ("single", "primary", "partner"):
        (folder / name).mkdir()
    single, primary = start("single"), start("primary")
    partner = start("partner", join=[primary])
    wait_for_backup(primary, partner)
    wait_for_backup(partner, primary)
    fill(single)
    queues = fill(primary)
    wait_for_replica_writes(primary, partner)
    with Flow(partner, "", clean=True) as flow:
        # This follows the retained messages over the link, and the acknowledgement waits for their write.
        flow.publish("other", b"x", retain=True)
    for node in shared_cluster.nodes:
        node.pause()
    shared_cluster.stop()
    return folder, queues


def damage(disk, path, fault, generator):
    content = bytearray(path.read_bytes())
    used = len(content.rstrip(b"\0"))
    # The first block has the headers.
    offset = generator.randrange(min(used, BLOCK) if generator.random() < 0.2 else used)
    block = offset // BLOCK * BLOCK
    if fault == "unreadable":
        disk.make_unreadable(path, offset)
    elif fault == "delete":
        path.unlink()
    else:
        if fault == "flip":
            content[offset] ^= 1 << generator.randrange(8)
        elif fault == "zero":
            content[block : block + BLOCK] = bytes(len(content[block : block + BLOCK]))
        else:
            del content[generator.choice([offset, block]) :]
        path.write_bytes(content)
    return offset


def is_settled(node):
    return in_step(node) and not status(node)["replicas"]["stand_ins"]


def trial(crashed, folder, place, file, fault, generator):
    source, queues = crashed
    victim, pattern = PLACES[place]
    names = [victim] if place == "single" else generator.sample(["primary", "partner"], 2)
    disk = Disk(folder / "power")
    disk.put(source / victim)
    data = disk.root / "data"
    offset = damage(disk, (data if pattern == "." else max(data.glob(pattern))) / file, fault, generator)
    nodes = []
    try:
        for number, name in enumerate(names, 1):
            directory = data if name == victim else shutil.copytree(source / name / "data", folder / name)
            environment = disk.environment if name == victim and fault == "unreadable" else None
            flags = ["--data", str(directory)]
            nodes.append(Node(folder, name, f"127.0.0.{number}", nodes[:1], flags, environment=environment))
            nodes[-1].start()
        if place == "single":
            found = queues.collect(nodes[0])
            assert not found - queues.acknowledged, "altered messages were delivered"
            assert found == queues.acknowledged or REPORT.search(nodes[0].log()), "a loss was not reported"
            return
        until(lambda: all(map(is_settled, nodes)), "both nodes have in-sync replicas")
        node = generator.choice(nodes)
        retained = {message for message in queues.acknowledged if message[0].startswith("r/")}
        until(lambda: Queues([]).collect(node) >= retained, "the retained messages are restored")
        queues.expect_all(node)
    except (AssertionError, OSError) as error:
        logs = "\n".join(node.log() for node in nodes)
        raise AssertionError(f"{place} {file} {fault} at {offset}, start order {names}: {error}\n{logs}") from error
    finally:
        for node in nodes:
            node.stop()
        shutil.rmtree(folder / "power")


@pytest.mark.parametrize("batch", range(scaled(1, 4 * len(TRIALS) // TRIALS_AT_ONCE)))
def test_a_corrupt_file_causes_no_silent_loss_and_no_corrupt_delivery(crashed, tmp_path, seed, batch):
    trials = random.Random(seed).sample(TRIALS, len(TRIALS))
    with ThreadPoolExecutor(TRIALS_AT_ONCE) as pool:
        results = []
        for number in range(batch * TRIALS_AT_ONCE, (batch + 1) * TRIALS_AT_ONCE):
            # A longer name can push the control socket's path beyond its limit.
            folder, generator = tmp_path / str(number % TRIALS_AT_ONCE), random.Random(f"{seed} {number}")
            results.append(pool.submit(trial, crashed, folder, *trials[number % len(trials)], generator))
    for result in results:
        result.result()
    shutil.rmtree(tmp_path)


@pytest.mark.parametrize("place", ["primary", "replica"])
def test_a_database_with_corrupt_sessions_does_not_replace_the_intact_database_on_the_partner(
    crashed, cluster, tmp_path, place
):
    source, queues = crashed
    shutil.copytree(source, tmp_path / "nodes")
    victim, pattern = PLACES[place]
    data = tmp_path / "nodes" / victim / "data"
    path = (data if pattern == "." else max(data.glob(pattern))) / "dunlin.db"
    with closing(sqlite3.connect(path)) as database, database:
        database.execute("UPDATE session SET expiry_seconds = 7")
    first = cluster.node(victim, flags=["--data", str(data)])
    other = "partner" if victim == "primary" else "primary"
    second = cluster.node(other, [first], ["--data", str(tmp_path / "nodes" / other / "data")])
    until(lambda: is_settled(first) and is_settled(second), "both nodes have in-sync replicas")
    queues.expect_all(first)
    assert status(first)["storage"]["damage"]["reason"] == "corrupt row in table session"


@pytest.mark.full
@pytest.mark.parametrize("column", ["generation", "is_partly_applied", "commits", "lacks_checksums"])
def test_a_corrupt_column_name_is_repaired_at_the_start(cluster, tmp_path, column):
    node = cluster.node(flags=["--data", str(tmp_path / "data")])
    queues = Queues.create(node, 2)
    queues.fill(node, 10, 100, window=5)
    assert node.terminate() == 0
    with closing(sqlite3.connect(tmp_path / "data/dunlin.db")) as database, database:
        database.execute(f"ALTER TABLE change_log RENAME {column} TO x{column[1:]}")
    node.start()
    queues.expect_all(node)
    assert column in status(node)["storage"]["damage"]["reason"]


def test_a_large_replica_does_not_replace_its_primary_before_it_is_verified(cluster, tmp_path):
    primary = cluster.node("primary", flags=["--data", str(tmp_path / "primary")])
    partner = cluster.node("partner", [primary], ["--data", str(tmp_path / "partner")])
    wait_for_backup(primary, partner)
    queues = Queues.create(primary, 2)
    queues.fill(primary, 60, 200_000, window=5)
    wait_for_replica_writes(primary, partner)
    primary.pause()
    partner.kill()
    primary.kill()
    path = max(tmp_path.glob("partner/copies/primary/*")) / "dunlin.db"
    with closing(sqlite3.connect(path)) as database, database:
        database.execute("UPDATE message SET record = x'00' WHERE number = (SELECT max(number) FROM message)")
    primary.join, partner.join = [partner], []
    partner.start_anywhere()
    primary.start_anywhere()
    until(lambda: is_settled(primary) and is_settled(partner), "both nodes have in-sync replicas")
    assert "discarding the local copies" not in primary.log()
    queues.expect_all(partner)


@pytest.mark.parametrize("fault", ["flip", "zero"])
def test_a_node_with_a_corrupt_database_starts_even_if_the_disk_has_no_room_for_a_repaired_copy(
    cluster, tmp_path, fault
):
    require(os.geteuid() == 0, "mounts need root")
    disk = SmallDisk(tmp_path / "disk", "size=8m")
    try:
        flags = ["--data", disk.data, "--max-queued-bytes", "64M"]
        node = cluster.node(flags=flags, ports={"gossip": "off", "link": "off"})
        queues = Queues.create(node, 1)
        queues.fill(node, 4_000, 900)
        node.terminate()
        path, victim = disk.path / "data/dunlin.db", min(queues.acknowledged)
        content = bytearray(path.read_bytes())
        offset = content.index(victim[1])
        if fault == "flip":
            content[offset] ^= 1
        else:
            content[offset // BLOCK * BLOCK : (offset // BLOCK + 1) * BLOCK] = bytes(BLOCK)
        path.write_bytes(content)
        found = queues.collect(node.start_anywhere())
        if fault == "flip":
            assert found == queues.acknowledged - {victim} and "repaired in place" in node.log()
        else:
            assert not found and Path(status(node)["storage"]["damage"]["file"]).read_bytes() == content
    finally:
        cluster.stop()
        disk.unmount()


@pytest.mark.parametrize("statement", ["UPDATE message SET record = x'00'", "DELETE FROM message"])
def test_corruption_in_a_running_node_is_repaired_by_a_restart(cluster, tmp_path, statement):
    ports = {"gossip": "off", "link": "off"}
    node = cluster.node(flags=["--data", str(tmp_path / "data"), "--queue-memory", "1024"], ports=ports)
    queues = Queues.create(node, 1)
    queues.fill(node, 3, 200_000, window=1)
    with closing(sqlite3.connect(tmp_path / "data/dunlin.db")) as database, database:
        database.execute(f"{statement} WHERE number = (SELECT max(number) FROM message)")
    with Flow(node, queues.names[0]) as flow, pytest.raises(ConnectionError):
        flow.messages_until("never")
    node.wait_for_log("(?s)corrupt and has been moved aside.*accepting clients")
    # It is still the same process, which needs no service manager.
    assert node.process.poll() is None
    assert node.terminate() == 0
    found = queues.collect(node.start_anywhere())
    assert found <= queues.acknowledged and max(queues.acknowledged) not in found
