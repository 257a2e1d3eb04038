"""Writes a release's data directory, for later releases to open. Run it once for each release.
The output goes to `samples/released/` under the release's number, and a pair's goes to `samples/released_pairs/`.

The sample has every kind of data that a node stores. The node is killed at the end, so that some data is in the
database and some in its log. A test may read the sample seconds or years later. Nothing in it therefore expires for
126 years, and the wills that are due soon do not depend on the date: the delay of a client that was still connected
counts from the next start, and a will that became due while no node was running is published at that start.
"""

import shutil
import sqlite3
import subprocess
import sys
import tempfile
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

from support.dunlin import BINARY, PATIENCE, Node
from support.replicas import wait_for_backup, wait_for_replica_writes
from support.wire import (
    DISCONNECT,
    PUBACK,
    PUBCOMP,
    PUBLISH,
    PUBREC,
    PUBREL,
    SUBACK,
    Raw,
    binary,
    packet,
    properties,
    publish,
    subscribe,
    text,
    u16,
    u32,
    varint,
)

FOLDER = Path(__file__).resolve().parents[1] / "samples/released"
PAIRS: Path = FOLDER.with_name("released_pairs")

# Expiry intervals in seconds: never, and 126 years.
FOREVER = 0xFFFF_FFFF
LONG = 4_000_000_000

PAYLOAD_FORMAT, EXPIRY, CONTENT_TYPE, RESPONSE_TOPIC, CORRELATION = 0x01, 0x02, 0x03, 0x08, 0x09
SUBSCRIPTION_IDENTIFIER, SESSION_EXPIRY, WILL_DELAY, RECEIVE_MAXIMUM, USER_PROPERTY = 0x0B, 0x11, 0x18, 0x21, 0x26

# The DISCONNECT reason code that makes the server publish the will anyway.
WITH_WILL = 0x04

Value = int | str | bytes | tuple[str, str]


def encode(content: tuple[tuple[int, Value], ...]) -> bytes:
    """Encodes MQTT 5 properties, given as pairs of identifier and value."""
    return b"".join(bytes([identifier]) + _encode(identifier, value) for identifier, value in content)


def _encode(identifier: int, value: Value) -> bytes:
    if isinstance(value, tuple):
        return text(value[0]) + text(value[1])
    if isinstance(value, str):
        return text(value)
    if isinstance(value, bytes):
        return binary(value)
    forms = {PAYLOAD_FORMAT: lambda number: bytes([number]), SUBSCRIPTION_IDENTIFIER: varint, RECEIVE_MAXIMUM: u16}
    return forms.get(identifier, u32)(value)


class Reader:
    """Reads the fields of a packet in order."""

    def __init__(self, data: bytes) -> None:
        self.rest = data

    def take(self, count: int) -> bytes:
        taken, self.rest = self.rest[:count], self.rest[count:]
        return taken

    def number(self, size: int) -> int:
        return int.from_bytes(self.take(size), "big")

    def varint(self) -> int:
        value = shift = 0
        while True:
            byte = self.number(1)
            value |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return value

    def text(self) -> str:
        return self.take(self.number(2)).decode()

    def properties(self) -> tuple[tuple[int, Value], ...]:
        inner = Reader(self.take(self.varint()))
        found = []
        while inner.rest:
            identifier = inner.number(1)
            found.append((identifier, inner._value(identifier)))
        return tuple(found)

    def _value(self, identifier: int) -> Value:
        if identifier == USER_PROPERTY:
            return self.text(), self.text()
        if identifier in (CONTENT_TYPE, RESPONSE_TOPIC):
            return self.text()
        if identifier == CORRELATION:
            return self.take(self.number(2))
        if identifier == SUBSCRIPTION_IDENTIFIER:
            return self.varint()
        return self.number({PAYLOAD_FORMAT: 1, EXPIRY: 4}[identifier])


@dataclass(frozen=True)
class Message:
    topic: str
    payload: bytes
    qos: int = 1
    retain: bool = False
    properties: tuple[tuple[int, Value], ...] = ()

    def packet(self, identifier: int = 1, dup: bool = False, version: int = 5) -> bytes:
        content = encode(self.properties)
        return publish(self.topic, self.payload, self.qos, identifier, content, self.retain, dup, version)


