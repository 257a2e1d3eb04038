"""Messages for the persistent sessions of absent nodes are stored before they are acknowledged."""

import os
import shutil

import pytest

from support.console import FREE, metrics
from support.dunlin import require, until
from support.full_disk import SmallDisk
from support.members import command
from support.node_status import status
from support.outage import Consumer, Hosts, create_sessions, expect_queued, send
from support.outbox import outbox, start, survivor_without_replica
from support.tiers import full_only
from support.wire import PUBACK, SUBACK, Raw, publish, subscribe

QUOTA_EXCEEDED = 0x97


def reason_code(node, topic, size=1):
    with Raw(node.mqtt) as client:
        client.connect("publisher")
        client.send(publish(topic, b"0".ljust(size), 1, 1, version=5))
        kind, body = client.packet()
        assert kind == PUBACK
        return body[2] if len(body) > 2 else 0


@pytest.mark.parametrize("count", [3, full_only(2)])
def test_messages_for_stopped_nodes_are_delivered_once_when_the_cluster_restarts_node_by_node(cluster, tmp_path, count):
    # Any duplicate in a queue would displace a message.
    nodes = start(cluster, [tmp_path / str(number) for number in range(count)], ["--max-queued-messages", "50"])
    for node in nodes:
        create_sessions(node, [node.name], nodes)
    for node in nodes:
        assert node.terminate() == 0
    send(nodes[0].start(), "parts", range(40))
    for node in nodes[1:]:
        node.start()
    until(lambda: not any(map(outbox, nodes)), "the outboxes are empty")
    for node in nodes:
        expect_queued(nodes[0], node.name, nodes, parts=range(40))


@pytest.mark.full
@pytest.mark.parametrize("network", [3], indirect=True)
@pytest.mark.parametrize("how", ["sigterm", "power"])
def test_messages_that_an_isolated_node_acknowledged_survive_its_restart(cluster, network, tmp_path, seed, how):
    hosts = Hosts(cluster, network, tmp_path)
    owner, _, edge = nodes = hosts.start(3, can_lose_power=True)
    with Consumer(owner, "store", is_new=True) as consumer:
        hosts.isolate(edge)
        send(edge, "parts", range(30))
        hosts.restart(edge, how, seed)
        send(edge, "parts", range(30, 60))
        hosts.heal()
        consumer.expect(nodes, parts=range(60))


def test_a_subscription_to_thousands_of_filters_is_acknowledged_only_when_the_peer_has_stored_all(cluster, tmp_path):
    # The nodes handle this many filters in several turns.
    filters = [f"tag/{number}" for number in range(12_000)]
    holder, owner = start(cluster, [tmp_path / "holder", tmp_path / "owner"])
    with Raw(owner.mqtt) as client:
        client.connect("historian", version=4, flags=0)
        client.send(subscribe(*filters, options=1, version=4))
        assert client.packet()[0] == SUBACK
        owner.pause()
        holder.kill()
        owner.kill()
    shutil.rmtree(tmp_path / "holder/copies")
    topics = filters[::-500]
    holder.start()
    assert [reason_code(holder, topic) for topic in topics] == [0] * len(topics)
    assert outbox(holder) == {owner.name: len(topics)}


def test_the_without_replica_reject_policy_also_refuses_messages_for_the_outbox(cluster, tmp_path):
    holder, _ = survivor_without_replica(cluster, tmp_path, ["--replicas", "1", "--without-replica", "reject"])
    assert reason_code(holder, "data/parts") == QUOTA_EXCEEDED
    assert reason_code(holder, "other") < 0x80


@pytest.mark.full
def test_an_outbox_on_a_full_disk_refuses_new_messages_and_delivers_stored_messages(cluster, tmp_path):
    require(os.geteuid() == 0, "mounts need root")
    disk = SmallDisk(tmp_path / "disk", "size=32m")
    try:
        holder, owner = survivor_without_replica(cluster, tmp_path, data=disk.data)
        send(holder, "parts", range(20))
        disk.fill()
        until(lambda: status(holder)["storage"]["failing"], "the disk is full")
        assert reason_code(holder, "data/refused", 500_000) == QUOTA_EXCEEDED
        expect_queued(owner.start(), "store", [owner], parts=range(20))
        until(lambda: not outbox(holder), "the outbox is empty")
    finally:
        disk.unmount()


def test_forgetting_a_member_discards_and_counts_the_messages_in_its_outbox(cluster, tmp_path):
    holder, owner = survivor_without_replica(cluster, tmp_path, ports=FREE)
    send(holder, "parts", range(20))
    assert outbox(holder) == {owner.name: 20}
    refused = command("forget", owner.name, "--node", holder.name, folder=holder.control)
    assert refused.returncode == 1 and "--yes" in refused.stderr and outbox(holder) == {owner.name: 20}
    done = command("forget", owner.name, "--yes", "--node", holder.name, folder=holder.control)
    assert done.returncode == 0 and "20 queued messages" in done.stdout
    until(lambda: not outbox(holder), "the outbox is empty")
    assert metrics(holder)['dunlin_link_dropped_total{reason="lost"}'] == 20
    assert holder.terminate() == 0
    send(holder.start(), "parts", range(20))
    assert not outbox(holder)
