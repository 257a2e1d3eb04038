"""Exactly one node of a cluster runs each bridge, and the queue follows it to other nodes."""

import contextlib
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from support import dunlin
from support.bridges import (
    Inbox,
    Uplink,
    bridge,
    configure,
    expect_numbers,
    remote_broker,
    roles,
    send_numbers,
    state,
    wait_for_bridge,
    wait_for_subscription,
)
from support.dunlin import PATIENCE, scaled, unique, until
from support.durable import Flow
from support.failover import wait_for_copies
from support.node_check import check
from support.node_status import status, wait_for_links, wait_for_routes
from support.outage import Hosts
from support.tiers import full_only
from support.wire import publish

TOPIC = "plant/data"
BACKLOG = scaled(300, 2_000)
SIZE = 100
STARTED = "starting the bridge on this node"


def settings(uplink, qos=1):
    rules = {"out": [{"topics": "plant/#", "qos": qos}], "in": ["commands/#"]}
    # A failed uplink closes new connections, which would make the version "auto" fall back to MQTT 3.
    # A failover leaves a gap in the packet identifiers. Unoptimized builds need seconds to cross it with a full window.
    return {"to": uplink.url, "version": "5", "max-inflight": 100, **rules}


class Site:
    """Gateways with their own data directories and configuration files, and one stream of numbers to the remote."""

    def __init__(self, cluster, directory, remote, uplink):
        self._cluster = cluster
        self._directory = directory
        self._inbox = Inbox(remote, TOPIC)
        self.remote = remote
        self.uplink = uplink
        self.sent = 0

    def add(self, flags=(), **bridges):
        name = f"n{len(self._cluster.nodes) + 1}"
        # A stalled node must not be declared dead. A killed one is detected by its refused connections.
        flags = ["--data", str(self._directory / name), "--drain-time", "0", "--gossip-profile", "wan", *flags]
        flags += self.configure(name, **bridges) if bridges else []
        node = self._cluster.node(name, join=self._cluster.nodes, flags=flags)
        for member in self._cluster.nodes:
            member.join = list(self._cluster.nodes)
        return node

    def start(self, count=2, qos=1):
        """Returns the nodes, the active one first."""
        nodes = [self.add(hq=settings(self.uplink, qos)) for _ in range(count)]
        wait_for_copies(nodes)
        nodes = roles(nodes)
        wait_for_routes(*nodes)
        return nodes

    def configure(self, name, **bridges):
        return configure(self._directory / f"{name}.yaml", **bridges)

    def reload(self, node, **bridges):
        start = node.log_length()
        self.configure(node.name, **bridges)
        node.process.send_signal(signal.SIGHUP)
        node.wait_for_log("reloaded settings", start)

    def destroy(self, node):
        node.stop()
        shutil.rmtree(self._directory / node.name)

    def send(self, node, count=BACKLOG):
        send_numbers(node, TOPIC, range(self.sent, self.sent + count), 2, SIZE, is_noisy=True)
        self.sent += count

    def queue(self, node):
        """Fails the uplink and adds to the backlog."""
        self.uplink.fail()
        self.send(node)
        wait_for_bridge(node, state="connecting", queued_messages=self.sent)

    def collect(self, node):
        wait_for_bridge(node, state="connected", queued_messages=0, rejected=0, dropped=0)
        return self._inbox.collect(node, self.remote, 2)

    def expect_all(self, node, qos=2):
        """At QoS 1, duplicates are allowed."""
        expect_numbers(self.collect(node), range(self.sent), qos)


@pytest.fixture
def site(cluster, tmp_path):
    with remote_broker("dunlin", tmp_path) as remote, Uplink(remote) as uplink:
        yield Site(cluster, tmp_path, remote, uplink)


