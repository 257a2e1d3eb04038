"""Compression, batches and the bill of a bridge on a metered link."""

import contextlib
import functools
import json
import random
import ssl
import subprocess

import pytest

from support import wire
from support.bridges import (
    END,
    REMOTE_ADDRESS,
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
from support.certificates import make_authority
from support.console import metrics
from support.dunlin import Client, until
from support.node_status import status
from support.scripted_remote import STANDALONE, ScriptedRemote, reload, rule, send, settings, start_gateway
from support.tiers import full_only

OFFER = b"\x26" + wire.text("dunlin-compression") + wire.text("zstd")
# The start of a zstd frame with a window of 32 KiB.
FRAME = bytes.fromhex("28b52ffd0028")


def raw_block(content):
    return (len(content) << 3).to_bytes(3, "little") + content


def repeating_block(byte, count):
    return (count << 3 | 2).to_bytes(3, "little") + byte


@pytest.fixture
def gateway(cluster, tmp_path):
    return functools.partial(start_gateway, cluster, tmp_path)


def offer(stack, node, name):
    """A connection that has offered compression, and whether the node has accepted it."""
    raw = stack.enter_context(wire.Raw(node.mqtt))
    raw.send(wire.connect(name, props=OFFER))
    kind, body = raw.packet()
    assert (kind, body[1]) == (wire.CONNACK, 0)
    return raw, OFFER in body


@pytest.mark.sanitize
@pytest.mark.parametrize("scheme", ["mqtt", "wss", full_only("mqtts"), full_only("ws")])
def test_two_dunlins_compress_both_directions_by_default(cluster, gateway, tmp_path, scheme):
    authority = make_authority(tmp_path, [REMOTE_ADDRESS])
    remote = cluster.node(
        "hq", address=REMOTE_ADDRESS, flags=authority.flags, ports=STANDALONE | {"mqtts": 0, "wss": 0}
    )
    url = f"{scheme}://{REMOTE_ADDRESS}:{remote.ports[scheme]}" + ("/mqtt" if "ws" in scheme else "")
    node = gateway(url, in_=["commands/#"], **({"tls_ca": authority.certificate} if scheme in ("mqtts", "wss") else {}))
    wait_for_bridge(node, state="connected", compressed=True)
    wait_for_subscription(remote, node, "commands/probe")
    noise = random.Random(1).randbytes(300_000)
    payloads = [b"first", bytes(1_000_000), noise, b"", bytes(1_000_000), END]
    for source, destination, topic in [(node, remote, "plant/a"), (remote, node, "commands/a")]:
        with Client(destination) as subscriber:
            subscriber.subscribe(topic, 1)
            send(source, topic, *payloads)
            assert [subscriber.receive().payload for _ in payloads] == payloads
    until(lambda: bridge(node)["wire_bytes"] > 2 * len(noise), "the bytes are counted")
    assert 2 * len(noise) < metrics(node)['dunlin_bridge_wire_bytes_total{bridge="hq"}'] < 2.2 * len(noise)


@pytest.mark.parametrize(("kind", "values"), [("dunlin", {"compression": False}), ("mosquitto", {})])
def test_other_connections_use_plain_mqtt(gateway, tmp_path, kind, values):
    with remote_broker(kind, tmp_path) as remote:
        node = gateway(f"mqtt://{remote.host}", **values)
        wait_for_bridge(node, state="connected", compressed=False)
        inbox = Inbox(remote, "plant/a")
        send_numbers(node, "plant/a", range(50), 1)
        expect_numbers(inbox.collect(node, remote, 1), range(50), 1)


def test_a_service_that_refuses_user_properties_still_gets_mqtt_5(gateway):
    with ScriptedRemote() as remote:
        node = gateway(remote.url)
        first = remote.attempt()
        assert "UserProperty" in first.properties
        first.refuse(0x83)
        second = remote.accept()
        assert second.version == 5 and "UserProperty" not in second.properties
        wait_for_bridge(node, state="connected", compressed=False)


def test_a_reload_ends_the_long_pause_after_a_refused_login(gateway):
    with ScriptedRemote() as remote:
        node = gateway(remote.url)
        # Without the reloads, the last pauses would take minutes.
        for _ in range(12):
            assert remote.attempt().connack(0x86).remaining() == []
            reload(node, hq=settings(remote.url))
        remote.accept()
        wait_for_bridge(node, state="connected")


def test_a_proxy_that_cannot_parse_the_stream_gets_plain_mqtt_and_no_message_is_blamed(gateway):
    with ScriptedRemote() as remote:
        node = gateway(remote.url)
        send(node, "plant/a", END)
        while "UserProperty" in (connection := remote.attempt()).properties:
            connection.connack(UserProperty=("dunlin-compression", "zstd")).close()
        assert connection.connack().take().payload == END
        wait_for_bridge(node, compressed=False, queued_messages=0, rejected=0)


@pytest.mark.parametrize("content", ["corrupt", "large window", "zeros", "large packet", "requests"])
def test_a_hostile_stream_closes_only_its_own_connection(cluster, content):
    node = cluster.node(flags=["--memory-mark", "200M"])
    zeros = repeating_block(b"\0", 1 << 15) * 30_000
    requests = raw_block(wire.packet(wire.PINGREQ) * 100) + repeating_block(b"\xc0", 1 << 15) * 30_000
    stream = {
        "corrupt": FRAME + random.Random(1).randbytes(3000),
        "large window": FRAME[:-1] + b"\x88" + zeros,
        "zeros": FRAME + zeros,
        "large packet": FRAME + raw_block(b"\x30" + wire.varint(900_000) + wire.text("a")) + zeros,
        "requests": FRAME + requests,
    }[content]
    with contextlib.ExitStack() as stack:
        witness = stack.enter_context(contextlib.closing(wire.Witness(node, "witness")))
        before = wire.resident_bytes(node)
        raw, is_accepted = offer(stack, node, "hostile")
        assert is_accepted
        raw.try_send(stream)
        node.wait_for_log("client=hostile.*(invalid|protocol|malformed)")
        until(lambda: status(node)["broker"]["clients_connected"] <= 2, "the connection has ended")
        witness.check()
        assert wire.resident_bytes(node) < before + (30 << 20)


def test_a_node_declines_compression_beyond_its_part_of_the_memory(cluster):
    node = cluster.node(flags=["--memory-mark", "200M"])
    with contextlib.ExitStack() as stack:
        offers = [offer(stack, node, f"station{number}") for number in range(102)]
        assert [is_accepted for _, is_accepted in offers] == [True] * 100 + [False] * 2
        offers[-1][0].expect_ping()
        offers[0][0].reset()
        until(lambda: offer(stack, node, "late")[1], "a closed connection makes room")


@pytest.mark.full
def test_a_compressed_station_takes_less_than_450_kib_at_headquarters(cluster, tmp_path):
    authority = make_authority(tmp_path, ["127.0.0.1"])
    node = cluster.node(flags=[*authority.flags, "--memory-mark", "1G"], ports=STANDALONE | {"mqtts": 0})
    context, noise = ssl.create_default_context(cafile=authority.certificate), random.Random(1).randbytes(10_000)
    encrypt = functools.partial(context.wrap_socket, server_hostname="127.0.0.1")
    before, count = wire.resident_bytes(node), 200
    with contextlib.ExitStack() as stack:
        for number in range(count):
            raw = stack.enter_context(wire.Raw(("127.0.0.1", node.ports["mqtts"]), encrypt))
            raw.connect(f"ps{number}", props=OFFER)
            # The messages come back, so both windows fill.
            raw.send(FRAME + raw_block(wire.subscribe(f"ps{number}")))
            raw.send(raw_block(wire.publish(f"ps{number}", noise)) * 15)
        until(lambda: status(node)["broker"]["publishes_sent"] == 15 * count, "all messages have returned")
        each = (wire.resident_bytes(node) - before) // count
        print(f"{each >> 10} KiB for each station")
        assert each < 450 << 10


@pytest.mark.full
def test_the_estimate_for_30_days_reaches_the_metrics_and_the_health_message(gateway, tmp_path):
    with remote_broker("dunlin", tmp_path) as remote, Client(remote) as office:
        node = gateway(f"mqtt://{remote.host}", health_topic="ps/health", keep_alive=1)
        office.subscribe("ps/health", 1)
        assert json.loads(office.receive().payload)["bridges"][0]["health_topic"] == "ps/health"
        until(lambda: "bytes_per_month" in bridge(node), "there is an estimate", seconds=120)
        # Each ping takes three packets with 52 bytes of headers.
        assert 3 * 52 < metrics(node)['dunlin_bridge_monthly_bytes{bridge="hq"}'] / (30 * 86_400) * 1.1 < 4 * 52


def test_an_urgent_message_and_a_stop_end_a_batch(cluster, tmp_path):
    with remote_broker("mosquitto", tmp_path) as remote, Client(remote) as office:
        office.subscribe("ps/#", 1)
        flags = ["--uplink-to", f"mqtt://{remote.host}", "--uplink-client-id", "ps", "--uplink-prefix", "ps/"]
        flags += ["--uplink-out", "plant/#", "--uplink-urgent", "plant/alarm", "--uplink-batch-time", "1h"]
        node = cluster.node(flags=[*flags, "--uplink-keep-alive", "0"], ports=STANDALONE)
        wait_for_bridge(node, "uplink", state="connected")
        send(node, "plant/a", b"1", b"2")
        wait_for_bridge(node, "uplink", queued_messages=2, sent=0)
        send(node, "plant/alarm", b"3")
        assert [office.receive().payload for _ in range(3)] == [b"1", b"2", b"3"]
        send(node, "plant/a", b"4")
        assert node.terminate() == 0
        assert office.receive().payload == b"4"


@pytest.mark.parametrize("qos", [2, full_only(1)])
def test_a_gateway_that_is_killed_within_a_batch_loses_nothing(gateway, tmp_path, qos):
    with remote_broker("dunlin", tmp_path) as remote, Uplink(remote) as uplink:
        inbox = Inbox(remote, "plant/a")
        node = gateway(uplink.url, out=[rule("plant/#", qos=qos)], batch_time=1)
        for start in range(0, 900, 300):
            uplink.restore(budget=3000)
            send_numbers(node, "plant/a", range(start, start + 300), qos, 50, is_noisy=True)
            uplink.wait_until_exhausted()
            node.kill()
            node.start()
        uplink.restore()
        expect_numbers(inbox.collect(node, remote, qos), range(900), qos)


@pytest.mark.parametrize("smaller", [{"version": "3.1.1"}, {"max_inflight": 5}], ids=["version", "setting"])
def test_a_restart_with_a_smaller_window_duplicates_nothing(gateway, tmp_path, smaller):
    """With `queue-age`, a restarted bridge releases the identifiers of all messages that it cannot have sent."""
    with remote_broker("dunlin", tmp_path) as remote, Uplink(remote) as uplink:
        inbox = Inbox(remote, "plant/a")
        options = {"out": [rule("plant/#", qos=2)], "queue_age": 3600, "version": "5", "compression": False}
        node = gateway(uplink.url, **options)
        wait_for_bridge(node, state="connected")
        uplink.fail()
        send_numbers(node, "plant/a", range(300), 2, 50, is_noisy=True)
        uplink.restore(budget=3000)
        uplink.wait_until_exhausted()
        inbox.wait_for_messages(remote, 1)
        node.kill()
        configure(tmp_path / "dunlin.yaml", hq=settings(uplink.url, **options | smaller))
        uplink.restore()
        node.start()
        expect_numbers(inbox.collect(node, remote, 2), range(300), 2)


@pytest.mark.full
@pytest.mark.parametrize("network", [2], indirect=True)
def test_batches_cross_a_slow_link_that_loses_packets_and_the_bill_matches_the_interface(cluster, network, tmp_path):
    near, far = network.hosts
    for host in network.hosts:
        # Without this, the interface would count several packets as one.
        host.ip("link", "set", "eth0", "gso_max_segs", "1")
    rules = "add table ip t; add chain ip t c { type filter hook input priority 0; };"
    rules += "add rule ip t c iif eth0 numgen inc mod 15 0 drop"
    shaping = ["tc", "qdisc", "add", "dev", "eth0", "root", "tbf", "rate", "128kbit", "burst", "2000", "limit", "256k"]
    subprocess.run([*near.prefix, *shaping], check=True)
    subprocess.run([*far.prefix, "nft", rules], check=True)

    def counted():
        output = subprocess.check_output([*near.prefix, "ip", "-j", "-s", "link", "show", "eth0"])
        return sum(way["bytes"] - 14 * way["packets"] for way in json.loads(output)[0]["stats64"].values())

    remote = cluster.node("hq", address=far.address, prefix=far.prefix, ports=STANDALONE)
    inbox, before = Inbox(remote, "plant/a"), counted()
    hq = settings(f"mqtt://{remote.host}", out=[rule("plant/#", qos=2)], batch_time=1, ack_timeout=5)
    flags = configure(tmp_path / "dunlin.yaml", hq=hq)
    node = cluster.node("gateway", address=near.address, prefix=near.prefix, flags=flags, ports=STANDALONE)
    send_numbers(node, "plant/a", range(1000), 2, 100, is_noisy=True)
    expect_numbers(inbox.collect(node, remote, 2), range(1000), 2)
    until(lambda: abs(bridge(node)["wire_bytes"] / (counted() - before) - 1) < 0.05, "the count matches")
    assert "bridge disconnected" not in node.log()
