"""Clients that put load on a cluster from one thread while a test injects faults. `loaded.py` says what is checked."""

from __future__ import annotations

import random
import selectors
import threading
import time
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from support.dunlin import PATIENCE, Node, scaled
from support.loaded import Client, Publisher, Subscriber, clock
from support.node_status import wait_for_routes

Result = TypeVar("Result")

# Messages per second for each publisher.
RATE = scaled(50, 1000)
# A partition of this many seconds can trigger wills, because nodes postpone those of an unreachable host's clients for
# 10 minutes.
WILLS_HELD = 595


class Crowd:
    """Clients of several nodes. They run only during a call of one of these methods, on the calling thread."""

    def __init__(self, nodes: list[Node], seed: int, has_movers: bool = False) -> None:
        """`has_movers` adds a publisher and a subscriber for `change_sides`."""
        self.random = random.Random(f"{seed} crowd")
        self.selector = selectors.DefaultSelector()
        # The nodes to which clients may connect. Any other node may close their connections.
        self.open = list(nodes)
        # Publishers send nothing new.
        self.is_quiet = True
        self.rate: float = RATE
        # When a node last died.
        self.death_at = 0.0
        # The nodes on the far side of the partition.
        self.far: list[Node] = []
        # Whether there has been a partition since the last `settle`.
        self.was_torn = False
        # When the partition began, and whether it lasted long enough to trigger the wills of live clients on the other
        # side.
        self._torn_at = 0.0
        self._are_wills_out = False
        self.events: list[str] = []
        # Connections to unreachable hosts.
        self._sockets: list[Any] = []
        self._began = time.monotonic()
        # A QoS 2 message that its publisher sends to a second node may arrive twice.
        self.duplicates_retransmissions = False
        self.clients: list[Client] = []
        self.publishers = [Publisher(self, f"p-{node.name}", node) for node in nodes]
        if has_movers:
            self.publishers.append(Publisher(self, "p-mover", self.random.choice(nodes)))
        self.clients += self.publishers
        self.subscribers = [Subscriber(self, f"s-{node.name}", node, False) for node in nodes]
        self.subscribers += [Subscriber(self, f"a-{node.name}", node, True) for node in nodes]
        if has_movers:
            self.subscribers.append(Subscriber(self, "s-mover", self.random.choice(nodes), False))
        self.clients += self.subscribers
        self._movers = [client for client in self.clients if client.name.endswith("-mover")]
        for client in self.clients:
            client.connect(client.home)
        self.until(lambda: all(client.is_welcome for client in self.clients), "all are connected")
        self.until(lambda: all(client.is_subscribed for client in self.subscribers), "all are subscribed")
        self.during(lambda: wait_for_routes(*nodes))

    # Running the clients.

    def pump(self, seconds: float = 0.01) -> None:
        """Lets every client handle its pending work."""
        for key, _ in self.selector.select(seconds):
            client: Client = key.data
            if client.node is None:
                continue
            try:
                client.read()
            except ConnectionError as end:
                is_expected = client.is_refused or client.node not in self.open
                assert is_expected, f"{client} was sent away by {client.node.name}: {end}"
                client.lose().close()
                if near := [node for node in self.open if (node in self.far) == (client.last in self.far)]:
                    client.connect(self.random.choice(near))
        now = time.monotonic()
        for publisher in self.publishers:
            if publisher.is_welcome and not self.is_quiet and not publisher.is_quiet:
                publisher.produce(now)
        for client in self.clients:
            client.flush()

    def until(self, condition: Callable[[], object], what: str, seconds: float = PATIENCE) -> None:
        deadline = time.monotonic() + seconds
        while not condition():
            assert time.monotonic() < deadline, f"not within {seconds:g} s: {what}"
            self.pump()

    def during(self, act: Callable[[], Result]) -> Result:
        """Runs a slow action on another thread while the clients continue."""
        results: list[Result] = []
        errors: list[BaseException] = []

        def run() -> None:
            try:
                results.append(act())
            except BaseException as error:
                errors.append(error)

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        try:
            while thread.is_alive():
                self.pump()
        finally:
            thread.join()
        for error in errors:
            raise error
        return results[0]

    @property
    def count(self) -> int:
        """How many messages were acknowledged."""
        return sum(len(numbers) for publisher in self.publishers for numbers in publisher.acknowledged.values())

    def go_on(self, count: int, seconds: float = 2 * PATIENCE) -> None:
        """Runs until `count` more messages are acknowledged. The default tier waits for a tenth of them."""
        count = self.count + scaled(max(1, count // 10), count)
        self.until(lambda: self.count >= count, f"{count} acknowledged messages", seconds)

    def go_on_for(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        self.until(lambda: time.monotonic() >= deadline, "time goes by", 2 * seconds + PATIENCE)

    def settle(self, seconds: float = 2 * PATIENCE) -> None:
        """Pauses the publishers, and waits until every subscriber, including offline ones, has each acknowledged
        message.
        """
        self.is_quiet = True
        self.note("publishers are quiet")
        self.call(1)
        try:
            self.until(lambda: all(publisher.is_done for publisher in self.publishers), "all is acknowledged", seconds)
            self.until(lambda: all(client.is_complete for client in self.subscribers), "all is received", seconds)
        except AssertionError as error:
            waiting = [str(publisher) for publisher in self.publishers if not publisher.is_done]
            missing = [
                f"{client} misses {'; '.join(lost[:2])}" for client in self.subscribers if (lost := client.missing())
            ]
            raise AssertionError("\n".join([str(error), *self.events[-8:], *waiting[:4], *missing[:4]])) from error
        for subscriber in self.subscribers:
            subscriber.settle()
        for publisher in self.publishers:
            for numbers in publisher.unchecked.values():
                numbers.clear()
        for client in self.clients:
            client.is_in_doubt = False
        self.was_torn = self._are_wills_out = False
        self.note("all is received")

    def call(self, share: float, clients: Sequence[Client] | None = None) -> None:
        """Connects about this share of the offline `clients`, by default of all clients, to random nodes."""
        for client in self.clients if clients is None else clients:
            if client.node is None and self.random.random() < share:
                self._connect(client, self.open)

    def _connect(self, client: Client, nodes: list[Node]) -> None:
        node = self.random.choice(nodes)
        client.is_in_doubt |= (node in self.far) != (client.last in self.far)
        client.connect(node)

    def go_home(self) -> None:
        """Returns every client to its home node, and resumes the load."""
        for client in self.clients:
            if client.node is not None and client.node is not client.home:
                client.leave()
                client.connect(client.home)
        self.until(lambda: all(client.is_welcome for client in self.clients), "all are at home")
        for subscriber in self.subscribers:
            if subscriber.is_away:
                subscriber.leave()
        self.is_quiet = False
        self.note("all are at home")

    def kill(self, node: Node) -> None:
        """Kills the node. Its clients notice, and reconnect to other nodes."""
        if node in self.open:
            self.open.remove(node)
        self._mark_death(node)
        node.kill()
        self.note(f"{node.name} was killed")

    def _mark_death(self, node: Node) -> None:
        self.death_at = time.time()
        for client in self.clients:
            client.is_homeless |= client.last is node

    def kill_all(self) -> None:
        """Kills all nodes at once, as a power failure does. All clients are then offline."""
        nodes, self.open = self.open, []
        processes = [node.process for node in nodes if node.process]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()
        self.until(lambda: all(client.node is None for client in self.clients), "all connections end")
        for client in self.clients:
            client.is_in_doubt = True
            if client.deaths and client.deaths[-1][0] == client.connection:
                # The first node to restart publishes wills before it knows the other nodes' subscriptions.
                client.doubtful.add(client.deaths.pop()[0])
        self.note("all nodes were killed")

    def doubt_all(self) -> None:
        """For overlapping failures: until the next `settle`, duplicates are allowed, but losses are not."""
        self.was_torn = True
        for client in self.clients:
            client.is_in_doubt = True

    def lose(self, node: Node) -> None:
        """The node's host has become unreachable. Its clients reconnect elsewhere without the node noticing."""
        self.open.remove(node)
        self._mark_death(node)
        for client in self.clients:
            if client.node is node:
                self._sockets.append(client.lose())
                client.connect(self.random.choice(self.open))
        self.note(f"{node.name} fell silent")

    def part(self, far: list[Node]) -> None:
        """Records that these nodes are partitioned from the others."""
        self.far, self.was_torn, self._torn_at = far, True, time.monotonic()
        self.note(f"{', '.join(node.name for node in far)} cut off")

    @property
    def are_wills_out(self) -> bool:
        self._are_wills_out |= bool(self.far) and time.monotonic() - self._torn_at >= WILLS_HELD
        return self._are_wills_out

    def change_sides(self) -> None:
        """Drops the movers' connections, and reconnects them on the other side of the partition."""
        for client in self._movers:
            nodes = [node for node in self.open if (node in self.far) != (client.node in self.far)]
            client.lose().close()
            self._connect(client, nodes)

    def unite(self) -> None:
        """Records that the partition has healed."""
        self.far = []
        self.note("the network is whole")

    def start(self, node: Node) -> None:
        self.note(f"{node.name} starts")
        self.during(node.start)
        self.open.append(node)
        self.note(f"{node.name} is back")

    def figures(self) -> str:
        seconds = time.monotonic() - self._began
        received = sum(subscriber.count for subscriber in self.subscribers)
        return f"{seconds:.1f} s, {self.count} messages acknowledged, {received} received"

    def note(self, event: str) -> None:
        self.events.append(f"{clock()} {event}")

    def history(self, publisher: Publisher, number: int) -> str:
        """Describes a message's history, for a failure report."""
        moment = publisher.acknowledged[2 - number % 2].get(number)
        answered = f"acknowledged {clock(moment)}" if moment else "not acknowledged"
        repeated = ", sent again" if number in publisher.repeated else ""
        return f"{number} of {publisher} was {answered}{repeated}; {', '.join(self.events[-8:])}"
