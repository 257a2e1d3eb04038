"""Clients receive only messages that they may read, even when ACLs change, nodes restart and sessions migrate."""

import pytest

from support.api import found
from support.dunlin import Client, until
from support.node_status import wait_for_links
from support.read_rules import WRITER, change
from support.wire import PUBACK, PUBLISH, PUBREL, SUBACK, Raw, packet, subscribe, text, u16


@pytest.fixture
def rules(tmp_path):
    path = tmp_path / "acl"
    path.write_text("topic read plant/#\n" + WRITER)
    return path


def write(node, *topics, qos=1, retain=False):
    with Client(node, "writer") as writer:
        for topic in topics:
            writer.publish(topic, topic, qos=qos, retain=retain)


def kept(node):
    return Client(node, "reader", clean=False, expiry=600)


def test_forbidden_messages_are_neither_queued_after_a_restart_nor_migrated(cluster, rules, tmp_path):
    flags = ["--acl-file", str(rules), "--max-queued-messages", "2", "--shards", "2"]
    first = cluster.node(flags=[*flags, "--data", str(tmp_path / "data")])
    with kept(first) as reader:
        assert reader.subscribe("#", 1) == [1]
    write(first, "office/1", "office/2", "plant/1")
    first.kill()
    first.start()
    second = cluster.node(join=[first], flags=flags)
    wait_for_links(first, second)
    write(second, "office/3", "office/4", "plant/2")
    with kept(second) as reader:
        assert reader.payloads(2) == ["plant/1", "plant/2"]
        write(first, "office/5", "plant/3")
        assert reader.payloads(1) == ["plant/3"]


def test_new_permissions_apply_to_an_offline_client(cluster, rules):
    node = cluster.node(flags=["--acl-file", str(rules)])
    with kept(node) as reader:
        reader.subscribe("#", 1)
    write(node, "office/1")
    change(rules, "topic read #\n" + WRITER, node)
    write(node, "office/2")
    with kept(node) as reader:
        assert reader.payloads(1) == ["office/2"]


def test_a_connected_clients_queue_is_authorized_again_when_the_acl_changes(cluster, rules):
    node = cluster.node(flags=["--acl-file", str(rules), "--max-inflight", "1"])
    with Raw(node.mqtt) as reader:
        reader.connect("reader")
        reader.send(subscribe("plant/#", options=1))
        assert reader.packet()[0] == SUBACK
        write(node, "plant/a", "plant/b")
        assert reader.packet()[1].startswith(text("plant/a") + u16(1))
        change(rules, "topic read plant/c\n" + WRITER, node)
        write(node, "plant/b", "plant/c")
        reader.send(packet(PUBACK, u16(1)))
        assert reader.packet()[1].startswith(text("plant/c"))


def test_the_identifier_of_a_forbidden_qos_2_message_is_released(cluster, rules):
    node = cluster.node(flags=["--acl-file", str(rules)])
    with Raw(node.mqtt) as reader:
        reader.connect("reader", version=4, flags=0)
        reader.send(subscribe("#", options=2, version=4))
        assert reader.packet()[0] == SUBACK
        write(node, "plant/a", qos=2)
        assert reader.packet()[0] == PUBLISH | 4
    change(rules, WRITER, node)
    with Raw(node.mqtt) as reader:
        reader.connect("reader", version=4, flags=0)
        assert reader.packet() == (PUBREL, u16(1))
        reader.expect_ping()


def test_every_node_authorizes_a_retained_message_by_its_publisher(cluster, rules):
    flags = ["--acl-file", str(rules), "--check-retain-source", "--shards", "2"]
    first = cluster.node(flags=flags)
    early = cluster.node(join=[first], flags=flags)
    wait_for_links(first, early)
    write(first, "plant/a", "plant/b", qos=2, retain=True)
    nodes = [first, early, cluster.node(join=[first], flags=flags)]
    wait_for_links(*nodes)

    def first_retained(node):
        with Client(node) as reader:
            reader.subscribe("plant/#")
            return reader.receive().topic

    before = rules.read_text()
    for content, expected in [(before.replace("topic #", "topic plant/b"), "plant/b"), (before, "plant/a")]:
        change(rules, content, *nodes)
        until(lambda expected=expected: {first_retained(node) for node in nodes} == {expected}, f"{expected} is first")


def test_the_console_does_not_count_a_client_that_may_not_read_the_topic(cluster, rules):
    node = cluster.node(ports={"console": 0}, flags=["--acl-file", str(rules), "--console-anonymous", "loopback"])
    with Client(node) as reader:
        reader.subscribe("#")
        assert [len(found(node, "subscriptions", topic=topic)["items"]) for topic in ("plant/a", "office/a")] == [1, 0]
