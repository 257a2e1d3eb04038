"""Topics with control characters are refused wherever they enter, or only logged with --no-strict-topics."""

import json

import pytest
import yaml

from support import wire
from support.aging import put, receive
from support.api import do, found
from support.bridges import remote_broker, wait_for_subscription
from support.console import FREE
from support.dunlin import BINARY, until
from support.durable import Flow
from support.importing import retained_topics, run, succeed, wait_for_retained
from support.installation import succeed as succeed_command
from support.node_status import wait_for_links
from support.scripted_remote import start_gateway

TOPIC, ESCAPED = "plant/oven\r", r"plant/oven\u{d}"
TOPIC_NAME_INVALID, MQTT3_NOT_AUTHORIZED = 0x90, 5
LENIENT = ["--no-strict-topics"]
ALIAS = b"\x23" + wire.u16(1)


def warnings(node):
    return [line for line in node.log().splitlines() if "control character" in line and "topic=" in line]


def expect_warning(node, client_id):
    until(lambda: warnings(node), "the topic is logged")
    (line,) = warnings(node)
    assert ESCAPED in line and f"client={client_id}" in line, line


def connect_with_will(node, version):
    """The code in CONNACK. The connection then ends without DISCONNECT."""
    will = (b"\0" if version == 5 else b"") + wire.text(TOPIC) + wire.text("gone")
    with wire.Raw(node.mqtt) as raw:
        raw.send(wire.connect("oven", version, flags=0x06, rest=will))
        return raw.packet()[1][1]


def watch(node, client_id="", **options):
    flow = Flow(node, client_id, clean=not client_id, **options)
    flow.subscribe("plant/#", 1)
    return flow


@pytest.fixture(scope="module")
def strict(shared_cluster):
    return shared_cluster.node(ports=FREE, flags=["--console-anonymous", "loopback"])


def test_without_strict_topics_a_topic_with_a_control_character_is_delivered_and_logged_once(cluster):
    node = cluster.node(flags=LENIENT)
    with watch(node) as subscriber, Flow(node, "script", clean=True) as publisher:
        for _ in range(3):
            publisher.publish(TOPIC, b"180")
        assert receive(subscriber, node) == [(TOPIC, "180")] * 3
    assert node.terminate() == 0
    expect_warning(node, "script")


def test_without_strict_topics_a_will_topic_with_a_control_character_is_accepted_and_logged(cluster):
    node = cluster.node(flags=LENIENT)
    assert connect_with_will(node, 4) == 0
    expect_warning(node, "oven")


@pytest.mark.parametrize("version", [3, 4, 5])
@pytest.mark.parametrize("topic", [TOPIC, "plant/\x7f", "plant/\u00e9\x85", "plant/\ufdd0", "plant/\U0010ffff"])
def test_strict_topics_refuses_a_topic_with_a_control_character_without_disconnecting_the_publisher(
    strict, version, topic
):
    with watch(strict) as subscriber, wire.Raw(strict.mqtt) as publisher:
        publisher.connect("script", version=version)
        for qos, answer in [(0, None), (1, wire.PUBACK), (2, wire.PUBREC)]:
            publisher.send(wire.publish(topic, b"180", qos, retain=True, version=version))
            if answer:
                kind, body = publisher.packet()
                assert (kind, body[2:3]) == (answer, bytes([TOPIC_NAME_INVALID]) if version == 5 else b"")
        publisher.send(wire.publish("plant/\u00e9 ~\u00a0\ufffd", b"fine", 1, 2, version=version))
        assert publisher.packet()[0] == wire.PUBACK
        assert receive(subscriber, strict) == [("plant/\u00e9 ~\u00a0\ufffd", "fine")]
    assert found(strict, "retained")["items"] == []


