"""Replicating nodes under load: a host becomes unreachable, or all nodes are killed at once and have stale replicas.

`loaded.py` says exactly what is checked.
"""

import contextlib
import shutil
import signal

import pytest

from support.crowd import Crowd
from support.dunlin import Client, until
from support.failover import OUTAGES, cluster_with_copies, told, wait_for_copies
from support.node_status import wait_for_links
from support.outage import wait_for_merge
from support.replicas import wait_for_replica_writes

pytestmark = [pytest.mark.alone, pytest.mark.timeout(600 + 30 * OUTAGES)]


@pytest.mark.parametrize(
    ("network", "where"), [(2, "data"), (3, "memory")], indirect=["network"], ids=["2 with data", "3 with memory"]
)
@pytest.mark.full
def test_nothing_is_lost_when_a_host_becomes_unreachable_under_load_and_its_node_restarts(
    cluster, network, tmp_path, seed, where
):
    nodes = cluster_with_copies(cluster, tmp_path, where == "data", network.hosts)
    crowd = Crowd(nodes, seed)
    # An isolated node acknowledges its last messages without a replica, so it must keep them when it restarts.
    crowd.duplicates_retransmissions = where == "data"
    for number in range(OUTAGES):
        with told(f"outage {number + 1}", seed):
            crowd.go_home()
            crowd.go_on(crowd.random.randrange(500, 3000))
            silent, host = crowd.random.choice([*zip(nodes, network.hosts, strict=True)])
            for subscriber in crowd.subscribers:
                if where == "data" and subscriber.is_away and subscriber.home is silent:
                    subscriber.expect_merge()
            network.isolate(host)
            crowd.lose(silent)
            crowd.call(0.5)
            crowd.go_on(crowd.random.randrange(1, 3000))
            # Kill the node before the network heals, so that no peer sees its connections close.
            crowd.kill(silent)
            network.heal()
            crowd.start(silent)
            crowd.go_on(crowd.random.randrange(1, 2000))
            crowd.settle()
            crowd.during(lambda: wait_for_copies(nodes))
    with told("the end", seed):
        # Allow duplicated or late messages to show up.
        crowd.go_home()
        crowd.go_on(500)
        crowd.settle()
    print(crowd.figures())


@contextlib.contextmanager
def stopped(nodes):
    """Pauses the nodes, so that their disks hold exactly what a kill would leave."""
    for node in nodes:
        node.pause()
    try:
        yield
    finally:
        for node in nodes:
            node.process.send_signal(signal.SIGCONT)


@pytest.mark.full
@pytest.mark.parametrize("count", [2, 3])
def test_nothing_is_lost_when_all_nodes_are_killed_under_load_with_stale_replicas(cluster, tmp_path, seed, count):
    nodes = cluster_with_copies(cluster, tmp_path, True, [None] * count)
    folders = [tmp_path / f"data{number}" / "copies" for number in range(count)]
    crowd = Crowd(nodes, seed)
    for number in range(OUTAGES):
        with told(f"outage {number + 1}", seed):
            crowd.go_home()
            crowd.go_on(crowd.random.randrange(500, 3000))
            # A replica node acknowledges changes before they are on its disk.
            with stopped(nodes):
                for folder in folders:
                    folder.mkdir(exist_ok=True)
                    shutil.copytree(folder, folder.with_name("old"))
            crowd.go_on(crowd.random.randrange(1, 2000))
            crowd.kill_all()
            for folder in folders:
                shutil.rmtree(folder)
                folder.with_name("old").rename(folder)
            for node in crowd.random.sample(nodes, count):
                crowd.start(node)
                # The first clients to connect find their sessions in the state of the stale replicas.
                crowd.call(0.5, crowd.subscribers)
            crowd.during(lambda: wait_for_links(*nodes))
            crowd.call(1)
            crowd.go_on(500)
            crowd.settle()
            crowd.during(lambda: wait_for_copies(nodes))
    with told("the end", seed):
        crowd.go_home()
        crowd.go_on(500)
        crowd.settle()
    print(crowd.figures())


@pytest.mark.full
def test_the_first_node_to_start_queues_messages_for_the_sessions_in_its_replicas(cluster, tmp_path):
    first, second = cluster_with_copies(cluster, tmp_path, True, [None] * 2)
    with Client(first, "away", clean=False, expiry=3600, manual_ack=True) as subscriber:
        subscriber.subscribe("kept", 1)
        subscriber.publish("kept", "before", 1)
        message = subscriber.receive()
        assert message.payload == b"before"
        subscriber.acknowledge(message)
        # The SUBACK waits for the disks, so the preceding acknowledgement is stored too.
        subscriber.subscribe("other", 1)
        wait_for_replica_writes(first, second)
    for node in (first, second):
        node.kill()
    second.start()
    with Client(second) as publisher:
        publisher.publish("kept", "alone", 1)
        first.start()
        wait_for_links(first, second)
        publisher.publish("kept", "together", 1)
    with Client(first, "away", clean=False, expiry=3600) as subscriber:
        assert subscriber.session_present
        # If the replica lacks the last batch, both nodes have the session. Until the two are merged, a new message can
        # overtake the one that only the second node has.
        assert sorted(subscriber.payloads(2)) == ["alone", "together"]
        wait_for_merge([first, second], offline=0)
        subscriber.publish("kept", "end", 1)
        assert subscriber.payloads(1) == ["end"]


def test_the_last_acknowledged_message_survives_a_stale_replica(cluster, tmp_path):
    first, second = cluster_with_copies(cluster, tmp_path, True, [None] * 2)
    copies = tmp_path / "data1" / "copies"
    with Client(first, "away", clean=False, expiry=3600) as subscriber:
        subscriber.subscribe("kept", 1)
    with Client(first) as publisher:
        publisher.publish("kept", "before", 1)
        wait_for_replica_writes(first, second)
        with stopped([first, second]):
            shutil.copytree(copies, copies.with_name("old"))
        publisher.publish("kept", "last", 1)
        for node in (first, second):
            node.kill()
    shutil.rmtree(copies)
    copies.with_name("old").rename(copies)
    second.start()
    with Client(second, "away", clean=False, expiry=3600) as subscriber:
        assert subscriber.session_present
        assert subscriber.payloads(1) == ["before"]
        first.start()
        wait_for_links(first, second)
        # Messages in the stale replica may be duplicated.
        until(lambda: subscriber.payloads(1) == ["last"], "the last message is there")
