"""Messages cross links once and in order between nodes with different shard counts.

In the "old" variant, the second node runs the last release.
"""

import contextlib
import random
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from support import dunlin
from support.dunlin import PATIENCE, require, reset_connections, resets_possible, scaled, unique, until
from support.durable import Flow, Refused
from support.links import link_of
from support.node_status import wait_for_links, wait_for_routes
from support.tiers import full_only
from support.wire import PUBACK, PUBCOMP, PUBREC, PUBREL, packet, publish

KEY = ["--cluster-secret", "link-shards-7f3a9c1e5b8d2046"]
UNCOMPRESSED = ["--link-compression", "off"]
FLAGS = {"key": KEY, "plain": [], "uncompressed": UNCOMPRESSED, "key-uncompressed": KEY + UNCOMPRESSED, "data": []}
FLAGS["old"] = []
VARIANTS = [name if name == "key" else full_only(name) for name in FLAGS]
# These exceed `messagesMin` and `busyBytes` of `OffloadLimits`. Below those, the link loop does all the work.
OFFLOADED_BURST = 40
OFFLOADED_BYTES = 700_000

pytestmark = pytest.mark.sanitize


def start_nodes(cluster, variant, directory):
    nodes = []
    for shards in (1, 3, 8):
        flags = ["--shards", str(shards), "--drain-time", "0", *FLAGS[variant]]
        if variant == "data":
            flags += ["--data", str(directory / f"data{shards}")]
        with pytest.MonkeyPatch.context() as patch:
            if variant == "old" and shards == 3:
                patch.setattr(dunlin, "BINARY", dunlin.OLD_BINARY)
            nodes.append(cluster.node(f"{variant}-{shards}", join=nodes[:1], flags=flags))
    wait_for_links(*nodes)
    return nodes


@pytest.fixture(scope="module", params=VARIANTS)
def nodes(request, shared_cluster, tmp_path_factory):
    yield start_nodes(shared_cluster, request.param, tmp_path_factory.mktemp("shards"))
    shared_cluster.stop()


@pytest.fixture(params=VARIANTS)
def own_nodes(request, cluster, tmp_path):
    """For tests that disturb the cluster."""
    return start_nodes(cluster, request.param, tmp_path)


class Publisher:
    """Publishes numbered messages to a topic of its own."""

    def __init__(self, node, root, qos, sizes, retain):
        self.flow = Flow(node, unique("publisher"), clean=True)
        self.topic = f"{root}/{unique(node.name)}"
        self.count = 0
        self._qos = qos
        self._sizes = sizes
        self._retain = retain

    def payload(self, number):
        """Half of it is compressible."""
        half = self._sizes[number % len(self._sizes)] // 2
        return b"%d " % number + random.Random(f"{self.topic} {number}").randbytes(half) + bytes(half)

    def send(self, count, per_write=1):
        """Sends all messages, and then waits for their acknowledgements."""
        packets = []
        for identifier in range(1, count + 1):
            payload = self.payload(self.count)
            packets.append(publish(self.topic, payload, self._qos, identifier, retain=self._retain, version=4))
            if len(packets) == per_write or identifier == count:
                self.flow.send(b"".join(packets))
                packets.clear()
            self.count += 1
        acknowledged = []
        for _ in range(count * self._qos):
            kind, body = self.flow.packet()
            if kind in (PUBACK, PUBREC):
                acknowledged.append(int.from_bytes(body, "big"))
            if kind == PUBREC:
                self.flow.send(packet(PUBREL, body))
        assert self._qos == 0 or acknowledged == list(range(1, count + 1))


class Subscriber:
    """A persistent session that records its messages, and reconnects whenever `target` changes."""

    def __init__(self, node, topic_filter):
        self.node = self.target = node
        self.name = unique("subscriber")
        self.messages = []
        self._unreleased = set()
        self.flow = Flow(node, self.name)
        self.flow.subscribe(topic_filter, 2, on_message=self.messages.append)

    def read(self, is_over):
        while not is_over.is_set():
            if self.target is not self.node:
                self.flow.close()
                until(self._reconnect, f"{self.name} is accepted")
            kind, body = self.flow.packet_within(0.05)
            if kind == PUBREL:
                self._unreleased.discard(int.from_bytes(body, "big"))
                self.flow.send(packet(PUBCOMP, body))
            elif kind is not None:
                self._record(self.flow.message(kind, body))

    def _record(self, message):
        if message.identifier not in self._unreleased:
            self.messages.append(message)
        if message.qos == 2:
            self._unreleased.add(message.identifier)
        self.flow.acknowledge(message)

    def _reconnect(self):
        try:
            self.flow = Flow(self.target, self.name)
        except Refused as refusal:
            # The previous migration has not finished.
            assert refusal.code == 3
            return False
        assert self.flow.session_present
        self.node = self.target
        return True

    def numbers(self, publisher):
        """The numbers received from the publisher, after checking the payloads."""
        payloads = [message.payload for message in self.messages if message.topic == publisher.topic]
        numbers = [int(payload.split(b" ", 1)[0]) for payload in payloads]
        damaged = [number for index, number in enumerate(numbers) if payloads[index] != publisher.payload(number)]
        assert not damaged
        return numbers


