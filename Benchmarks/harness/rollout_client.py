"""The clients of `rollout.py`. They use MQTT 3.1.1, and keep only a checksum of each payload."""

import selectors
import socket
import sys
import time
import zlib
from collections.abc import Callable, Iterable, Sequence

from cluster import packet, text
from harness.cost import PINGREQ, TIMEOUT_SECONDS
from harness.device_client import CONNACK, PUBACK, PUBLISH, SUBSCRIBE
from harness.storm import DISCONNECT, connect_packet

Address = tuple[str, int]
# The fixed header, a topic and a packet identifier.
HEAD_BYTES_MAX: int = 128


class Device:
    def __init__(self, address: Address, name: str, *, is_persistent: bool = False) -> None:
        self.connection: socket.socket = socket.create_connection(address, timeout=TIMEOUT_SECONDS)
        self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.checksums: list[int] = []
        self.missing_responses: int = 0
        self._head: bytes = b""
        # The unread size, the checksum so far and the PUBACK of the current message.
        self._remaining: int = 0
        self._checksum: int = 0
        self._acknowledgement: bytes = b""
        self._request(connect_packet(name, is_persistent))

    def subscribe(self, filters: Iterable[str], qos: int) -> None:
        self._request(packet(SUBSCRIBE, b"\0\1" + b"".join(text(name) + bytes([qos]) for name in filters)))

    def publish(self, topic: str, payload: bytes, *, retain: bool = False) -> None:
        self._request(packet(PUBLISH | 0x02 | retain, text(topic) + b"\0\1" + payload))

    def ping(self) -> None:
        self._request(PINGREQ)

    def disconnect(self) -> None:
        self.connection.sendall(DISCONNECT)
        self.connection.close()

    def read(self) -> None:
        part: bytes = self.connection.recv(1 << 20)
        if not part:
            sys.exit("the broker has closed a connection")
        data: memoryview = memoryview(self._head + part if self._head else part)
        while count := self._read_payload(data) if self._remaining else self._read_head(bytes(data[:HEAD_BYTES_MAX])):
            data = data[count:]
        self._head = bytes(data)

    def _request(self, data: bytes) -> None:
        self.missing_responses += 1
        self.connection.sendall(data)

    def _read_payload(self, data: memoryview) -> int:
        count: int = min(self._remaining, len(data))
        self._checksum = zlib.crc32(data[:count], self._checksum)
        self._remaining -= count
        if not self._remaining:
            self.checksums.append(self._checksum)
            self.connection.sendall(self._acknowledgement)
        return count

    def _read_head(self, data: bytes) -> int:
        """Handles a response, or a PUBLISH up to its payload. Returns its size, or 0 if it is incomplete."""
        start: int = next((index + 1 for index in range(1, len(data)) if data[index] < 0x80), 0)
        if not start:
            return 0
        end: int = start + sum((byte & 0x7F) << 7 * index for index, byte in enumerate(data[1:start]))
        if data[0] & 0xF0 != PUBLISH:
            if end > len(data):
                return 0
            if data[0] == CONNACK and data[start + 1] != 0:
                sys.exit(f"the broker has refused a client with the code {data[start + 1]}")
            self.missing_responses -= 1
            return end
        identifier: int = start + 2 + int.from_bytes(data[start : start + 2], "big")
        payload: int = identifier + (2 if data[0] & 0x06 else 0)
        if payload > len(data):
            return 0
        self._acknowledgement = packet(PUBACK, data[identifier:payload]) if payload > identifier else b""
        self._remaining, self._checksum = end - payload, 0
        return payload


def serve(devices: Sequence[Device], is_done: Callable[[Device], bool] = lambda _: True) -> None:
    """Reads from each device until it has its responses and is done."""
    deadline: float = time.monotonic() + TIMEOUT_SECONDS
    with selectors.DefaultSelector() as selector:
        for device in devices:
            if device.missing_responses or not is_done(device):
                selector.register(device.connection, selectors.EVENT_READ, device)
        while selector.get_map():
            if time.monotonic() > deadline:
                sys.exit(f"{len(selector.get_map()):,} clients have waited in vain")
            for key, _ in selector.select(1):
                key.data.read()
                if not key.data.missing_responses and is_done(key.data):
                    selector.unregister(key.fileobj)


def receive(devices: Sequence[Device], payloads: Sequence[bytes]) -> None:
    """Exits unless each device gets exactly these payloads. Returns when the broker has read the acknowledgements."""
    serve(devices, lambda device: len(device.checksums) >= len(payloads))
    for device in devices:
        device.ping()
    serve(devices)
    expected: list[int] = list(map(zlib.crc32, payloads))
    if wrong := sum(device.checksums != expected for device in devices):
        sys.exit(f"{wrong:,} clients got other messages than those published")
