"""`node import`, with databases that a real mosquitto has written.

To add a sample from another mosquitto version, run this in Tests/EndToEndTests:
`python -m from_mosquitto.test_mosquitto_import EXECUTABLE VERSION`.
"""

import json
import random
import re
import shutil
import struct
import subprocess
import sys
import tempfile
import time
from dataclasses import replace
from pathlib import Path
from unittest import mock

import pytest

from support import bridges, installation
from support.dunlin import BINARY, PATIENCE, Node, unique, until
from support.importing import (
    PROPERTIES,
    comparable,
    counts,
    drain,
    publish,
    report,
    retained,
    retained_topics,
    run,
    start_pair,
    succeed,
    wait_for_retained,
)
from support.mosquitto import wait_for_bridge
from support.mosquitto_sessions import SAMPLES, create_session, has_session, mosquitto, numbered, resume
from support.released_data import EXPIRY, PASSWORD, SUBSCRIPTION_IDENTIFIER, USER, Message, Session
from support.replicas import wait_for_backup
from support.tiers import full_only
from support.wire import CONNACK, PUBACK, PUBCOMP, PUBREC, PUBREL, Raw, connect, packet, text, u16

# 63 years, so that nothing in a sample expires.
DECADES = 2_000_000_000
NO_LOCAL, RETAIN_AS_PUBLISHED = 0x04, 0x08
HEADER_BYTES = 23
MESSAGE_CHUNK, CLIENT_CHUNK = 2, 6


@pytest.fixture(scope="module")
def pair(shared_cluster, tmp_path_factory):
    return start_pair(shared_cluster, tmp_path_factory.mktemp("pair"))


@pytest.fixture
def name():
    """A client ID and topic prefix that no other test uses."""
    return unique("imported")


def small_database(directory, name):
    """One retained message, and one session with three queued messages."""
    with mosquitto(directory) as broker:
        create_session(broker, name, f"{name}/queue")
        publish(broker, Message(f"{name}/state", b"old", 1, True), *numbered(f"{name}/queue", 3))
    return broker.database


SMALL_COUNTS = {"retained": 1, "sessions": 1, "subscriptions": 1, "messages": 3}


def password_flags(directory, *users):
    for user in users:
        command = [BINARY, "passwd", directory / "passwords", user, "--iterations", "4096"]
        subprocess.run(command, check=True, input=f"{PASSWORD}\n", text=True, timeout=PATIENCE, capture_output=True)
    return ["--password-file", str(directory / "passwords")]


def test_a_pair_replaces_mosquitto_and_survives_the_loss_of_the_importing_node(cluster, tmp_path):
    values = [Message(f"plant/{number:04}", b"%d" % number, number % 3, True) for number in range(3000)]
    queues = {qos: numbered(f"orders/{qos}", 1200, qos) for qos in (1, 2)}
    with mosquitto(tmp_path) as broker:
        create_session(broker, "qos1", "orders/1", 1, version=4)
        create_session(broker, "qos2", "orders/2", 2)
        publish(broker, *sorted(values, key=lambda message: message.qos), *queues[1], *queues[2])

    converted = installation.succeed(BINARY, "config", "--from", tmp_path / f"{broker.name}.conf")
    # The first node takes over mosquitto's address. The second runs as if on another host.
    for node_name, address in [("first", broker.mqtt[0]), ("second", "127.0.0.92")]:
        settings = re.sub(r"(?m)^gossip-port: off.*\n", "", converted).replace(broker.mqtt[0], address)
        path = tmp_path / f"{node_name}.yaml"
        path.write_text(settings.replace(f"{tmp_path}/dunlin", f"{tmp_path}/{node_name}"))
        node = Node(tmp_path, node_name, address, join=cluster.nodes, flags=["--config", str(path)])
        del node.ports["mqtt"], node.ports["ws"]
        cluster.nodes.append(node)
        node.start().ports["mqtt"] = broker.mqtt[1]
    first, second = cluster.nodes
    wait_for_backup(first, second)

    result = report(first, "import", broker.database)
    first.kill()

    assert counts(result) == {"retained": 3000, "sessions": 2, "subscriptions": 2, "messages": 2400}
    assert resume(second, "qos1", version=4) == queues[1]
    assert resume(second, "qos2") == queues[2]
    assert len(retained_topics(second)) == 3000
    assert retained(second, "plant/#", 3000) == values