@pytest.mark.parametrize("count", [2, full_only(3)])
def test_one_node_runs_the_bridge_for_the_clients_of_all_nodes(site, count):
    active, *standbys = nodes = site.start(count)
    for node in nodes:
        site.send(node, 100)
        wait_for_bridge(node, node=active.name, state="connected", sent=site.sent)
    site.expect_all(active)

    wait_for_subscription(site.remote, active, "commands/probe")
    inbox = Inbox(standbys[-1], "commands/data")
    wait_for_routes(*nodes)
    send_numbers(site.remote, "commands/data", range(100), 1)
    assert inbox.collect(site.remote, standbys[-1], 1) == list(range(100))
    assert roles(nodes)[0] is active
    assert check(active)["differences"] == []


def test_qos_0_messages_published_on_the_standby_are_queued_for_the_bridge_and_survive_a_failover(site):
    active, standby = site.start()
    site.uplink.fail()
    with Flow(standby, unique("sensor"), clean=True) as sensor:
        sensor.send(b"".join(publish(TOPIC, b"%d" % number, version=4) for number in range(BACKLOG)))
        # This acknowledgement also covers the earlier messages.
        sensor.publish(TOPIC, b"%d" % BACKLOG, 1)
    wait_for_bridge(standby, queued_messages=BACKLOG + 1)
    wait_for_copies([active, standby])
    site.destroy(active)
    site.uplink.restore()
    assert site.collect(standby) == list(range(BACKLOG + 1))


