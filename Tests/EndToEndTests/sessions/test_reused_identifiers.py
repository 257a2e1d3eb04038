"""QoS 2 publishers that forget unfinished exchanges and number from 1 again, as MQTTnet and rebooted devices do."""

import contextlib

import pytest

from support.durable import Flow
from support.failover import cluster_with_copies
from support.node_status import routed
from support.wire import PUBCOMP, PUBREC, PUBREL, packet, publish, u16

EVENTS = ["reconnect", "restart", "crash", "migration", "failover"]


def send(publisher, identifier, payload, dup=False):
    publisher.send(publish("plant/x", payload.encode(), 2, identifier, dup=dup, version=publisher.version))
    _, body = publisher.answer(PUBREC)
    assert body[:3] in (u16(identifier), u16(identifier) + b"\x00")


def complete(publisher, identifier, payload, dup=False):
    send(publisher, identifier, payload, dup)
    publisher.send(packet(PUBREL, u16(identifier)))
    publisher.answer(PUBCOMP)


def received(node):
    with Flow(node, "marker", clean=True) as marker, Flow(node, "reader") as reader:
        marker.publish("plant/end", b"", 2)
        return [message.payload.decode() for message in reader.messages_until("plant/end")]


@contextlib.contextmanager
def interrupted(cluster, tmp_path, event, payloads, version=5):
    """Leaves one exchange unreleased for each payload, and yields the node and the publisher's next connection."""
    if event in ("migration", "failover"):
        nodes = cluster_with_copies(cluster, tmp_path, True, [None] * 2)
    else:
        nodes = [cluster.node(flags=["--data", str(tmp_path / "data")])]
    first, last = nodes[0], nodes[-1]
    with Flow(first, "reader") as reader, routed(*nodes):
        reader.subscribe("plant/#", 2)
    with Flow(first, "press", version) as publisher:
        for identifier, payload in enumerate(payloads, 1):
            send(publisher, identifier, payload)
        if event in ("crash", "failover"):
            first.kill()
    if event == "restart":
        first.terminate()
    if event in ("restart", "crash"):
        first.start()
    with Flow(last, "press", version) as publisher:
        assert publisher.session_present
        yield last, publisher


@pytest.mark.parametrize("dup", [False, True])
@pytest.mark.parametrize("event", EVENTS)
@pytest.mark.matrix(every=3)
def test_a_new_message_with_an_unreleased_identifier_is_delivered(cluster, tmp_path, event, dup):
    old, new = [f"old {number}" for number in range(40)], [f"new {number}" for number in range(40)]
    with interrupted(cluster, tmp_path, event, old, version=4 if dup else 5) as (node, publisher):
        for identifier, payload in enumerate(new, 1):
            complete(publisher, identifier, payload, dup)
        assert received(node) == old + new


@pytest.mark.parametrize("event", EVENTS)
def test_a_retransmission_is_not_delivered_again_with_or_without_the_dup_flag(cluster, tmp_path, event):
    with interrupted(cluster, tmp_path, event, ["a", "b"]) as (node, publisher):
        complete(publisher, 1, "a", dup=False)
        complete(publisher, 2, "b", dup=True)
        assert received(node) == ["a", "b"]


def test_after_a_new_exchange_only_the_dup_flag_marks_an_equal_message_as_a_retransmission(cluster, tmp_path):
    with interrupted(cluster, tmp_path, "reconnect", ["pulse", "late"]) as (node, publisher):
        complete(publisher, 3, "new")
        complete(publisher, 1, "pulse")
        complete(publisher, 2, "late", dup=True)
        assert received(node) == ["pulse", "late", "new", "pulse"]


def test_a_qos_2_message_with_a_reused_identifier_arrives_once_if_resent_after_a_crash(cluster, tmp_path):
    with interrupted(cluster, tmp_path, "reconnect", ["old"]) as (node, publisher):
        send(publisher, 1, "new")
        node.kill()
    node.start()
    with Flow(node, "press") as publisher:
        complete(publisher, 1, "new")
    assert received(node) == ["old", "new"]


def test_a_clean_session_may_reuse_an_unreleased_identifier_on_the_same_connection(cluster):
    node = cluster.node()
    with Flow(node, "reader") as reader:
        reader.subscribe("plant/#", 2)
    with Flow(node, "press", clean=True) as publisher:
        for payload in ("a", "a", "b", "b"):
            send(publisher, 1, payload)
    assert received(node) == ["a", "b"]