class Scenario:
    """One of everything that mosquitto saves. The samples contain this, so rewrite them after changing it."""

    COUNTS = {"retained": 3, "sessions": 5, "subscriptions": 5, "messages": 13}
    IDENTIFIER = 268_435_455
    UNRELEASED_PACKET = 77

    def __init__(self, prefix):
        self.prefix = prefix
        self.retained = [
            Message(f"{prefix}/retained/binary", bytes(range(256)), 0, True),
            Message(f"{prefix}/retained/expiring", b"21.5", 1, True, ((EXPIRY, DECADES),)),
            Message(f"{prefix}/retained/größe", b"text", 2, True, PROPERTIES),
        ]
        self.queued = [
            Message(f"{prefix}/queue/properties", b"text", 2, False, PROPERTIES),
            Message(f"{prefix}/queue/binary", b"\x00\xff\xfe", 1),
            Message(f"{prefix}/queue/empty", b"", 1),
            Message(f"{prefix}/queue/expiring", b"soon", 1, False, ((EXPIRY, DECADES),)),
        ]
        self.in_flight = [
            Message(f"{prefix}/flight", b"awaits PUBCOMP", 2),
            Message(f"{prefix}/flight", b"awaits PUBACK", 1),
            Message(f"{prefix}/flight", b"awaits PUBREC", 2),
        ]
        self.unreleased = Message(f"{prefix}/queue/unreleased", b"awaits PUBREL", 2)

    def write(self, broker):
        """Returns the packet identifiers of the messages in flight."""
        prefix = self.prefix
        create_session(broker, f"{prefix}-mqtt3", f"{prefix}/queue/+", 1, version=4)
        create_session(broker, f"{prefix}-options", f"{prefix}/own", 1 | NO_LOCAL)
        create_session(broker, f"{prefix}-options", f"{prefix}/state", 1 | RETAIN_AS_PUBLISHED, 5)
        with Session(broker, f"{prefix}-flight") as receiver, Session(broker, f"{prefix}-sender") as sender:
            receiver.subscribe(f"{prefix}/flight", 2)
            # The only session with a user is the last, or mosquitto would copy part of its heap into the sample.
            create_session(
                broker, f"{prefix}-queue", f"{prefix}/queue/#", 2, self.IDENTIFIER, expiry=DECADES, user=USER
            )
            for message in [*self.retained, *self.queued, *self.in_flight]:
                sender.publish(message)
            identifiers = [receiver.receive().identifier for _ in self.in_flight]
            receiver.send(packet(PUBREC, u16(identifiers[0])))
            receiver.expect(PUBREL, u16(identifiers[0]))
            receiver.leave()
            sender.send(self.unreleased.packet(self.UNRELEASED_PACKET))
            sender.expect(PUBREC, u16(self.UNRELEASED_PACKET))
            sender.leave()
        return identifiers

    def verify(self, node, identifiers=(1, 2, 3)):
        wait_for_retained([node], f"{self.prefix}/#", 3)
        values = retained(node, f"{self.prefix}/#", 3)
        assert list(map(comparable, values)) == list(map(comparable, self.retained))
        assert DECADES / 2 < dict(values[1].properties)[EXPIRY] < DECADES * 2
        self._verify_unreleased(node)
        self._verify_queues(node)
        self._verify_in_flight(node, identifiers)
        self._verify_options(node)

    def _verify_unreleased(self, node):
        """The publisher repeats its PUBLISH, as if it had missed PUBREC. That must not duplicate the message."""
        with Session(node, f"{self.prefix}-sender") as sender:
            assert sender.is_present
            sender.send(self.unreleased.packet(self.UNRELEASED_PACKET, dup=True))
            sender.expect(PUBREC, u16(self.UNRELEASED_PACKET))
            sender.send(packet(PUBREL, u16(self.UNRELEASED_PACKET)))
            assert sender.packet() in [(PUBCOMP, u16(self.UNRELEASED_PACKET) + rest) for rest in (b"", b"\x00")]

    def _verify_queues(self, node):
        expected = [*self.queued, self.unreleased]
        identifier = (SUBSCRIPTION_IDENTIFIER, self.IDENTIFIER)
        messages = resume(node, f"{self.prefix}-queue", user=USER)
        assert list(map(comparable, messages)) == [
            comparable(replace(message, properties=(*message.properties, identifier))) for message in expected
        ]
        assert DECADES / 2 < dict(messages[3].properties)[EXPIRY] < DECADES * 2
        assert resume(node, f"{self.prefix}-mqtt3", version=4) == [
            Message(message.topic, message.payload, 1) for message in expected
        ]

    def _verify_in_flight(self, node, identifiers):
        with Session(node, f"{self.prefix}-flight") as receiver:
            assert receiver.is_present
            # The check for unsolicited PUBREL packets does not know the deliveries in a sample.
            receiver.releases = None
            # MQTT does not order PUBREL packets relative to PUBLISH packets.
            packets = [receiver.packet() for _ in identifiers]
            assert [body[:2] for first, body in packets if first == PUBREL] == [u16(identifiers[0])]
            assert [packet(first, body) for first, body in packets if first != PUBREL] == [
                self.in_flight[index].packet(identifiers[index], dup=True) for index in (1, 2)
            ]
            for kind, identifier in zip((PUBCOMP, PUBACK, PUBREC), identifiers, strict=True):
                receiver.send(packet(kind, u16(identifier)))
            receiver.expect(PUBREL, u16(identifiers[2]))
            receiver.send(packet(PUBCOMP, u16(identifiers[2])))
            assert drain(receiver) == []

    def _verify_options(self, node):
        own, state = Message(f"{self.prefix}/own", b"another client's"), Message(f"{self.prefix}/state", b"on", 2, True)
        with Session(node, f"{self.prefix}-options") as session:
            assert session.is_present
            session.publish(replace(own, payload=b"not echoed"))
            session.leave()
        publish(node, own, state)
        assert resume(node, f"{self.prefix}-options") == [
            own,
            replace(state, qos=1, properties=((SUBSCRIPTION_IDENTIFIER, 5),)),
        ]


