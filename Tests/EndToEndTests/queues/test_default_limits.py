"""With default limits, queues use the disk, and one consumer does not hold up another."""

import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.aging import disconnect, expect_numbers, leave_session, put, receive, wait_for_adoption
from support.control_socket import query
from support.directory_support import admin
from support.dunlin import require, until
from support.durable import Flow
from support.failover import cluster_with_copies, wait_for_copies
from support.full_disk import SmallDisk
from support.node_status import status, wait_for_routes
from support.outage import send
from support.tiers import full_only
from support.wire import PINGREQ, PINGRESP, PUBACK, PUBCOMP, PUBREL, packet, publish

GROUP = "$share/g/data/#"


@pytest.fixture
def small_data(tmp_path):
    require(os.geteuid() == 0, "mounts need root")
    disk = SmallDisk(tmp_path / "disk", "size=32m")
    yield ["--data", disk.data]
    disk.unmount()


def queued(node):
    return status(node)["broker"]["queued_messages"]


def alerts(node):
    return {(item["kind"], item["subject"]) for item in query(node, "alerts")["items"]}


def take(flow, count, pause=lambda _taken: 0):
    numbers = []
    while len(numbers) < count:
        message = flow.message(*flow.packet())
        time.sleep(pause(len(numbers)))
        flow.acknowledge(message)
        numbers.append(int(message.payload))
    return numbers


def republish(flow, count):
    """Acknowledges each message once the broker has acknowledged its copy."""
    waiting = {}
    while count:
        kind, body = flow.packet()
        if kind == PUBACK:
            flow.acknowledge(waiting.pop(int.from_bytes(body[:2], "big")))
            count -= 1
        else:
            message = flow.message(kind, body)
            waiting[message.identifier] = message
            flow.send(publish("results", message.payload, 1, message.identifier))


@pytest.mark.parametrize(("count", "size"), [(140, 500_000), full_only(110_000, 0)])
@pytest.mark.parametrize("flags", [[], full_only(["--max-queued-messages", "100000", "--max-queued-bytes", "64M"])])
def test_a_stored_queue_exceeds_the_default_limits_unless_they_are_set(cluster, tmp_path, count, size, flags):
    node = cluster.node(flags=["--data", str(tmp_path / "data"), "--sync", "os", *flags])
    leave_session(node, "historian", "data/#")
    send(node, "readings", range(count), 1, size)
    assert (queued(node) < count) == bool(flags)


def test_abandoned_sessions_are_reported_and_leave_room_for_others(cluster, small_data):
    node = cluster.node(flags=small_data)
    leave_session(node, "tool-0", "data/#")
    while not alerts(node):
        send(node, "readings", range(10), 1, 50_000)
    assert alerts(node) == {("queue_filling", "tool-0")}
    for number in range(1, 12):
        leave_session(node, f"tool-{number}", "data/#")
        send(node, "readings", range(100), 1, 50_000)
    leave_session(node, "controller", "alarm")
    put(node, "alarm", *range(10))
    expect_numbers(node, "controller", range(10))
    assert not status(node)["storage"]["failing"]


def test_a_queue_outgrows_its_replica_instead_of_dropping_messages(cluster, tmp_path, small_data):
    large = cluster.node(flags=["--data", str(tmp_path / "data")])
    small = cluster.node(join=[large], flags=small_data)
    wait_for_copies([large, small])
    leave_session(large, "historian", "data/#")
    for first in range(0, 800, 16):
        send(large, "readings", range(first, first + 16), 1, 50_000)
    assert queued(large) == 800
    until(lambda: "no_replica" in dict(alerts(large)), "the missing replica is reported")
    with Flow(large, "historian") as historian:
        assert take(historian, 800) == list(range(800))
    wait_for_copies([large, small])


@pytest.mark.full
@pytest.mark.parametrize(("fails", "count"), [(True, 900), (False, 900), (True, 1500), (False, 1500)])
def test_a_deep_queue_moves_completely_to_a_node_with_a_smaller_disk(cluster, tmp_path, small_data, fails, count):
    large = cluster.node(flags=["--data", str(tmp_path / "data")])
    small = cluster.node(join=[large], flags=small_data)
    leave_session(large, "historian", "data/#")
    send(large, "readings", range(count), 1, 10_000)
    wait_for_copies([large, small])
    if fails:
        large.kill()
        wait_for_adoption(small)
    with Flow(small, "historian") as historian:
        assert take(historian, count) == list(range(count))


@pytest.mark.parametrize("size", [0, 10_000])
def test_lowering_a_limit_does_not_shorten_a_queue(cluster, tmp_path, size):
    node = cluster.node(flags=["--data", str(tmp_path / "data"), "--queue-full", "drop-oldest"])
    leave_session(node, "historian", "data/#")
    send(node, "readings", range(100), 1, size)
    assert node.terminate() == 0
    node.flags += ["--max-queued-messages", "10"]
    send(node.start(), "readings", range(100, 101), 1, size)
    with Flow(node, "historian") as historian:
        assert take(historian, 100) == list(range(1, 101))


