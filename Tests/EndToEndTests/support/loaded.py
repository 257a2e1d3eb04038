"""Clients with persistent sessions that check the guarantees which each node has given them.

When a node dies, its clients reconnect to another one at once, and publishers retransmit unacknowledged messages.
Every subscriber checks the following for all messages that were acknowledged with PUBACK or PUBREC:

1. Each message is received.
2. Messages from one publisher at one QoS arrive in order.
3. A QoS 2 message arrives once, even if its publisher retransmitted it because its own node died. The exception is a
   subscriber that has moved from one running node to another in between.
4. The will of a connection that ended without DISCONNECT arrives once, before anything new that its client sends
   afterwards. The will of any other connection never arrives.

A client that changes sides during a network partition is "in doubt", as are all clients after all nodes were killed.
Until the next `Crowd.settle`, the messages and wills that such a client sends or receives may be duplicated or
reordered. Nothing may be missing, except the will of a client that has reconnected. A subscriber whose session is
merged may also miss such a will, but never receives it late.
"""

from __future__ import annotations

import contextlib
import itertools
import selectors
import ssl
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from support.dunlin import PATIENCE, Node, scaled
from support.releases import Releases
from support.wire import (
    CONNACK,
    DISCONNECT,
    PUBACK,
    PUBCOMP,
    PUBLISH,
    PUBREC,
    PUBREL,
    SUBACK,
    binary,
    connect,
    packet,
    publish,
    subscribe,
    text,
    u16,
)

if TYPE_CHECKING:
    from support.crowd import Crowd

# The maximum number of messages that a publisher has in flight.
WINDOW = scaled(20, 500)

# CONNECT flags for a QoS 2 will and a persistent session.
WILL_FLAGS = 0x14


def clock(moment: float | None = None) -> str:
    """Formats a time as the nodes' logs do."""
    moment = time.time() if moment is None else moment
    return time.strftime("%H:%M:%S", time.gmtime(moment)) + f".{int(moment * 1000) % 1000:03}"


