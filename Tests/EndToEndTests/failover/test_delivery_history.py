"""Acknowledged messages are not delivered again when a stale copy of their session returns, even after restarts."""

import contextlib
import signal
import sqlite3

import pytest

from support import dunlin
from support.data_files import stored_rows
from support.failover import cluster_with_copies
from support.members import wait_for_state
from support.node_status import status, wait_for_routes
from support.outage import Consumer, Hosts, create_sessions, expect_queued, send, wait_for_merge, wait_for_sessions
from support.tiers import full_only


def history_rows(data):
    """The names of the history rows in a stopped node's database."""
    return {name for (name,) in stored_rows(data, "SELECT name FROM setting WHERE name LIKE 'ledger/%'")}


@pytest.fixture
def pair(cluster, tmp_path):
    """Two nodes. The first has an offline session with 20 queued messages."""
    nodes = cluster_with_copies(cluster, tmp_path, True, [None] * 2)
    create_sessions(nodes[0], ["meter"], nodes)
    send(nodes[0], "parts", range(20))
    return nodes


def drain_alone(primary, replica):
    """Leaves both nodes stopped, with the acknowledged messages still in the replica."""
    assert replica.terminate() == 0
    expect_queued(primary, "meter", [primary], parts=range(20))
    assert primary.terminate() == 0


@pytest.mark.parametrize("migrates", [False, True])
def test_a_healthy_cluster_stores_a_delivery_history_only_after_a_migration(pair, tmp_path, migrates):
    first, second = pair
    expect_queued(first, "meter", pair, parts=range(20))
    expect_queued(second if migrates else first, "meter", pair)
    assert status(second)["replicas"]["ledger_overflows"] == 0
    for node in pair:
        node.pause()
    for node in pair:
        node.kill()
    assert history_rows(tmp_path / "data0") == set()
    assert migrates or history_rows(tmp_path / "data1") == set()


@pytest.mark.full
def test_the_delivery_history_prevents_duplicates_after_graceful_restarts(pair):
    primary, replica = pair
    drain_alone(primary, replica)
    assert primary.start().terminate() == 0
    replica.start()
    wait_for_sessions([replica], offline=1)
    primary.start()
    wait_for_merge(pair, offline=1)
    expect_queued(primary, "meter", pair)


@pytest.mark.parametrize("stop", [full_only("terminate"), "kill"])
@pytest.mark.full
def test_acknowledged_messages_are_not_repeated_if_the_survivor_restarts_before_a_frozen_node_resumes(pair, stop):
    primary, survivor = pair
    primary.pause()
    wait_for_state(survivor, primary.name, "dead")
    expect_queued(survivor, "meter", [survivor], parts=range(20))
    wait_for_sessions([survivor], offline=1)
    getattr(survivor, stop)()
    survivor.start()
    primary.process.send_signal(signal.SIGCONT)
    wait_for_merge(pair, offline=1)
    expect_queued(survivor, "meter", pair)


@pytest.mark.parametrize("network", [2], indirect=True)
@pytest.mark.full
def test_messages_acknowledged_before_a_partition_is_detected_are_not_repeated(cluster, network, tmp_path):
    hosts = Hosts(cluster, network, tmp_path)
    primary, other = nodes = hosts.start(2)
    with Consumer(primary, "meter", is_new=True) as consumer:
        wait_for_routes(*nodes)
        send(other, "parts", range(10), qos=1)
        messages = [consumer.message(*consumer.packet()) for _ in range(10)]
        hosts.isolate(primary)
        for message in messages:
            consumer.acknowledge(message)
        consumer.leave()
    wait_for_sessions([other], offline=1)
    # Once resumed, the adopted session no longer yields to the original. Its messages stay unacknowledged.
    Consumer(other, "meter").close()
    hosts.heal()
    wait_for_merge(nodes, offline=1)
    expect_queued(other, "meter", nodes)


@pytest.mark.full
def test_delivery_history_rows_survive_a_restart_unless_they_are_invalid_or_unused(pair, tmp_path):
    primary, replica = pair
    data = tmp_path / "data0"
    drain_alone(primary, replica)
    rows = history_rows(data)
    assert rows
    with contextlib.closing(sqlite3.connect(data / "dunlin.db")) as database, database:
        invalid = [("ledger/1/7", "corrupt"), ("ledger/999/0", "1 1 AAAAAA==")]
        database.executemany("INSERT INTO setting (name, value) VALUES (?, ?)", invalid)
    primary.start()
    send(primary, "parts", range(20, 25))
    assert primary.terminate() == 0
    assert rows <= history_rows(data)
    expect_queued(primary.start(), "meter", [primary], parts=range(20, 25))
    with dunlin.Client(primary, "meter", clean=True) as client:
        assert not client.session_present
    assert primary.terminate() == 0
    assert not history_rows(data)
