"""Helpers for the tests of `node import` and `node retained`."""

from __future__ import annotations

import dataclasses
import json
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, Node, unique, until
from support.released_data import (
    CONTENT_TYPE,
    CORRELATION,
    EXPIRY,
    PAYLOAD_FORMAT,
    RESPONSE_TOPIC,
    USER_PROPERTY,
    Message,
    Session,
    Value,
)
from support.replicas import wait_for_backup
from support.wire import PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBACK, packet, subscribe, u16

# Every property that a broker forwards unchanged, in the order of their identifiers.
PROPERTIES: tuple[tuple[int, Value], ...] = (
    (PAYLOAD_FORMAT, 1),
    (CONTENT_TYPE, "text/plain"),
    (RESPONSE_TOPIC, "reply/é"),
    (CORRELATION, b"\x00\xff"),
    (USER_PROPERTY, ("unit", "K")),
    (USER_PROPERTY, ("site", "")),
    (USER_PROPERTY, ("unit", "C")),
)


def run(node: Node, *arguments: object, stdin: Any = b"", stdout: Any = subprocess.PIPE) -> tuple[int, str, str]:
    """Runs a command against a node, and returns its exit status, output and errors. `stdin` is bytes or a file."""
    done = subprocess.run(
        [BINARY, *map(str, arguments), "--node", node.name],
        input=stdin if isinstance(stdin, bytes) else None,
        stdin=None if isinstance(stdin, bytes) else stdin,
        stdout=stdout,
        stderr=subprocess.PIPE,
        env=ENVIRONMENT | {"DUNLIN_CONTROL_SOCKET": f"{node.control}/"},
        timeout=2 * PATIENCE,
    )
    return done.returncode, (done.stdout or b"").decode(), done.stderr.decode()


def succeed(node: Node, *arguments: object, stdin: bytes = b"") -> str:
    status, output, errors = run(node, *arguments, stdin=stdin)
    assert status == 0, output + errors
    return output


def report(node: Node, *arguments: object, stdin: bytes = b"") -> Any:
    return json.loads(succeed(node, *arguments, "--json", stdin=stdin))


def counts(result: dict[str, Any]) -> dict[str, int]:
    """The counts of an import that are not zero."""
    return {name: value for name, value in result.items() if type(value) is int and value}


def retained_topics(node: Node, topic_filter: str = "#") -> list[str]:
    return [item["topic"] for item in report(node, "retained", "list", topic_filter)["items"]]


def wait_for_retained(nodes: Sequence[Node], topic_filter: str, count: int) -> None:
    until(
        lambda: all(len(retained_topics(node, topic_filter)) == count for node in nodes),
        f"all nodes have {count} retained messages that match {topic_filter}",
    )


def start_pair(cluster: Any, directory: Path) -> tuple[Node, Node]:
    """Two nodes with data directories that replicate each other."""
    first = cluster.node("first", flags=["--data", str(directory / "first")])
    second = cluster.node("second", join=[first], flags=["--data", str(directory / "second")])
    wait_for_backup(first, second)
    wait_for_backup(second, first)
    return first, second


def publish(broker: Any, *messages: Message) -> None:
    with Session(broker, unique("publisher"), clean=True, expiry=0) as publisher:
        # mosquitto's default Receive Maximum.
        for start in range(0, len(messages), 20):
            publisher.publish(*messages[start : start + 20])
        publisher.expect_ping()
        publisher.leave()


def comparable(message: Message) -> Message:
    """The message with sorted properties, and without the expiry interval, which counts down."""
    properties = sorted((entry for entry in message.properties if entry[0] != EXPIRY), key=lambda entry: entry[0])
    return dataclasses.replace(message, properties=tuple(properties))


def drain(session: Session) -> list[Message]:
    """Receives all queued messages. A final message reveals missing or surplus ones without a timeout."""
    end = Message(unique("end"), b"end", 1)
    session.send(subscribe(end.topic, options=1, version=session.version) + end.packet(version=session.version))
    messages: list[Message] = []
    awaited = {SUBACK, PUBACK, PUBLISH}
    unreleased: set[bytes] = set()
    while awaited or unreleased:
        first, body = session.packet()
        assert first is not None, f"the connection ended after {len(messages)} messages"
        if first in (SUBACK, PUBACK):
            awaited.remove(first)
        elif first == PUBREL:
            unreleased.remove(body[:2])
            session.send(packet(PUBCOMP, body[:2]))
        else:
            assert first & 0xF0 == PUBLISH, f"{first:#x} {body.hex()}"
            delivery = session._delivery(first, body)
            if delivery.message.qos:
                session.send(packet(PUBREC if delivery.message.qos == 2 else PUBACK, u16(delivery.identifier)))
            if delivery.message.qos == 2:
                unreleased.add(u16(delivery.identifier))
            if delivery.message.topic == end.topic:
                awaited.remove(PUBLISH)
            else:
                messages.append(delivery.message)
    session.expect_ping()
    return messages


def retained(node: Node, topic_filter: str, count: int) -> list[Message]:
    """The retained messages that a new subscriber receives, sorted by topic. There must be exactly `count`."""
    with Session(node, unique("reader"), clean=True, expiry=0) as reader:
        reader.subscribe(topic_filter, 2)
        messages = [delivery.message for delivery in reader.take(count)]
        assert drain(reader) == []
    return sorted(messages, key=lambda message: message.topic)
