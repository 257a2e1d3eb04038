"""Deep queues move between nodes despite crashes, slow links, impatient clients and small disks."""

import contextlib
import itertools
import json
import os
import random
import sqlite3
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.data_files import stored_rows
from support.dunlin import BINARY, ENVIRONMENT, ROOT, require, scaled, unique, until
from support.durable import Flow
from support.failover import wait_for_copies
from support.full_disk import SmallDisk
from support.measurements import record
from support.node_status import status, wait_for_routes
from support.outage import Consumer, Hosts, wait_for_sessions
from support.tiers import full_only
from support.wire import CONNACK, PUBACK, PUBCOMP, PUBREL, connect, packet, publish, u16

MESSAGE_BYTES = 10_000
two_hosts = pytest.mark.parametrize("network", [2], indirect=True)


def benchmark(*arguments):
    """Fails unless every message arrives once and in order."""
    command = [sys.executable, ROOT / "Benchmarks/deep_queue.py", "--node", BINARY, "--json"]
    command += ["--message-bytes", MESSAGE_BYTES, "--timeout", 120, *arguments]
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, env=ENVIRONMENT)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def payload(number):
    """Random, because cluster links compress their data."""
    return random.Random(number).randbytes(MESSAGE_BYTES)


def send(node, topic, numbers):
    with Flow(node, unique("publisher"), clean=True) as flow:
        for start in range(0, len(numbers), 50):
            batch = dict(enumerate(numbers[start : start + 50], 1))
            flow.send(b"".join(publish(topic, payload(number), 1, i, version=4) for i, number in batch.items()))
            assert [flow.packet() for _ in batch] == [(PUBACK, u16(i)) for i in batch]


def fill(node, client_id, count):
    with Flow(node, client_id) as flow:
        flow.subscribe(client_id, 1)
    send(node, client_id, range(count))


def drain(node, client_id, count):
    with Consumer(node, client_id) as consumer:
        # A duplicate would arrive before this additional message.
        send(node, client_id, [count])
        for number in range(count + 1):
            message = consumer.message(*consumer.packet())
            assert message.payload == payload(number), f"message {number} of {count}"
            consumer.acknowledge(message)


def limit_bandwidth(network, rate):
    """Clients are not affected, because they run on their node's host."""
    for host in network.hosts:
        command = f"tc qdisc add dev eth0 root tbf rate {rate} burst 4k latency 100ms"
        subprocess.run([*host.prefix, *command.split()], check=True)


@pytest.mark.parametrize("sessions", [1, full_only(12)])
@pytest.mark.parametrize("scenario", ["failover", "migration", "stop"])
@pytest.mark.matrix(every=2)
def test_deep_queues_migrate_to_another_node_without_loss(scenario, sessions):
    megabytes = scaled(3, 120)
    results = benchmark(scenario, "--sessions", sessions, "--megabytes", megabytes)
    assert results["messages"] * MESSAGE_BYTES == megabytes * 10**6
    for node in ("source", "destination"):
        record("deep_queue.extra_memory_mib", results[node]["memory_extra_mib"])


@pytest.mark.parametrize(
    "scenario, victim",
    [
        ("migration", "source"),
        full_only("migration", "destination"),
        ("failover", "destination"),
        full_only("stop", "source"),
        full_only("stop", "destination"),
    ],
)
@pytest.mark.matrix(every=2)
def test_killing_a_node_during_a_deep_queue_migration_loses_no_messages(scenario, victim):
    megabytes = scaled(12, 120)
    results = benchmark(scenario, "--kill", victim, "--megabytes", megabytes)
    assert results["messages"] * MESSAGE_BYTES == megabytes * 10**6


def test_qos_2_stays_exactly_once_and_in_order_during_a_paged_migration(cluster, tmp_path):
    flags = ["--log-level", "debug", "--max-inflight", "6", "--data"]
    source = cluster.node(flags=[*flags, str(tmp_path / "source")])
    destination = cluster.node(join=[source], flags=[*flags, str(tmp_path / "destination")])
    nodes = [source, destination]
    wait_for_copies(nodes)
    # Behind the six messages in flight, 27 just exceed the 256 KiB that can move without paging.
    backlog = 6 + 27
    sent = {node.name: 0 for node in nodes}
    stop = threading.Event()

    def keep_publishing(node):
        with Flow(node, unique("publisher"), clean=True) as flow:
            while not stop.is_set():
                flow.publish(f"data/{node.name}", b"%d" % sent[node.name], 2)
                sent[node.name] += 1

    def wait_for_publishers():
        before = dict(sent)
        until(lambda: all(sent[name] > before[name] + 2 for name in sent), "both publishers make progress")

    with ThreadPoolExecutor(2) as pool, contextlib.ExitStack() as stack:
        stack.callback(stop.set)
        old = stack.enter_context(Consumer(source, "deep", is_new=True))
        wait_for_routes(*nodes)
        with Flow(source, "backlog", clean=True) as flow:
            for number in range(backlog):
                flow.publish("data/backlog", (b"%d" % number).ljust(MESSAGE_BYTES), 2)
        in_flight = [old.message(*old.packet()) for _ in range(6)]
        assert [int(message.payload) for message in in_flight] == list(range(6))
        awaiting_pubcomp, awaiting_pubrec = in_flight[:3], in_flight[3:]
        for message in awaiting_pubcomp:
            old.acknowledge(message)
            assert old.packet() == (PUBREL, u16(message.identifier))
        publishers = [pool.submit(keep_publishing, node) for node in nodes]
        wait_for_publishers()

        new = stack.enter_context(Consumer(destination, "deep"))
        # MQTT specifies the order of retransmissions only within each packet type.
        resent = [new.packet() for _ in in_flight]
        assert [body for kind, body in resent if kind == PUBREL] == [u16(m.identifier) for m in awaiting_pubcomp]
        assert [new.message(kind, body) for kind, body in resent if kind != PUBREL] == awaiting_pubrec
        for message in awaiting_pubrec:
            new.acknowledge(message)
            assert new.packet() == (PUBREL, u16(message.identifier))
        new.send(b"".join(packet(PUBCOMP, u16(message.identifier)) for message in in_flight))
        wait_for_publishers()
        stop.set()
        for publisher in publishers:
            publisher.result()
        live = {name: list(range(count)) for name, count in sent.items()}
        assert new.collect(*nodes) == {"backlog": list(range(6, backlog)), **live}
    destination.wait_for_log(r"(?=.*paged queue transfer finished)(?=.*client=deep\b).*pages=([2-9]|\d\d)")