# Offline sessions queue these messages in this order. The node is stopped once, after the early ones.
EARLY = [
    Message("queue/user", b"at least once", 1, False, ((USER_PROPERTY, ("unit", "C")), (USER_PROPERTY, ("unit", "K")))),
    Message(
        "queue/request",
        b"exactly once",
        2,
        False,
        ((PAYLOAD_FORMAT, 1), (CONTENT_TYPE, "text/plain"), (RESPONSE_TOPIC, "reply"), (CORRELATION, b"\x00\xff")),
    ),
    Message("queue/expiring", b"until then", 1, False, ((EXPIRY, LONG),)),
]
LATE = [Message("queue/empty", b"", 2), Message("queue/binary", bytes(range(256)), 1)]
# A QoS 2 message that the node has received, but its publisher has not released.
UNRELEASED = Message("queue/unreleased", b"sent once, and perhaps once more", 2)
UNRELEASED_IDENTIFIER = 77
QUEUED = [*EARLY, *LATE, UNRELEASED]
QUEUE_IDENTIFIER = 268_435_455

# These were sent to their receiver, which sent PUBREC for the last one and acknowledged neither of the others.
UNACKNOWLEDGED = [Message("flight/1", b"one", 1), Message("flight/2", b"two", 2), Message("flight/3", b"three", 2)]
UNACKNOWLEDGED_IDENTIFIERS = [1, 2, 3]

JOB = Message("jobs/1", b"for one of a group", 1)

RETAINED = [
    Message("retained/plain", b"21.5", 0, True),
    Message("retained/expiring", b"\x00\x01\x02", 1, True, ((EXPIRY, LONG),)),
    Message("retained/rich", b"{}", 2, True, ((CONTENT_TYPE, "application/json"), (USER_PROPERTY, ("site", "north")))),
]
CLEARED = Message("retained/cleared", b"x", 1, True)

# Retained messages, of which a new subscriber has received only one.
OWED = [Message(f"owed/{number}", b"%d" % number, 1, True) for number in range(3)]

WILL_PROPERTIES = ((USER_PROPERTY, ("why", "lost")),)
# The will of a client that was still connected at the kill. It has a delay of one second.
WILL_OF_CONNECTED = Message("wills/connected", b"gone", 1, False, WILL_PROPERTIES)
# The will of a client that was still connected at the kill and has no persistent session.
WILL_OF_GUEST = Message("wills/guest", b"gone", 2, True)
# This will became due while no node was running.
WILL_OVERDUE = Message("wills/overdue", b"gone", 1)
OVERDUE_DELAY = 10
# This will is delayed until the session ends.
WILL_WAITING = Message("wills/waiting", b"gone", 1, False, WILL_PROPERTIES)

NAME = "kiln-7"
PARTNER: str = "kiln-8"
USER, PASSWORD = "alice", "of no use elsewhere"


def flags(folder: Path) -> list[str]:
    """The flags of a node with its data in this folder, and a password file that has `USER`."""
    passwords = folder / "passwords"
    command = [BINARY, "passwd", str(passwords), USER, "--iterations", "4096"]
    subprocess.run(command, check=True, input=f"{PASSWORD}\n", text=True, timeout=PATIENCE)
    return ["--data", str(folder / "data"), "--password-file", str(passwords), "--anonymous", "everyone"]


@dataclass(frozen=True)
class Delivery:
    """A message as a client receives it."""

    message: Message
    identifier: int
    # The DUP flag.
    dup: bool


