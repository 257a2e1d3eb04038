"""Packets that take longer than the keep alive to cross a slow link."""

import contextlib
import select
import ssl
import subprocess

import pytest

from support import wire
from support.bridges import configure, wait_for_bridge
from support.certificates import make_authority
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, Client, require, until
from support.network import namespaces_possible
from support.scripted_remote import STANDALONE, send, settings
from support.site_pair import SiteNetwork
from support.tiers import full_only
from support.webframes import WebRaw
from support.wire import PUBACK, SUBACK, Raw

# One TLS record of 16 KiB takes more than three seconds.
BYTES_PER_SECOND = 5000
# A small TCP window never overflows the buffer of the link. A loss would stall TCP for longer than these keep alives.
ROUTE_OPTIONS = ["mtu", "576", "window", "3000"]


class Sites:
    """A broker with a listener for each transport, and another host."""

    def __init__(self, cluster, network, folder):
        self.network = network
        self.near, self.far = network.hosts
        for host, other in ((self.near, self.far), (self.far, self.near)):
            host.ip("route", "add", other.address, "dev", "eth0", *ROUTE_OPTIONS)
        self.authority = make_authority(folder, [self.far.address])
        ports = STANDALONE | {"mqtts": 0, "ws": 0, "wss": 0}
        self.broker = cluster.node(
            "hq", address=self.far.address, prefix=self.far.prefix, ports=ports, flags=self.authority.flags
        )

    def slow_toward(self, host):
        return self.network.throttled(host, 8 * BYTES_PER_SECOND)

    def open(self, scheme):
        context = ssl.create_default_context(cafile=self.authority.certificate)

        def encrypt(socket):
            return context.wrap_socket(socket, server_hostname=self.far.address)

        kind = WebRaw if scheme.startswith("ws") else Raw
        with self.near.inside():
            return kind((self.far.address, self.broker.ports[scheme]), encrypt if scheme in ("mqtts", "wss") else None)

    def run(self, command, scheme, *words, payload=None):
        """Runs a client command with a keep alive of 2 s. Returns its output, including the packets."""
        tls = ["--cafile", str(self.authority.certificate)] if scheme in ("mqtts", "wss") else []
        url = f"{scheme}://{self.broker.ready[scheme]}/camera"
        arguments = [*self.near.prefix, BINARY, command, "-L", url, "-k", "2", "-q", "1", "-d", *tls, *words]
        return subprocess.run(
            arguments, input=payload, capture_output=True, check=True, timeout=PATIENCE, env=ENVIRONMENT
        ).stdout


@pytest.fixture
def sites(cluster, tmp_path):
    require(namespaces_possible(), "network namespaces need root and iproute2")
    with contextlib.ExitStack() as stack:
        network = SiteNetwork(2)
        stack.callback(network.stop)
        yield Sites(cluster, network, tmp_path)


@pytest.mark.parametrize("scheme", ["mqtt", full_only("mqtts"), full_only("ws"), "wss"])
def test_a_publish_that_takes_longer_than_the_keep_alive_to_arrive_is_acknowledged(sites, scheme):
    with sites.open(scheme) as raw, sites.slow_toward(sites.far):
        raw.connect("camera", version=4, keep_alive=1)
        raw.send(wire.publish("camera", bytes(16_000), 1, version=4))
        assert raw.packet() == (PUBACK, wire.u16(1))


@pytest.mark.full
def test_a_subscribe_that_takes_longer_than_the_keep_alive_to_arrive_is_acknowledged(sites):
    filters = [f"plant/{number}".ljust(160, "x") for number in range(100)]
    with sites.open("mqtt") as raw, sites.slow_toward(sites.far):
        raw.connect("historian", version=4, keep_alive=1)
        raw.send(wire.subscribe(*filters, version=4))
        assert raw.packet() == (SUBACK, wire.u16(1) + bytes(len(filters)))


@pytest.mark.parametrize("scheme", [full_only("mqtt"), full_only("mqtts"), full_only("ws"), "wss"])
def test_an_upload_that_slows_to_a_trickle_is_closed(sites, scheme):
    with sites.open(scheme) as raw:
        raw.connect("camera", version=4, keep_alive=1)
        raw.send(wire.publish("camera", bytes(100_000), 1, version=4)[:10_000])

        def is_closed():
            with contextlib.suppress(OSError):
                raw.send(b"x")
            return bool(select.select([raw.socket], [], [], 0.25)[0])

        until(is_closed, "the node closes the connection")
        until(lambda: "keep alive timeout" in sites.broker.log(), "the node logs the timeout")


@pytest.mark.full
@pytest.mark.parametrize("scheme", ["mqtt", "wss"])
def test_the_client_library_sends_a_message_that_takes_longer_than_the_keep_alive(sites, scheme):
    with sites.slow_toward(sites.far):
        output = sites.run("pub", scheme, "-s", payload=bytes(20 * BYTES_PER_SECOND))
    assert output.count(b"CONNACK") == 1 and b"PUBACK" in output


@pytest.mark.full
def test_the_client_library_receives_a_websocket_frame_that_takes_longer_than_the_keep_alive(sites):
    payload = b"x" * 20 * BYTES_PER_SECOND
    with sites.far.inside():
        send(sites.broker, "camera", payload, retain=True)
    with sites.slow_toward(sites.near):
        output = sites.run("sub", "ws", "-C", "1")
    assert output.count(b"CONNACK") == 1 and payload in output


@pytest.mark.full
@pytest.mark.parametrize("direction", ["out", "in"])
def test_a_bridge_transfers_a_message_that_takes_longer_than_the_keep_alive(cluster, tmp_path, sites, direction):
    payload = b"x" * 12 * BYTES_PER_SECOND
    url = f"ws://{sites.broker.ready['ws']}"
    flags = configure(tmp_path / "dunlin.yaml", hq=settings(url, keep_alive=3, out="out/#", in_="in/#"))
    gateway = cluster.node("gw", address=sites.near.address, prefix=sites.near.prefix, flags=flags, ports=STANDALONE)
    wait_for_bridge(gateway, state="connected")
    ends = [(gateway, sites.near), (sites.broker, sites.far)]
    (source, source_host), (target, target_host) = ends if direction == "out" else reversed(ends)
    with target_host.inside(), Client(target) as client, sites.slow_toward(target_host):
        client.subscribe(f"{direction}/#", 1)
        with source_host.inside():
            send(source, f"{direction}/camera", payload, retain=True)
        assert client.receive().payload == payload
    assert "bridge disconnected" not in gateway.log()