class Traffic:
    """Clients of one topic tree, each in its own thread."""

    def __init__(self):
        self.root = unique("shards")
        self.publishers = []
        self.subscribers = []
        self._pool = ThreadPoolExecutor(64)
        self._tasks = []
        self._is_over = threading.Event()

    def close(self):
        self._is_over.set()
        self._pool.shutdown()
        for client in self.publishers + self.subscribers:
            client.flow.close()

    def add_publishers(self, nodes, qos, sizes=(0, 40, 900), retain=False):
        self.publishers += [Publisher(node, self.root, qos, sizes, retain) for node in nodes]

    def add_subscribers(self, nodes, prefix=""):
        added = [Subscriber(node, f"{prefix}{self.root}/#") for node in nodes]
        self.subscribers += added
        self._tasks += [self._pool.submit(subscriber.read, self._is_over) for subscriber in added]
        return added

    def wait(self, condition, what):
        """Fails at once if a client's thread does."""

        def is_met():
            for task in self._tasks:
                if task.done():
                    task.result()
            return condition()

        until(is_met, what, 2 * PATIENCE)

    def send(self, count, per_write=1):
        list(self._pool.map(lambda publisher: publisher.send(count, per_write), self.publishers))

    @contextlib.contextmanager
    def flowing(self, burst=10):
        """All publishers send bursts while the body runs."""
        stop = threading.Event()

        def run(publisher):
            while True:
                publisher.send(burst)
                if stop.wait(0.01):
                    return

        tasks = [self._pool.submit(run, publisher) for publisher in self.publishers]
        self._tasks += tasks
        try:
            yield
        finally:
            stop.set()
        for task in tasks:
            task.result()

    def sent(self):
        return sum(publisher.count for publisher in self.publishers)

    def wait_for_messages(self, subscriber, count):
        self.wait(lambda: len(subscriber.messages) >= count, f"{count} messages reach {subscriber.node.name}")

    def wait_for_progress(self):
        sent = self.sent()
        self.wait(lambda: all(len(each.messages) > sent for each in self.subscribers), "new messages arrive")

    def move(self, targets):
        for subscriber, target in zip(self.subscribers, targets, strict=True):
            subscriber.target = target
        self.wait(lambda: all(each.node is each.target for each in self.subscribers), "the subscribers have moved")

    def check(self, subscribers=None):
        # A duplicate of the last burst would arrive before this message.
        self.send(1)
        for subscriber in subscribers or self.subscribers:
            self.wait_for_messages(subscriber, self.sent())
            for publisher in self.publishers:
                numbers = subscriber.numbers(publisher)
                expected = list(range(publisher.count))
                assert numbers == expected, (publisher.topic, subscriber.node.name)


@pytest.fixture
def traffic():
    with contextlib.closing(Traffic()) as traffic:
        yield traffic


@pytest.mark.full
def test_messages_of_every_qos_cross_cluster_links_once_and_in_order(nodes, traffic):
    traffic.add_subscribers(nodes * 3)
    for qos in (0, 1, 2):
        traffic.add_publishers(nodes, qos)
    wait_for_routes(*nodes)
    for burst in (1, 80, 2, 20) * scaled(1, 4):
        traffic.send(burst, per_write=burst)
    traffic.check()


def test_small_messages_do_not_overtake_large_ones(nodes, traffic):
    traffic.add_subscribers(nodes)
    traffic.add_publishers(nodes * 2, 1, sizes=(scaled(600_000, 1_000_000), 0, 70_000, 10, 10, 17_000))
    wait_for_routes(*nodes)
    traffic.send(11)
    traffic.check()