class Session(Raw):
    """A client with a persistent session, controlled packet by packet."""

    def __init__(
        self,
        node: Node,
        client_id: str,
        clean: bool = False,
        expiry: int = FOREVER,
        version: int = 5,
        will: Message | None = None,
        will_delay: int = 0,
        receive_maximum: int = 100,
        user: str | None = None,
        keep_alive: int = 0,
    ) -> None:
        self._early: list[tuple[int, bytes]] = []
        super().__init__(node.mqtt)
        flags = 0x02 if clean else 0
        rest = b""
        if will:
            flags |= 0x04 | will.qos << 3 | will.retain << 5
            content = encode((*will.properties, (WILL_DELAY, will_delay)))
            rest = properties(content) + text(will.topic) + binary(will.payload)
        if user:
            flags |= 0xC0
            rest += text(user) + text(PASSWORD)
        content = encode(((SESSION_EXPIRY, expiry), (RECEIVE_MAXIMUM, receive_maximum)))
        present, _ = self.connect(
            client_id, version=version, flags=flags, keep_alive=keep_alive, props=content, rest=rest
        )
        self.is_present = bool(present)
        self.version = version

    def subscribe(self, topic_filter: str, options: int, identifier: int = 0) -> None:
        content = encode(((SUBSCRIPTION_IDENTIFIER, identifier),)) if identifier else b""
        self.send(subscribe(topic_filter, options=options, props=content, version=self.version))
        # A broker may send matching messages before SUBACK. (MQTT 5, section 3.8.4)
        first, body = super().packet()
        while first is not None and first & 0xF0 == PUBLISH:
            self._early.append((first, body))
            first, body = super().packet()
        assert (first, body[:2]) == (SUBACK, u16(1)), f"{first} {body.hex()}"

    def packet(self, seconds: float = PATIENCE) -> tuple[int | None, bytes]:
        return self._early.pop(0) if self._early else super().packet(seconds)

    def expect(self, kind: int, beginning: bytes) -> None:
        first, body = self.packet()
        assert (first, body[: len(beginning)]) == (kind, beginning), f"{first} {body.hex()}"

    def publish(self, *messages: Message) -> None:
        """Completes the exchange for each message. The messages are sent together, so that they are stored together."""
        numbered = [(message, u16(number)) for number, message in enumerate(messages, 1)]
        self.send(b"".join(message.packet(number) for number, message in enumerate(messages, 1)))
        for message, identifier in numbered:
            if message.qos:
                self.expect(PUBREC if message.qos == 2 else PUBACK, identifier)
        unreleased = [identifier for message, identifier in numbered if message.qos == 2]
        self.send(b"".join(packet(PUBREL, identifier) for identifier in unreleased))
        for identifier in unreleased:
            self.expect(PUBCOMP, identifier)

    def receive(self) -> Delivery:
        """The next message. It is not acknowledged."""
        first, body = self.packet()
        # `packet` accepts a PUBREL only for a message that this session has received.
        while first == PUBREL:
            self.send(packet(PUBCOMP, body[:2]))
            first, body = self.packet()
        assert first is not None and first & 0xF0 == PUBLISH, f"{first} {body.hex()}"
        return self._delivery(first, body)

    def take(self, count: int = 1, seconds: float = PATIENCE) -> list[Delivery]:
        """Receives and acknowledges the next messages, and completes their QoS 2 exchanges."""
        taken: list[Delivery] = []
        unreleased: set[bytes] = set()
        while len(taken) < count or unreleased:
            first, body = self.packet(seconds)
            if first == PUBREL:
                self.send(packet(PUBCOMP, body[:2]))
                unreleased.discard(body[:2])
                continue
            assert first is not None and first & 0xF0 == PUBLISH, f"{first} {body.hex()}"
            taken.append(self._delivery(first, body))
            if taken[-1].message.qos:
                self.send(packet(PUBREC if taken[-1].message.qos == 2 else PUBACK, u16(taken[-1].identifier)))
            if taken[-1].message.qos == 2:
                unreleased.add(u16(taken[-1].identifier))
        return taken

    def take_one(self, seconds: float = PATIENCE) -> Message:
        return self.take(1, seconds)[0].message

    def _delivery(self, first: int, body: bytes) -> Delivery:
        reader, qos = Reader(body), first >> 1 & 3
        topic = reader.text()
        identifier = reader.number(2) if qos else 0
        content = reader.properties() if self.version == 5 else ()
        return Delivery(Message(topic, reader.rest, qos, bool(first & 1), content), identifier, bool(first & 8))

    def leave(self, reason: int = 0) -> None:
        """Sends DISCONNECT, and waits until the node closes the connection."""
        self.send(packet(DISCONNECT, bytes([reason]) if reason else b""))
        self.expect_end()

    def vanish(self) -> None:
        """Closes the connection without DISCONNECT."""
        self.socket.close()


def write_early(node: Node) -> None:
    """Stores offline sessions, their first queued messages and the retained messages."""
    for client_id, topic_filter, options, identifier in [
        ("queue", "queue/#", 2, QUEUE_IDENTIFIER),
        ("flight", "flight/#", 2, 0),
        ("group", "$share/workers/jobs/#", 1, 0),
        ("wills", "wills/#", 1, 0),
        # No Local; Retain As Published.
        ("options", "own/#", 0x04 | 1, 5),
        ("options", "state/#", 0x08 | 1, 0),
    ]:
        with Session(node, client_id) as session:
            session.subscribe(topic_filter, options, identifier)
            session.leave()
    with Session(node, "old", version=4) as session:
        session.subscribe("queue/#", 1)
        session.leave()
    for client_id, expiry, user in [("limited", LONG, None), ("owned", FOREVER, USER)]:
        with Session(node, client_id, expiry=expiry, user=user) as session:
            session.leave()
    with Session(node, "publisher") as publisher:
        publisher.publish(*RETAINED, CLEARED, Message(CLEARED.topic, b"", 1, True), *OWED, JOB, *EARLY)
        publisher.leave()


