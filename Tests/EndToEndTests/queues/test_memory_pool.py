"""Stored data has one pool, whose limit refuses only new things, at the node where they enter, and completely."""

import hashlib
import itertools
import random
import re
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from support import wire
from support.aging import disconnect, expect_numbers, leave_session, put, receive, wait_for_adoption
from support.directory_support import admin
from support.dunlin import until
from support.durable import Flow, Refused
from support.failover import wait_for_copies
from support.node_status import status, wait_for_routes

QUOTA_EXCEEDED = 0x97
HOST_BYTES = 256 << 20
SMALL_HOST = ["--memory-mark", str(HOST_BYTES * 4 // 5)]


@pytest.fixture
def pair(cluster, tmp_path):
    def start(first_flags, second_flags=None, has_data=True):
        nodes = []
        for name, flags in (("a", first_flags), ("b", second_flags or first_flags)):
            data = ["--data", str(tmp_path / name)] if has_data else ["--replicas", "1"]
            nodes.append(cluster.node(name, nodes[:1], [*data, *flags]))
        wait_for_copies(nodes)
        return nodes

    return start


def retains(node, topic, payload, version=5):
    """Whether a retained QoS 1 message is acknowledged. A refusal closes the connection of an MQTT 3 client."""
    with Flow(node, "", version=version, clean=True, expiry=0) as flow:
        flow.send(wire.publish(topic, payload, 1, retain=True, version=version))
        try:
            return QUOTA_EXCEEDED not in flow.answer(wire.PUBACK)[1][2:3]
        except OSError:
            assert version == 4
            return False


def retained(node):
    wait_for_admission(node)
    with Flow(node, "", clean=True) as flow:
        messages = []
        flow.subscribe("kept/#", 1, messages.append)
        count = status(node)["broker"]["retained_messages"]
        while len(messages) < count:
            messages.append(flow.message(*flow.packet()))
            flow.acknowledge(messages[-1])
    return {message.topic: hashlib.sha256(message.payload).digest() for message in messages}


def retained_count(node):
    return status(node)["broker"]["retained_messages"]


def peak_bytes(node):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1]) << 10


def wait_for_admission(node):
    """A node refuses new clients and subscriptions until it has freed the memory of a burst or a failover."""
    until(lambda: admin(node, "status", "--ready").returncode == 0, f"{node.name} accepts clients")


def fill_sessions(node, prefix, count_max, version=4):
    """Leaves sessions until one is refused, and returns their client IDs."""

    def leave(names):
        left = []
        for name in names:
            try:
                leave_session(node, name, f"to/{name}", expiry=3600 if version == 5 else None)
            except Refused:
                break
            left.append(name)
        return left

    with ThreadPoolExecutor(16) as threads:
        parts = [[f"{prefix}{number}" for number in range(first, count_max, 16)] for first in range(16)]
        return list(itertools.chain(*threads.map(leave, parts)))


def test_a_new_retained_message_that_does_not_fit_is_neither_acknowledged_nor_retained_anywhere(pair):
    first, second = pair(["--max-retained-messages", "1"], ["--max-retained-messages", "100"])
    with Flow(second, "watcher", clean=True) as watcher:
        assert retains(first, "kept/valve", b"ON", 4)
        watcher.subscribe("kept/other/#", 1)
        wait_for_routes(first, second)
        assert not retains(first, "kept/other/3", b"1", 4) and not retains(first, "kept/other/5", b"1")
        with Flow(first, "", clean=True) as flow:
            flow.send(wire.publish("kept/other/0", b"1", retain=True, version=4))
            flow.publish("later", b"")
        assert [topic for topic, _ in receive(watcher, first)] == ["kept/other/0"]
    assert retained(first).keys() == retained(second).keys() == {"kept/valve"}


def test_a_retransmitted_mqtt_3_message_waits_for_room_and_lets_other_messages_pass(cluster):
    node = cluster.node(flags=["--max-retained-messages", "1"])
    put(node, "kept/old", 1, retain=True)
    with Flow(node, "", clean=True) as flow:
        flow.send(wire.publish("kept/new", b"1", 1, identifier=7, retain=True, dup=True, version=4))
        flow.send(wire.publish("alarm", b"fire", 1, identifier=8, version=4))
        assert flow.answer(wire.PUBACK)[1] == wire.u16(8)
        put(node, "kept/old", "", retain=True)
        assert flow.answer(wire.PUBACK)[1] == wire.u16(7)
    assert retained(node).keys() == {"kept/new"}


@pytest.mark.parametrize("version", [4, 5])
def test_a_value_that_cannot_be_replaced_is_cleared_on_all_nodes(pair, version):
    nodes = pair(["--max-retained-bytes", "1000"])
    assert retains(nodes[0], "kept/valve", b"ON", version)
    assert not retains(nodes[0], "kept/valve", b"OFF".ljust(2000), version)
    until(lambda: [retained_count(node) for node in nodes] == [0, 0], "the outdated value is gone")


@pytest.mark.parametrize(("version", "code"), [(4, 3), (5, QUOTA_EXCEEDED)])
def test_a_persistent_session_that_does_not_fit_is_refused(cluster, version, code):
    node = cluster.node(flags=["--max-sessions", "1"])
    leave_session(node, "first", "plant")
    with pytest.raises(Refused) as refusal:
        Flow(node, "second", version=version)
    assert refusal.value.code == code


