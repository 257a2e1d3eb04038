"""Wills, retained values and QoS 2 exchanges are correct after a host is lost or a network partition heals."""

import contextlib

import pytest

from support.dunlin import PATIENCE, unique, until
from support.durable import Flow
from support.members import wait_for_state
from support.network import within_namespace
from support.node_status import wait_for_links, wait_for_routes
from support.outage import Consumer, Hosts, send, wait_for_merge, wait_for_sessions
from support.released_data import Message, Session
from support.releases import forget_sessions
from support.tiers import full_only
from support.wills import Watcher
from support.wire import publish

pytestmark = pytest.mark.parametrize("network", [2], indirect=True)

SHORT_DELAY = ["--failover-will-delay", "2"]
UNSPECIFIED_ERROR = 0x80


def announce(node, name, retain=True, **options):
    """Connects a device that publishes "online" and has the will "offline"."""
    with within_namespace(node.prefix):
        device = Session(node, name, will=Message(f"state/{name}", b"offline", 1, retain), **options)
    # Unlike CONNACK, this SUBACK waits until the replica has the session and its will.
    device.subscribe("commands", 1)
    device.publish(Message(f"state/{name}", b"online", 1, retain))
    return device


def retained(node, name):
    with Watcher(node) as watcher:
        watcher.catch_up([node])
        return watcher.states.get(name)


def partition(hosts, first, second):
    hosts.isolate(first)
    wait_for_state(first, second.name, "dead")
    wait_for_state(second, first.name, "dead")


def test_the_will_of_a_lost_hosts_client_is_published_after_the_configured_delay(cluster, network, tmp_path):
    hosts = Hosts(cluster, network, tmp_path, SHORT_DELAY)
    primary, other = nodes = hosts.start(2)
    with Watcher(other) as watcher:
        wait_for_routes(*nodes)
        with announce(primary, "device"):
            hosts.power_off(primary)
        assert watcher.wait_for("device", 2) == ["online", "offline"]
        assert retained(other, "device") == ["offline"]
        with announce(other, "device") as device:
            assert device.is_present
            watcher.catch_up([other])
            assert watcher.states["device"] == ["online", "offline", "online"]


@pytest.mark.full
def test_the_default_failover_will_delay_depends_on_the_clients_keep_alive(cluster, network, tmp_path):
    hosts = Hosts(cluster, network, tmp_path)
    primary, other = nodes = hosts.start(2)
    with Watcher(other) as watcher:
        wait_for_routes(*nodes)
        # Their wills are due after 60 s and after 600 s.
        with announce(primary, "brief", keep_alive=30), announce(primary, "unlimited", keep_alive=0):
            hosts.power_off(primary)
        wait_for_sessions([other], offline=2)
        watcher.catch_up([other])
        assert watcher.states["brief"] == ["online"]
        until(lambda: retained(other, "brief") == ["offline"], "the will is published", 60 + PATIENCE)
        watcher.catch_up([other])
        assert (watcher.states["brief"], watcher.states["unlimited"]) == (["online", "offline"], ["online"])


@pytest.mark.parametrize("session", [{}, full_only({"clean": True, "expiry": 0})], ids=["persistent", "clean"])
def test_a_client_whose_will_was_published_during_a_partition_is_disconnected_without_a_second_will(
    cluster, network, tmp_path, session
):
    hosts = Hosts(cluster, network, tmp_path, SHORT_DELAY)
    primary, other = nodes = hosts.start(2)
    # A retained value may be sent again after a partition, so only the other will can be counted.
    retains = {"retained": True, "counted": False}
    with contextlib.ExitStack() as stack:

        def announce_all():
            return [stack.enter_context(announce(primary, *device, **session)) for device in retains.items()]

        near, far = (stack.enter_context(Watcher(node)) for node in nodes)
        wait_for_routes(*nodes)
        devices = announce_all()
        hosts.isolate(primary)
        for name in retains:
            assert far.wait_for(name, 2) == ["online", "offline"]
        hosts.heal()
        for device in devices:
            device.expect_disconnect(UNSPECIFIED_ERROR)
        wait_for_links(*nodes)
        devices = announce_all()
        wait_for_merge(nodes, offline=0)
        for node in nodes:
            until(lambda node=node: retained(node, "retained") == ["online"], f'{node.name} retains "online"')
        for watcher in (near, far):
            watcher.catch_up(nodes)
            assert watcher.states["retained"][-1] == watcher.states["counted"][-1] == "online"
            assert watcher.states["counted"].count("offline") == (watcher is far)
        for device in devices:
            device.expect_ping()


