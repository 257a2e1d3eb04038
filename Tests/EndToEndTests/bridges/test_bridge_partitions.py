"""Two copies of a bridge's local session share one remote session without losing QoS 2 messages."""

import contextlib
import random

import pytest

from support.bridges import (
    Inbox,
    Uplink,
    configure,
    remote_broker,
    send_numbers,
    wait_for_bridge,
    wait_for_subscription,
)
from support.dunlin import until
from support.failover import wait_for_copies
from support.mock_server import Peer, listen
from support.node_status import wait_for_routes
from support.outage import Hosts, wait_for_merge
from support.wire import CONNACK, PUBCOMP, PUBREC, PUBREL, packet, publish, u16

# A PUBREL and a PUBCOMP for every packet identifier.
SWEEP_BYTES = 8 * 65_535
SIZE = 4_000
# More than the uplink carries in one turn, so that each turn leaves exchanges unfinished.
PER_TURN = 200
TURNS = 6


@pytest.mark.full
@pytest.mark.parametrize("network", [2], indirect=True)
@pytest.mark.parametrize(
    ("kind", "version", "direction"),
    [
        ("mosquitto", "3.1.1", "out"),
        ("mosquitto", "5", "out"),
        ("dunlin", "5", "out"),
        ("mosquitto", "5", "in"),
        ("dunlin", "5", "in"),
    ],
)
def test_partitioned_gateways_that_alternately_connect_one_bridge_lose_no_qos_2_messages(
    cluster, network, tmp_path, seed, kind, version, direction
):
    generator = random.Random(seed)
    is_outgoing = direction == "out"
    with contextlib.ExitStack() as stack:
        remote = stack.enter_context(remote_broker(kind, tmp_path))
        uplinks = {f"n{host.number}": stack.enter_context(Uplink(remote, host.prefix, 1883)) for host in network.hosts}
        settings = {"to": uplinks["n1"].url, "version": version, direction: [{"topics": "data/#", "qos": 2}]}
        flags = ["--max-queued-messages", "1000000", *configure(tmp_path / "dunlin.yaml", hq=settings)]
        hosts = Hosts(cluster, network, tmp_path, flags)
        nodes = hosts.start(2)
        name = wait_for_bridge(nodes[0], state="connected")["node"]
        active, partner = sides = sorted(nodes, key=lambda node: node.name != name)
        if not is_outgoing:
            wait_for_subscription(remote, active, "data/probe")
        inbox = Inbox(remote if is_outgoing else active, "data/numbers")
        wait_for_routes(*nodes)
        wait_for_copies(nodes)

        uplinks[partner.name].fail()
        hosts.isolate(active)
        hosts.wait_until_dead(active)
        wait_for_bridge(partner, node=partner.name)
        uplinks[active.name].fail()
        for turn in range(TURNS):
            node = sides[turn % 2]
            numbers = range(turn * PER_TURN, (turn + 1) * PER_TURN)
            send_numbers(node if is_outgoing else remote, "data/numbers", numbers, 2, SIZE, is_noisy=True)
            uplinks[node.name].restore(SWEEP_BYTES + generator.randrange(10 * SIZE, 50 * SIZE))
            uplinks[node.name].wait_until_exhausted()
            uplinks[node.name].fail()

        hosts.heal()
        for uplink in uplinks.values():
            uplink.restore()
        wait_for_merge(nodes, offline=0 if is_outgoing else 1)
        # The merge adds messages at the end of the queue, possibly after a final message.
        missing = set(range(TURNS * PER_TURN))
        ends = (active, remote) if is_outgoing else (remote, active)

        def has_all():
            missing.difference_update(inbox.collect(*ends, 2))
            return not missing

        until(has_all, "all messages arrive")


def resume(server):
    """Accepts the bridge's connection with Session Present."""
    peer = Peer(server)
    peer.packet()
    peer.send(packet(CONNACK, b"\x01\x00\x00"))
    return peer


def exchange(peer, request, answer, identifier):
    peer.send(request)
    while (found := peer.packet())[0] != answer:
        assert found[0] is not None, "the bridge closed the connection"
    assert found[1][:2] == u16(identifier)


def deliver(peer, identifier, number, dup=True):
    exchange(peer, publish("data/numbers", str(number).encode(), 2, identifier, dup=dup), PUBREC, identifier)


@pytest.mark.parametrize("failure", ["restart", "failover"])
@pytest.mark.matrix(every=2)
def test_a_bridge_discards_retransmissions_but_delivers_new_messages_that_reuse_a_packet_identifier(
    cluster, tmp_path, failure
):
    with listen() as server:
        settings = {"to": f"mqtt://127.0.0.1:{server.getsockname()[1]}", "version": "5"}
        flags = configure(tmp_path / "dunlin.yaml", hq=settings | {"in": [{"topics": "data/#", "qos": 2}]})
        # A stalled node must not be declared dead.
        flags += ["--gossip-profile", "wan"]
        first = survivor = cluster.node(flags=["--data", str(tmp_path / "first"), *flags])
        with resume(server) as peer:
            if failure == "failover":
                survivor = cluster.node(join=[first], flags=["--data", str(tmp_path / "second"), *flags])
                wait_for_copies([first, survivor])
            inbox = Inbox(first, "data/numbers")
            for number in (1, 2, 3):
                deliver(peer, number, number, dup=False)
            if failure == "failover":
                wait_for_copies([first, survivor])
            first.kill()
        if failure == "restart":
            first.start()

        with resume(server) as peer:
            deliver(peer, 1, 1)
            # The remote has finished the other two exchanges with another copy of the session.
            deliver(peer, 2, 4)
            exchange(peer, packet(PUBREL, u16(2)), PUBCOMP, 2)
            deliver(peer, 3, 3, dup=False)
            assert inbox.collect(survivor, survivor, 2) == [1, 2, 3, 4, 3]
