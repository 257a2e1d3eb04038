"""A remote broker whose every packet the test chooses, and single gateways that bridge to it."""

from __future__ import annotations

import contextlib
import io
import pathlib
import select
import signal
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from paho.mqtt.properties import Properties

from support import mqtt5, wire
from support.bridges import REMOTE_ADDRESS, Broker, bridge, configure
from support.dunlin import PATIENCE, Node, unique, until
from support.durable import Flow
from support.wire import PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBSCRIBE, packet, u16

BRIDGE_BIT: int = 0x80
STANDALONE: dict[str, Any] = {"gossip": "off", "link": "off", "console": 0}


def encode_properties(kind: int, **values: object) -> bytes:
    """Properties with their length. The names are paho's."""
    return bytes(mqtt5.properties(kind >> 4, values).pack())


class Fields(io.BytesIO):
    """Reads the fields of a packet's body."""

    def number(self, size: int) -> int:
        return int.from_bytes(self.read(size), "big")

    def binary(self) -> bytes:
        return self.read(self.number(2))

    def properties(self, kind: int, version: int) -> dict[str, Any]:
        if version < 5:
            return {}
        values, size = Properties(kind >> 4).unpack(self.getvalue()[self.tell() :])
        self.read(size)
        return dict(values.json())


@dataclass(frozen=True)
class Publication:
    topic: str
    payload: bytes
    qos: int
    retain: bool
    dup: bool
    identifier: int
    properties: dict[str, Any]
    size: int


class Connection(Flow):
    """The remote broker's end of a connection, after the bridge's CONNECT."""

    def __init__(self, accepted: socket.socket) -> None:
        self._data = b""
        self._socket = accepted
        self.source: str = accepted.getpeername()[0]
        kind, body = self.packet()
        assert kind == wire.CONNECT
        fields = Fields(body)
        self.protocol: bytes = fields.binary()
        self.level: int = fields.number(1)
        self.version = self.level & ~BRIDGE_BIT
        flags = fields.number(1)
        self.clean: bool = bool(flags & 2)
        self.keep_alive: int = fields.number(2)
        self.properties: dict[str, Any] = fields.properties(kind, self.version)
        self.client_id: str = fields.binary().decode()
        # Topic, payload, QoS and retain flag.
        self.will: tuple[str, bytes, int, bool] | None = None
        if flags & 4:
            fields.properties(PUBLISH, self.version)
            self.will = (fields.binary().decode(), fields.binary(), flags >> 3 & 3, bool(flags & 0x20))
        self.user: bytes | None = fields.binary() if flags & 0x80 else None
        self.password: bytes | None = fields.binary() if flags & 0x40 else None
        self.pings: int = 0
        self._no_properties: bytes = b"\0" if self.version == 5 else b""

    def connack(self, code: int = 0, present: bool = False, **properties: object) -> Connection:
        rest = encode_properties(wire.CONNACK, **properties) if self.version == 5 else b""
        self.send(packet(wire.CONNACK, bytes([present, code]) + rest))
        return self

    def refuse(self, code: int, **properties: Any) -> None:
        self.connack(code, **properties).close()

    def disconnect(self, code: int, **properties: object) -> None:
        self.send(packet(wire.DISCONNECT, bytes([code]) + encode_properties(wire.DISCONNECT, **properties)))
        self.remaining()

    def read(self) -> tuple[int, bytes]:
        """The next packet other than a ping, which is answered."""
        deadline = time.monotonic() + PATIENCE
        while (received := self.packet())[0] == wire.PINGREQ:
            assert time.monotonic() < deadline, "the bridge sends only pings"
            self.pings += 1
            self.send(packet(wire.PINGRESP))
        return received[0], received[1]

    def remaining(self) -> list[int]:
        """Waits until the bridge closes the connection, and returns the first bytes of its packets until then."""
        kinds: list[int] = []
        with self, contextlib.suppress(ConnectionError):
            while True:
                kinds.append(self.packet()[0])
        return kinds

    def reply(self, kind: int, identifier: int, code: int = 0) -> None:
        self.send(packet(kind, u16(identifier) + (bytes([code]) if code else b"")))

    def expect(self, kind: int, identifier: int) -> None:
        """The next packet is this acknowledgement, and reports success."""
        first, body = self.read()
        assert (first, body[:2], body[2:3] or b"\0") == (kind, u16(identifier), b"\0"), f"{first:#x} {body!r}"

    def expect_idle(self) -> None:
        """The bridge sends nothing during a round trip to its local broker."""
        self.reply(PUBREL, 60_000)
        self.expect(PUBCOMP, 60_000)

    def decode(self, kind: int, body: bytes) -> Publication:
        assert kind & 0xF0 == PUBLISH, f"{kind:#x} {body!r}"
        fields, qos = Fields(body), kind >> 1 & 3
        topic = fields.binary().decode()
        identifier = fields.number(2) if qos else 0
        properties = fields.properties(kind, self.version)
        size = len(packet(kind, body))
        return Publication(topic, fields.read(), qos, bool(kind & 1), bool(kind & 8), identifier, properties, size)

    def receive(self) -> Publication:
        """The next message, which is not acknowledged. PUBREL and SUBSCRIBE packets before it are answered."""
        while True:
            kind, body = self.read()
            if kind == PUBREL:
                self.send(packet(PUBCOMP, body[:2]))
            elif kind == SUBSCRIBE:
                self.grant(body)
            else:
                return self.decode(kind, body)

    def take(self, code: int = 0) -> Publication:
        """The next message, which is acknowledged with this code."""
        message = self.receive()
        if message.qos:
            self.reply(PUBACK if message.qos == 1 else PUBREC, message.identifier, code)
        return message

    def take_until(self, payload: bytes) -> list[Publication]:
        """Acknowledges and returns the messages before the one with this payload."""
        messages: list[Publication] = []
        while (message := self.take()).payload != payload:
            messages.append(message)
        return messages

    def grant(self, body: bytes | None = None, code: int | None = None) -> dict[str, int]:
        """Answers a SUBSCRIBE, by default the next packet, and returns the options of its filters."""
        if body is None:
            kind, body = self.read()
            assert kind == SUBSCRIBE, f"{kind:#x} {body!r}"
        fields = Fields(body[2:])
        fields.properties(SUBSCRIBE, self.version)
        filters = {name.decode(): fields.number(1) for name in iter(fields.binary, b"")}
        codes = bytes(options & 3 if code is None else code for options in filters.values())
        self.send(packet(wire.SUBACK, body[:2] + self._no_properties + codes))
        return filters

    def deliver(self, topic: str, payload: bytes, qos: int = 1, identifier: int = 1, **options: Any) -> None:
        self.send(wire.publish(topic, payload, qos, identifier, version=self.version, **options))


