"""Wall clocks that are wrong, differ between nodes or are changed make nothing expire early or late."""

import json
import subprocess

import pytest

from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, Client, until
from support.mqtt5 import Endpoint, Peer
from support.node_status import routed
from support.wallclock import DAY, WallClock

HOUR = 3_600


def kept(node, name):
    """A client whose session outlives its connection for an hour."""
    return Peer(Endpoint(node), name, clean=False, SessionExpiryInterval=HOUR)


def fill(node, expiry=HOUR):
    """Leaves a persistent session with a queued message, and a retained message. Both have an expiry."""
    with kept(node, "away") as away:
        away.subscribe("queue", 1)
    with Peer(Endpoint(node)) as publisher:
        publisher.publish("queue", "waits", 1, MessageExpiryInterval=expiry)
        publisher.publish("state", "kept", 1, retain=True, MessageExpiryInterval=expiry)


def retained(node):
    """The retained messages that a new subscriber gets on `state` and `end`. The one on `end` always exists."""
    with Client(node) as client:
        client.publish("end", "end", 1, retain=True)
        client.subscribe("state", 1)
        client.subscribe("end", 1)
        payloads = [client.receive().payload]
        while payloads[-1] != b"end":
            payloads.append(client.receive().payload)
        return payloads[:-1]


def expect_all(node):
    with kept(node, "away") as away:
        assert away.session_present
        assert away.receive().payload == b"waits"
    assert retained(node) == [b"kept"]


@pytest.mark.parametrize("step", [DAY, -DAY, 400 * DAY], ids=["forward", "back", "a year"])
def test_setting_the_clock_of_a_running_node_expires_nothing(cluster, tmp_path, step):
    clock = WallClock(tmp_path, "n")
    node = cluster.node("n", environment=clock.environment)
    fill(node)
    clock.set(step)
    # The node checks its clock once a second, and then removes expired state.
    node.wait_for_log("system clock changed")
    expect_all(node)


@pytest.mark.parametrize("ahead", [DAY, -DAY, -20_000 * DAY], ids=["ahead", "behind", "in 1970"])
def test_a_wrong_clock_at_startup_expires_nothing(cluster, tmp_path, ahead):
    clock = WallClock(tmp_path, "n")
    node = cluster.node("n", flags=["--data", str(tmp_path / "data")], environment=clock.environment)
    fill(node)
    node.kill()
    clock.set(ahead)
    node.start()
    expect_all(node)


def test_state_that_expired_while_a_node_was_down_stays_expired_if_its_clock_is_behind(cluster, tmp_path):
    clock = WallClock(tmp_path, "n")
    node = cluster.node("n", flags=["--data", str(tmp_path / "data")], environment=clock.environment)
    fill(node, expiry=1)
    until(lambda: retained(node) == [], "the retained message has expired")
    node.kill()
    clock.set(-DAY)
    node.start()
    assert retained(node) == []
    with kept(node, "away") as away, Peer(Endpoint(node)) as publisher:
        publisher.publish("queue", "next", 1)
        assert away.receive().payload == b"next"


@pytest.mark.parametrize("ahead", [DAY, 900, -DAY], ids=["a day ahead", "15 min ahead", "a day behind"])
def test_messages_with_an_expiry_reach_nodes_with_a_different_clock(cluster, tmp_path, ahead):
    first = cluster.node()
    second = cluster.node(join=[first], environment=WallClock(tmp_path, "second", ahead).environment)
    for publishing, subscribing in [(first, second), (second, first)]:
        with Peer(Endpoint(subscribing)) as subscriber, Peer(Endpoint(publishing)) as publisher:
            with routed(first, second):
                subscriber.subscribe("command", 1)
            publisher.publish("command", "on", 1, retain=True, MessageExpiryInterval=600)
            message = subscriber.receive()
            assert message.payload == b"on"
            assert 1 <= message.properties.MessageExpiryInterval <= 600
            # A later subscriber gets the message from the retained store.
            with Peer(Endpoint(subscribing)) as late:
                late.subscribe("command", 1)
                assert late.receive().payload == b"on"
            publisher.publish("command", "", 1, retain=True)


def test_the_later_retained_message_wins_even_on_a_node_whose_clock_is_behind(cluster, tmp_path):
    first = cluster.node()
    second = cluster.node(join=[first], environment=WallClock(tmp_path, "second", -DAY).environment)
    for publishing in [first, second, first, second]:
        with Client(publishing) as publisher:
            publisher.publish("state", publishing.name, 1, retain=True)
        for node in [first, second]:
            assert retained(node) == [publishing.name.encode()]


def test_status_reports_the_node_with_a_wrong_clock(cluster, tmp_path):
    first = cluster.node()
    second = cluster.node(join=[first])
    wrong = cluster.node(join=[first], environment=WallClock(tmp_path, "wrong", 2 * DAY).environment)
    first.wait_for_log(f"peer={wrong.name} .*clock skew between nodes;")

    def ask(*question):
        command = [BINARY, *question, "--node", first.name]
        return subprocess.run(
            command,
            capture_output=True,
            text=True,
            timeout=PATIENCE,
            env=ENVIRONMENT | {"DUNLIN_CONTROL_SOCKET": f"{first.control}/"},
        ).stdout

    until(lambda: f"{wrong.name}: clock is" in ask("status"), "node status names the node with the wrong clock")
    assert f"{second.name}: clock is" not in ask("status")
    peers = {peer["name"]: peer["clock_ahead_ms"] for peer in json.loads(ask("status", "--json"))["links"]["peers"]}
    assert abs(peers[wrong.name] - 2 * DAY * 1_000) < 30_000 and abs(peers[second.name]) < 30_000
    differences = json.loads(ask("check", "--json"))["differences"]
    assert [(difference["kind"], difference["node"]) for difference in differences] == [("clock", wrong.name)]
