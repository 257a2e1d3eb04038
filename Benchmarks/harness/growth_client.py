"""The clients of `growth.py`. They use MQTT 3.1.1 and QoS 1, and each payload begins with the number of its message."""

import socket
import sys
from collections.abc import Iterable, Sequence

from cluster import Node, packet, text
from harness.cost import PINGREQ, PINGRESP
from harness.deep_queues import NUMBER_BYTES
from harness.device_client import CONNACK, FIRST_ERROR_CODE, PUBACK, PUBLISH, SUBACK, SUBSCRIBE, UNSUBACK, UNSUBSCRIBE
from harness.reader import Reader, serve
from harness.storm import DISCONNECT, connect_packet

PAYLOAD_BYTES: int = 64
PUBLISH_WINDOW: int = 1000
QOS_1: int = 0x02
PACKET_IDENTIFIERS: int = 65535


class Client(Reader):
    """Sends requests without waiting. `complete` waits for the responses and for the expected messages."""

    def __init__(self, node: Node, name: str, *, is_persistent: bool = False, has_will: bool = False) -> None:
        super().__init__(node)
        self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.name: str = name
        self.acknowledges_at_once: bool = True
        self.topics: list[bytes] = []
        self.payloads: list[bytes] = []
        self.refused_filters: int = 0
        self.missing_responses: int = 0
        self.missing_messages: int = 0
        # The PUBACK packets that have not been sent, in the order of their messages.
        self.acknowledgements: list[bytes] = []
        self._request([connect_packet(name, is_persistent, has_will)])

    @property
    def is_waiting(self) -> bool:
        return self.missing_responses > 0 or self.missing_messages > 0

    def subscribe(self, filters: Iterable[str]) -> None:
        self._request([packet(SUBSCRIBE, b"\0\1" + b"".join(text(name) + b"\1" for name in filters))])

    def unsubscribe(self, filters: Iterable[str]) -> None:
        self._request([packet(UNSUBSCRIBE, b"\0\1" + b"".join(map(text, filters)))])

    def publish(self, topics: Sequence[str], numbers: range, retain: bool = False) -> None:
        packets: list[bytes] = []
        for topic, number in zip(topics, numbers, strict=True):
            identifier: bytes = (number % PACKET_IDENTIFIERS + 1).to_bytes(2, "big")
            packets.append(packet(PUBLISH | QOS_1 | retain, text(topic) + identifier + payload(number)))
        self._request(packets)

    def ping(self) -> None:
        self._request([PINGREQ])

    def acknowledge(self, count: int, step: int = 1) -> None:
        """Acknowledges the oldest messages, in reverse order if `step` is -1."""
        self.connection.sendall(b"".join(self.acknowledgements[:count][::step]))
        del self.acknowledgements[:count]

    def read(self) -> bool:
        is_open: bool = super().read()
        if is_open and self.acknowledges_at_once and self.acknowledgements:
            self.acknowledge(len(self.acknowledgements))
        return is_open

    def verify(self, numbers: Iterable[int]) -> None:
        """Exits unless exactly these messages have arrived since the last call, each of them once."""
        expected: list[bytes] = list(map(payload, numbers))
        if sorted(self.payloads) != expected:
            missing: int = len(set(expected) - set(self.payloads))
            sys.exit(f"{self.name} got {len(self.payloads):,} messages, and lacks {missing:,} of {len(expected):,}")
        self.topics, self.payloads = [], []

    def _request(self, packets: list[bytes]) -> None:
        self.missing_responses += len(packets)
        self.connection.sendall(b"".join(packets))

    def _handle(self, first: int, body: bytes) -> None:
        if first & 0xF0 == PUBLISH:
            end: int = 2 + (body[0] << 8 | body[1])
            self.topics.append(body[2:end])
            if first & QOS_1:
                self.acknowledgements.append(b"\x40\x02" + body[end : end + 2])
                end += 2
            self.payloads.append(body[end:])
            self.missing_messages -= 1
            return
        if first not in (PUBACK, CONNACK, SUBACK, UNSUBACK, PINGRESP[0]) or first == CONNACK and body[1] != 0:
            sys.exit(f"{self.name} got the unexpected packet {first:02x} with the body {body[:20].hex()}")
        if first == SUBACK:
            self.refused_filters += body[2:].count(FIRST_ERROR_CODE)
        self.missing_responses -= 1


def payload(number: int) -> bytes:
    return number.to_bytes(NUMBER_BYTES, "big").ljust(PAYLOAD_BYTES, b"x")


def complete(node: Node, clients: Sequence[Client], messages: int = 0) -> None:
    """Waits until each client has its responses and this many further messages. Exits if they do not arrive."""
    for client in clients:
        client.missing_messages += messages
    serve(node, clients)
    for client in clients:
        if client.is_waiting:
            missing: str = f"{client.missing_responses:,} responses and {max(0, client.missing_messages):,} messages"
            sys.exit(f"{client.name} waited in vain for {missing}")


def disconnect(node: Node, clients: Sequence[Client]) -> None:
    """Disconnects after the node has read all acknowledgements."""
    for client in clients:
        client.ping()
    complete(node, clients)
    for client in clients:
        client.connection.sendall(DISCONNECT)
        client.connection.close()
        if client.missing_messages < 0:
            sys.exit(f"{client.name} got {-client.missing_messages:,} messages too many")


def publish(node: Node, topics: Sequence[str], numbers: range, retain: bool = False) -> None:
    """Returns when the node has acknowledged all messages."""
    publisher = Client(node, "publisher")
    for first in range(0, len(topics), PUBLISH_WINDOW):
        window = slice(first, first + PUBLISH_WINDOW)
        publisher.publish(topics[window], numbers[window], retain)
        complete(node, [publisher])
    disconnect(node, [publisher])