def test_strict_topics_refuses_the_alias_of_an_invalid_topic_until_it_is_reassigned(strict):
    with watch(strict) as subscriber, wire.Raw(strict.mqtt) as publisher:
        publisher.connect("script")
        for topic, is_refused in [(TOPIC, True), ("", True), ("plant/oven", False), ("", False)]:
            publisher.send(wire.publish(topic, b"180", 1, props=ALIAS))
            assert (publisher.packet()[1][2:3] == bytes([TOPIC_NAME_INVALID])) == is_refused
        assert receive(subscriber, strict) == [("plant/oven", "180")] * 2


@pytest.mark.parametrize(("version", "code"), [(4, MQTT3_NOT_AUTHORIZED), (5, TOPIC_NAME_INVALID)])
def test_strict_topics_refuses_a_will_topic_with_a_control_character(strict, version, code):
    assert connect_with_will(strict, version) == code


def test_strict_topics_refuses_control_characters_in_the_http_api_and_in_imports(strict):
    record = json.dumps({"topic": TOPIC, "payload": "180"})
    status, problem = do(strict, "POST", "message", {"Content-Type": "application/json"}, record)
    assert status == 400 and "--strict-topics" in problem["detail"]
    status, output, errors = run(strict, "retained", "import", "-", stdin=record.encode())
    assert status != 0 and "--strict-topics" in output + errors
    assert retained_topics(strict) == []


def test_with_strict_topics_a_bridge_drops_invalid_topics_and_forwards_later_messages(cluster, tmp_path):
    with remote_broker("dunlin", tmp_path, LENIENT) as remote:
        host, port = remote.mqtt
        gateway = start_gateway(cluster, tmp_path, f"mqtt://{host}:{port}", out=["up"], in_=["plant/#", "probe"])
        wait_for_subscription(remote, gateway, "probe")
        with watch(gateway) as subscriber:
            for topic in (TOPIC, "plant/line", "plant/end"):
                put(remote, topic, "180")
            assert [message.topic for message in subscriber.messages_until("plant/end")] == ["plant/line"]
    expect_warning(gateway, "$bridge/hq")


def test_with_strict_topics_an_invalid_retained_topic_can_be_deleted_without_notifying_subscribers(cluster, tmp_path):
    settings = tmp_path / "dunlin.yaml"
    settings.write_text("strict-topics: false\n")
    flags = ["--config", str(settings), "--console-anonymous", "loopback"]
    nodes = [cluster.node(join=cluster.nodes[:1], ports=FREE, flags=flags) for _ in range(2)]
    wait_for_links(*nodes)
    topics = [f"plant/{name}\r" for name in ("api", "client", "command")]
    for topic in (*topics, "plant/line"):
        put(nodes[0], topic, "180", retain=True)
    settings.write_text("strict-topics: true\n")
    for node in nodes:
        succeed(node, "reload")
    listed = found(nodes[1], "retained", **{"control-characters": "true"})["items"]
    assert [item["topic"] for item in listed] == topics
    with watch(nodes[0], "near") as near, watch(nodes[1], "far") as far:
        for subscriber in (near, far):
            assert len(receive(subscriber, nodes[0])) == 4
        assert do(nodes[0], "DELETE", "message?topic=plant/api%0D") == (200, {"deleted": 1})
        put(nodes[0], "plant/client\r", "", retain=True)
        succeed(nodes[0], "retained", "delete", "--yes", "plant/command\r")
        put(nodes[0], "plant/line", "", retain=True)
        wait_for_retained(nodes, "#", 0)
        for subscriber in (near, far):
            assert receive(subscriber, nodes[0]) == [("plant/line", "")]


def test_init_writes_strict_topics_only_if_it_is_given(tmp_path):
    def init(*flags):
        succeed_command(BINARY, "init", "--directory", tmp_path, *flags)
        return yaml.safe_load(settings.read_text()).get("strict-topics")

    settings = tmp_path / "dunlin.yaml"
    assert init("--name", "n1") is None
    assert init("--force", "--hosts", "127.0.0.1,192.0.2.1") is None
    assert init("--force", "--strict-topics") is True
    assert init("--force", "--no-strict-topics") is False
