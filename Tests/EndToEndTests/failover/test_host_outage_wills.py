"""The wills of an unreachable node's clients stay postponed after their sessions are adopted."""

import pytest

from support.members import wait_for_state
from support.network import within_namespace
from support.outage import Consumer, Hosts, create_sessions, expect_queued, wait_for_merge, wait_for_sessions
from support.released_data import Message, Session
from support.tiers import full_only

pytestmark = pytest.mark.parametrize("network", [2], indirect=True)


def connect(node, name):
    """Connects a persistent client whose will is number 0 of the stream `name`."""
    with within_namespace(node.prefix):
        return Session(node, name, will=Message(f"data/{name}", b"0", 2))


def wait_for_replication(client):
    """Unlike CONNACK, this SUBACK waits until the replica has the session and its will."""
    client.subscribe("commands", 1)


@pytest.mark.full
@pytest.mark.parametrize("behavior", ["stays connected", "disconnects"])
def test_a_partition_does_not_publish_the_will_of_a_healthy_client(cluster, network, tmp_path, behavior):
    hosts = Hosts(cluster, network, tmp_path)
    primary, other = nodes = hosts.start(2)
    with Consumer(other, "watcher", is_new=True) as watcher, connect(primary, "device") as device:
        wait_for_replication(device)
        hosts.isolate(primary)
        wait_for_sessions([other], offline=1)
        if behavior == "disconnects":
            device.leave()
        watcher.expect([other])
        hosts.heal()
        wait_for_merge(nodes, offline=1 if behavior == "disconnects" else 0)
        watcher.expect(nodes)
        if behavior == "stays connected":
            device.expect_ping()
            device.leave()
        # A leftover postponed will would be published by a reconnection, or by proof of the primary's death.
        with connect(other, "device") as reconnected:
            assert reconnected.is_present
            watcher.expect(nodes)
            primary.kill()
            wait_for_state(other, primary.name, "dead")
            wait_for_sessions([other], offline=0)
            watcher.expect([other])


@pytest.mark.parametrize("how", ["sigterm", full_only("kill")])
def test_a_postponed_will_survives_a_restart_and_is_published_on_reconnection(cluster, network, tmp_path, how):
    hosts = Hosts(cluster, network, tmp_path)
    primary, adopter = nodes = hosts.start(2)
    create_sessions(adopter, ["watcher"], nodes)
    with connect(primary, "device") as device:
        wait_for_replication(device)
        hosts.power_off(primary)
    wait_for_sessions([adopter], offline=2)
    hosts.restart(adopter, how)
    expect_queued(adopter, "watcher", [adopter])
    with connect(adopter, "device") as device:
        assert device.is_present
        device.publish(Message("data/device", b"1", 2))
        expect_queued(adopter, "watcher", [adopter], device=range(2))
