"""This release reads the data directories of earlier releases.

`released_data.py` wrote the samples, and explains why these tests do not depend on the date.
"""

import os
import random
import shutil
import signal
import subprocess
from dataclasses import replace

import pytest

from support.data_files import CHANGE_LOG, FORMAT, database_format
from support.dunlin import ENVIRONMENT, PATIENCE, Node, require, scaled, unique
from support.full_disk import SmallDisk
from support.power import DIE_AT_CALL, WRITES, Disk
from support.released_data import (
    EARLY,
    FOLDER,
    JOB,
    NAME,
    OVERDUE_DELAY,
    OWED,
    PAIRS,
    PARTNER,
    QUEUE_IDENTIFIER,
    QUEUED,
    RETAINED,
    SUBSCRIPTION_IDENTIFIER,
    UNACKNOWLEDGED,
    UNACKNOWLEDGED_IDENTIFIERS,
    UNRELEASED,
    UNRELEASED_IDENTIFIER,
    USER,
    WILL_OF_CONNECTED,
    WILL_OF_GUEST,
    WILL_OVERDUE,
    WILL_WAITING,
    Delivery,
    Message,
    Session,
    expiring,
    flags,
    lasting,
)
from support.replicas import wait_for_backup
from support.wire import CONNACK, PUBCOMP, PUBREC, PUBREL, Raw, connect, packet, u16

RELEASES = sorted(path.name for path in FOLDER.iterdir())
SAMPLES = [(release, "single") for release in RELEASES]
SAMPLES += [(path.name, kind) for path in sorted(PAIRS.iterdir()) for kind in ("pair", "replica")]
NOT_AUTHORIZED = 0x87


class Successor(Node):
    """A node that takes its name from its data directory instead of from `--name`."""

    def command(self):
        command = super().command()
        at = command.index("--name")
        return command[:at] + command[at + 2 :]


def successor(sample, cluster, folder, *left_out, **options):
    """Starts a node on a copy of a release's data directory."""
    shutil.copytree(sample, folder / "data", ignore=shutil.ignore_patterns(*left_out))
    node = Successor(folder, sample.name, flags=flags(folder), **options)
    cluster.nodes.append(node)
    return node.start()


@pytest.fixture(scope="module", params=SAMPLES, ids="-".join)
def node(request, shared_cluster, tmp_path_factory):
    release, kind = request.param
    folder = tmp_path_factory.mktemp("released")
    if kind == "single":
        yield successor(FOLDER / release, shared_cluster, folder)
    elif kind == "pair":
        primary = successor(PAIRS / release / NAME, shared_cluster, folder / NAME)
        partner = successor(PAIRS / release / PARTNER, shared_cluster, folder, address="127.0.0.2", join=[primary])
        wait_for_backup(primary, partner)
        yield primary
    else:
        # The primary has lost its disk, so everything must come from the partner's replica.
        partner = successor(PAIRS / release / PARTNER, shared_cluster, folder / PARTNER, address="127.0.0.2")
        yield shared_cluster.node(NAME, [partner], flags(folder), "127.0.0.1")
    shared_cluster.stop()


def returning(node, client_id, **options):
    session = Session(node, client_id, **options)
    assert session.is_present, f"the session of {client_id} is gone"
    return session


def test_data_from_an_earlier_release_opens_without_a_corruption_report(node):
    assert "corrupt" not in node.log()


def test_the_node_takes_its_name_from_the_data_directory(node):
    assert node.ready["name"] == NAME


def test_queued_messages_arrive_complete_and_in_order(node):
    with returning(node, "queue") as session:
        deliveries = session.take(len(QUEUED))
        session.expect_ping()
    # None has been sent before.
    assert [delivery.message.topic for delivery in deliveries if delivery.dup] == []
    taken = [delivery.message for delivery in deliveries]
    assert expiring(taken) == expiring(QUEUED)
    assert [set(lasting(message).properties) for message in taken] == [
        {*lasting(message).properties, (SUBSCRIPTION_IDENTIFIER, QUEUE_IDENTIFIER)} for message in QUEUED
    ]
    assert [replace(message, properties=()) for message in taken] == [
        replace(message, properties=()) for message in QUEUED
    ]