class Client:
    """One client, across its successive connections."""

    def __init__(self, crowd: Crowd, name: str, home: Node) -> None:
        self.crowd = crowd
        self.name = name
        # The client's node when there is no fault, and its current node.
        self.home = home
        self.node: Node | None = None
        # The node to which it last connected.
        self.last = home
        # The number of connections so far. Each connection's will contains its number.
        self.connection = 0
        # The number of the last connection that was accepted.
        self.accepted = 0
        self.is_welcome = False
        self.is_refused = False
        self.is_in_doubt = False
        # Its node was killed, so it must connect to another.
        self.is_homeless = False
        # When it last moved to another node voluntarily.
        self.moved_at = 0.0
        self.trail: list[str] = []
        # Connections that ended without DISCONNECT, and what `mark` was when the next one began.
        self.deaths: list[tuple[int, int]] = []
        # Connections that ended before CONNACK, whose wills the node may or may not have registered.
        self.doubtful: set[int] = set()
        self._has_session = False
        self._socket: Any = None
        self._input = b""
        self._output = bytearray()

    # Hooks for subclasses.

    def on_packet(self, kind: int, body: bytes) -> None:
        raise NotImplementedError

    def on_welcome(self) -> None:
        """Called when a connection is accepted."""

    def on_new_session(self) -> None:
        """Called when the node has no session for the client."""

    def on_lost(self) -> None:
        """Called when a connection is lost. It is unknown which packets the node has received."""

    @property
    def mark(self) -> int:
        """The lowest number that any new message from this client can have."""
        return 0

    # Connections.

    def connect(self, node: Node) -> None:
        """Starts to connect. `is_welcome` becomes true when the connection is accepted."""
        if node is not self.last and not self.is_homeless:
            self.moved_at = time.time()
        self.is_homeless = False
        self.node, self.last, self.is_welcome, self._input = node, node, False, b""
        self.connection += 1
        self.trail.append(f"{clock()} to {node.name}")
        will = text(f"w/{self.name}") + binary(str(self.connection).encode())
        self._output = bytearray(connect(self.name, version=4, flags=WILL_FLAGS, rest=will))
        self._socket = node.connection()
        self._socket.setblocking(False)
        self.crowd.selector.register(self._socket, selectors.EVENT_READ, self)

    def leave(self) -> None:
        """Sends DISCONNECT, and waits until the node closes the connection."""
        self._socket.settimeout(PATIENCE)
        self._socket.sendall(self._output + packet(DISCONNECT))
        # Messages that arrive now will be redelivered.
        while self._socket.recv(1 << 18):
            pass
        self.trail.append(f"{clock()} goodbye")
        self.drop().close()

    def drop(self) -> Any:
        """Stops reading the connection, and returns its socket."""
        self.crowd.selector.unregister(self._socket)
        dropped, self._socket, self.node, self.is_welcome = self._socket, None, None, False
        return dropped

    def lose(self) -> Any:
        """Like `drop`, but records that the connection ended without DISCONNECT."""
        self.trail.append(f"{clock()} lost")
        if self.is_welcome:
            self.deaths.append((self.connection, self.mark))
        else:
            self.doubtful.add(self.connection)
        self.on_lost()
        return self.drop()

    def send(self, data: bytes) -> None:
        self._output += data

    def flush(self) -> None:
        if self._socket is not None and self._output:
            # A closed connection is detected when reading, after the data that preceded the close.
            with contextlib.suppress(
                BlockingIOError, BrokenPipeError, ConnectionResetError, ssl.SSLWantWriteError, ssl.SSLEOFError
            ):
                del self._output[: self._socket.send(self._output)]

    def read(self) -> None:
        """Handles the data that has arrived. Raises ConnectionError when the connection has closed."""
        try:
            part = self._socket.recv(1 << 16)
        except ssl.SSLWantReadError:
            return
        if not part:
            raise ConnectionError("the connection ended")
        for kind, body in self._packets(self._input + part):
            if self.is_welcome:
                self.on_packet(kind, body)
            else:
                self._on_connack(kind, body)

    def _packets(self, data: bytes) -> Iterator[tuple[int, bytes]]:
        """Splits the data into packets. No packet's body is longer than 127 bytes."""
        start, size = 0, len(data)
        while start + 2 <= size and (end := start + 2 + data[start + 1]) <= size:
            assert data[start + 1] < 128
            yield data[start], data[start + 2 : end]
            start = end
        self._input = data[start:]

    def _on_connack(self, kind: int, body: bytes) -> None:
        assert kind == CONNACK, f"{self.name}: {kind:#x} {body.hex()}"
        # "Server unavailable" means that the session is migrating or not yet available. The client retries.
        self.is_refused = self.crowd.was_torn and body[1] == 3
        if self.is_refused:
            return
        assert body[1] == 0, f"{self} was refused: {body.hex()}"
        if not body[0]:
            # Its primary and the replica node may both be unreachable.
            assert not self._has_session or self.is_in_doubt, f"{self} did not find its session"
            self.on_new_session()
        self.trail.append(f"{clock()} welcome")
        self.is_welcome = self._has_session = True
        self.accepted = self.connection
        self.on_welcome()

    def __str__(self) -> str:
        return f"{self.name} ({', '.join(self.trail[-8:])})"


class Publisher(Client):
    """Publishes rising numbers, at QoS 1 and 2 in turn."""

    def __init__(self, crowd: Crowd, name: str, home: Node) -> None:
        super().__init__(crowd, name, home)
        self.next = 1
        # When each number was acknowledged, by QoS.
        self.acknowledged: dict[int, dict[int, float]] = {1: {}, 2: {}}
        # The acknowledged numbers that have not yet been checked at every subscriber.
        self.unchecked: dict[int, set[int]] = {1: set(), 2: set()}
        # QoS 2 numbers that were sent to a node which died before acknowledging them, each with the time.
        self.repeated: dict[int, float] = {}
        # The number, and whether PUBREC has arrived, by encoded packet identifier.
        self._waiting: dict[bytes, tuple[int, bool]] = {}
        self._identifiers = itertools.cycle(range(1, 65_536))
        self._due = 0.0
        # Pauses only this publisher.
        self.is_quiet = False

    @property
    def mark(self) -> int:
        return self.next

    @property
    def first_unacknowledged(self) -> int:
        return min((number for number, _ in self._waiting.values()), default=self.next)

    @property
    def is_done(self) -> bool:
        return self.is_welcome and not self._waiting

    def on_welcome(self) -> None:
        for identifier, (number, is_received) in self._waiting.items():
            self.send(packet(PUBREL, identifier) if is_received else self._packet(identifier, number, True))

    def on_lost(self) -> None:
        unanswered = (number for number, is_received in self._waiting.values() if not is_received)
        self.repeated.update((number, self.crowd.death_at) for number in unanswered if number % 2 == 0)

    def produce(self, now: float) -> None:
        """Sends what is due."""
        self._due = max(self._due, now - 0.1)
        while self._due <= now and len(self._waiting) < WINDOW:
            identifier = u16(next(self._identifiers))
            if identifier in self._waiting:
                continue
            self._waiting[identifier] = (self.next, False)
            self.send(self._packet(identifier, self.next, False))
            self.next += 1
            self._due += 1 / self.crowd.rate

    def on_packet(self, kind: int, body: bytes) -> None:
        number, is_received = self._waiting[body]
        if kind == PUBCOMP:
            assert is_received, f"{self} got PUBCOMP for {number} before PUBREC"
            del self._waiting[body]
            return
        qos = 2 - number % 2
        assert kind == (PUBACK if qos == 1 else PUBREC), f"{self} got {kind:#x} for {number}"
        self.acknowledged[qos].setdefault(number, time.time())
        self.unchecked[qos].add(number)
        if qos == 1:
            del self._waiting[body]
        else:
            self._waiting[body] = (number, True)
            self.send(packet(PUBREL, body))

    def _packet(self, identifier: bytes, number: int, is_repeated: bool) -> bytes:
        qos = 2 - number % 2
        topic, payload = f"r/{self.name}/{qos}", str(number).encode()
        return publish(topic, payload, qos, int.from_bytes(identifier, "big"), dup=is_repeated, version=4)