def write_sample(executable, version):
    with tempfile.TemporaryDirectory() as directory, mock.patch.object(bridges, "MOSQUITTO", executable):
        with mosquitto(Path(directory)) as broker:
            assert Scenario(version).write(broker) == [1, 2, 3]
        shutil.copyfile(broker.database, SAMPLES / f"{version}.db")


@pytest.mark.parametrize("target", [full_only(0), 1], ids=["importing node", "other node"])
def test_properties_options_and_messages_in_flight_are_preserved(pair, tmp_path, name, target):
    scenario = Scenario(name)
    with mosquitto(tmp_path) as broker:
        identifiers = scenario.write(broker)
    result = report(pair[0], "import", broker.database)
    assert (counts(result), result["notes"]) == (Scenario.COUNTS, [])
    scenario.verify(pair[target], identifiers)


@pytest.mark.full
@pytest.mark.parametrize("survivor", ["restarted", "replica"])
def test_an_import_is_durable_when_the_command_exits(cluster, tmp_path, survivor):
    first, second = start_pair(cluster, tmp_path)
    succeed(first, "import", SAMPLES / "2.1.2.db")
    first.kill()
    if survivor == "restarted":
        second.kill()
        first.start_anywhere()
    Scenario("2.1.2").verify(first if survivor == "restarted" else second)


@pytest.mark.parametrize("version", sorted(path.stem for path in SAMPLES.glob("*.db")))
def test_databases_of_other_mosquitto_versions_are_imported(pair, version):
    result = report(pair[0], "import", SAMPLES / f"{version}.db")
    assert (counts(result), result["notes"]) == (Scenario.COUNTS, [])
    Scenario(version).verify(pair[0])


def aged(database, seconds):
    """The database as if mosquitto had saved it `seconds` earlier."""
    data, offset = bytearray(database), HEADER_BYTES
    while offset < len(data):
        kind, length = struct.unpack_from(">II", data, offset)
        field = offset + {MESSAGE_CHUNK: 16, CLIENT_CHUNK: 8}.get(kind, 0)
        if field > offset and (expires := struct.unpack_from("=q", data, field)[0]):
            struct.pack_into("=q", data, field, expires - seconds)
        offset += 8 + length
    return bytes(data)


