"""Hosts that can become unreachable, and clients that record exactly which messages they receive."""

from __future__ import annotations

import pathlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from support.dunlin import Node, unique, until
from support.durable import Flow
from support.failover import wait_for_copies
from support.initial_settings import pair_variables
from support.members import wait_for_state
from support.network import Network
from support.node_status import status, wait_for_routes
from support.power import Disk
from support.replicas import in_step
from support.wire import DISCONNECT, PUBACK, PUBCOMP, PUBREC, PUBREL, packet, publish, u16

# Messages that `send` has in flight at a time.
WINDOW = 16
MARKER = "data/marker"


class Hosts:
    """Nodes with data directories, each on its own host. A pair has the settings of `init`."""

    def __init__(self, cluster: Any, network: Network, directory: pathlib.Path, flags: Sequence[str] = ()) -> None:
        self._cluster = cluster
        self._network = network
        self._directory = directory
        self._flags = flags
        self._variables: dict[str, str] = {}
        self._nodes: list[Node] = []
        self._isolated: list[Node] = []
        self.data: dict[Node, pathlib.Path] = {}
        self.disks: dict[Node, Disk] = {}

    @property
    def reachable(self) -> list[Node]:
        return [node for node in self._nodes if node not in self._isolated]

    def start(self, count: int, can_lose_power: bool = False) -> list[Node]:
        """Starts a cluster. Returns a primary, its replica node and then the remaining nodes."""
        self._variables = pair_variables() if count == 2 else {}
        primary, *others = nodes = [self.add(can_lose_power) for _ in range(count)]
        wait_for_copies(nodes)
        for node in nodes:
            node.join = nodes
        replicas = until(lambda: len(names := in_step(primary)) == 1 and names, "the primary has one replica node")
        return [primary, *sorted(others, key=lambda node: node.name not in replicas)]

    def add(self, can_lose_power: bool = False) -> Node:
        """Starts a node with a new name on an unused host."""
        host = self._network.hosts[len(self._nodes)]
        name = f"n{host.number}"
        disk = Disk(self._directory / name) if can_lose_power else None
        data = pathlib.Path(disk.data) if disk else self._directory / name
        node = self._cluster.node(
            name,
            join=self.reachable,
            flags=["--data", str(data), "--drain-time", "0", *self._flags],
            address=host.address,
            prefix=host.prefix,
            environment=self._variables | (disk.environment if disk else {}),
        )
        self._nodes.append(node)
        self.data[node] = data
        if disk:
            self.disks[node] = disk
        return node

    def isolate(self, node: Node) -> None:
        """Partitions the node from all others. Its own clients can still reach it."""
        self._isolated.append(node)
        isolated = [self._network.hosts[self._nodes.index(other)] for other in self._isolated]
        connected = [host for host in self._network.hosts if host not in isolated]
        self._network.partition(connected, *([host] for host in isolated))

    def power_off(self, node: Node) -> None:
        """Kills the node without giving the others any proof of its death, such as a refused connection."""
        self.isolate(node)
        node.kill()

    def wait_until_dead(self, node: Node) -> None:
        for other in self.reachable:
            wait_for_state(other, node.name, "dead")

    def heal(self) -> None:
        self._isolated.clear()
        self._network.heal()

    def restart(self, node: Node, how: str, seed: int = 0) -> None:
        """`how` is "sigterm", "kill" or "power". A power loss discards all unsynced writes."""
        if how == "sigterm":
            assert node.terminate() == 0
        else:
            node.kill()
        if how == "power":
            self.disks[node].cut(seed, 0)
        node.start()


def wait_for_sessions(nodes: Sequence[Node], offline: int) -> None:
    """Waits until no failover is in progress and the nodes together hold this many offline sessions."""

    def is_settled() -> bool:
        reports = [status(node) for node in nodes]
        has_stand_ins = any(report["replicas"]["stand_ins"] for report in reports)
        return not has_stand_ins and sum(report["broker"]["clients_disconnected"] for report in reports) == offline

    until(is_settled, f"no stand-ins and {offline} offline sessions on {[node.name for node in nodes]}")


def wait_for_merge(nodes: Sequence[Node], offline: int) -> None:
    """Waits until the cluster has recovered and each session exists only once."""
    wait_for_copies(nodes)
    wait_for_sessions(nodes, offline)
    wait_for_routes(*nodes)


