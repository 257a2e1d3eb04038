"""Nodes, including the seed, are restarted while clients publish to each of them as soon as it starts.

Every acknowledged message reaches a persistent session on another node.
"""

import threading

import pytest

from support.dunlin import PATIENCE, scaled, unique, until
from support.durable import Flow, Refused
from support.node_status import routed, wait_for_links
from support.tiers import full_only

# The number of messages that each publisher sends between two restarts.
COUNT = 30


class Publisher(threading.Thread):
    """Publishes numbers to one node at QoS 1, one at a time, whenever the node is running."""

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
                # The node is down or about to stop.
                self.ends.wait(0.01)
            except AssertionError as error:  # the test reports it
                self.failure = error
                return


class Load:
    """A publisher on each node, and an offline client with a persistent session on the last node."""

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
        """Waits until each node has acknowledged `COUNT` more messages."""
        counts = {publisher: publisher.acknowledged + COUNT for publisher in self._publishers}
        until(
            lambda: all(publisher.acknowledged >= count or publisher.failure for publisher, count in counts.items()),
            f"{COUNT} more messages are acknowledged at each node",
            3 * PATIENCE,
        )
        assert [publisher.failure for publisher in self._publishers if publisher.failure] == []

    def check(self):
        """Reconnects the client, and checks that it receives every acknowledged message."""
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
    """The README's cluster, on free ports. `knows` selects how a restarted node finds the others."""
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
def test_stopping_and_restarting_each_node_loses_no_acknowledged_message(cluster, tmp_path, knows):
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
def test_killing_and_restarting_nodes_loses_no_acknowledged_message(cluster, tmp_path, knows):
    nodes = three_nodes(cluster, tmp_path, knows)
    with Load(nodes) as load:
        # Without storage, killing the last node would lose the session that it holds.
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
        # No wait is needed, because the node joined the cluster before it accepted clients.
        publisher.publish(topic, b"here")
        assert subscriber.message(*subscriber.packet()).payload == b"here"


def test_a_restarted_node_that_reaches_no_known_member_starts_alone_and_logs_it(cluster, tmp_path):
    first = cluster.node(flags=["--data", str(tmp_path / "data")])
    second = cluster.node(join=[first])
    wait_for_links(first, second)
    second.kill()
    first.wait_for_log("member failed")
    assert first.terminate() == 0
    start = first.log_length()
    first.start()
    first.wait_for_log(f"members=.*{second.name} at {second.gossip}.* no previously known member responds", start)
