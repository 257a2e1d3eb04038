"""A blocking MQTT 5 client that behaves like a device library: it waits for the response to each request."""

import select
import socket
import struct
from collections.abc import Callable

from cluster import Node, packet, text
from harness.deep_queues import read
from harness.logins import PASSWORD

CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP = 0x10, 0x20, 0x30, 0x40, 0x50, 0x62, 0x70
SUBSCRIBE, SUBACK, UNSUBSCRIBE, UNSUBACK, DISCONNECT = 0x82, 0x90, 0xA2, 0xB0, 0xE0
NEVER_EXPIRES: int = 0xFFFF_FFFF
TIMEOUT_SECONDS: int = 60
NO_PROPERTIES: bytes = b"\x00"
# Only one request is in flight at a time, so all use the same packet identifier.
IDENTIFIER: bytes = b"\x00\x01"
FIRST_ERROR_CODE: int = 0x80


class Device:
    """Each failure, including a rejected request, raises `OSError` and closes the connection.

    `on_message` receives the topic and payload of each message, during `poll` or while a request awaits its response.
    """

    def __init__(
        self,
        node: Node,
        name: str,
        *,
        expiry: int = 0,
        user: str = "",
        will_topic: str = "",
        retains_will: bool = False,
        on_message: Callable[[str, bytes], object] = lambda topic, payload: None,
    ) -> None:
        """With an `expiry` in seconds, the session is persistent. A will has QoS 1."""
        self.node: Node = node
        self.name: str = name
        self._on_message: Callable[[str, bytes], object] = on_message
        self._socket: socket.socket = socket.create_connection(node.address, timeout=TIMEOUT_SECONDS)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        flags, payload = 0 if expiry else 0x02, text(name)
        if will_topic:
            flags |= 0x2C if retains_will else 0x0C
            payload += NO_PROPERTIES + text(will_topic) + text("offline")
        if user:
            flags |= 0xC0
            payload += text(user) + text(PASSWORD)
        header = text("MQTT") + bytes([5, flags, 0, 0]) + b"\x05\x11" + struct.pack("!I", expiry)
        self.is_resumed: bool = self._request(packet(CONNECT, header + payload), CONNACK, slice(1, 2))[0] == 1

    @property
    def is_connected(self) -> bool:
        return self._socket.fileno() >= 0

    def subscribe(self, topic_filter: str, qos: int = 1) -> None:
        body = IDENTIFIER + NO_PROPERTIES + text(topic_filter) + bytes([qos])
        self._request(packet(SUBSCRIBE, body), SUBACK, slice(-1, None))

    def unsubscribe(self, topic_filter: str) -> None:
        self._request(packet(UNSUBSCRIBE, IDENTIFIER + NO_PROPERTIES + text(topic_filter)), UNSUBACK, slice(-1, None))

    def publish(self, topic: str, payload: bytes, qos: int = 1, retain: bool = False) -> None:
        body = text(topic) + (IDENTIFIER if qos else b"") + NO_PROPERTIES + payload
        self._request(packet(PUBLISH | qos << 1 | retain, body), (None, PUBACK, PUBREC)[qos], slice(2, 3))
        if qos == 2:
            self._request(packet(PUBREL, IDENTIFIER), PUBCOMP, slice(2, 3))

    def poll(self, seconds: float = 0) -> None:
        """Waits up to `seconds` for a packet, then handles all packets that have arrived."""
        poller = select.poll()
        poller.register(self._socket, select.POLLIN)
        try:
            while poller.poll(1000 * seconds):
                self._receive(None)
                seconds = 0
        except OSError:
            self.drop()
            raise

    def disconnect(self) -> None:
        """Sends DISCONNECT and waits for the node to close. Closing with unread data would reset the connection."""
        with self._socket:
            self._socket.sendall(packet(DISCONNECT, b""))
            while self._socket.recv(65_536):
                pass

    def drop(self) -> None:
        """Closes the connection without DISCONNECT, so that the node publishes the will."""
        self._socket.close()

    def _request(self, request: bytes, response: int | None, reason_code: slice) -> bytes:
        """Returns the body of the response. A response may omit its reason code, which means success."""
        try:
            self._socket.sendall(request)
            body = None if response else b""
            while body is None:
                body = self._receive(response)
            if any(code >= FIRST_ERROR_CODE for code in body[reason_code]):
                raise ConnectionError(f"{self.name}: packet {request[0]:#x} rejected with 0x{body[reason_code].hex()}")
        except OSError:
            self.drop()
            raise
        return body

    def _receive(self, expected: int | None) -> bytes | None:
        """Reads one packet. Returns its body if it has the expected type, and otherwise handles it as a message."""
        first, length, shift, byte = read(self._socket, 1)[0], 0, 0, 0x80
        while byte & 0x80:
            byte = read(self._socket, 1)[0]
            length, shift = length | (byte & 0x7F) << shift, shift + 7
        body = read(self._socket, length)
        if first == expected:
            return body
        # No benchmark receives at QoS 2.
        if first & 0xF4 != PUBLISH:
            raise ConnectionError(f"{self.name}: unexpected packet {first:#x} {body[:40].hex()}")
        topic_end = 2 + int.from_bytes(body[:2], "big")
        properties = topic_end + (2 if first & 0x02 else 0)
        # No benchmark sends properties that need more than one length byte.
        self._on_message(body[2:topic_end].decode(), body[properties + 1 + body[properties] :])
        if first & 0x02:
            self._socket.sendall(packet(PUBACK, body[topic_end:properties]))
        return None
