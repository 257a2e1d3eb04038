"""The workloads of `growth.py`. Each verifies that its clients receive every message exactly once."""

import select
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from cluster import Node
from harness.growth_client import PACKET_IDENTIFIERS, Client, complete, disconnect, publish
from harness.logins import write_private

# The number of clients that connect at the same time.
CONNECT_WINDOW: int = 250


class Job:
    """`create` runs once. Each round then consists of `prepare`, perhaps a restart or failover, `resume` and `serve`.

    The base class does nothing, so its cost is the fixed cost of each phase.
    """

    usual_size: int = 0
    usual_size_max: int = sys.maxsize
    # The number of persistent sessions that a failover must adopt.
    sessions: int = 0
    # Whether `serve` does the same work at every size, so that its whole cost must not double.
    has_fixed_traffic: bool = False

    def __init__(self, size: int) -> None:
        self.size: int = size
        # The numbers of the most recent messages.
        self.numbers: range = range(0)
        # The clients that stay connected after `prepare`.
        self.connected: list[Client] = []

    def flags(self, folder: Path) -> list[str]:
        """The flags that the nodes need. Files that they refer to are written to the folder."""
        return []

    def create(self, node: Node) -> None:
        """Creates the state that lasts for all rounds."""

    def prepare(self, node: Node) -> None:
        """Creates the state that must survive a restart or failover."""

    def resume(self, node: Node) -> None:
        """Does the part of the clients' return that is not measured."""

    def serve(self, node: Node) -> None:
        """Lets the clients return, and verifies their messages."""

    def close_connections(self) -> None:
        while self.connected:
            self.connected.pop().connection.close()

    def next_numbers(self, count: int) -> range:
        self.numbers = range(self.numbers.stop, self.numbers.stop + count)
        return self.numbers

    def publish(self, node: Node, topics: Sequence[str], retain: bool = False) -> None:
        publish(node, topics, self.next_numbers(len(topics)), retain)


def device_groups(count: int) -> Iterator[list[str]]:
    for first in range(0, count, CONNECT_WINDOW):
        yield [f"device{number}" for number in range(first, min(count, first + CONNECT_WINDOW))]


def tags(count: int) -> list[str]:
    return [f"plant/line{number % 20}/tag{number}" for number in range(count)]


def historian(node: Node) -> Client:
    return Client(node, "historian", is_persistent=True)


def create_historian(node: Node, filters: list[str]) -> None:
    client = historian(node)
    client.subscribe(filters)
    disconnect(node, [client])


class Clients(Job):
    """Connected clients with clean sessions connect again, get one message each, and lose their connections."""

    usual_size: int = 1000

    def prepare(self, node: Node) -> None:
        self._connect(node, has_will=False)

    def serve(self, node: Node) -> None:
        self.close_connections()
        self._connect(node, has_will=True)
        self.publish(node, [f"command/{client.name}" for client in self.connected])
        complete(node, self.connected, messages=1)
        for client, number in zip(self.connected, self.numbers, strict=True):
            client.verify([number])
        wills: list[bytes] = sorted(f"status/{client.name}".encode() for client in self.connected)
        monitor = Client(node, "monitor")
        monitor.subscribe(["status/+"])
        complete(node, [monitor])
        self.close_connections()
        complete(node, [monitor], messages=self.size)
        disconnect(node, [monitor])
        if sorted(monitor.topics) != wills:
            sys.exit("the monitor did not get the will of each client exactly once")

    def _connect(self, node: Node, has_will: bool) -> None:
        for names in device_groups(self.size):
            clients: list[Client] = [Client(node, name, has_will=has_will) for name in names]
            self.connected += clients
            for client in clients:
                client.subscribe([f"command/{client.name}"])
            complete(node, clients)


class Sessions(Job):
    """Offline sessions with two subscriptions each collect ten broadcasts."""

    usual_size: int = 800

    def create(self, node: Node) -> None:
        self.sessions = self.size
        for names in device_groups(self.size):
            clients: list[Client] = [Client(node, name, is_persistent=True) for name in names]
            for client in clients:
                client.subscribe([f"command/{client.name}", "command/all"])
            disconnect(node, clients)

    def prepare(self, node: Node) -> None:
        self.publish(node, ["command/all"] * 10)

    def serve(self, node: Node) -> None:
        for names in device_groups(self.size):
            clients: list[Client] = [Client(node, name, is_persistent=True) for name in names]
            complete(node, clients, messages=len(self.numbers))
            disconnect(node, clients)
            for client in clients:
                client.verify(self.numbers)


class Filters(Job):
    """One session collects a message for each filter, unsubscribes, and subscribes again to get the retained values."""

    usual_size: int = 5000
    # The default of --max-subscriptions is ten times this.
    usual_size_max: int = 10_000
    sessions: int = 1

    def create(self, node: Node) -> None:
        create_historian(node, tags(self.size))

    def prepare(self, node: Node) -> None:
        self.publish(node, tags(self.size), retain=True)

    def serve(self, node: Node) -> None:
        client = historian(node)
        complete(node, [client], messages=self.size)
        client.verify(self.numbers)
        client.unsubscribe(tags(self.size))
        client.subscribe(tags(self.size))
        complete(node, [client], messages=self.size)
        disconnect(node, [client])
        client.verify(self.numbers)