def test_expiry_intervals_count_the_time_since_mosquitto_stopped(pair, tmp_path, name):
    hour, began = 3600, time.time()
    with mosquitto(tmp_path) as broker:
        create_session(broker, f"{name}-expired", f"{name}/#", expiry=hour)
        create_session(broker, name, f"{name}/#", expiry=5 * hour)
        publish(broker, *(Message(f"{name}/{n}", b"x", 1, True, ((EXPIRY, n * hour),)) for n in (1, 5)))
    result = report(pair[0], "import", "-", stdin=aged(broker.database.read_bytes(), 2 * hour))
    assert counts(result) == {"retained": 1, "sessions": 1, "subscriptions": 1, "messages": 1}
    assert result["notes"] == [
        "Skipped 2 expired or $SYS messages.",
        "Skipped 1 expired session.",
        "Skipped 2 messages of expired sessions.",
    ]
    assert not has_session(pair[0], f"{name}-expired")
    for (message,) in (retained(pair[0], f"{name}/#", 1), resume(pair[0], name)):
        assert message.topic == f"{name}/5"
        assert 3 * hour - (time.time() - began) - 3 <= dict(message.properties)[EXPIRY] <= 3 * hour + 1


@pytest.mark.full
def test_an_imported_session_expires_when_its_remaining_time_is_over(cluster, tmp_path, name):
    node = cluster.node()
    with mosquitto(tmp_path) as broker:
        create_session(broker, name, name, expiry=86_400)
    assert report(node, "import", "-", stdin=aged(broker.database.read_bytes(), 86_400 - 15))["sessions"] == 1
    until(lambda: report(node, "import", broker.database, "--dry-run")["sessions"] == 1, "the session has expired")
    assert not has_session(node, name)


@pytest.mark.parametrize("holder", [full_only(0), 1], ids=["importing node", "other node"])
def test_existing_values_and_sessions_are_not_replaced(pair, tmp_path, name, holder):
    value, queued = Message(f"{name}/state", b"new", 1, True), Message(f"{name}/new", b"new")
    create_session(pair[holder], name, queued.topic)
    publish(pair[holder], value, queued)
    wait_for_retained(pair, value.topic, 1)
    result = report(pair[0], "import", small_database(tmp_path, name))
    assert counts(result) == {"existing_retained": 1, "existing_sessions": 1}
    assert [retained(node, value.topic, 1) for node in pair] == [[value], [value]]
    publish(pair[0], Message(f"{name}/queue", b"matches only the subscription in the file"))
    assert resume(pair[0], name) == [queued]


def test_a_repeated_import_changes_nothing(pair, tmp_path, name):
    database = small_database(tmp_path, name)
    assert counts(report(pair[0], "import", database)) == SMALL_COUNTS
    wait_for_retained(pair, f"{name}/#", 1)
    before = succeed(pair[0], "retained", "export", f"{name}/#")
    for expected in (numbered(f"{name}/queue", 3), []):
        for node in pair:
            assert counts(report(node, "import", database)) == {"existing_retained": 1, "existing_sessions": 1}
        assert resume(pair[1], name) == expected
    assert succeed(pair[0], "retained", "export", f"{name}/#") == before


def test_a_dry_run_prints_the_counts_and_changes_nothing(pair, tmp_path, name):
    database = small_database(tmp_path, name)
    result = report(pair[0], "import", database, "--dry-run")
    assert (counts(result), result["dry_run"]) == (SMALL_COUNTS, True)
    output = succeed(pair[0], "import", database, "--dry-run")
    assert re.search(r"queued messages +3 ", output) and "Nothing was changed" in output
    assert retained_topics(pair[0], f"{name}/#") == []
    assert not has_session(pair[0], name)


def test_imported_subscriptions_receive_messages_from_the_other_node(pair, tmp_path, name):
    database = small_database(tmp_path, name).read_bytes()
    assert counts(report(pair[0], "import", "-", stdin=database)) == SMALL_COUNTS
    later = Message(f"{name}/queue", b"published as soon as the command exits")
    publish(pair[1], later)
    assert resume(pair[0], name) == [*numbered(f"{name}/queue", 3), later]


def test_a_session_larger_than_one_upload_part_is_imported(pair, tmp_path, name, seed):
    generator = random.Random(seed)
    messages = [Message(name, generator.randbytes(size)) for size in [800_000, *[30_000] * 25]]
    with mosquitto(tmp_path) as broker:
        create_session(broker, name, name)
        publish(broker, *messages)
    assert report(pair[0], "import", broker.database)["messages"] == len(messages)
    assert resume(pair[1], name) == messages


