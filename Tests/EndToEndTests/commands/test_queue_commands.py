"""`node queue` lists and purges the queues of clients, bridges and share groups from any node."""

import json

import pytest

from support.bridges import bridge, configure, send_numbers
from support.dunlin import Client, scaled, until
from support.failover import cluster_with_copies
from support.queue_commands import go_offline, is_offline, numbers, queue, shown
from support.scripted_remote import closed_port
from support.tiers import full_only
from support.wire import PUBCOMP, PUBLISH, PUBREC, PUBREL, Raw, packet, subscribe, u16, u32

SECRET = ["--cluster-secret", "a-secret-for-the-queue-tests"]
# More than an offline session keeps in memory, so that most of it is only in storage.
DEEP = 600


def purged(node, name, *words):
    answer = json.loads(queue(node, "purge", name, "--json", "--yes", *words))
    return answer["deleted"], answer["kept"]


def send_alternating(node, count, qos=1):
    for start in range(0, count, 100):
        topic = "plant/odd" if start // 100 % 2 else "plant/even"
        send_numbers(node, topic, range(start, start + 100), qos, size=200)
    return [number for number in range(count) if number // 100 % 2 == 0]


@pytest.mark.parametrize("qos", [full_only(1), 2])
def test_a_purge_from_another_node_survives_a_failover_and_keeps_the_rest_in_order(cluster, tmp_path, qos):
    first, second = cluster_with_copies(cluster, tmp_path, True, [None] * 2, flags=SECRET)
    go_offline(first, "historian", "plant/#", qos)
    even = send_alternating(first, DEEP, qos)
    answer = shown(second, "historian")
    assert (answer["count"], numbers(answer)) == (DEEP, list(range(DEEP)))
    assert {(item["state"], item["node"], item["qos"]) for item in answer["items"]} == {("queued", "n0", qos)}
    assert numbers(shown(second, "historian", "--topic", "+/even")) == even
    assert f"Showing 20 of {DEEP} messages" in queue(second, "show", "historian")

    assert "--yes" in queue(second, "purge", "historian", status=1)
    assert purged(second, "historian", "--older-than", "1h") == (0, 0)
    assert purged(second, "historian", "--topic", "plant/odd") == (DEEP - len(even), 0)
    first.wait_for_log(rf"messages={DEEP - len(even)} queue=historian topic=plant/odd .*deleted by an operator")
    first.kill()
    with Client(second, "historian", clean=False, expiry=3600) as client:
        assert client.session_present
        client.publish("plant/new", str(DEEP), qos)
        assert [int(payload) for payload in client.payloads(len(even) + 1)] == [*even, DEEP]


@pytest.mark.parametrize("has_data", [full_only(False), True])
def test_message_ages_survive_a_migration_and_select_the_messages_to_purge(cluster, tmp_path, has_data):
    first, second = cluster_with_copies(cluster, tmp_path, has_data, [None] * 2, flags=SECRET)
    go_offline(first, "historian", "plant/#")
    send_numbers(first, "plant/old", range(3), 1)
    until(lambda: shown(first, "historian")["items"][-1]["age_seconds"] >= 2, "the messages have aged")
    assert first.terminate() == 0
    assert [item["age_seconds"] >= 2 for item in shown(second, "historian")["items"]] == [True] * 3
    assert purged(second, "historian", "--older-than", "2s") == (3, 0)
    assert shown(second, "historian")["count"] == 0


@pytest.mark.parametrize("has_data", [False, full_only(True)])
def test_messages_in_flight_are_deleted_only_while_the_client_is_offline(cluster, tmp_path, has_data):
    node = cluster.node(
        flags=["--data", str(tmp_path / "data")] if has_data else [], ports={"gossip": "off", "link": "off"}
    )
    # Receive Maximum 2, and a session expiry of an hour.
    options = {"flags": 0, "props": b"\x21" + u16(2) + b"\x11" + u32(3600)}
    with Raw(node.mqtt) as client:
        client.connect("worker", **options)
        client.send(subscribe("jobs", options=2))
        client.packet()
        send_numbers(node, "jobs", range(10), 2)
        held = {client.packet()[1][6:8] for _ in range(2)}
        assert [item["state"] for item in shown(node, "worker")["items"]] == ["in_flight"] * 2 + ["queued"] * 8
        assert purged(node, "worker") == (8, 2)
        assert numbers(shown(node, "worker")) == [0, 1]
    until(lambda: is_offline(node, "worker"), "the worker is offline")
    assert purged(node, "worker") == (2, 0)
    with Raw(node.mqtt) as client:
        assert client.connect("worker", **options)[0] == 1
        client.releases = None
        # The client may hold the identifiers of the deleted messages.
        releases = [client.packet() for _ in held]
        assert {(first, body[:2]) for first, body in releases} == {(PUBREL, identifier) for identifier in held}
        client.send(b"".join(packet(PUBCOMP, identifier) for identifier in held))
        send_numbers(node, "jobs", [10], 2)
        first, body = client.packet()
        assert (first & 0xF0, body[9:]) == (PUBLISH, b"10")
        client.send(packet(PUBREC, body[6:8]))
        assert client.packet()[0] == PUBREL


@pytest.mark.full
def test_a_purge_during_delivery_removes_only_the_selected_messages(cluster, tmp_path):
    node = cluster.node(flags=["--data", str(tmp_path / "data")], ports={"gossip": "off", "link": "off"})
    go_offline(node, "historian", "plant/#")
    even = send_alternating(node, scaled(3000, 10_000))
    with Client(node, "historian", clean=False, expiry=3600) as client:
        deleted, _ = purged(node, "historian", "--topic", "plant/odd")
        received = [int(payload) for payload in client.payloads(2 * len(even) - deleted)]
        assert received == sorted(received) and set(even) <= set(received)
        until(lambda: shown(node, "historian")["count"] == 0, "the queue is empty")
        assert client.messages.empty()


def test_purging_a_share_group_covers_all_nodes_and_keeps_its_members_other_messages(cluster, tmp_path):
    nodes = cluster_with_copies(cluster, tmp_path, True, [None] * 2, flags=SECRET)
    for node in nodes:
        go_offline(node, f"worker-{node.name}", "$share/workers/jobs/#")
    with Client(nodes[0], "worker-n0", clean=False, expiry=3600) as client:
        client.subscribe("own", 1)
    until(lambda: is_offline(nodes[0], "worker-n0"), "the worker is offline")
    send_numbers(nodes[0], "own", [1000], 1)
    for index, node in enumerate(nodes):
        send_numbers(node, "jobs/a", range(index * 300, index * 300 + 300), 1, size=500)
    for name in ("$share/workers", "$share/workers/jobs/#"):
        answer = shown(nodes[1], name)
        assert (answer["count"], sorted(numbers(answer))) == (600, list(range(600)))
    assert "no share group" in queue(nodes[1], "show", "$share/work", status=1)
    assert purged(nodes[1], "$share/workers") == (600, 0)
    assert numbers(shown(nodes[1], "worker-n0")) == [1000]


@pytest.mark.full
def test_a_bridge_keeps_its_purged_backlog_empty_after_a_restart(cluster, tmp_path):
    with closed_port() as url:
        settings = {"to": url, "out": ["plant/#"]}
        node = cluster.node(flags=["--data", str(tmp_path / "data"), *configure(tmp_path / "dunlin.yaml", hq=settings)])
        even = send_alternating(node, 8000, 2)
        assert purged(node, "$bridge/hq", "--topic", "plant/odd") == (len(even), 0)
        node.kill()
        node.start()
        until(lambda: bridge(node, "hq").get("queued_messages") == len(even), "the bridge has its queue")
        assert numbers(shown(node, "$bridge/hq")) == even


@pytest.mark.full
def test_invalid_queue_commands_are_refused_with_advice(cluster, tmp_path):
    first, second = cluster_with_copies(cluster, tmp_path, False, [None] * 2)
    go_offline(first, "historian", "plant/#")
    send_numbers(first, "plant/a", range(3), 1)
    assert "no session for 'nobody'" in queue(first, "show", "nobody", status=1)
    assert "not a topic filter" in queue(first, "purge", "historian", "--yes", "--topic", "a/#/b", status=1)
    for time in ("soon", "0", "-5m", "99999999999d", "2000000000d"):
        assert "such as 90s" in queue(first, "show", "historian", f"--older-than={time}", status=64)
    assert "--cluster-secret" in queue(second, "purge", "historian", "--yes", status=1)
    assert shown(second, "historian")["count"] == 3