@two_hosts
@pytest.mark.full
def test_live_traffic_continues_on_a_slow_link(cluster, network, tmp_path):
    source, destination = nodes = Hosts(cluster, network, tmp_path).start(2)
    count = scaled(160, 800)
    fill(source, "deep", count)
    with Flow(destination, "bystander") as bystander, Flow(source, "live", clean=True) as publisher:
        bystander.subscribe("live", 1)
        wait_for_routes(*nodes)
        limit_bandwidth(network, "2mbit")
        with ThreadPoolExecutor(1) as pool:
            move = pool.submit(drain, destination, "deep", count)

            def probe():
                began = time.monotonic()
                publisher.publish("live", b"probe", 1)
                record("deep_queue.bystander_puback_seconds", time.monotonic() - began)
                bystander.acknowledge(bystander.message(*bystander.packet()))
                return move.done()

            until(probe, "the queue has been delivered", seconds=120)
            move.result()
    assert status(source)["broker"]["publishes_unconfirmed"] == 0


@two_hosts
@pytest.mark.parametrize("alternates", [full_only(False), True])
def test_a_client_that_times_out_during_a_slow_migration_gets_its_queue_on_a_retry(
    cluster, network, tmp_path, alternates
):
    source, destination = Hosts(cluster, network, tmp_path).start(2)
    count = scaled(80, 800)
    fill(source, "deep", count)
    limit_bandwidth(network, "2mbit")
    targets = itertools.cycle([destination, source] if alternates else [destination])

    def attempt():
        node = next(targets)
        with node.connection() as connection, contextlib.suppress(TimeoutError, ConnectionError):
            connection.settimeout(2)
            connection.sendall(connect("deep", version=4, flags=0))
            response = connection.recv(4)
            assert response != bytes([CONNACK, 2, 0, 0]), f"{node.name} created an empty session"
            return response == bytes([CONNACK, 2, 1, 0]) and node

    drain(until(attempt, "a node resumes the session", seconds=scaled(60, 120)), "deep", count)


@two_hosts
@pytest.mark.full
def test_a_replica_is_filled_over_a_slow_link(cluster, network, tmp_path):
    hosts = Hosts(cluster, network, tmp_path)
    primary = hosts.add()
    count = scaled(30, 200)
    fill(primary, "deep", count)
    limit_bandwidth(network, "700kbit")
    replica = hosts.add()
    wait_for_copies([primary, replica])
    primary.kill()
    wait_for_sessions([replica], 1)
    drain(replica, "deep", count)


@pytest.mark.full
@pytest.mark.parametrize("sessions", [1, 40])
def test_failover_needs_no_space_for_a_second_copy(cluster, tmp_path, sessions):
    require(os.geteuid() == 0, "mounts need root")
    count = 40_000 // sessions
    # 1.3 times the 400 MB of messages, plus the node's disk reserve.
    disk = SmallDisk(tmp_path / "disk", f"size={520 * 10**6 + (32 << 20)}")
    try:
        flags = ["--max-queued-bytes", str(1 << 31), "--data"]
        primary = cluster.node(flags=[*flags, str(tmp_path / "data")])
        survivor = cluster.node(join=[primary], flags=[*flags, disk.data])
        wait_for_copies([primary, survivor])
        for number in range(sessions):
            fill(primary, f"deep{number}", count)
        wait_for_copies([primary, survivor])
        primary.kill()
        # Each session has its own deadline, because the time for all of them depends on the machine's load.
        for number in range(sessions):
            until(lambda n=number: status(survivor)["broker"]["clients_disconnected"] > n, "another session is adopted")
        wait_for_sessions([survivor], sessions)
        for number in range(sessions):
            drain(survivor, f"deep{number}", count)
    finally:
        disk.unmount()


def test_stored_messages_whose_session_is_missing_are_deleted_after_a_restart(cluster, tmp_path):
    node = cluster.node(flags=["--data", str(tmp_path / "data")])
    fill(node, "kept", 0)
    with Flow(node, "orphan") as flow:
        flow.subscribe("#", 1)
    send(node, "kept", range(20))
    send(node, "other", range(30))
    assert node.terminate() == 0
    with contextlib.closing(sqlite3.connect(tmp_path / "data/dunlin.db", isolation_level=None)) as database:
        database.execute("DELETE FROM session WHERE client_id = 'orphan'")
    node.start()
    query = "SELECT (SELECT count(*) FROM message), (SELECT count(*) FROM delivery)"
    until(lambda: stored_rows(tmp_path / "data", query) == [(20, 20)], "only the other session's messages remain")
    drain(node, "kept", 20)