def send(node: Node, stream: str, numbers: range, qos: int = 2, size: int = 0, client_id: str | None = None) -> None:
    """Publishes the numbers and waits for all acknowledgements. A `client_id` makes the session persistent."""
    with Flow(node, client_id or unique("publisher"), clean=client_id is None) as flow:
        for start in range(0, len(numbers), WINDOW):
            batch = {i: str(number).encode().ljust(size) for i, number in enumerate(numbers[start:][:WINDOW], 1)}
            flow.send(b"".join(publish(f"data/{stream}", body, qos, i, version=4) for i, body in batch.items()))
            assert [flow.packet() for _ in batch] == [(PUBREC if qos == 2 else PUBACK, u16(i)) for i in batch]
            if qos == 2:
                flow.send(b"".join(packet(PUBREL, u16(i)) for i in batch))
                assert [flow.packet() for _ in batch] == [(PUBCOMP, u16(i)) for i in batch]


@dataclass(frozen=True)
class Merged:
    """A stream that is published while its subscriber's session has two copies.

    The surviving copy receives the stream directly from some number on, which is at least `direct_from`. The merge adds
    the earlier numbers later. Each of the two parts is in order.
    """

    numbers: range
    direct_from: int

    def __len__(self) -> int:
        return len(self.numbers)

    def matches(self, received: list[int]) -> bool:
        return any(
            [n for n in received if n < split] + [n for n in received if n >= split] == list(self.numbers)
            for split in range(self.direct_from, self.numbers.stop + 1)
        )


class Consumer(Flow):
    """One connection of a persistent subscriber to everything that `send` publishes."""

    def __init__(self, node: Node, client_id: str, is_new: bool = False) -> None:
        super().__init__(node, client_id)
        assert self.session_present != is_new, f"{client_id} at {node.name}: session present {self.session_present}"
        # QoS 2 packet identifiers that await PUBREL. A PUBLISH with one of them is a retransmission.
        self.unreleased: set[int] = set()
        if is_new:
            self.subscribe("data/#", 2)

    def collect(self, *nodes: Node) -> dict[str, list[int]]:
        """Publishes a marker at each node, and returns the numbers that arrive before the last marker, by stream."""
        markers = {unique("marker").encode(): node for node in nodes}
        for marker, node in markers.items():
            with Flow(node, unique("publisher"), clean=True) as publisher:
                publisher.publish(MARKER, marker, 2)
        received: dict[str, list[int]] = {}
        incomplete: set[int] = set()
        while markers or incomplete:
            try:
                kind, body = self.packet()
            except TimeoutError:
                missing = [node.name for node in markers.values()]
                raise AssertionError(f"missing markers {missing}, PUBRELs {incomplete}; got {received}") from None
            if kind == PUBREL:
                for identifiers in (self.unreleased, incomplete):
                    identifiers.discard(int.from_bytes(body, "big"))
                self.send(packet(PUBCOMP, body))
                continue
            message = self.message(kind, body)
            self.acknowledge(message)
            if message.qos == 2:
                incomplete.add(message.identifier)
                if message.identifier in self.unreleased:
                    continue
                self.unreleased.add(message.identifier)
            if message.topic == MARKER:
                markers.pop(message.payload, None)
            else:
                received.setdefault(message.topic.removeprefix("data/"), []).append(int(message.payload))
        return received

    def gather(self, nodes: Sequence[Node], **streams: range | Merged) -> dict[str, list[int]]:
        """The numbers that arrive, by stream, once there are at least as many as these streams have."""
        received: dict[str, list[int]] = {}

        def is_complete() -> bool:
            for name, numbers in self.collect(*nodes).items():
                received.setdefault(name, []).extend(numbers)
            return all(len(received.get(name, [])) >= len(stream) for name, stream in streams.items())

        try:
            # Markers can overtake messages that a failure has delayed, so one round may not be enough.
            until(is_complete, "all messages arrive")
        except AssertionError as error:
            raise AssertionError(f"{streams} != {received}") from error
        return received

    def expect(self, nodes: Sequence[Node], **streams: range | Merged) -> None:
        """Asserts that exactly these numbers arrive, each once. A range must arrive in order."""
        received = self.gather(nodes, **streams)
        assert received.keys() == streams.keys() and all(
            stream.matches(received[name]) if isinstance(stream, Merged) else received[name] == list(stream)
            for name, stream in streams.items()
        ), f"{streams} != {received}"

    def leave(self) -> None:
        self.send(packet(DISCONNECT))
        self.is_at_end()


def create_sessions(node: Node, client_ids: Sequence[str], nodes: Sequence[Node]) -> None:
    """Creates offline sessions at `node`, and waits until all `nodes` route to them."""
    for client_id in client_ids:
        with Consumer(node, client_id, is_new=True) as consumer:
            consumer.leave()
    wait_for_routes(*nodes)


def expect_queued(node: Node, client_id: str, nodes: Sequence[Node], **streams: range | Merged) -> None:
    """Resumes a session at `node`, checks its messages as `Consumer.expect` does, and disconnects."""
    with Consumer(node, client_id) as consumer:
        consumer.expect(nodes, **streams)
        consumer.leave()