class Rules(Filters):
    """The same as `filters`, with an ACL rule for each filter."""

    usual_size: int = 500

    def flags(self, folder: Path) -> list[str]:
        rules: str = "".join(f"topic readwrite {tag}\n" for tag in tags(self.size))
        return ["--acl-file", write_private(folder / "acl", rules), "--anonymous", "private"]

    def resume(self, node: Node) -> None:
        client = Client(node, "visitor")
        client.subscribe(["office/door"])
        disconnect(node, [client])
        if not client.refused_filters:
            sys.exit("the node does not enforce the ACL")


class SlowSubscriber(Job):
    """A session with many filters takes 500 messages a second, so that its publisher is slowed down."""

    usual_size: int = 2000
    usual_size_max: int = Filters.usual_size_max
    sessions: int = 1
    has_fixed_traffic: bool = True
    WINDOW: int = 50
    PAUSE_SECONDS: float = 0.1
    SLOW_WINDOWS: int = 20
    MESSAGES: int = 5000

    def flags(self, folder: Path) -> list[str]:
        return ["--max-inflight", str(self.WINDOW), "--max-queued-messages", "4000"]

    def create(self, node: Node) -> None:
        create_historian(node, tags(self.size))

    def resume(self, node: Node) -> None:
        self.connected = [historian(node)]
        complete(node, self.connected)

    def serve(self, node: Node) -> None:
        subscriber, publisher = self.connected.pop(), Client(node, "publisher")
        subscriber.acknowledges_at_once = False
        filters, numbers = tags(self.size), self.next_numbers(self.MESSAGES)
        publisher.publish([filters[number % self.size] for number in numbers], numbers)
        for _ in range(self.SLOW_WINDOWS):
            complete(node, [subscriber], messages=self.WINDOW)
            # This pause is the subscriber's slowness.
            time.sleep(self.PAUSE_SECONDS)
            subscriber.acknowledge(self.WINDOW)
        while select.select([publisher.connection], [], [], 0)[0] and publisher.read():
            pass
        if not publisher.is_waiting:
            sys.exit("the slow subscriber did not slow down its publisher")
        subscriber.acknowledges_at_once = True
        complete(node, [subscriber], messages=self.MESSAGES - self.SLOW_WINDOWS * self.WINDOW)
        disconnect(node, [subscriber, publisher])
        subscriber.verify(numbers)


class Retained(Job):
    """All retained topics get new values, and a client reads them with one wildcard."""

    usual_size: int = 10_000

    def prepare(self, node: Node) -> None:
        self.publish(node, tags(self.size), retain=True)

    def serve(self, node: Node) -> None:
        client = Client(node, "dashboard")
        client.subscribe(["plant/#"])
        complete(node, [client], messages=self.size)
        disconnect(node, [client])
        client.verify(self.numbers)


class Wildcards(Job):
    """A client subscribes to 50 wildcards that match no retained topic, and to one that matches the last topic."""

    usual_size: int = Retained.usual_size

    def create(self, node: Node) -> None:
        self.publish(node, tags(self.size), retain=True)

    def serve(self, node: Node) -> None:
        client = Client(node, "dashboard")
        # The wildcards cover each level of the topics, so that the node must visit all of them.
        client.subscribe([*(f"plant/+/+/alarm{number}" for number in range(50)), f"+/+/tag{self.size - 1}"])
        complete(node, [client], messages=1)
        disconnect(node, [client])
        client.verify(self.numbers[-1:])


class Queue(Job):
    """One offline session collects its queued messages."""

    usual_size: int = 10_000
    sessions: int = 1

    def create(self, node: Node) -> None:
        create_historian(node, ["plant/#"])

    def prepare(self, node: Node) -> None:
        self.publish(node, ["plant/meter"] * self.size)

    def serve(self, node: Node) -> None:
        client = historian(node)
        complete(node, [client], messages=self.size)
        disconnect(node, [client])
        client.verify(self.numbers)


class InFlight(Queue):
    """A client with a full window connects again, and acknowledges two windows of messages in reverse order.

    At the full size, the packet identifiers wrap around within the second window.
    """

    usual_size: int = PACKET_IDENTIFIERS // 10
    usual_size_max: int = usual_size

    def flags(self, folder: Path) -> list[str]:
        return ["--max-inflight", str(self.size)]

    def prepare(self, node: Node) -> None:
        self.publish(node, ["plant/meter"] * 2 * self.size)
        self.connected = [self._receive_window(node)]

    def serve(self, node: Node) -> None:
        self.close_connections()
        client = self._receive_window(node)
        client.acknowledge(self.size, step=-1)
        complete(node, [client], messages=self.size)
        client.acknowledge(self.size, step=-1)
        disconnect(node, [client])
        client.verify(self.numbers)

    def _receive_window(self, node: Node) -> Client:
        client = historian(node)
        client.acknowledges_at_once = False
        complete(node, [client], messages=self.size)
        return client


JOBS: dict[str, type[Job]] = {
    "clients": Clients,
    "sessions": Sessions,
    "filters": Filters,
    "rules": Rules,
    "slow": SlowSubscriber,
    "retained": Retained,
    "wildcards": Wildcards,
    "queue": Queue,
    "inflight": InFlight,
}