class Received:
    """The messages that a subscriber has received from one publisher at one QoS."""

    def __init__(self, publisher: Publisher, qos: int, wills: set[int]) -> None:
        self.publisher = publisher
        self.qos = qos
        self._wills = wills
        # How many of the publisher's lost connections have been checked.
        self._deaths = 0
        self._numbers: set[int] = set()
        self._highest = 0
        # Numbers below this were sent while the publisher or the subscriber was in doubt.
        self._doubtful = 0
        # While the subscriber's session is being merged, numbers from this one on may arrive out of order.
        self.merged_from: int | None = None
        # Connections whose wills must not arrive any more, because a later connection's message has.
        self.overtaken: set[int] = set()

    def take(self, number: int, is_in_doubt: bool, moved_at: float) -> str | None:
        """Records a number, and describes the violation if there is one.

        `moved_at` is when the subscriber last moved to another node voluntarily.
        """
        is_excused = is_in_doubt or self.publisher.is_in_doubt or number < self._doubtful
        if number in self._numbers:
            repeated_at = self.publisher.repeated.get(number)
            is_excused |= self.qos == 1 or (repeated_at is not None and repeated_at <= moved_at)
            is_excused |= repeated_at is not None and self.publisher.crowd.duplicates_retransmissions
            return None if is_excused else "twice"
        is_merged = self.merged_from is not None and number >= self.merged_from
        if number < self._highest and not is_excused and not is_merged:
            return f"behind {self._highest}"
        self._numbers.add(number)
        self._highest = max(number, self._highest)
        deaths = self.publisher.deaths
        while self._deaths < len(deaths) and deaths[self._deaths][1] <= number:
            connection = deaths[self._deaths][0]
            if connection not in self._wills and not is_excused:
                if self.merged_from is None:
                    return f"before the will of connection {connection}"
                self.overtaken.add(connection)
            self._deaths += 1
        return None

    def settle(self, is_in_doubt: bool) -> None:
        """Called when the publishers are paused and everything has arrived."""
        self.merged_from = None
        if is_in_doubt or self.publisher.is_in_doubt:
            self._doubtful = self.publisher.next

    @property
    def is_complete(self) -> bool:
        return self.publisher.unchecked[self.qos] <= self._numbers

    def missing(self) -> list[int]:
        return sorted(self.publisher.unchecked[self.qos] - self._numbers)


