"""A will arrives before anything that a later connection of its client publishes, or not at all."""

import contextlib
import signal
import time

import pytest

from support import wire
from support.api import found
from support.console import FREE
from support.dunlin import scaled, until
from support.durable import Flow
from support.failover import cluster_with_copies
from support.members import wait_for_state
from support.node_status import status, wait_for_links, wait_for_routes
from support.tiers import full_only
from support.wills import CYCLE, Watcher, accepted, dial, start, watch

# The longest time that a takeover waits for other nodes to receive the will.
FLUSH_WAIT_SECONDS = 0.5


@pytest.fixture
def sockets():
    with contextlib.ExitStack() as stack:
        yield stack


def retained(node, names):
    with Watcher(node) as watcher:
        return {name: watcher.wait_for(name, 1)[0] for name in names}


def test_every_takeover_delivers_exactly_one_will_before_the_birth(cluster, sockets):
    nodes = start(cluster, [None] * 3)
    watchers = watch(sockets, nodes)
    names = [f"{kind}{number}" for kind in ("clean", "persistent") for number in range(5)]
    superseded = [0, 0, 0]
    for number in range(scaled(6, 30) + 1):
        began = time.monotonic()
        # Every second takeover happens within one node.
        for device in [dial(sockets, nodes[number // 2 % 3], name) for name in names]:
            accepted(device)
        allowed = [CYCLE if number else ["online"]]
        if time.monotonic() - began >= FLUSH_WAIT_SECONDS:
            # A stalled node may have dropped a late will. It is not waited for again until it has responded.
            allowed.append(["online"])
            wait_for_links(*nodes)
            for watcher in watchers * 2:
                watcher.catch_up(nodes)
            superseded = [status(node)["broker"]["wills_superseded"] for node in nodes]
        for watcher in watchers:
            for name in names:
                if watcher.wait_for(name, 1) == ["offline"]:
                    watcher.wait_for(name, 2)
                assert watcher.states.pop(name) in allowed
    assert [status(node)["broker"]["wills_superseded"] for node in nodes] == superseded


@pytest.mark.parametrize("network", [3], indirect=True)
@pytest.mark.full
def test_a_will_that_is_delayed_on_its_way_to_a_third_node_never_follows_the_birth(cluster, network, sockets):
    first, second, _ = nodes = start(cluster, network.hosts)
    watcher = watch(sockets, nodes)[2]
    old = {name: accepted(dial(sockets, first, name)) for name in ("clean-taken-over", "clean-reset")}
    for name in old:
        watcher.wait_for(name, 1)
    network.cut_one_way(network.hosts[0], network.hosts[2])
    old["clean-reset"].reset()
    for name in old:
        accepted(dial(sockets, second, name))
        watcher.wait_for(name, 2)
    network.heal()
    watcher.catch_up(nodes)
    for name in old:
        assert watcher.states[name] in (["online", "online"], ["online", *CYCLE])


@pytest.mark.parametrize(
    ("fault", "has_replicas"), [full_only("pause", False), ("pause", True), ("kill", False), full_only("kill", True)]
)
@pytest.mark.matrix(every=2)
def test_after_a_failed_node_returns_only_devices_that_did_not_reconnect_are_shown_offline(
    cluster, tmp_path, sockets, fault, has_replicas
):
    hosts = [None] * 3
    nodes = cluster_with_copies(cluster, tmp_path, True, hosts) if has_replicas else start(cluster, hosts, tmp_path)
    failing, second, third = nodes
    watcher = watch(sockets, nodes)[2]
    expected = {"clean": "online", "persistent": "online", "clean-gone": "offline", "persistent-gone": "offline"}
    old = [accepted(dial(sockets, failing, name)) for name in expected]
    for device in old:
        # The acknowledgement waits for storage, which then has the will too.
        device.send(wire.publish("stored", b"1", 1, retain=True, version=4))
        assert device.packet()[0] == wire.PUBACK
    getattr(failing, fault)()
    for device in old:
        device.reset()
    for node in (second, third):
        wait_for_state(node, failing.name, "dead")
    current = [accepted(dial(sockets, second, name)) for name in ("clean", "persistent")]
    if fault == "pause":
        failing.process.send_signal(signal.SIGCONT)
    else:
        failing.start()
    wait_for_links(*nodes)
    for name in expected:
        watcher.wait_for(name, 2)
    watcher.catch_up(nodes)
    assert {name: watcher.states[name][-1] for name in expected} == expected
    until(lambda: all(retained(node, expected) == expected for node in nodes), "all retained states are correct")
    for device in current:
        device.reset()
    offline = dict.fromkeys(expected, "offline")
    until(lambda: all(retained(node, offline) == offline for node in nodes), "the new connections' wills are retained")


def test_a_retained_will_shows_the_time_of_its_publication(cluster, sockets):
    first = cluster.node(ports=FREE)
    nodes = [first, cluster.node(join=[first], ports=FREE)]
    wait_for_links(*nodes)
    watchers = watch(sockets, nodes)
    device = accepted(dial(sockets, first, "device"))

    def time_of(node, topic):
        return found(node, "retained", filter=topic)["items"][0]["published"]

    def has_clock_advanced():
        device.send(wire.publish("clock", b"tick", retain=True, version=4))
        device.expect_ping()
        return time_of(first, "clock") > time_of(first, "state/device")

    until(has_clock_advanced, "time has passed since the birth message")
    device.reset()
    for node, watcher in zip(nodes, watchers, strict=True):
        watcher.wait_for("device", 2)
        assert time_of(node, "state/device") >= time_of(first, "clock")


@pytest.mark.parametrize("overflows", [False, True])
def test_a_birth_at_qos_0_does_not_overtake_a_queued_will(cluster, sockets, overflows):
    node = cluster.node(flags=["--max-inflight", "1", "--max-queued-bytes", "100000"])
    watcher = sockets.enter_context(Watcher(node, "watcher"))
    publisher = sockets.enter_context(Flow(node, "publisher", clean=True))
    publisher.publish("state/blocker", b"", 1)
    blocker = watcher.message(*watcher.packet())
    for _ in range(3):
        device = accepted(dial(sockets, node, "device"))
    if overflows:
        device.send(wire.publish("state/large", b"x" * 60_000, version=4))
        # The watcher's shard must handle this message before the acknowledgement.
        watcher.wait_for("large", 1)
    watcher.acknowledge(blocker)
    watcher.catch_up([node])
    assert watcher.states["device"] == (["online"] * 3 if overflows else ["online", *CYCLE * 2])


def test_a_refused_connection_does_not_cancel_the_will_of_the_connected_client(cluster, sockets):
    first, second = nodes = start(cluster, [None] * 2)
    watchers = watch(sockets, nodes)
    device = accepted(dial(sockets, first, "device"))
    kind, body = dial(sockets, second, "device", topic="$SYS/reserved").packet()
    assert kind != wire.CONNACK or body[1] != 0
    watchers[0].catch_up(nodes)
    device.reset()
    for watcher in watchers:
        assert watcher.wait_for("device", 2) == ["online", "offline"]


def test_a_queued_will_and_birth_both_migrate_with_their_session(cluster, sockets):
    first, second = nodes = start(cluster, [None] * 2)
    with Watcher(first, "watcher") as watcher:
        watcher.send(wire.packet(wire.DISCONNECT))
        watcher.is_at_end()
    wait_for_routes(*nodes)
    accepted(dial(sockets, first, "device"))
    with Flow(second, "device") as device:
        device.publish("state/device", b"online", 1)
    with Watcher(second, "watcher") as watcher:
        assert watcher.wait_for("device", 2) == CYCLE