def test_an_mqtt_3_client_gets_its_queued_messages(node):
    with returning(node, "old", version=4) as session:
        taken = session.take(len(QUEUED))
        session.expect_ping()
    assert [delivery.message for delivery in taken] == [
        Message(message.topic, message.payload, 1) for message in QUEUED
    ]


def test_unacknowledged_messages_are_retransmitted(node):
    with returning(node, "flight") as session:
        session.releases.assume_received(UNACKNOWLEDGED_IDENTIFIERS)
        deliveries = zip(UNACKNOWLEDGED, UNACKNOWLEDGED_IDENTIFIERS, strict=True)
        *again, received = [Delivery(message, identifier, dup=True) for message, identifier in deliveries]
        assert [session.receive() for _ in again] == again
        # The client has already received the last message, so only its PUBREL is repeated.
        session.expect(PUBREL, u16(received.identifier))
        session.expect_ping()


def test_a_received_qos_2_message_is_not_accepted_twice(node):
    with returning(node, "queue") as subscriber, returning(node, "publisher") as publisher:
        # Empty the queue first, unless an earlier test has done so.
        publisher.publish(Message("queue/end", b""))
        while (delivery := subscriber.receive()).message.topic != "queue/end":
            assert delivery.message.topic in [message.topic for message in QUEUED]
        publisher.send(UNRELEASED.packet(UNRELEASED_IDENTIFIER, dup=True))
        publisher.expect(PUBREC, u16(UNRELEASED_IDENTIFIER))
        publisher.send(packet(PUBREL, u16(UNRELEASED_IDENTIFIER)))
        publisher.expect(PUBCOMP, u16(UNRELEASED_IDENTIFIER))
        publisher.publish(Message(UNRELEASED.topic, b"next"))
        assert subscriber.take_one().payload == b"next"


def test_retained_messages_are_restored_except_a_cleared_one(node):
    with Session(node, unique("reader")) as session:
        session.subscribe("retained/#", 2)
        taken = {message.topic: message for message in (one.message for one in session.take(len(RETAINED)))}
        session.expect_ping()
    assert expiring(taken.values()) == expiring(RETAINED)
    assert {topic: lasting(message) for topic, message in taken.items()} == {
        message.topic: lasting(message) for message in RETAINED
    }


def test_pending_retained_messages_are_delivered_to_their_subscriber(node):
    with returning(node, "slow") as session:
        assert sorted(one.message.topic for one in session.take(len(OWED))) == [message.topic for message in OWED]
        session.expect_ping()


def test_a_shared_subscription_is_restored(node):
    with returning(node, "group") as session, Session(node, unique("publisher")) as publisher:
        assert session.take_one() == JOB
        publisher.publish(replace(JOB, payload=b"new"))
        assert session.take_one().payload == b"new"


def test_subscriptions_keep_their_options(node):
    with returning(node, "options") as session, Session(node, unique("publisher")) as publisher:
        session.publish(Message("own/1", b"its own"))
        publisher.publish(Message("own/1", b"another's"))
        assert session.take_one() == Message("own/1", b"another's", properties=((SUBSCRIPTION_IDENTIFIER, 5),))
        publisher.publish(Message("state/1", b"on", retain=True))
        assert session.take_one() == Message("state/1", b"on", retain=True)


def test_a_session_that_expires_in_a_hundred_years_is_restored(node):
    returning(node, "limited").vanish()


def test_a_restored_session_still_belongs_to_its_user(node):
    returning(node, "owned", user=USER).vanish()
    with Raw(node.mqtt) as stranger:
        stranger.send(connect("owned", flags=0))
        first, body = stranger.packet()
        assert (first, body[1]) == (CONNACK, NOT_AUTHORIZED)