@pytest.mark.full
@pytest.mark.alone
@pytest.mark.parametrize("source", [0, 1])
def test_an_in_memory_queue_loses_no_messages_when_its_subscriber_pauses(cluster, source):
    nodes = cluster.grow(2)
    numbers = range(2500)
    with Flow(nodes[0], "store", version=5, receive_maximum=20) as store, ThreadPoolExecutor(1) as pool:
        store.subscribe("data/#", 1)
        wait_for_routes(*nodes)
        received = pool.submit(take, store, len(numbers), lambda taken: 1.2 if taken == 300 else 0.004)
        send(nodes[source], "readings", numbers, 1, 100_000)
        assert received.result() == list(numbers)


@pytest.mark.full
@pytest.mark.alone
def test_a_republishing_service_loses_no_messages_when_the_final_subscriber_pauses(cluster):
    nodes = cluster.grow(2)
    numbers = range(2500)
    with (
        Flow(nodes[0], "store", version=5, receive_maximum=20) as store,
        Flow(nodes[1], "service", version=5, receive_maximum=20) as service,
        ThreadPoolExecutor(2) as pool,
    ):
        store.subscribe("results", 1)
        service.subscribe("data/#", 1)
        wait_for_routes(*nodes)
        relayed = pool.submit(republish, service, len(numbers))
        received = pool.submit(take, store, len(numbers), lambda taken: 1.2 if taken == 300 else 0.004)
        send(nodes[0], "readings", numbers, 1, 100_000)
        assert received.result() == list(numbers)
        relayed.result()


def test_the_reject_policy_refuses_publishes_only_for_the_full_queue_of_a_persistent_session(cluster):
    node = cluster.node(flags=["--queue-full", "reject"])
    with Flow(node, "viewer", version=5, clean=True, expiry=0, receive_maximum=1) as viewer:
        viewer.subscribe("data/#", 1)
        send(node, "readings", range(200), 1, 500_000)
    leave_session(node, "store", "data/#")
    send(node, "readings", range(135), 1, 500_000)
    until(lambda: ("queue_rejecting", "store") in alerts(node), "the alert names the client")


@pytest.mark.parametrize(("place", "qos"), [(1, 1), full_only(0, 1), full_only(1, 2)])
def test_unsent_jobs_move_from_a_stuck_worker_to_an_idle_one(cluster, tmp_path, place, qos):
    nodes = cluster_with_copies(cluster, tmp_path, True, [None] * 2)
    done = []

    def is_finished():
        done.extend(int(payload) for _, payload in receive(idle, nodes[place]))
        return len(done) >= 199

    with Flow(nodes[0], "stuck", version=5, receive_maximum=1) as stuck, Flow(nodes[place], "idle") as idle:
        stuck.subscribe(GROUP, qos)
        send(nodes[0], "jobs", range(100), qos)
        idle.subscribe(GROUP, qos, lambda message: done.append(int(message.payload)))
        send(nodes[0], "jobs", range(100, 200), qos)
        until(is_finished, "the idle worker has all unsent jobs")
    assert sorted(done) == list(range(1, 200))


@pytest.mark.parametrize("has_data", [True, full_only(False)])
def test_a_job_that_crashes_its_worker_is_delayed_but_not_lost(cluster, tmp_path, has_data):
    node = cluster.node(flags=["--data", str(tmp_path / "data")] if has_data else [])
    leave_session(node, "worker", GROUP, 3600)
    send(node, "jobs", range(1200), 1)
    for _ in range(3):
        with Flow(node, "worker", version=5, receive_maximum=1) as worker:
            assert worker.message(*worker.packet()).payload == b"0"
    with Flow(node, "worker", version=5, receive_maximum=1) as worker:
        assert take(worker, 1200) == [*range(1, 1200), 0]


@pytest.mark.parametrize("answers", [True, False])
def test_the_identifier_of_a_purged_message_is_released_after_a_restart(cluster, tmp_path, answers):
    def is_released_on_connect():
        with Flow(node, "device") as device:
            device.send(packet(PINGREQ))
            kind, body = device.packet()
            if kind == PUBREL and answers:
                device.send(packet(PUBCOMP, body))
            disconnect(device)
        assert kind in (PUBREL, PINGRESP)
        return kind == PUBREL

    node = cluster.node(flags=["--data", str(tmp_path / "data")])
    with Flow(node, "device") as device:
        device.subscribe("data/#", 2)
        send(node, "poison", range(1))
        device.packet()
        disconnect(device)
    assert admin(node, "queue", "purge", "device", "--yes").returncode == 0
    node.kill()
    node.start()
    assert [is_released_on_connect() for _ in range(4)] == [True, not answers, not answers, False]
