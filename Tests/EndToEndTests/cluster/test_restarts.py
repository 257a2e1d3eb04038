"""The nodes of a cluster are restarted, the first one too, while clients publish at each of them from its first moment.

What was acknowledged reaches a kept session at another node.
"""

import threading

import pytest

from support.dunlin import PATIENCE, scaled, unique, until
from support.durable import Flow, Refused
from support.node_status import routed, wait_for_links
from support.tiers import full_only

# Messages that each publisher sends in a life of its node before something else happens.
COUNT = 30


class Publisher(threading.Thread):
    """Publishes numbers at one node at QoS 1, each when the one before is acknowledged, whenever the node is there."""

    def __init__(self, node, topic):
        super().__init__(daemon=True)
        self.node = node
        self.topic = topic
        self.name = unique("publisher")
        self.acknowledged = 0
        self.ends = threading.Event()
        self.failure = None

    def run(self):
        while not self.ends.is_set():
            try:
                with Flow(self.node, self.name, clean=True) as flow:
                    while not self.ends.wait(scaled(0.02, 0.002)):
                        flow.publish(self.topic, str(self.acknowledged).encode())
                        self.acknowledged += 1
            except (OSError, Refused):
                # The node is away, or about to go.
                self.ends.wait(0.01)
            except AssertionError as error:  # the test reports it
                self.failure = error
                return


class Load:
    """A publisher at each node, and a client that is away with a session that is kept at the last one."""

    def __init__(self, nodes):
        self.nodes = nodes
        self.name = unique("away")
        self._topic = unique("load")
        with Flow(nodes[-1], self.name) as flow:
            with routed(*nodes):
                flow.subscribe(f"{self._topic}/#", 1)
        self._publishers = [Publisher(node, f"{self._topic}/{node.name}") for node in nodes]

    def __enter__(self):
        for publisher in self._publishers:
            publisher.start()
        return self

    def __exit__(self, *_exception):
        for publisher in self._publishers:
            publisher.ends.set()
        for publisher in self._publishers:
            publisher.join(2 * PATIENCE)

    def go_on(self):
        """Until some more is acknowledged at each node."""
        counts = {publisher: publisher.acknowledged + COUNT for publisher in self._publishers}
        until(
            lambda: all(publisher.acknowledged >= count or publisher.failure for publisher, count in counts.items()),
            f"{COUNT} more messages are acknowledged at each node",
            3 * PATIENCE,
        )
        assert [publisher.failure for publisher in self._publishers if publisher.failure] == []

    def check(self):
        """The client is back, and receives all that was acknowledged."""
        missing = {f"{publisher.topic}": set(range(publisher.acknowledged)) for publisher in self._publishers}
        with Flow(self.nodes[-1], self.name) as flow:
            assert flow.session_present
            while any(missing.values()):
                try:
                    kind, body = flow.packet()
                except TimeoutError:
                    few = {topic: (len(numbers), sorted(numbers)[:5]) for topic, numbers in missing.items()}
                    raise AssertionError(f"acknowledged, and never received: {few}") from None
                message = flow.message(kind, body)
                flow.acknowledge(message)
                missing[message.topic].discard(int(message.payload))


def three_nodes(cluster, tmp_path, knows):
    """As in the README, but that ports are free ones. What nodes know of the others when they start again differs."""
    nodes = []
    for number in range(3):
        flags = ["--drain-time", "1"] + (["--data", str(tmp_path / f"data{number}")] if knows == "data" else [])
        nodes.append(cluster.node(join=nodes[:1], flags=flags))
    wait_for_links(*nodes)
    for node in nodes:
        node.join = nodes if knows == "list" else []
    return nodes


@pytest.mark.parametrize("knows", [full_only("list"), "data", full_only("nothing")])
@pytest.mark.full
def test_each_node_is_stopped_and_started_again(cluster, tmp_path, knows):
    nodes = three_nodes(cluster, tmp_path, knows)
    with Load(nodes) as load:
        for node in nodes:
            load.go_on()
            assert node.terminate() == 0
            node.start()
        load.go_on()
    wait_for_links(*nodes)
    load.check()


@pytest.mark.parametrize("knows", ["list", full_only("data"), "nothing"])
@pytest.mark.matrix(every=2)
def test_nodes_are_killed_and_started_again(cluster, tmp_path, knows):
    nodes = three_nodes(cluster, tmp_path, knows)
    with Load(nodes) as load:
        # Without storage a session dies with its node, which is the last one.
        for node in nodes if knows == "data" else nodes[:-1]:
            load.go_on()
            node.kill()
            node.start()
        load.go_on()
    wait_for_links(*nodes)
    load.check()


def test_a_node_that_remembers_members_finds_them_from_another_address(cluster, tmp_path):
    first = cluster.node(flags=["--data", str(tmp_path / "data")])
    second = cluster.node(join=[first])
    wait_for_links(first, second)
    assert first.terminate() == 0
    first.address = "127.0.0.77"
    first.start()
    topic = unique("moved")
    with (
        Flow(second, unique("subscriber"), clean=True) as subscriber,
        Flow(first, unique("p"), clean=True) as publisher,
    ):
        with routed(first, second):
            subscriber.subscribe(topic, 1)
        # At once: it was in the cluster before it served anybody.
        publisher.publish(topic, b"here")
        assert subscriber.message(*subscriber.packet()).payload == b"here"


def test_a_node_whose_members_are_all_gone_starts_alone_and_says_so(cluster, tmp_path):
    first = cluster.node(flags=["--data", str(tmp_path / "data")])
    second = cluster.node(join=[first])
    wait_for_links(first, second)
    second.kill()
    first.wait_for_log("member failed")
    assert first.terminate() == 0
    start = first.log_length()
    first.start()
    first.wait_for_log(f"members=.*{second.name} at {second.gossip}.* no previously known member responds", start)