@pytest.mark.full
def test_a_session_over_the_queue_limit_is_refused_until_the_limit_is_raised(cluster, tmp_path):
    with mosquitto(tmp_path) as broker:
        create_session(broker, "large", "orders/#")
        create_session(broker, "small", "orders/few")
        publish(broker, *numbered("orders/many", 100), *numbered("orders/few", 1))
    node = cluster.node(flags=["--data", str(tmp_path / "data"), "--max-inflight", "20", "--max-queued-messages", "80"])
    status, output, errors = run(node, "import", broker.database, "--json")
    assert status == 1 and re.search(r"the session of .?large.?: it exceeds max-queued-messages", errors)
    assert counts(json.loads(output)) == {"sessions": 1, "subscriptions": 1, "messages": 1, "refused": 1}

    node.kill()
    # As in mosquitto, one window of messages does not count.
    node.flags[-1] = "81"
    result = report(node.start_anywhere(), "import", broker.database)
    assert counts(result) == {"sessions": 1, "subscriptions": 1, "messages": 101, "existing_sessions": 1}
    node.kill()
    node.flags[-1] = "1000"
    node.start_anywhere()
    assert resume(node, "large") == numbered("orders/many", 100) + numbered("orders/few", 1)
    assert resume(node, "small") == numbered("orders/few", 1)


def test_users_of_a_password_file_resume_their_sessions(cluster, tmp_path):
    passwords = tmp_path / "passwords"
    passwords.touch(0o600)
    for user in ("alice", "bob"):
        installation.succeed("mosquitto_passwd", "-b", passwords, user, PASSWORD)
    with mosquitto(tmp_path, [f"password_file {passwords}"]) as broker:
        for user in ("alice", "bob"):
            create_session(broker, f"of-{user}", "orders", user=user)
        publish(broker, *numbered("orders", 3))
    node = cluster.node(flags=["--password-file", str(passwords)])
    assert report(node, "import", broker.database)["sessions"] == 2
    # Another user is either refused or starts a new session.
    with Raw(node.mqtt) as other:
        other.send(connect("of-bob", flags=0xC0, rest=text("alice") + text(PASSWORD)))
        first, body = other.packet()
        assert (first, body[0]) == (CONNACK, 0)
    assert resume(node, "of-alice", user="alice") == numbered("orders", 3)


def test_anonymous_sessions_saved_after_one_with_a_user_stay_anonymous(pair, tmp_path, name):
    """mosquitto 1.6.15 and 2.0.11 give such sessions the previous user name, in every other one followed by garbage."""
    clients = {f"{name}-{number}": user for number, user in enumerate([USER, None, None, None, "bob", None])}
    with mosquitto(tmp_path) as broker:
        for client_id, user in clients.items():
            create_session(broker, client_id, name, user=user)
        publish(broker, *numbered(name, 2))
    assert report(pair[0], "import", broker.database)["sessions"] == len(clients)
    for client_id, user in clients.items():
        assert resume(pair[0], client_id, user=user) == numbered(name, 2)


@pytest.mark.parametrize(("pattern", "user"), [full_only(USER, USER), ("device-%c", "device-1.6.8-queue")])
def test_a_file_without_user_names_requires_session_user(cluster, tmp_path, pattern, user):
    node = cluster.node(flags=password_flags(tmp_path, user))
    status, _, errors = run(node, "import", SAMPLES / "1.6.8.db")
    assert status == 1 and "--session-user" in errors
    assert counts(report(node, "import", SAMPLES / "1.6.8.db", "--session-user", pattern)) == Scenario.COUNTS
    assert len(resume(node, "1.6.8-queue", user=user)) == 5


@pytest.mark.full
@pytest.mark.parametrize("version", ["1.6.15", "2.1.2"])
def test_session_user_does_not_override_the_users_in_a_file(cluster, tmp_path, version):
    node = cluster.node(flags=password_flags(tmp_path, USER, "bob"))
    succeed(node, "import", SAMPLES / f"{version}.db", "--session-user", "bob")
    assert len(resume(node, f"{version}-queue", user=USER)) == 5
    assert len(resume(node, f"{version}-mqtt3", user="bob", version=4)) == 5


