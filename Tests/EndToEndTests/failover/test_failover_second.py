"""A second failure occurs before the first failover has finished. No acknowledged message is lost.

`loaded.py` says exactly what is checked.
"""

import time

import pytest

from support.crowd import Crowd
from support.dunlin import RawSession, until
from support.durable import Flow
from support.failover import OUTAGES, cluster_with_copies, told, wait_for_copies
from support.measurements import record
from support.node_status import status
from support.power import LOG_SYNCS, STALLED, SYNC_DELAY, SYNCS_BEGUN, Disk
from support.replicas import expect_messages, in_step, keep_session, publish

pytestmark = [pytest.mark.alone, pytest.mark.timeout(600 + 30 * OUTAGES)]


@pytest.mark.full
@pytest.mark.parametrize("where", ["data", "memory"])
@pytest.mark.parametrize("deaths", [1, 2])
def test_with_two_replicas_a_second_failure_under_load_loses_nothing(cluster, tmp_path, seed, where, deaths):
    nodes = cluster_with_copies(cluster, tmp_path, where == "data", [None] * 3, replicas=2)
    crowd = Crowd(nodes, seed)
    for number in range(OUTAGES):
        with told(f"outage {number + 1}", seed):
            crowd.go_home()
            crowd.go_on(crowd.random.randrange(300, 1000))
            killed = crowd.random.sample(nodes, deaths)
            if deaths > 1:
                crowd.doubt_all()
            for node in killed:
                crowd.kill(node)
                crowd.go_on_for(crowd.random.choice([0, 0.01, 0.03, 0.1, 0.3]))
            crowd.go_on(500)
            if deaths > 1:
                # One node's wills may be published before the other one's sessions are adopted.
                for client in crowd.clients:
                    client.doubtful.update(connection for connection, _ in client.deaths)
                    client.deaths.clear()
            # The messages must arrive without the dead nodes' disks.
            crowd.settle()
            for node in killed:
                crowd.start(node)
            crowd.during(lambda: wait_for_copies(nodes, 2))
    with told("the end", seed):
        crowd.go_home()
        crowd.go_on(500)
        crowd.settle()


@pytest.mark.full
def test_with_three_replicas_the_last_surviving_node_has_everything(cluster, tmp_path):
    *killed, last = cluster_with_copies(cluster, tmp_path, False, [None] * 4, replicas=3)
    keep_session(killed[0])
    with RawSession(killed[0], "publisher") as publisher:
        for number in range(1, 21):
            publish(publisher, number)
    for node in killed:
        node.kill()
    expect_messages(last, 20)


@pytest.mark.parametrize(
    ("network", "where", "alone"), [(2, "data", "degrade"), (3, "memory", "wait")], indirect=["network"]
)
@pytest.mark.full
def test_replicated_messages_survive_when_a_node_is_isolated_with_its_clients_and_then_dies(
    cluster, network, tmp_path, seed, where, alone
):
    nodes = cluster_with_copies(cluster, tmp_path, where == "data", network.hosts, ["--without-replica", alone])
    crowd = Crowd(nodes, seed)
    for number in range(OUTAGES):
        with told(f"outage {number + 1}", seed):
            crowd.go_home()
            crowd.go_on(500)
            far, host, publisher = crowd.random.choice([*zip(nodes, network.hosts, crowd.publishers, strict=True)])
            if alone == "degrade":
                # Messages that a node acknowledges without a replica are lost when it dies.
                publisher.is_quiet = True
                crowd.until(lambda publisher=publisher: publisher.is_done, "its publisher has all answers")
            network.isolate(host)
            crowd.part([far])
            crowd.go_on_for(crowd.random.uniform(1, 5))
            for client in crowd.clients:
                client.is_in_doubt |= client.last is far
            crowd.kill(far)
            crowd.unite()
            publisher.is_quiet = False
            crowd.go_on(500)
            network.heal()
            crowd.start(far)
            crowd.go_on(500)
            crowd.settle()
            crowd.during(lambda: wait_for_copies(nodes))


def fill_until_sync(primary, disk, delay):
    """Queues messages until the replica begins a slow sync. It syncs only when a log is full, after a few megabytes."""
    with Flow(primary, "filler") as subscriber:
        subscriber.subscribe("filler", 1)
    disk.set(SYNC_DELAY, delay)
    syncs = disk.control[SYNCS_BEGUN]
    with Flow(primary, "", clean=True) as publisher:
        for _ in range(1000):
            publisher.publish("filler", bytes(20_000))
            if disk.control[SYNCS_BEGUN] > syncs:
                return
    raise AssertionError("the replica's log never became full")


@pytest.mark.full
def test_a_replica_node_with_a_stalled_disk_does_not_block_its_primary(cluster, tmp_path):
    disk = Disk(tmp_path / "card")
    first = cluster.node("n0", flags=["--data", str(tmp_path / "data"), "--sync", "os"])
    second = cluster.node("n1", join=[first], flags=["--data", disk.data, "--sync", "os"], environment=disk.environment)
    wait_for_copies([first, second])
    keep_session(first)
    syncs = disk.control[LOG_SYNCS]
    fill_until_sync(first, disk, STALLED)
    with RawSession(first, "publisher") as publisher:
        for number in range(1, 1001):
            began = time.monotonic()
            publish(publisher, number)
            record("replication.puback_during_stall_seconds", time.monotonic() - began)
    disk.set(SYNC_DELAY, 0)
    until(lambda: disk.control[LOG_SYNCS] > syncs, "the stall is over")
    assert in_step(first) == [second.name]
    assert status(first)["replicas"]["unsafe"] == 0
    first.kill()
    expect_messages(second, 1000)


@pytest.mark.full
def test_a_session_not_yet_written_to_a_stalled_disk_is_found_during_promotion(cluster, tmp_path):
    disk = Disk(tmp_path / "card")
    first = cluster.node("n0", flags=["--data", str(tmp_path / "data"), "--sync", "os"])
    flags = ["--data", disk.data, "--sync", "os"]
    second = cluster.node("n1", join=[first], flags=flags, environment=disk.environment)
    wait_for_copies([first, second])
    with RawSession(first, "publisher") as publisher:
        fill_until_sync(first, disk, 1500)
        # The sync that is already in progress remains stalled.
        disk.set(SYNC_DELAY, 0)
        keep_session(first)
        publish(publisher, 1)
    first.kill()
    until(lambda: "member failed" in second.log(), "the death is declared")
    expect_messages(second, 1)