class Subscriber(Client):
    """Subscribes to everything at QoS 2, and keeps its session state across connections."""

    def __init__(self, crowd: Crowd, name: str, home: Node, is_away: bool) -> None:
        super().__init__(crowd, name, home)
        self.is_away = is_away
        self._is_merged = False
        # By client: the wills of connections before this one may have been dropped as superseded.
        self._superseded: dict[str, int] = {}
        self.is_subscribed = False
        self.count = 0
        self._unreleased: set[bytes] = set()
        self._releases = Releases(name)
        # By client: the connections whose wills have arrived.
        self._wills: dict[str, set[int]] = {client.name: set() for client in crowd.clients}
        self._wills[name] = set()
        # By client: the last connection whose will may be duplicated.
        self._doubtful: dict[str, int] = {}
        self._received = {
            f"r/{publisher.name}/{qos}".encode(): Received(publisher, qos, self._wills[publisher.name])
            for publisher in crowd.publishers
            for qos in (1, 2)
        }

    def expect_merge(self) -> None:
        """Its session will have two copies, which are merged before the next `settle`."""
        self._is_merged = True
        for received in self._received.values():
            received.merged_from = received.publisher.first_unacknowledged

    def on_new_session(self) -> None:
        self.is_subscribed = False
        self._unreleased.clear()

    def on_welcome(self) -> None:
        if not self.is_subscribed:
            self.send(subscribe("r/#", "w/#", options=2, version=4))

    def on_packet(self, kind: int, body: bytes) -> None:
        self._releases.check(kind, body)
        if kind == PUBREL:
            self._unreleased.discard(body)
            self.send(packet(PUBCOMP, body))
            return
        if kind == SUBACK:
            self.is_subscribed = True
            return
        assert kind & 0xF0 == PUBLISH, f"{self} got {kind:#x} {body.hex()}"
        end = 2 + int.from_bytes(body[:2], "big")
        topic, identifier, number = body[2:end], body[end : end + 2], int(body[end + 2 :])
        if kind & 6 == 4:
            self.send(packet(PUBREC, identifier))
            if identifier in self._unreleased:
                return
            self._unreleased.add(identifier)
        else:
            self.send(packet(PUBACK, identifier))
        self.count += 1
        if received := self._received.get(topic):
            if wrong := received.take(number, self.is_in_doubt, self.moved_at):
                told = self.crowd.history(received.publisher, number)
                raise AssertionError(f"{self} received {number} at QoS {received.qos} {wrong}; {told}")
        else:
            self._take_will(topic.decode()[2:], number)

    def _take_will(self, name: str, connection: int) -> None:
        client = next(client for client in self.crowd.clients if client.name == name)
        wills = self._wills.setdefault(name, set())
        is_excused = self.is_in_doubt or client.is_in_doubt or connection <= self._doubtful.get(name, 0)
        assert connection not in wills or is_excused, (
            f"{self} received the will of connection {connection} twice, of {client}"
        )
        assert not any(connection in each.overtaken for each in self._received.values() if each.publisher is client), (
            f"{self} received the will of connection {connection} after a later message, of {client}"
        )
        # The client may not have noticed yet that its node was killed.
        is_dying = connection == client.connection and client.node not in self.crowd.open
        if self.crowd.are_wills_out:
            # The will is published again when the connection really is lost.
            client.doubtful.add(connection)
            self._doubtful[name] = connection
        assert is_dying or connection in client.doubtful or connection in {death for death, _ in client.deaths}, (
            f"{self} received the will of connection {connection}, which lives, of {client}"
        )
        wills.add(connection)

    def settle(self) -> None:
        """Called when the publishers are paused and everything has arrived."""
        for received in self._received.values():
            received.settle(self.is_in_doubt)
        for client in self.crowd.clients:
            if self.is_in_doubt or client.is_in_doubt:
                self._doubtful[client.name] = client.connection
            self._superseded[client.name] = self._first_owed_will(client)
        self._is_merged = False

    def _first_owed_will(self, client: Client) -> int:
        if self._is_merged or self.is_in_doubt or client.is_in_doubt:
            return client.accepted
        return self._superseded.get(client.name, 0)

    @property
    def is_complete(self) -> bool:
        """Whether all acknowledged messages and all wills have arrived."""
        return all(received.is_complete for received in self._received.values()) and not self._missing_wills()

    def _missing_wills(self) -> list[str]:
        missing = []
        for client in self.crowd.clients:
            owed = {death for death, _ in client.deaths if death >= self._first_owed_will(client)}
            if wills := owed - self._wills.get(client.name, set()):
                missing.append(f"the wills of connections {sorted(wills)} of {client}")
        return missing

    def missing(self) -> list[str]:
        """Describes the messages and wills that have not arrived."""
        missing = []
        for received in self._received.values():
            if numbers := received.missing():
                told = self.crowd.history(received.publisher, numbers[0])
                missing.append(f"{len(numbers)} at QoS {received.qos}, {numbers[0]} to {numbers[-1]}; {told}")
        return missing + self._missing_wills()
