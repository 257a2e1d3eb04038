"""An isolated node has published the wills of clients that are still connected."""

import contextlib

import pytest

from support.bridges import Uplink, configure, remote_broker, wait_for_bridge
from support.dunlin import until
from support.members import command
from support.network import within_namespace
from support.node_status import status, wait_for_routes
from support.outage import Hosts, wait_for_merge
from support.released_data import Message, Session
from support.tiers import full_only
from support.wills import Watcher

CLEAN = {"clean": True, "expiry": 0}
# The client ID, the will, whether the device announces itself, whether both are retained, and the kind of session.
DEVICES = {
    "persistent": ("persistent", b"offline", True, True, {}),
    "clean": ("clean", b"offline", True, True, CLEAN),
    "anonymous": ("", b"offline", True, True, CLEAN),
    "unretained": ("unretained", b"offline", True, False, {}),
    "deleting": ("deleting", b"", True, True, {}),
    "unannounced": ("unannounced", b"offline", False, True, {}),
}


def connect(node, name):
    client_id, will, announces, retain, options = DEVICES[name]
    with within_namespace(node.prefix):
        device = Session(node, client_id, will=Message(f"state/{name}", will, 1, retain), **options)
    if announces:
        device.publish(Message(f"state/{name}", b"online", 1, retain))
    return device


def states(watcher, nodes):
    watcher.catch_up(nodes)
    return {name: list(values) for name, values in watcher.states.items() if name in DEVICES}


def retained(node):
    with Watcher(node) as watcher:
        return states(watcher, [node])


def has_published(node):
    """A subscriber would receive the wills, and their devices would then have to reconnect."""
    listing = command("retained", "list", "--node", node.name, folder=node.control)
    return "state/unannounced" in listing.stdout and "state/deleting" not in listing.stdout


@pytest.mark.parametrize(("network", "rounds"), [(2, 1), full_only(2, 2), full_only(3, 1)], indirect=["network"])
def test_an_unplugged_standby_delivers_no_false_wills_to_subscribers_on_other_nodes(cluster, network, tmp_path, rounds):
    hosts = Hosts(cluster, network, tmp_path, ["--failover-will-delay", "2"])
    active, standby, *others = nodes = hosts.start(len(network.hosts))
    with contextlib.ExitStack() as stack:
        near = [active, *others]
        watchers = [stack.enter_context(Watcher(node, name)) for node in near for name in (None, f"at-{node.name}")]
        Watcher(active, "offline").close()
        wait_for_routes(*nodes)
        devices = [stack.enter_context(connect(active, name)) for name in DEVICES]
        online, values = states(watchers[0], nodes), retained(active)
        for _ in range(rounds):
            hosts.isolate(standby)
            until(lambda: has_published(standby), "the standby publishes the wills")
            hosts.heal()
            wait_for_merge(nodes, offline=1)
            until(lambda: status(active)["broker"]["wills_superseded"], "the wills are dropped")
            until(lambda: all(retained(node) == values for node in nodes), "the retained values are restored")
        watchers.append(stack.enter_context(Watcher(active, "offline")))
        for watcher in watchers:
            # A third node may repeat a restored value for its subscribers.
            assert {name: sorted(set(values)) for name, values in states(watcher, nodes).items()} == online
        for name, device in zip(DEVICES, devices, strict=True):
            device.expect_ping()
            device.reset()
            for watcher in watchers:
                while (last := watcher.wait_for(name, len(watcher.states.get(name, [])) + 1)[-1]) == "online":
                    assert others
                assert last == DEVICES[name][1].decode()


@pytest.mark.full
@pytest.mark.parametrize("network", [2], indirect=True)
@pytest.mark.parametrize("restarts", [False, True])
def test_a_false_will_that_a_bridge_forwarded_during_a_partition_is_corrected_afterwards(
    cluster, network, tmp_path, restarts
):
    with contextlib.ExitStack() as stack:
        remote = stack.enter_context(remote_broker("mosquitto", tmp_path))
        uplinks = [stack.enter_context(Uplink(remote, host.prefix, 1883)) for host in network.hosts]
        bridge = configure(tmp_path / "dunlin.yaml", hq={"to": uplinks[0].url, "out": ["state/#"]})
        hosts = Hosts(cluster, network, tmp_path, ["--failover-will-delay", "8", *bridge])
        nodes = hosts.start(2)
        if wait_for_bridge(nodes[0], state="connected")["node"] != nodes[0].name:
            nodes, uplinks = nodes[::-1], uplinks[::-1]
        active, standby = nodes
        headquarters = stack.enter_context(Watcher(remote))
        device = stack.enter_context(connect(active, "persistent"))
        headquarters.wait_for("persistent", 1)
        uplinks[1].fail()
        hosts.isolate(standby)
        # The new connection knows nothing of the will that the standby is about to publish.
        device.leave()
        stack.enter_context(connect(active, "persistent"))
        headquarters.wait_for("persistent", 2)
        wait_for_bridge(active, queued_messages=0)
        uplinks[0].fail()
        uplinks[1].restore()

        def wait_for_state(state):
            while headquarters.states["persistent"][-1] != state:
                headquarters.wait_for("persistent", len(headquarters.states["persistent"]) + 1)

        wait_for_state("offline")
        wait_for_bridge(standby, queued_messages=0)
        uplinks[1].fail()
        uplinks[0].restore()
        wait_for_bridge(active, state="connected")
        if restarts:
            assert standby.terminate() == 0
        hosts.heal()
        if restarts:
            standby.start()
        wait_for_state("online")