@pytest.mark.parametrize("release", RELEASES)
def test_the_data_of_a_gracefully_stopped_node_is_read(release, cluster, tmp_path):
    # The node was stopped once before it was killed, and wrote only to its logs in between.
    node = successor(FOLDER / release, cluster, tmp_path, "*-wal", CHANGE_LOG)
    with returning(node, "queue") as session:
        taken = [delivery.message for delivery in session.take(len(EARLY))]
        session.expect_ping()
    assert [(message.topic, message.payload) for message in taken] == [
        (message.topic, message.payload) for message in EARLY
    ]


def test_format_2_is_migrated_and_survives_a_kill(cluster, tmp_path):
    sample, added = FOLDER / "0.2.0", Message("queue/added", b"after the migration")
    assert database_format(sample) == 2
    node = successor(sample, cluster, tmp_path)
    with Session(node, unique("publisher")) as publisher:
        publisher.publish(added)
    node.kill()
    with returning(node.start_anywhere(), "queue") as session:
        taken = [delivery.message.payload for delivery in session.take(len(QUEUED) + 1)]
    assert taken == [message.payload for message in [*QUEUED, added]]
    assert node.terminate() == 0
    assert database_format(tmp_path / "data") == FORMAT


def expect_queue(node):
    with returning(node, "queue") as session:
        taken = [delivery.message.payload for delivery in session.take(len(QUEUED))]
    assert taken == [message.payload for message in QUEUED]
    assert "corrupt" not in node.log()


@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.parametrize("free", [0, 40_000, 200_000])
@pytest.mark.matrix(every=4)
def test_a_migration_on_a_nearly_full_disk_loses_nothing(cluster, tmp_path, release, free):
    require(os.geteuid() == 0, "mounts need root")
    disk = SmallDisk(tmp_path / "disk")
    try:
        shutil.copytree(FOLDER / release, disk.data)
        (disk.path / "spare").write_bytes(bytes(free))
        disk.fill()
        (disk.path / "spare").unlink()
        node = Successor(tmp_path, release, flags=["--data", disk.data])
        cluster.nodes.append(node)
        node.start().kill()
        disk.free()
        expect_queue(node.start_anywhere())
        assert node.terminate() == 0
        assert database_format(disk.path / "data") == FORMAT
    finally:
        cluster.stop()
        disk.unmount()


@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.matrix(every=2)
def test_a_migration_survives_power_failures(cluster, tmp_path, release, seed):
    disk, generator = Disk(tmp_path / "power"), random.Random(seed)
    shutil.copytree(FOLDER / release, tmp_path / "sample/data")
    node = Successor(tmp_path, release, flags=["--data", disk.data], environment=disk.environment)
    cluster.nodes.append(node)
    disk.put(tmp_path / "sample")
    node.start().kill()
    writes = disk.control[WRITES]
    for cut in range(scaled(3, 20)):
        disk.put(tmp_path / "sample")
        disk.set(DIE_AT_CALL, generator.randint(1, writes))
        done = subprocess.run(node.command(), env=ENVIRONMENT | disk.environment, timeout=PATIENCE, capture_output=True)
        assert done.returncode == -signal.SIGKILL
        disk.cut(f"{seed} {cut}", generator.choice([0, 50, 100]))
        expect_queue(node.start_anywhere())
        node.kill()


def test_wills_are_published_when_they_are_due(node):
    with returning(node, "wills") as session:
        taken = [one.message for one in session.take(3, OVERDUE_DELAY + PATIENCE)]
        assert sorted(taken, key=lambda message: message.topic) == [
            WILL_OF_CONNECTED,
            Message(WILL_OF_GUEST.topic, WILL_OF_GUEST.payload),
            WILL_OVERDUE,
        ]
        session.expect_ping()
        # A clean start ends the previous session, which publishes its delayed will at once.
        Session(node, "waiting", clean=True).vanish()
        assert session.take_one() == WILL_WAITING