@pytest.mark.parametrize("qos", [1, full_only(2)])
@pytest.mark.parametrize("uplink", [full_only("down"), "stalled"])
def test_a_graceful_stop_hands_the_bridge_backlog_over_to_the_standby(site, uplink, qos):
    active, standby = site.start(qos=qos)
    site.queue(active)
    if uplink == "stalled":
        site.uplink.restore(budget=BACKLOG * SIZE // 2)
        site.uplink.wait_until_exhausted()
    assert active.terminate() == 0
    site.destroy(active)
    site.send(standby)
    site.uplink.restore()
    site.expect_all(standby, qos)
    wait_for_subscription(site.remote, standby, "commands/probe")


@pytest.mark.full
def test_a_graceful_stop_loses_no_live_traffic(site):
    active, standby = site.start(qos=2)
    site.send(standby, 20)
    with ThreadPoolExecutor(1) as pool:
        stop = pool.submit(active.terminate)
        while not stop.done():
            site.send(standby, 20)
    assert stop.result() == 0
    site.expect_all(standby)


@pytest.mark.full
@pytest.mark.parametrize("stop", ["kill", "terminate"])
def test_a_returning_node_neither_takes_the_bridge_back_nor_resends_its_queue(site, stop):
    former, successor = nodes = site.start()
    site.queue(former)
    wait_for_copies(nodes)
    getattr(former, stop)()
    site.uplink.restore()
    wait_for_bridge(successor, node=successor.name, state="connected", sent=BACKLOG, queued_messages=0)

    start = former.log_length()
    former.start()
    wait_for_copies(nodes)
    wait_for_routes(*nodes)
    site.send(former)
    site.expect_all(former)
    assert roles(nodes) == [successor, former]
    assert STARTED not in former.log(start)


@pytest.mark.full
@pytest.mark.parametrize("order", ["together", "active first", "standby first"])
@pytest.mark.parametrize("stop", ["kill", "terminate"])
def test_the_backlog_survives_a_restart_of_the_whole_cluster(site, stop, order):
    nodes = site.start(qos=2)
    site.queue(nodes[1])
    wait_for_copies(nodes)
    if stop == "kill":
        for node in nodes:
            node.pause()
    with ThreadPoolExecutor(2 if order == "together" else 1) as pool:
        list(pool.map(lambda node: getattr(node, stop)(), nodes))
        list(pool.map(lambda node: node.start(), reversed(nodes) if order == "standby first" else nodes))
    wait_for_copies(nodes)
    roles(nodes, "connecting")
    wait_for_bridge(nodes[0], queued_messages=BACKLOG)
    wait_for_routes(*nodes)
    site.send(nodes[1])
    site.uplink.restore()
    site.expect_all(roles(nodes)[0])


@pytest.mark.full
@pytest.mark.parametrize("stop", ["kill", "terminate"])
def test_a_node_missing_from_a_bridges_nodes_setting_queues_messages_but_never_connects(site, stop):
    excluded, eligible = nodes = [site.add(hq=settings(site.uplink) | {"nodes": ["n2"]}) for _ in range(2)]
    assert roles(nodes) == [eligible, excluded]
    wait_for_routes(*nodes)
    site.queue(excluded)
    wait_for_copies(nodes)
    getattr(eligible, stop)()
    site.uplink.restore()
    site.send(excluded)
    assert "nodes" in wait_for_bridge(excluded, state="connecting", queued_messages=site.sent)["error"]

    eligible.start()
    assert roles(nodes) == [eligible, excluded]
    site.expect_all(eligible)
    assert STARTED not in excluded.log()


@pytest.mark.full
def test_two_bridges_can_run_on_different_nodes(site):
    hq = settings(site.uplink) | {"nodes": ["n1"]}
    alarms = {"to": site.uplink.url, "out": ["alarms/#"], "nodes": ["n2"]}
    first, second = nodes = [site.add(hq=hq, alarms=alarms) for _ in range(2)]
    assert (roles(nodes)[0], roles(nodes, name="alarms")[0]) == (first, second)
    wait_for_routes(*nodes)
    inbox = Inbox(site.remote, "alarms/fire")
    send_numbers(first, "alarms/fire", range(100), 1)
    site.send(second)
    assert inbox.collect(first, site.remote, 1) == list(range(100))
    site.expect_all(second)


@pytest.mark.full
@pytest.mark.parametrize("network", [2], indirect=True)
def test_the_standby_takes_over_when_the_modem_of_the_active_node_fails(cluster, network, tmp_path):
    with contextlib.ExitStack() as stack:
        remote = stack.enter_context(remote_broker("dunlin", tmp_path))
        modems = {f"n{host.number}": stack.enter_context(contextlib.ExitStack()) for host in network.hosts}
        for host in network.hosts:
            uplink = modems[f"n{host.number}"].enter_context(Uplink(remote, host.prefix, 1883))
        flags = configure(tmp_path / "dunlin.yaml", hq=settings(uplink, 2))
        active, standby = nodes = roles(Hosts(cluster, network, tmp_path, flags).start(2))
        inbox = Inbox(remote, TOPIC)
        modems[active.name].close()
        send_numbers(active, TOPIC, range(BACKLOG), 2, SIZE, is_noisy=True)

        standby.wait_for_log("cannot reach the remote broker; taking the bridge over", seconds=2 * PATIENCE)
        assert roles(nodes) == [standby, active]
        wait_for_bridge(active, node=standby.name, queued_messages=0)
        expect_numbers(inbox.collect(active, remote, 2), range(BACKLOG), 2)
        wait_for_subscription(remote, active, "commands/probe")


@pytest.mark.full
@pytest.mark.parametrize("qos", [1, 2])
def test_without_replicas_a_bridge_backlog_is_forwarded_when_its_node_returns(site, qos):
    nodes = [site.add(["--replicas", "0"], hq=settings(site.uplink, qos)) for _ in range(2)]
    wait_for_links(*nodes)
    former, successor = roles(nodes)
    site.queue(former)
    former.kill()
    site.uplink.restore()
    roles([successor])
    site.send(successor, 100)
    wait_for_bridge(successor, sent=100, queued_messages=0)

    former.start()
    until(lambda: bridge(successor)["sent"] >= site.sent, "the successor forwards the backlog")
    received = site.collect(successor)
    assert [number for number in received if number < BACKLOG] == list(range(BACKLOG))
    # Without replication, a merge can duplicate messages that were published while the session had two copies.
    expect_numbers([number for number in received if number >= BACKLOG], range(BACKLOG, site.sent), 1)
    assert roles(nodes) == [successor, former]


def test_node_check_reports_different_and_missing_bridges(site):
    active, standby = site.start()
    for bridges, message in [
        ({"hq": settings(site.uplink, 2)}, f"bridge hq has different settings on {standby.name} and {active.name}"),
        ({}, f"bridge hq is configured on {active.name} but not on {standby.name}"),
    ]:
        site.reload(standby, **bridges)
        for node in (active, standby):
            assert [(item["kind"], item["message"]) for item in check(node, 1)["differences"]] == [("bridge", message)]
    site.reload(standby, hq=settings(site.uplink))
    assert check(standby)["differences"] == []


@pytest.mark.full
def test_a_reload_keeps_the_queue_and_moves_the_bridge_only_if_it_must(site):
    active, standby = nodes = site.start()
    site.queue(standby)
    changed = settings(site.uplink) | {"out": ["plant/#", "alarms/#"]}
    for node in nodes:
        site.reload(node, hq=changed)
    assert roles(nodes, "connecting") == [active, standby]
    wait_for_routes(*nodes)
    inbox = Inbox(site.remote, "alarms/fire")
    send_numbers(standby, "alarms/fire", range(100), 1)

    for node in nodes:
        site.reload(node, hq=changed | {"nodes": [standby.name]})
    site.uplink.restore()
    assert roles(nodes) == [standby, active]
    site.expect_all(standby)
    assert inbox.collect(standby, site.remote, 1) == list(range(100))


@pytest.mark.full
def test_a_removed_bridge_keeps_its_queue_until_any_node_configures_it_again(site):
    active, standby = nodes = site.start()
    site.queue(active)
    for node in reversed(nodes):
        site.reload(node)
    send_numbers(standby, TOPIC, range(-10, 0), 1)
    wait_for_bridge(standby, node=active.name, state="orphaned", queued_messages=BACKLOG)
    site.uplink.restore()
    site.reload(standby, hq=settings(site.uplink))
    site.expect_all(standby)
    until(lambda: state(active) is None, "the orphaned session is gone")


@pytest.mark.full
@pytest.mark.parametrize("stop", ["kill", "terminate"])
def test_a_bridge_backlog_survives_the_successive_loss_of_two_of_three_nodes(site, stop):
    nodes = site.start(3, qos=2)
    while len(nodes) > 1:
        wait_for_routes(*nodes)
        site.queue(nodes[-1])
        wait_for_copies(nodes)
        getattr(nodes[0], stop)()
        site.destroy(nodes[0])
        nodes = roles(nodes[1:], "connecting")
    site.uplink.restore()
    site.expect_all(nodes[0])


@pytest.mark.full
@pytest.mark.parametrize("stop", ["kill", "terminate"])
def test_a_bridge_keeps_its_backlog_in_a_cluster_with_a_node_of_the_last_release(site, monkeypatch, stop):
    """The old node runs the last release, without the bridge's settings."""
    with monkeypatch.context() as patch:
        patch.setattr(dunlin, "BINARY", dunlin.OLD_BINARY)
        old = site.add()
    new = site.add(hq=settings(site.uplink))
    nodes = [old, new]
    wait_for_copies(nodes)
    wait_for_bridge(new, node=new.name, state="connected")
    wait_for_subscription(site.remote, old, "commands/probe")
    assert [(item["kind"], item["node"]) for item in check(new, 1)["differences"]] == [("bridge", old.name)]
    wait_for_routes(*nodes)
    site.uplink.fail()
    site.send(old)
    wait_for_bridge(new, queued_messages=BACKLOG)
    wait_for_copies(nodes)

    getattr(new, stop)()
    until(lambda: status(old)["broker"]["queued_messages"] == BACKLOG, "the old node holds the queue")
    new.start()
    wait_for_bridge(new, node=new.name, queued_messages=BACKLOG)
    wait_for_copies(nodes)

    assert old.terminate() == 0
    old.flags += site.configure(old.name, hq=settings(site.uplink))
    old.start()
    wait_for_copies(nodes)
    assert roles(nodes, "connecting") == [new, old]
    site.destroy(new)
    site.uplink.restore()
    site.expect_all(old)
