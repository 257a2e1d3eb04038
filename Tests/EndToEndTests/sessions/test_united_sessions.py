"""A client has a session on each of two nodes, because one node was down. The queues are larger than their memory
limit.
"""

import collections

import pytest

from support.dunlin import Client, unique, until
from support.durable import Flow
from support.node_status import routed, wait_for_links
from support.wire import PUBREL, u16


@pytest.mark.parametrize("place", [0, 1], ids=["goes on where the older one was", "goes on where the newer one is"])
@pytest.mark.matrix(every=2)
def test_merging_two_sessions_with_long_queues_loses_no_messages(cluster, tmp_path, place):
    nodes = []
    for number in range(2):
        # With a replica, the client would resume its session instead of starting a second one.
        flags = ["--data", str(tmp_path / f"data{number}"), "--replicas", "0"]
        nodes.append(cluster.node(f"n{number}", join=nodes[:1], flags=flags))
    wait_for_links(*nodes)
    older, newer = nodes
    topic, name = unique("united"), unique("away")
    payloads = [f"{number}" for number in range(200)]
    for node in nodes:
        with Client(node, name, clean=False, expiry=3600) as subscriber:
            with routed(*(nodes if node is older else [])):
                subscriber.subscribe(topic, 1)
        if node is older:
            node.kill()
    with Client(newer) as publisher:
        # These messages are also queued for the older session.
        for payload in payloads:
            publisher.publish(topic, payload.ljust(1000), 1)
    older.start()
    until(lambda: any("sessions on two nodes; merging them" in node.log() for node in nodes), "the sessions become one")
    with Client(nodes[place], name, clean=False, expiry=3600) as subscriber:
        assert subscriber.session_present
        with Client(newer) as publisher:
            publisher.publish(topic, "end", 1)
        received = []
        while not received or received[-1] != "end":
            received.append(subscriber.receive().payload.decode().rstrip())
    counts = collections.Counter(received)
    assert set(counts) == {*payloads, "end"}
    assert max(counts.values()) <= 2
    # Acknowledged messages can be deleted.
    for node in nodes:
        with Client(node) as client:
            client.publish(topic, "again", 1)


def test_an_identifier_that_the_older_session_had_in_use_is_released(cluster, tmp_path):
    older = cluster.node("older", flags=["--data", str(tmp_path / "data"), "--replicas", "0"])
    newer = cluster.node("newer", join=[older])
    wait_for_links(older, newer)
    with Flow(older, "device") as flow, Client(older) as publisher:
        flow.subscribe("kept", 2)
        publisher.publish("kept", "once", 2)
        message = flow.message(*flow.packet())
        flow.acknowledge(message)
        release = (PUBREL, u16(message.identifier))
        assert flow.packet() == release
        older.kill()
    # The nodes cannot know whether the client received that PUBREL.
    with Flow(newer, "device") as flow:
        older.start()
        assert flow.packet() == release
