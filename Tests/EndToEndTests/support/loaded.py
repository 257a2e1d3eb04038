"""Clients with kept sessions that know what each node has promised them.

When a node dies its clients go to another one at once, and publishers send again what was not acknowledged. Of all that
was acknowledged with PUBACK or PUBREC is checked, at every subscriber:

1. It is received.
2. What one publisher sends at one QoS comes in that order.
3. At QoS 2 it comes once, also if its publisher has sent it again because its own node had died; unless the subscriber
   has gone from one living node to another in between.
4. The will of a connection that ended without a goodbye comes once, and before anything new that its client sends
   afterwards. The will of any other connection never comes.

A client that changes sides while the network is broken is in doubt, and so are all when all nodes were killed. What
is published by such a client or comes to it, up to the next time that all is quiet, may come twice and in another
order, and wills too. Nothing may be missing, except the will of a client that has connected again. A subscriber whose
session is merged may also miss such a will, but never receives it late.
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

# How many messages a publisher has on their way at most.
WINDOW = scaled(20, 500)

# Of CONNECT: a will at QoS 2, and a session that is kept.
WILL_FLAGS = 0x14


def clock(moment: float | None = None) -> str:
    """As in the nodes' logs."""
    moment = time.time() if moment is None else moment
    return time.strftime("%H:%M:%S", time.gmtime(moment)) + f".{int(moment * 1000) % 1000:03}"