@pytest.mark.parametrize("has_older_session", [False, full_only(True)])
def test_import_reports_a_mosquitto_bridge_backlog_that_is_not_assigned_to_a_bridge(
    pair, cluster, tmp_path, name, has_older_session
):
    """mosquitto 2.0.11 saves a bridge with the listener port of the session before it, if that has one."""
    remote = cluster.node()
    bridge = ["connection uplink", f"address {remote.host}", "remote_clientid edge", "notifications false"]
    with mosquitto(tmp_path) as broker:
        create_session(broker, name, f"{name}/unused", expiry=DECADES if has_older_session else 0)
        broker.terminate()
        # With per_listener_settings, restored sessions keep their listener.
        lines = ["per_listener_settings true", "user root", "persistence true", f"persistence_location {tmp_path}/"]
        lines += [f"listener {broker.mqtt[1]} {broker.mqtt[0]}", "allow_anonymous true", *bridge, "topic # both 1", ""]
        (tmp_path / f"{broker.name}.conf").write_text("\n".join(lines))
        wait_for_bridge(broker.start(), remote)
        remote.pause()
        publish(broker, *numbered(name, 3))
    status, output, errors = run(pair[0], "import", broker.database, "--json")
    assert status == 1 and "--bridge ID=NAME" in errors
    result = json.loads(output)
    assert counts(result) == ({"sessions": 1, "subscriptions": 1} if has_older_session else {})
    (note,) = result["notes"]
    assert re.search(r"local\.edge.*mosquitto bridge.*\d+ queued messages", note)
    assert not has_session(pair[0], "local.edge")


@pytest.mark.full
def test_a_shared_subscription_is_not_saved_but_its_queued_messages_are(pair, tmp_path, name):
    with mosquitto(tmp_path) as broker:
        create_session(broker, name, f"$share/workers/{name}/jobs")
        publish(broker, *numbered(f"{name}/jobs", 3))
    assert counts(report(pair[0], "import", broker.database)) == {"sessions": 1, "messages": 3}
    assert resume(pair[0], name) == numbered(f"{name}/jobs", 3)


def with_format(data, number):
    return data[: HEADER_BYTES - 4] + struct.pack(">I", number) + data[HEADER_BYTES:]


BAD_FILES = {
    "empty": (lambda data: b"", "it is empty"),
    "text": (lambda data: b"listener 1883\n", "it is not a mosquitto.db"),
    "SQLite": (lambda data: b"SQLite format 3\x00" + bytes(100), "SQLite database"),
    "old format": (lambda data: with_format(data, 2), "format 2"),
    "future format": (lambda data: with_format(data, 7), "format 7"),
    "truncated header": (lambda data: data[:20], "ends within its header"),
    "header only": (lambda data: data[:HEADER_BYTES], "at byte 23: the file ends"),
    "truncated chunk": (lambda data: data[:-1], r"at byte \d+: the file ends within a chunk"),
    "trailing zeros": (lambda data: data + bytes(512), r"at byte \d+: chunk type 0 is unknown"),
    "wildcard in a topic": (lambda data: data.replace(b"/state", b"/stat#"), "a message is invalid"),
    "topic not UTF-8": (lambda data: data.replace(b"/state", b"/stat\xff"), "a message is invalid"),
}


@pytest.fixture(scope="module")
def never_imported(tmp_path_factory):
    name = unique("refused")
    return name, small_database(tmp_path_factory.mktemp("refused"), name).read_bytes()


@pytest.mark.parametrize("case", BAD_FILES)
@pytest.mark.matrix(every=4)
def test_a_bad_file_is_refused_with_the_cause_and_changes_nothing(pair, tmp_path, never_imported, case):
    (name, data), (corrupt, cause) = never_imported, BAD_FILES[case]
    (tmp_path / "bad.db").write_bytes(corrupt(data))
    status, output, errors = run(pair[0], "import", tmp_path / "bad.db")
    assert (status, output) == (1, "")
    assert re.search(rf"bad\.db: .*{cause}.*; nothing was changed", errors), errors
    assert retained_topics(pair[0], f"{name}/#") == []
    assert not has_session(pair[0], name)


@pytest.mark.full
def test_a_missing_file_is_named(pair, tmp_path):
    status, _, errors = run(pair[0], "import", tmp_path / "missing.db")
    assert status == 1 and "missing.db" in errors and "no such file" in errors.lower()


if __name__ == "__main__":
    write_sample(*sys.argv[1:])
