"""Two nodes keep serving clients while a third is frozen."""

import signal

import pytest

from support.dunlin import Client, settle, unique

pytestmark = pytest.mark.alone


def start_nodes(cluster):
    """Three linked nodes that take twenty seconds to declare an unresponsive one dead."""
    flags = ("--gossip-profile", "wan")
    first = cluster.node(flags=flags)
    nodes = [first] + [cluster.node(join=[first], flags=flags) for _ in range(2)]
    for node in nodes:
        with Client(node) as client:
            topic = unique("linked")
            client.subscribe(topic)
            settle(client, topic, [other for other in nodes if other is not node])
    return nodes


def test_a_retained_message_acknowledged_during_a_freeze_survives_its_node(cluster):
    first, second, frozen = start_nodes(cluster)
    topic = unique("retained")
    frozen.pause()
    try:
        with Client(first) as publisher:
            for qos in (1, 2):
                publisher.publish(f"{topic}/{qos}", str(qos), qos, retain=True)
        assert "peer acknowledgement timed out" not in first.log()
        first.kill()
        with Client(second) as reader:
            reader.subscribe(f"{topic}/#")
            assert sorted(reader.payloads(2)) == ["1", "2"]
    finally:
        frozen.process.send_signal(signal.SIGCONT)


@pytest.mark.full
def test_a_session_created_while_a_node_was_frozen_can_be_resumed_on_that_node(cluster):
    first, second, frozen = start_nodes(cluster)
    topic, name = unique("frozen"), unique("client")
    frozen.pause()
    try:
        with Client(first, name, clean=False, expiry=300) as client:
            client.subscribe(topic, 1)
            settle(client, topic, [second])
        with Client(second) as publisher:
            publisher.publish(topic, "queued", 1)
    finally:
        frozen.process.send_signal(signal.SIGCONT)
    with Client(frozen, name, clean=False, expiry=300) as client:
        assert client.session_present
        assert client.payloads(1) == ["queued"]