@pytest.mark.parametrize("winner", [1, full_only(0)])
def test_subscribers_end_on_the_winning_retained_value_after_a_partition(cluster, network, tmp_path, winner):
    def retain(node, values):
        with Flow(node, unique("publisher"), clean=True) as publisher:
            publisher.send(publish("state/qos0", values["qos0"].encode(), retain=True, version=4))
            for name, qos in [("qos1", 1), ("qos2", 2), ("deleted", 1)]:
                publisher.publish(f"state/{name}", values[name].encode(), qos, retain=True)

    def last_values(watcher):
        watcher.catch_up(nodes)
        return {name: watcher.states[name][-1] for name in won}

    hosts = Hosts(cluster, network, tmp_path)
    nodes = hosts.start(2)
    won = {"qos0": "closed", "qos1": "closed", "qos2": "closed", "deleted": ""}
    with contextlib.ExitStack() as stack:
        watchers = {
            f"{kind} at {node.name}": stack.enter_context(Watcher(node, client_id))
            for node in nodes
            for kind, client_id in [("clean", None), ("persistent", unique("panel"))]
        }
        wait_for_routes(*nodes)
        retain(nodes[0], dict.fromkeys(won, "initial"))
        partition(hosts, *nodes)
        retain(nodes[1 - winner], dict.fromkeys(won, "open"))
        retain(nodes[winner], won)
        hosts.heal()
        wait_for_merge(nodes, offline=0)
        for name, watcher in watchers.items():
            until(lambda watcher=watcher: last_values(watcher) == won, f"the subscriber ({name}) has the winners")
        # No losing value follows.
        assert {name: last_values(watcher) for name, watcher in watchers.items()} == dict.fromkeys(watchers, won)
    for node in nodes:
        assert [retained(node, name) for name in won] == [["closed"]] * 3 + [None]


@pytest.mark.parametrize("failure", ["kill", "partition", "restart", full_only("restart without the peer")])
@pytest.mark.matrix(every=3)
def test_a_client_without_unfinished_exchanges_gets_no_unsolicited_pubrel(cluster, network, tmp_path, failure):
    hosts = Hosts(cluster, network, tmp_path)
    primary, other = nodes = hosts.start(2)
    with Consumer(primary, "worker", is_new=True) as consumer:
        send(primary, "before", range(5))
        consumer.expect([primary], before=range(5))
        # The SUBACK waits until the preceding PUBCOMPs are stored and replicated.
        consumer.subscribe("barrier", 1)
    # From now on, even a PUBREL for one of those messages fails the test.
    forget_sessions()
    node = other
    if failure == "kill":
        primary.kill()
    elif failure == "partition":
        partition(hosts, primary, other)
    else:
        if failure == "restart without the peer":
            hosts.power_off(other)
        hosts.restart(node := primary, "kill")
    with Consumer(node, "worker") as consumer:
        send(node, "after", range(20))
        consumer.expect([node], after=range(20))
        if failure == "partition":
            hosts.heal()
            wait_for_merge(nodes, offline=0)
            send(primary, "healed", range(20))
            consumer.expect(nodes, healed=range(20))


def test_merging_two_sessions_completes_their_unfinished_qos_2_deliveries_exactly_once(cluster, network, tmp_path):
    hosts = Hosts(cluster, network, tmp_path)
    primary, other = nodes = hosts.start(2)
    with Consumer(primary, "worker", is_new=True) as consumer:
        partition(hosts, primary, other)
        send(primary, "isolated", range(5))
        # The node cannot know that the client has read these two, and none of the others.
        held = {consumer.message(*consumer.packet()).identifier for _ in range(2)}
    with Consumer(other, "worker") as consumer:
        consumer.unreleased = held
        hosts.heal()
        wait_for_merge(nodes, offline=0)
        consumer.expect(nodes, isolated=range(2, 5))
        assert not consumer.unreleased


@pytest.mark.full
def test_subscribers_get_every_retained_value_after_a_partition_even_beyond_a_shards_record_limit(
    cluster, network, tmp_path
):
    hosts = Hosts(cluster, network, tmp_path, ["--shards", "1"])
    primary, other = nodes = hosts.start(2)
    names = [str(number) for number in range(1100)]
    with contextlib.ExitStack() as stack:
        watchers = [stack.enter_context(Watcher(other)) for _ in range(100)]
        partition(hosts, primary, other)
        with Flow(primary, "publisher", clean=True) as publisher:
            publisher.send(b"".join(publish(f"state/{name}", b"on", retain=True, version=4) for name in names))
            publisher.publish("barrier", b"")
        hosts.heal()
        wait_for_links(*nodes)
        for watcher in watchers:
            assert [watcher.wait_for(name, 1) for name in names] == [["on"]] * len(names)
