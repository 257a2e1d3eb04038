"""After an outage, both ends of a bridge hold the newest retained values, and subscribers see only the changes."""

import contextlib
import shutil

import pytest

from support.aging import wait_for_adoption
from support.backups import backup
from support.bridges import Uplink, configure, remote_broker, send_numbers, wait_for_bridge
from support.data_files import stored_rows
from support.dunlin import Client, unique, until
from support.durable import Flow
from support.failover import wait_for_copies
from support.outage import Hosts
from support.replicas import wait_for_replica_writes
from support.scripted_remote import rule, send, settings, start_gateway
from support.tiers import full_only

REMOTES = [("dunlin", "5"), ("mosquitto", "3.1.1"), full_only("mosquitto", "5"), full_only("dunlin", "3.1.1")]


def retained(broker):
    """The retained values under `home`."""
    marker = unique("marker")
    with Flow(broker, unique("reader"), clean=True) as flow:
        found = []
        flow.subscribe("home/#", 0, found.append)
        flow.subscribe(marker, 0, found.append)
        send(broker, marker, b"", qos=0)
        return {message.topic[5:]: message.payload.decode() for message in found + flow.messages_until(marker)}


def retain(broker, qos=1, **values):
    for name, value in values.items():
        send(broker, f"home/{name}", value.encode(), qos=qos, retain=True)


def wait_for_values(*brokers, **values):
    for broker in brokers:
        with contextlib.suppress(AssertionError):
            until(lambda broker=broker: retained(broker) == values, f"{broker.name} has {values}")
        assert retained(broker) == values, broker.name


@contextlib.contextmanager
def watching(broker):
    """Yields a list that receives the messages which are published under `home` meanwhile."""
    marker, seen = unique("marker"), []
    with Client(broker) as client:
        client.subscribe("home/#", 1)
        client.subscribe(marker, 1)
        yield seen
        send(broker, marker, b"")
        while (message := client.receive()).topic != marker:
            if not message.retain:
                seen.append(f"{message.topic[5:]}={message.payload.decode()}")


@pytest.fixture
def link(request, tmp_path):
    with remote_broker(getattr(request, "param", "dunlin"), tmp_path) as remote, Uplink(remote) as uplink:
        yield remote, uplink


@contextlib.contextmanager
def outage(node, uplink):
    uplink.fail()
    wait_for_bridge(node, state="connecting")
    yield
    uplink.restore()


@pytest.mark.parametrize(("link", "version"), REMOTES, indirect=["link"])
@pytest.mark.parametrize("restarts", [False, full_only(True)])
def test_after_a_bridge_outage_only_changed_remote_retained_values_are_delivered_and_only_once(
    cluster, tmp_path, link, version, restarts
):
    remote, uplink = link
    retain(remote, same="1", missed="1", queued="1", zz="1")
    node = start_gateway(cluster, tmp_path, uplink.url, version=version, in_=[rule("home/#", qos=2)])
    wait_for_values(node, same="1", missed="1", queued="1", zz="1")
    with outage(node, uplink):
        retain(remote, qos=0, missed="2", zz="2")
        # More than mosquitto sends at once.
        send(remote, "home/queued", *(str(number).encode() for number in [1, *range(50)]), retain=True)
        if restarts:
            node.kill()
            node.start()
        stack = contextlib.ExitStack()
        seen = stack.enter_context(watching(node))
    with stack:
        wait_for_values(node, same="1", missed="2", queued="49", zz="2")
        retain(remote, same="1", last="1")
        wait_for_values(node, same="1", missed="2", queued="49", zz="2", last="1")
    queued = [f"queued={number}" for number in [1, *range(50)]]
    assert sorted(seen) == sorted([*queued, "missed=2", "zz=2", "same=1", "last=1"])


@pytest.mark.parametrize(
    "values",
    [
        {"queue_size": "20K"},
        full_only({"queue_size": "20K", "queue_full": "drop-newest"}),
        full_only({"queue_size": 0}),
        {"upgrade_qos": False},
        full_only({"out": [rule("home/#", qos=0), "bulk"]}),
    ],
    ids=str,
)
@pytest.mark.parametrize("restarts", [False, True])
def test_retained_changes_that_a_bridge_did_not_queue_reach_the_remote_after_an_outage(
    cluster, tmp_path, link, values, restarts
):
    remote, uplink = link
    node = start_gateway(cluster, tmp_path, uplink.url, **{"out": ["home/#", "bulk"]} | values)
    wait_for_bridge(node, state="connected")
    retain(node, same="1", valve="closed", gone="1")
    wait_for_values(remote, same="1", valve="closed", gone="1")
    wait_for_bridge(node, queued_messages=0)
    with watching(remote) as seen:
        with outage(node, uplink):
            send_numbers(node, "bulk", range(3_000), 1)
            retain(node, qos=0, valve="open", gone="")
            send_numbers(node, "bulk", range(3_000), 1)
            if restarts:
                node.kill()
                node.start()
        wait_for_values(remote, same="1", valve="open")
        wait_for_bridge(node, queued_messages=0)
    # Without a queue, a value that was sent shortly before the outage or the crash may have been lost.
    may_repeat = "out" in values or (restarts and not values.get("queue_size"))
    assert sorted(item for item in seen if not (may_repeat and item == "same=1")) == ["gone=", "valve=open"]