def write_late(node: Node, partner: Node | None = None) -> None:
    """Stores in-flight messages and wills, then kills the node while its clients are connected."""
    publisher = Session(node, "publisher")
    publisher.publish(*LATE)
    publisher.send(UNRELEASED.packet(UNRELEASED_IDENTIFIER))
    publisher.expect(PUBREC, u16(UNRELEASED_IDENTIFIER))
    flight = Session(node, "flight")
    other = Session(node, "other", clean=True, expiry=0)
    other.publish(*UNACKNOWLEDGED)
    assert [flight.receive().identifier for _ in UNACKNOWLEDGED] == UNACKNOWLEDGED_IDENTIFIERS
    flight.send(packet(PUBREC, u16(UNACKNOWLEDGED_IDENTIFIERS[-1])))
    flight.expect(PUBREL, u16(UNACKNOWLEDGED_IDENTIFIERS[-1]))
    slow = Session(node, "slow", receive_maximum=1)
    slow.subscribe("owed/#", 1)
    slow.receive()
    connected = Session(node, "connected", will=WILL_OF_CONNECTED, will_delay=1)
    guest = Session(node, "guest", clean=True, expiry=0, will=WILL_OF_GUEST)
    Session(node, "waiting", will=WILL_WAITING, will_delay=LONG).leave(WITH_WILL)
    Session(node, "overdue", will=WILL_OVERDUE, will_delay=OVERDUE_DELAY).leave(WITH_WILL)
    # This acknowledgement shows that all earlier changes are stored too.
    other.publish(Message("last", b"", 1, True))
    if partner:
        wait_for_replica_writes(node, partner)
        # As in a power loss, neither node may react to the death of the other.
        node.pause()
        partner.kill()
    node.kill()
    for client in (publisher, flight, other, slow, connected, guest):
        client.vanish()


def write_single(folder: Path, target: Path) -> None:
    # With one event loop, changes are stored in the order in which they arrive.
    node = Node(folder, NAME, flags=[*flags(folder), "--shards", "1"]).start()
    try:
        write_early(node)
        assert node.terminate() == 0
        write_late(node.start())
    finally:
        node.stop()
    save(folder / "data", target)


def write_pair(folder: Path, target: Path) -> None:
    """The same contents on one node of a pair, and as a replica on its partner."""
    nodes: list[Node] = []
    try:
        for name, address in [(NAME, "127.0.0.1"), (PARTNER, "127.0.0.2")]:
            (folder / name).mkdir()
            nodes.append(Node(folder, name, address, nodes[:1], [*flags(folder / name), "--shards", "1"]).start())
        primary, partner = nodes
        wait_for_backup(primary, partner)
        wait_for_backup(partner, primary)
        write_early(primary)
        write_late(primary, partner)
    finally:
        for node in nodes:
            node.stop()
    for node in nodes:
        checkpoint(folder / node.name)
        save(folder / node.name / "data", target / node.name)


def checkpoint(folder: Path) -> None:
    """Keeps a sample small. The single node's sample covers recovery from the write-ahead log."""
    for path in folder.rglob("*.db"):
        with closing(sqlite3.connect(path)) as database:
            database.execute("PRAGMA wal_checkpoint(TRUNCATE)")


def save(data: Path, target: Path) -> None:
    # SQLite rebuilds the index of the write-ahead log when it opens the database.
    shutil.copytree(data, target, ignore=shutil.ignore_patterns("*-shm", "*.reserve"))
    print(f"{target}: {sum(path.stat().st_size for path in target.rglob('*'))} bytes")


def release() -> str:
    return subprocess.run([BINARY, "--version"], check=True, capture_output=True, text=True).stdout.strip()


FIFTY_YEARS = 50 * 365 * 24 * 3600


def lasting(message):
    """The message without its expiry interval, after checking that at most fifty years of it have passed."""
    left = dict(message.properties).get(EXPIRY, LONG)
    assert LONG - FIFTY_YEARS < left <= LONG
    return replace(message, properties=tuple(one for one in message.properties if one[0] != EXPIRY))


def expiring(messages):
    return [message.topic for message in messages if EXPIRY in dict(message.properties)]


def main() -> None:
    for write, target in [(write_single, FOLDER / release()), (write_pair, PAIRS / release())]:
        if target.exists():
            sys.exit(f"{target} is there: what a release has left behind stays as it is")
        with tempfile.TemporaryDirectory() as name:
            write(Path(name), target)


if __name__ == "__main__":
    main()