class ScriptedRemote:
    """A listening socket. A bridge stays disconnected until the test answers its CONNECT."""

    def __init__(self, address: str = REMOTE_ADDRESS, wrap: Callable[[socket.socket], socket.socket] | None = None):
        self._server: socket.socket = socket.create_server((address, 0))
        self._server.settimeout(PATIENCE)
        self._wrap: Callable[[socket.socket], socket.socket] | None = wrap
        self._sockets: list[socket.socket] = [self._server]
        self.host: str = f"{address}:{self._server.getsockname()[1]}"
        self.url: str = f"{'mqtts' if wrap else 'mqtt'}://{self.host}"

    def __enter__(self) -> ScriptedRemote:
        return self

    def __exit__(self, *_exception: object) -> None:
        for end in self._sockets:
            end.close()

    def attempt(self) -> Connection:
        """The next connection that the bridge has not already abandoned."""
        while True:
            accepted = self._server.accept()[0]
            self._sockets.append(accepted)
            closed = select.poll()
            closed.register(accepted, select.POLLRDHUP)
            if not closed.poll(0):
                break
        accepted.settimeout(PATIENCE)
        accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._wrap:
            accepted = self._wrap(accepted)
            self._sockets.append(accepted)
        return Connection(accepted)

    def accept(self, present: bool = False, **properties: object) -> Connection:
        return self.attempt().connack(0, present, **properties)


@contextlib.contextmanager
def closed_port() -> Iterator[str]:
    """A URL at which connections are refused."""
    with socket.socket() as reserved:
        reserved.bind((REMOTE_ADDRESS, 0))
        yield f"mqtt://{REMOTE_ADDRESS}:{reserved.getsockname()[1]}"


def settings(to: str | list[str], **values: Any) -> dict[str, Any]:
    """A bridge that sends `plant/#` by default. Underscores stand for hyphens, and `in_` for `in`."""
    return {"to": to, "out": ["plant/#"]} | {key.rstrip("_").replace("_", "-"): value for key, value in values.items()}


def rule(topics: str, destination: str | None = None, qos: int = 1) -> dict[str, Any]:
    return {"topics": topics, "qos": qos} | ({"as": destination} if destination else {})


def start_gateway(
    cluster: Any, directory: pathlib.Path, to: str | list[str], flags: Sequence[str] = (), **values: Any
) -> Node:
    """Starts a persistent standalone node with the bridge `hq`."""
    configuration = configure(directory / "dunlin.yaml", hq=settings(to, **values))
    node: Node = cluster.node(flags=["--data", str(directory / "gateway"), *configuration, *flags], ports=STANDALONE)
    return node


def reload(node: Node, outcome: str = "reloaded settings", **bridges: dict[str, Any]) -> None:
    """Replaces the bridges of a gateway, and waits until it logs the outcome."""
    configure(node.log_path.with_name("dunlin.yaml"), **bridges)
    start = node.log_length()
    assert node.process
    node.process.send_signal(signal.SIGHUP)
    node.wait_for_log(outcome, start)


def send(broker: Broker, topic: str, *payloads: bytes, qos: int = 1, retain: bool = False) -> None:
    """Publishes the payloads, and returns when the broker has processed them."""
    with Flow(broker, unique("publisher"), clean=True) as flow:
        for payload in payloads:
            if qos:
                flow.publish(topic, payload, qos, retain)
            else:
                flow.send(wire.publish(topic, payload, retain=retain, version=4) + packet(wire.PINGREQ))
                flow.answer(wire.PINGRESP)


def wait_for_error(node: Node, *words: str) -> None:
    """Waits until the error of the bridge `hq` contains all these words."""
    try:
        until(lambda: all(word in bridge(node).get("error", "").lower() for word in words), f"an error with {words}")
    except AssertionError as error:
        raise AssertionError(f"{error}; the bridge is {bridge(node)}") from None