@pytest.mark.full
@pytest.mark.parametrize("network", [2], indirect=True)
def test_changes_that_the_other_side_of_a_partition_did_not_queue_reach_the_remote(cluster, network, tmp_path):
    """One node undoes its changes, so the other finds no difference between their retained values."""
    with contextlib.ExitStack() as stack:
        remote = stack.enter_context(remote_broker("mosquitto", tmp_path))
        uplinks = [stack.enter_context(Uplink(remote, host.prefix, 1883)) for host in network.hosts]
        bridge = {"to": uplinks[0].url, "out": ["home/#"], "upgrade-qos": False}
        hosts = Hosts(cluster, network, tmp_path, configure(tmp_path / "dunlin.yaml", hq=bridge))
        nodes = hosts.start(2)
        if wait_for_bridge(nodes[0], state="connected")["node"] != nodes[0].name:
            nodes, uplinks = nodes[::-1], uplinks[::-1]
        active, standby = nodes
        retain(active, valve="closed")
        wait_for_values(remote, standby, valve="closed")
        wait_for_bridge(active, queued_messages=0)
        uplinks[1].fail()
        hosts.isolate(standby)
        for node in nodes:
            wait_for_adoption(node)
        retain(active, qos=0, valve="open", alarm="1")
        wait_for_values(remote, valve="open", alarm="1")
        uplinks[0].fail()
        wait_for_bridge(active, state="connecting")
        retain(active, qos=0, valve="closed", alarm="")
        wait_for_values(active, valve="closed")
        uplinks[1].restore()
        wait_for_bridge(standby, state="connected")
        # The bridge that has lost its connection last has the newer session, into which the other is merged.
        with outage(standby, uplinks[1]):
            pass
        wait_for_bridge(standby, state="connected")
        hosts.heal()
        wait_for_values(remote, valve="closed")


@pytest.mark.parametrize(("link", "version"), REMOTES, indirect=["link"])
@pytest.mark.parametrize("origin", ["remote", "gateway"])
def test_a_bridge_that_lost_its_session_neither_overwrites_nor_restores_remote_retained_values(
    cluster, tmp_path, link, version, origin
):
    remote, uplink = link
    node = start_gateway(cluster, tmp_path, uplink.url, version=version, session_expiry=0, both=["home/#"], out=["x"])
    retain(remote if origin == "remote" else node, changed="1", deleted="1")
    wait_for_values(node, remote, changed="1", deleted="1")
    wait_for_bridge(node, queued_messages=0)
    with outage(node, uplink):
        retain(remote, changed="2", deleted="")
        retain(node, local="1")
    wait_for_values(node, changed="2", deleted="1", local="1")
    # The one-way rule's values are sent again once the remote's have been read.
    with Client(remote) as client:
        client.subscribe("x")
        send(node, "x", b"1", retain=True)
        assert client.payloads(2) == ["1", "1"]
    wait_for_bridge(node, queued_messages=0)
    assert retained(remote) == {"changed": "2", "local": "1"}


@pytest.mark.full
def test_remote_that_lost_its_data_gets_the_local_values_again(cluster, tmp_path):
    with remote_broker("mosquitto", tmp_path) as remote:
        retain(remote, theirs="1")
        node = start_gateway(cluster, tmp_path, f"mqtt://{remote.host}", both=["home/#"])
        retain(node, ours="1")
        wait_for_values(node, remote, theirs="1", ours="1")
        remote.stop()
        retain(remote.start(), theirs="2")
        wait_for_values(node, remote, theirs="2", ours="1")


@pytest.mark.parametrize("backlog", [0, full_only(30_000)])
def test_unsent_local_change_is_not_replaced_by_the_old_remote_value(cluster, tmp_path, link, backlog):
    remote, uplink = link
    node = start_gateway(cluster, tmp_path, uplink.url, session_expiry=0, both=["home/#"], out=["bulk"])
    retain(node, ours="1", theirs="1")
    wait_for_values(remote, ours="1", theirs="1")
    wait_for_bridge(node, queued_messages=0)
    with watching(node) as seen:
        with outage(node, uplink):
            send_numbers(node, "bulk", range(backlog), 1, 200)
            retain(node, ours="2")
            retain(remote, theirs="2")
        wait_for_values(remote, node, ours="2", theirs="2")
    assert seen == ["ours=2", "theirs=2"]


@pytest.mark.parametrize("first", ["standby", full_only("runner")])
def test_a_pair_restored_from_backups_does_not_overwrite_newer_remote_retained_values(cluster, tmp_path, link, first):
    remote, uplink = link
    flags = configure(tmp_path / "dunlin.yaml", hq=settings(uplink.url, out=[rule("home/#")]))
    runner = cluster.node("runner", flags=["--data", str(tmp_path / "runner"), *flags])
    standby = cluster.node("standby", [runner], ["--data", str(tmp_path / "standby"), *flags])
    wait_for_copies([runner, standby])
    retain(runner, valve="old")
    wait_for_values(remote, standby, valve="old")
    until(lambda: not stored_rows(tmp_path / "runner", "SELECT * FROM delivery"), "the acknowledgement is stored")
    wait_for_replica_writes(runner, standby)
    for node in (runner, standby):
        backup(node, tmp_path / f"{node.name}.backup")
    retain(runner, valve="new")
    wait_for_values(remote, valve="new")
    for node in (runner, standby):
        node.kill()
        shutil.rmtree(tmp_path / node.name)
        (tmp_path / f"{node.name}.backup").rename(tmp_path / node.name)
    node = {"runner": runner, "standby": standby}[first].start()
    retain(node, marker="1")
    wait_for_values(remote, valve="new", marker="1")
