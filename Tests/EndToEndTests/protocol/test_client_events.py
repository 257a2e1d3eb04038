"""Connect and disconnect events under $SYS/clients."""

import json
from contextlib import ExitStack

import pytest

from support.documentation import names, section
from support.dunlin import Client, scaled, settle, unique
from support.wire import Raw, publish, subscribe

FLAGS = ["--client-events"]
NOT_AUTHORIZED = 0x87


@pytest.fixture(scope="module")
def pair(shared_cluster):
    first = shared_cluster.node(flags=FLAGS)
    return first, shared_cluster.node(flags=FLAGS, join=[first])


def watch(watcher, levels, nodes):
    """Subscribes to the events of some clients, and waits until the nodes know the subscriptions."""
    for level in levels:
        watcher.subscribe(f"$SYS/clients/{level}/+", qos=1)
    probe = unique("probe")
    watcher.subscribe(probe, qos=1)
    settle(watcher, probe, nodes)


def events(watcher, count):
    return [json.loads(payload) for payload in watcher.payloads(count)]


def test_events_reach_another_node_with_the_documented_fields(pair):
    name = 'line/+#%"\\ä'
    with Client(pair[0]) as watcher:
        watch(watcher, ['line%2F%2B%23%25"\\ä'], pair)
        Client(pair[1], client_id=name).close()
        connected, disconnected = events(watcher, 2)
        common = {"client_id": name, "node": pair[1].name, "user": None, "listener": "mqtt", "protocol_version": 5}
        assert connected.items() >= (common | {"event": "connected"}).items()
        assert disconnected.items() >= (common | {"event": "disconnected", "reason": "client"}).items()
        assert connected["address"].startswith("127.")
        assert set(disconnected) == names(section("reference/statistics.md", "Client events"), "field")
        Client(pair[1], client_id=name).drop()
        assert events(watcher, 2)[1]["reason"] == "connection-lost"


def test_each_node_publishes_the_client_events_of_takeovers_in_order(pair):
    name, count = unique("press"), scaled(20, 200)
    with Client(pair[0]) as watcher, ExitStack() as stack:
        watch(watcher, [name], pair)
        for node in [pair[1]] * count + [pair[0]]:
            stack.enter_context(Raw(node.mqtt)).connect(name)
        seen = events(watcher, 2 * count + 1)
    by_node = [[one.get("reason", one["event"]) for one in seen if one["node"] == node.name] for node in pair]
    assert by_node == [["connected"], ["connected", "taken-over"] * count]


def test_clients_cannot_publish_events(pair):
    with Raw(pair[0].mqtt) as client:
        client.connect("forger")
        client.send(publish("$SYS/clients/forger/disconnected", b"{}", qos=1))
        assert client.packet()[1][2] == NOT_AUTHORIZED


def test_the_acl_decides_who_reads_events(cluster, tmp_path):
    acl = tmp_path / "acl"
    acl.write_text("topic readwrite #\ntopic read $SYS/clients/public/+\n")
    node = cluster.node(flags=[*FLAGS, "--acl-file", str(acl)])
    with Raw(node.mqtt) as watcher:
        watcher.connect("watcher")
        watcher.send(subscribe("#", "$SYS/clients/#", "$SYS/clients/private/+", "$SYS/clients/public/+"))
        watcher.packet()
        with Client(node, client_id="private") as private:
            private.subscribe("ready")
            with Client(node, client_id="public"):
                assert b"$SYS/clients/public/connected" in watcher.packet()[1]


def test_only_nodes_with_the_flag_publish_events_even_while_they_stop(cluster):
    plain = cluster.node()
    stopping = cluster.node(flags=[*FLAGS, "--drain-time", "0"], join=[plain])
    clients = [f"press-{number}" for number in range(8)]
    with Client(plain) as watcher, ExitStack() as stack:
        watch(watcher, ["unreported", *clients], [stopping])
        Client(plain, client_id="unreported").close()
        for name in clients:
            stack.enter_context(Raw(stopping.mqtt)).connect(name)
        assert sorted(one["client_id"] for one in events(watcher, 8)) == clients
        assert stopping.terminate() == 0
        ended = sorted((one["client_id"], one["reason"]) for one in events(watcher, 8))
        assert ended == [(name, "server") for name in clients]


def test_an_offline_session_keeps_the_events_of_a_shutdown(cluster, tmp_path):
    node = cluster.node(flags=[*FLAGS, "--data", str(tmp_path / "data")])
    with Client(node, client_id="watcher", clean=False, expiry=3600) as watcher:
        watcher.subscribe("$SYS/clients/press/+", qos=1)
    with Client(node, client_id="press"):
        assert node.terminate() == 0
    node.start()
    with Client(node, client_id="watcher", clean=False, expiry=3600) as watcher:
        assert [one["event"] for one in events(watcher, 2)] == ["connected", "disconnected"]
