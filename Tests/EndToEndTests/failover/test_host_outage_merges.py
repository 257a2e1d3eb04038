"""A node that was declared dead is still running. Its adopted sessions are merged with the originals on its return."""

import signal

import pytest

from support.dunlin import until
from support.members import wait_for_state
from support.node_status import wait_for_routes
from support.outage import (
    Consumer,
    Hosts,
    Merged,
    create_sessions,
    expect_queued,
    send,
    wait_for_merge,
    wait_for_sessions,
)
from support.replicas import in_step
from support.tiers import full_only
from support.wire import PUBREL, u16

pytestmark = pytest.mark.parametrize("network", [2], indirect=True)


@pytest.mark.parametrize("restart", [full_only(None), full_only("sigterm"), "kill"])
def test_a_client_connected_behind_a_partition_gets_every_qos_2_message_once(cluster, network, tmp_path, restart):
    hosts = Hosts(cluster, network, tmp_path)
    primary, other = nodes = hosts.start(2)
    with Consumer(primary, "meter", is_new=True) as consumer:
        wait_for_routes(*nodes)
        # The client acknowledges these only during the partition, so they remain in the replica.
        send(other, "remote", range(20))
        hosts.isolate(primary)
        hosts.wait_until_dead(primary)
        send(primary, "local", range(20))
        consumer.expect([primary], remote=range(20), local=range(20))
        send(other, "remote", range(20, 40))
        if restart:
            hosts.restart(other, restart)
        send(other, "remote", range(40, 60))
        hosts.heal()
        send(other, "remote", range(60, 80))
        wait_for_merge(nodes, offline=0)
        # The link's backlog preserves the order. A restart discards it, which leaves only the adopted session's queue.
        # If it interrupts the adoption, the outbox also stores the later messages.
        consumer.expect(nodes, remote=Merged(range(20, 80), direct_from=40) if restart else range(20, 80))


@pytest.mark.full
def test_repeated_partitions_do_not_duplicate_a_queue_that_exceeds_its_memory(cluster, network, tmp_path):
    hosts = Hosts(cluster, network, tmp_path, ["--queue-memory", "65536"])
    primary, other = nodes = hosts.start(2)
    create_sessions(primary, ["meter"], nodes)
    send(primary, "local", range(500), size=1000)
    send(other, "remote", range(500), qos=1, size=1000)
    for first in (500, 600, 700):
        hosts.isolate(primary)
        for node in nodes:
            wait_for_sessions([node], offline=1)
        send(primary, "local", range(first, first + 100), size=1000)
        send(other, "remote", range(first, first + 100), qos=1, size=1000)
        hosts.heal()
        wait_for_merge(nodes, offline=1)
    expect_queued(primary, "meter", nodes, local=range(800), remote=range(800))


@pytest.mark.full
def test_messages_completed_while_a_node_was_frozen_are_not_repeated_when_it_resumes(cluster, network, tmp_path):
    hosts = Hosts(cluster, network, tmp_path)
    primary, other = nodes = hosts.start(2)
    with Consumer(primary, "meter", is_new=True) as stale:
        wait_for_routes(*nodes)
        send(primary, "parts", range(1), client_id="press")
        stale.expect([primary], parts=range(1))
        primary.pause()
        wait_for_state(other, primary.name, "dead")
        # The publisher fails over before the subscriber does.
        send(other, "parts", range(1, 21), client_id="press")
        with Consumer(other, "meter") as consumer:
            send(other, "parts", range(21, 31), client_id="press")
            consumer.expect([other], parts=range(1, 31))
            stale.close()
            primary.process.send_signal(signal.SIGCONT)
            wait_for_merge(nodes, offline=1)
            consumer.expect(nodes)


@pytest.mark.full
@pytest.mark.parametrize("restart", [None, "kill"])
def test_a_stale_replica_uses_no_packet_identifier_that_the_client_may_hold(cluster, network, tmp_path, restart):
    hosts = Hosts(cluster, network, tmp_path)
    primary, replica = nodes = hosts.start(2)
    with Consumer(primary, "meter", is_new=True) as consumer:
        replica.pause()
        wait_for_state(primary, replica.name, "dead")
        until(lambda: not in_step(primary), "the primary has stopped replicating")
        send(primary, "first", range(1))
        held = consumer.message(*consumer.packet())
        consumer.acknowledge(held)
        # The client behaves as if this PUBREL had been lost.
        assert consumer.packet() == (PUBREL, u16(held.identifier))
    primary.pause()
    replica.process.send_signal(signal.SIGCONT)
    wait_for_state(replica, primary.name, "dead")
    if restart:
        with Consumer(replica, "meter") as consumer:
            # The SUBACK waits until the session is stored as no longer provisional.
            consumer.subscribe("unused", 1)
        wait_for_sessions([replica], offline=1)
        hosts.restart(replica, restart)
    with Consumer(replica, "meter") as consumer:
        # The client also behaves as if it held every other identifier that the primary could have had in flight.
        consumer.unreleased.update((held.identifier + offset - 1) % 65_535 + 1 for offset in range(1000))
        send(replica, "second", range(5))
        consumer.expect([replica], second=range(5))
        consumer.unreleased &= {held.identifier}
        primary.process.send_signal(signal.SIGCONT)
        wait_for_merge(nodes, offline=0)
        consumer.expect(nodes)
