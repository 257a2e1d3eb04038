"""A backlog crosses a bridge completely and in order while gateways fail."""

import contextlib
import random
import shutil

import pytest

from support.bridges import (
    Inbox,
    Uplink,
    bridge,
    configure,
    expect_numbers,
    remote_broker,
    send_numbers,
    wait_for_bridge,
    wait_for_subscription,
)
from support.dunlin import scaled, until
from support.failover import wait_for_copies
from support.node_status import wait_for_routes
from support.outage import Hosts
from support.power import Disk
from support.tiers import full_only

NUMBERS = range(scaled(1_500, 72_000))
KILLS = scaled(2, 8)
SIZE = 100
TOPICS = {"out": "plant/data", "in": "commands/data"}


def settings(uplink, qos):
    rules = {"out": [{"topics": "plant/#", "qos": qos}], "in": [{"topics": "commands/#", "qos": qos}]}
    return {"to": uplink.url, "version": "5", "max-inflight": scaled(100, 1_000), **rules}


def ends(direction, gateway, remote):
    """The source and the destination."""
    return (gateway, remote) if direction == "out" else (remote, gateway)


def budget(generator):
    """A number of bytes that cannot carry the whole backlog, even if it is granted before every kill."""
    share = len(NUMBERS) * SIZE // KILLS
    return generator.randrange(share // 2, share)


def wait_until_drained(gateway, **expected):
    """Only a queue that stops shrinking runs into the deadline, so a busy machine does not fail the test."""
    while queued := wait_for_bridge(gateway, state="connected", **expected)["queued_messages"]:
        until(lambda: bridge(gateway, "hq").get("queued_messages", queued) < queued, "the backlog shrinks")


@pytest.mark.parametrize("direction", TOPICS)
@pytest.mark.parametrize(
    ("kind", "qos"), [("mosquitto", 2), full_only("dunlin", 2), full_only("mosquitto", 1), full_only("dunlin", 1)]
)
@pytest.mark.matrix(every=2)
def test_backlog_survives_kills_and_power_losses(cluster, tmp_path, seed, kind, qos, direction):
    generator = random.Random(seed)
    disk = Disk(tmp_path / "gateway")
    with remote_broker(kind, tmp_path) as remote, Uplink(remote) as uplink:
        flags = ["--data", str(disk.data), "--max-queued-messages", "1000000"]
        flags += configure(tmp_path / "dunlin.yaml", hq=settings(uplink, qos))
        gateway = cluster.node(flags=flags, environment=disk.environment)
        wait_for_subscription(remote, gateway, "commands/probe")
        source, destination = ends(direction, gateway, remote)
        inbox = Inbox(destination, TOPICS[direction])
        uplink.fail()
        send_numbers(source, TOPICS[direction], NUMBERS, qos, SIZE, is_noisy=True)
        gateway.kill()

        for kill in range(KILLS):
            uplink.restore(budget(generator))
            gateway.start()
            uplink.wait_until_exhausted()
            gateway.kill()
            if kill % 2:
                disk.cut(seed, 0)

        uplink.restore()
        gateway.start()
        expect_numbers(inbox.collect(source, destination, qos), NUMBERS, qos)
        wait_until_drained(gateway, rejected=0, dropped=0)


@pytest.mark.parametrize("network", [2], indirect=True)
@pytest.mark.parametrize("direction", TOPICS)
@pytest.mark.parametrize(
    ("kind", "failure"),
    [
        full_only("mosquitto", "host"),
        full_only("mosquitto", "process"),
        full_only("dunlin", "host"),
        ("dunlin", "process"),
    ],
)
@pytest.mark.matrix(every=2)
def test_backlog_survives_the_destruction_of_the_active_gateway(
    cluster, network, tmp_path, seed, kind, failure, direction
):
    with contextlib.ExitStack() as stack:
        remote = stack.enter_context(remote_broker(kind, tmp_path))
        uplinks = {f"n{host.number}": stack.enter_context(Uplink(remote, host.prefix, 1883)) for host in network.hosts}
        flags = ["--max-queued-messages", "1000000"]
        flags += configure(tmp_path / "dunlin.yaml", hq=settings(uplinks["n1"], 2))
        if failure == "process":
            # A stalled node must not be declared dead. A killed one is detected by its refused connections.
            flags += ["--gossip-profile", "wan"]
        hosts = Hosts(cluster, network, tmp_path, flags)
        nodes = hosts.start(2)
        name = wait_for_bridge(nodes[0], state="connected")["node"]
        active, partner = sorted(nodes, key=lambda node: node.name != name)
        wait_for_subscription(remote, active, "commands/probe")
        source, destination = ends(direction, active, remote)
        inbox = Inbox(destination, TOPICS[direction])
        wait_for_routes(*nodes)
        for uplink in uplinks.values():
            uplink.fail()
        send_numbers(source, TOPICS[direction], NUMBERS, 2, SIZE, is_noisy=True)
        wait_for_copies(nodes)

        name = wait_for_bridge(nodes[0], state="connecting")["node"]
        active, partner = sorted(nodes, key=lambda node: node.name != name)
        uplinks[active.name].restore(budget(random.Random(seed)))
        uplinks[active.name].wait_until_exhausted()
        if failure == "host":
            active.pause()
            hosts.power_off(active)
        else:
            active.kill()
        shutil.rmtree(hosts.data[active])
        uplinks[partner.name].restore()

        wait_until_drained(partner, node=partner.name)
        if direction == "in":
            # The final message could otherwise overtake the backlog that mosquitto still holds.
            inbox.wait_for_messages(partner, len(NUMBERS))
        expect_numbers(inbox.collect(*ends(direction, partner, remote), 2), NUMBERS, 2)