def test_bursts_that_other_shards_compress_and_match_arrive_once_and_in_order(nodes, traffic):
    # The large message switches the link to segments, and the small ones follow in the same write.
    sizes = (10, OFFLOADED_BYTES, *[300] * (3 * OFFLOADED_BURST))
    traffic.add_subscribers(nodes * 2)
    traffic.add_publishers(nodes, 2, sizes=sizes)
    wait_for_routes(*nodes)
    traffic.send(len(sizes), per_write=len(sizes))
    traffic.check()
    # Migration markers must keep their place among the messages that are being matched.
    targets = (nodes[1:] + nodes[:1]) * 2
    for subscriber, target in zip(traffic.subscribers, targets, strict=True):
        subscriber.target = target
    traffic.send(2 * OFFLOADED_BURST, per_write=OFFLOADED_BURST)
    traffic.move(targets)
    traffic.check()


def test_migrating_sessions_receive_messages_once_and_in_order(nodes, traffic, seed):
    chance = random.Random(seed)
    subscribers = traffic.add_subscribers(nodes * 2)
    traffic.add_publishers(nodes * 2, 2)
    wait_for_routes(*nodes)
    with traffic.flowing():
        for _ in range(scaled(3, 10)):
            traffic.wait_for_progress()
            traffic.move([chance.choice([node for node in nodes if node is not each.node]) for each in subscribers])
    traffic.check()


def test_each_message_reaches_one_member_of_a_share_group(nodes, traffic):
    members = traffic.add_subscribers(nodes[1:] * 3, prefix="$share/group/")
    others = traffic.add_subscribers(nodes)
    for qos in (1, 2):
        traffic.add_publishers(nodes, qos)
    wait_for_routes(*nodes)
    traffic.send(60)
    traffic.check(others)
    traffic.wait(lambda: sum(len(member.messages) for member in members) >= traffic.sent(), "the group has everything")
    for publisher in traffic.publishers:
        numbers = [number for member in members for number in member.numbers(publisher)]
        assert sorted(numbers) == list(range(publisher.count))


def test_every_node_retains_the_last_message(nodes, traffic):
    traffic.add_subscribers(nodes)
    traffic.add_publishers(nodes * 2, 1, retain=True)
    wait_for_routes(*nodes)
    traffic.send(60)
    traffic.check()
    for late in traffic.add_subscribers(nodes):
        traffic.wait_for_messages(late, len(traffic.publishers))
        for publisher in traffic.publishers:
            assert late.numbers(publisher) == [publisher.count - 1]


@pytest.mark.full
@pytest.mark.alone
def test_resetting_cluster_links_loses_and_duplicates_no_messages(own_nodes, traffic):
    require(resets_possible(), "resetting connections needs root (or sudo) and a kernel with INET_DIAG_DESTROY")
    traffic.add_subscribers(own_nodes * 2)
    for qos in (1, 2):
        traffic.add_publishers(own_nodes, qos, sizes=(0, 40, 900, 9_000))
    wait_for_routes(*own_nodes)
    with traffic.flowing():
        for node in own_nodes * 2:
            traffic.wait_for_progress()
            until(lambda node=node: reset_connections(link_of(node)), f"a link to {node.name} is reset")
    traffic.check()


@pytest.mark.full
@pytest.mark.alone
def test_the_backlog_for_a_frozen_peer_arrives_once_and_in_order(own_nodes, traffic):
    single, frozen, many = own_nodes
    traffic.add_subscribers([frozen] * 2)
    traffic.add_publishers([single, many, many, many], 2, sizes=(200_000, 10))
    wait_for_routes(*own_nodes)
    frozen.pause()
    # The first bursts exceed the link's socket buffers, even when compressed.
    with traffic.flowing(burst=50):
        try:
            traffic.wait(lambda: traffic.sent() >= 200, "the bursts are sent")
        finally:
            frozen.process.send_signal(signal.SIGCONT)
    traffic.check()


@pytest.mark.full
@pytest.mark.alone
def test_a_node_that_stops_gracefully_forwards_what_it_has_accepted(own_nodes, traffic):
    *others, stopping = own_nodes
    subscribers = traffic.add_subscribers([*others, stopping, stopping])
    traffic.add_publishers(own_nodes * 2, 2)
    wait_for_routes(*own_nodes)
    with traffic.flowing(burst=50):
        traffic.wait_for_progress()
        traffic.move(others * 2)
    assert stopping.terminate() == 0
    for subscriber in subscribers:
        traffic.wait_for_messages(subscriber, traffic.sent())
        for publisher in traffic.publishers:
            # A backlog whose source stops may be overtaken.
            assert sorted(subscriber.numbers(publisher)) == list(range(publisher.count))