class Client:
    """One client, on one connection after the other."""

    def __init__(self, crowd: Crowd, name: str, home: Node) -> None:
        self.crowd = crowd
        self.name = name
        # Where it is when all is well, and where it is now.
        self.home = home
        self.node: Node | None = None
        # Where it was last.
        self.last = home
        # Its connections so far; the will of each says which one it is.
        self.connection = 0
        # The last of them that was accepted.
        self.accepted = 0
        self.is_welcome = False
        self.is_refused = False
        self.is_in_doubt = False
        # Its node was killed, so that it must go elsewhere.
        self.is_homeless = False
        # When it has gone to another node without need.
        self.moved_at = 0.0
        self.trail: list[str] = []
        # Connections that ended without a goodbye, and what `mark` was when the next one began.
        self.deaths: list[tuple[int, int]] = []
        # Those that ended before CONNACK: the node may have taken the will or not.
        self.doubtful: set[int] = set()
        self._has_session = False
        self._socket: Any = None
        self._input = b""
        self._output = bytearray()

    # What only some clients do.

    def on_packet(self, kind: int, body: bytes) -> None:
        raise NotImplementedError

    def on_welcome(self) -> None:
        """It is connected."""

    def on_new_session(self) -> None:
        """The node knows nothing of it."""

    def on_lost(self) -> None:
        """Its connection has ended, and nobody knows what the node had taken."""

    @property
    def mark(self) -> int:
        """What it sends from now on has this number or a higher one."""
        return 0

    # Connections.

    def connect(self, node: Node) -> None:
        """Begins to: `is_welcome` says when it is done."""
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
        """Says goodbye, and waits until the node has heard it."""
        self._socket.settimeout(PATIENCE)
        self._socket.sendall(self._output + packet(DISCONNECT))
        # What comes now comes again.
        while self._socket.recv(1 << 18):
            pass
        self.trail.append(f"{clock()} goodbye")
        self.drop().close()

    def drop(self) -> Any:
        """Listens no more to its connection, and returns the socket."""
        self.crowd.selector.unregister(self._socket)
        dropped, self._socket, self.node, self.is_welcome = self._socket, None, None, False
        return dropped

    def lose(self) -> Any:
        """The same, without a goodbye."""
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
            # The end of a connection is noticed where it is read, behind what came before it.
            with contextlib.suppress(
                BlockingIOError, BrokenPipeError, ConnectionResetError, ssl.SSLWantWriteError, ssl.SSLEOFError
            ):
                del self._output[: self._socket.send(self._output)]

    def read(self) -> None:
        """Takes what has come; raises ConnectionError at the end."""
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
        """None is longer than 127 bytes."""
        start, size = 0, len(data)
        while start + 2 <= size and (end := start + 2 + data[start + 1]) <= size:
            assert data[start + 1] < 128
            yield data[start], data[start + 2 : end]
            start = end
        self._input = data[start:]

    def _on_connack(self, kind: int, body: bytes) -> None:
        assert kind == CONNACK, f"{self.name}: {kind:#x} {body.hex()}"
        # "Server unavailable": its session is just on its way, or cannot be had yet, and it tries again.
        self.is_refused = self.crowd.was_torn and body[1] == 3
        if self.is_refused:
            return
        assert body[1] == 0, f"{self} was refused: {body.hex()}"
        if not body[0]:
            # Its node and the backup may both be away.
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
        # Those of them that not every subscriber has been asked for.
        self.unchecked: dict[int, set[int]] = {1: set(), 2: set()}
        # Sent at QoS 2 to a node that died before it had answered, and when that was.
        self.repeated: dict[int, float] = {}
        # By packet identifier, as it is in packets: number, and whether PUBREC has come.
        self._waiting: dict[bytes, tuple[int, bool]] = {}
        self._identifiers = itertools.cycle(range(1, 65_536))
        self._due = 0.0
        # It sends nothing new, though others do.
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
    """What a subscriber has of one publisher at one QoS."""

    def __init__(self, publisher: Publisher, qos: int, wills: set[int]) -> None:
        self.publisher = publisher
        self.qos = qos
        self._wills = wills
        # How many of the publisher's lost connections have been looked at.
        self._deaths = 0
        self._numbers: set[int] = set()
        self._highest = 0
        # Numbers below this were sent while one of the two was in doubt.
        self._doubtful = 0
        # While the subscriber's session is being merged, numbers from this one on may arrive out of order.
        self.merged_from: int | None = None
        # Connections whose wills must not arrive any more, because a later connection's message has.
        self.overtaken: set[int] = set()

    def take(self, number: int, is_in_doubt: bool, moved_at: float) -> str | None:
        """Returns what is wrong with it.

        `moved_at` is when the subscriber has gone to another node without need.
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
        """All is quiet."""
        self.merged_from = None
        if is_in_doubt or self.publisher.is_in_doubt:
            self._doubtful = self.publisher.next

    @property
    def is_complete(self) -> bool:
        return self.publisher.unchecked[self.qos] <= self._numbers

    def missing(self) -> list[int]:
        return sorted(self.publisher.unchecked[self.qos] - self._numbers)


class Subscriber(Client):
    """Receives everything at QoS 2, and remembers it as a client does that stores its state."""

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
        # By client: whose connections' wills have come.
        self._wills: dict[str, set[int]] = {client.name: set() for client in crowd.clients}
        self._wills[name] = set()
        # By client: the last connection whose will may come twice.
        self._doubtful: dict[str, int] = {}
        self._received = {
            f"r/{publisher.name}/{qos}".encode(): Received(publisher, qos, self._wills[publisher.name])
            for publisher in crowd.publishers
            for qos in (1, 2)
        }

    def expect_merge(self) -> None:
        """Its session will have two copies, which are merged before all is quiet again."""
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
            # It comes again when the client does die.
            client.doubtful.add(connection)
            self._doubtful[name] = connection
        assert is_dying or connection in client.doubtful or connection in {death for death, _ in client.deaths}, (
            f"{self} received the will of connection {connection}, which lives, of {client}"
        )
        wills.add(connection)

    def settle(self) -> None:
        """All is quiet."""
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
        """Whether all has come that was acknowledged, and all wills."""
        return all(received.is_complete for received in self._received.values()) and not self._missing_wills()

    def _missing_wills(self) -> list[str]:
        missing = []
        for client in self.crowd.clients:
            owed = {death for death, _ in client.deaths if death >= self._first_owed_will(client)}
            if wills := owed - self._wills.get(client.name, set()):
                missing.append(f"the wills of connections {sorted(wills)} of {client}")
        return missing

    def missing(self) -> list[str]:
        """What has not come."""
        missing = []
        for received in self._received.values():
            if numbers := received.missing():
                told = self.crowd.history(received.publisher, numbers[0])
                missing.append(f"{len(numbers)} at QoS {received.qos}, {numbers[0]} to {numbers[-1]}; {told}")
        return missing + self._missing_wills()