def test_a_subscriber_gets_retained_messages_that_together_exceed_its_queue(cluster):
    node = cluster.node(flags=["--max-queued-bytes", "1M"])
    assert all(retains(node, f"kept/{number}", bytes(300_000)) for number in range(20))
    assert len(retained(node)) == 20


def test_the_log_and_the_status_show_the_mark(cluster):
    node = cluster.node(flags=["--memory-mark", "300M"])
    node.wait_for_log("the memory high-water mark is 300 MiB")
    assert status(node)["broker"]["memory_mark_bytes"] == 300 << 20
    assert "high-water mark 300" in admin(node, "status").stdout


def test_the_smallest_node_limits_the_retained_messages_of_the_others(pair):
    # The smallest mark has room for less than 3 MiB.
    large, _ = pair(["--memory-mark", "1G"], ["--memory-mark", "16M"])
    assert [retains(large, f"kept/{number}", bytes(900_000)) for number in range(3)] == [True, True, False]


@pytest.mark.full
@pytest.mark.alone
def test_the_queues_of_nodes_without_data_directories_obey_the_mark(pair):
    nodes = pair(SMALL_HOST, has_data=False)
    for number in range(10):
        leave_session(nodes[number % 2], f"consumer{number}", f"to/{number}")
    with Flow(nodes[0], "", clean=True) as first, Flow(nodes[1], "", clean=True) as second:
        for _, number in itertools.product(range(2500), range(10)):
            (first, second)[number % 2].publish(f"to/{number}", bytes(20_000))
    for node in nodes:
        wait_for_admission(node)
        assert peak_bytes(node) < HOST_BYTES
        put(node, "plant", 1)


@pytest.mark.full
@pytest.mark.alone
@pytest.mark.parametrize(("sessions", "values"), [(50_000, 0), (0, 8_000)], ids=["50,000 sessions", "80 MB retained"])
def test_a_small_pair_holds_its_capacity_through_a_failover(pair, sessions, values):
    first, second = pair(SMALL_HOST)
    assert len(fill_sessions(first, "device", sessions)) == sessions
    with ThreadPoolExecutor(16) as threads:
        assert all(threads.map(lambda number: retains(first, f"kept/{number}", bytes(10_000)), range(values)))
    wait_for_copies([first, second])
    assert peak_bytes(first) < HOST_BYTES
    first.kill()
    wait_for_adoption(second)
    assert (status(second)["broker"]["clients_disconnected"], retained_count(second)) == (sessions, values)
    assert peak_bytes(second) < HOST_BYTES


@pytest.mark.full
def test_loading_large_retained_messages_takes_little_more_memory_than_they_do(cluster, tmp_path):
    node = cluster.node(flags=["--data", str(tmp_path / "data")])
    empty_bytes = peak_bytes(node)
    assert all(retains(node, f"kept/{number}", bytes(500_000)) for number in range(200))
    node.kill()
    assert retained_count(node.start()) == 200
    assert peak_bytes(node) - empty_bytes < 140_000_000


@pytest.mark.full
@pytest.mark.alone
def test_a_pair_at_its_limits_keeps_what_it_acknowledged_through_a_stall_and_a_failover(pair, seed):
    chance, values, sessions = random.Random(seed), {}, []
    nodes = pair(SMALL_HOST)

    def retain(count):
        for _ in range(count):
            topic, payload = f"kept/{chance.randrange(2000)}", chance.randbytes(chance.choice([10, 5000, 400_000]))
            node = chance.choice(nodes)
            if retains(node, topic, payload, chance.choice([4, 5])):
                values[topic] = hashlib.sha256(payload).digest()
            else:
                values.pop(topic, None)
            until(lambda: len({retained_count(node) for node in nodes}) == 1, "the nodes agree")

    def leave(prefix, count):
        sessions.extend(fill_sessions(chance.choice(nodes), prefix, count, chance.choice([4, 5])))

    for turn in range(3):
        leave(f"early{turn}-", chance.randrange(100, 6000))
        retain(chance.randrange(200, 400))
    retain(300)
    leave("late", 60_000)
    queues = chance.sample(sessions, 5)
    for name in queues:
        put(chance.choice(nodes), f"to/{name}", *(f"{number:1000}" for number in range(500)))
    assert status(nodes[0])["broker"]["limits"]["retained"] + status(nodes[1])["broker"]["limits"]["retained"] > 0

    stalled, survivor = chance.sample(nodes, 2)
    stalled.pause()
    wait_for_adoption(survivor)
    stalled.process.send_signal(signal.SIGCONT)
    wait_for_copies(nodes)
    until(
        lambda: sum(status(node)["broker"]["clients_disconnected"] for node in nodes) == len(sessions),
        "each session is on one node",
    )
    assert retained(stalled) == retained(survivor) == values
    assert peak_bytes(stalled) < HOST_BYTES
    survivor.kill()
    wait_for_adoption(stalled)
    assert status(stalled)["broker"]["clients_disconnected"] == len(sessions)
    for name in queues:
        wait_for_admission(stalled)
        expect_numbers(stalled, name, range(500))
    with Flow(stalled, chance.choice(sessions)) as flow:
        assert flow.session_present
        disconnect(flow)
    assert retained(stalled) == values and peak_bytes(stalled) < HOST_BYTES
