"""A gateway pair that `dunlin init`, `invite` and `join` have set up, and a third host for its clients."""

import contextlib
import json
import pathlib
import shutil
import ssl
import subprocess
from collections.abc import Iterable, Iterator

from support import wire
from support.delay_line import DelayLine
from support.dunlin import require, until
from support.network import Network, namespaces_possible, within_namespace
from support.real_clients import Library, Login, RealClient
from support.site import SiteHost
from support.webframes import WebRaw
from support.wire import Raw

VIRTUAL_ADDRESS = "10.89.0.100"
TLS_PORT = 8883
USER, PASSWORD = "device", "device-password"
_USER_AND_PASSWORD, _CLEAN_SESSION = 0xC0, 0x02


class SiteNetwork(Network):
    @contextlib.contextmanager
    def throttled(self, host, bits_per_second: int) -> Iterator[None]:
        """Limits the rate at which the switch sends to a host. Its buffer holds 1.5 s of traffic."""
        command = ["tc", "-n", self._switch, "qdisc"]
        port = ["dev", f"p{host.number}", "root"]
        limits = ["tbf", "rate", f"{bits_per_second}bit", "burst", "3k", "latency", "1500ms"]
        subprocess.run([*command, "add", *port, *limits], check=True)
        try:
            yield
        finally:
            subprocess.run([*command, "delete", *port], check=True)

    @contextlib.contextmanager
    def distant(self, host, round_trip_seconds: float) -> Iterator[None]:
        """Delays all traffic between a host and the others, without limiting its rate."""
        require(pathlib.Path("/dev/net/tun").exists(), "no TAP devices on this machine")
        with within_namespace(["ip", "netns", "exec", self._switch]):
            line = DelayLine(round_trip_seconds / 2)
        with contextlib.closing(line):
            near, far = line.INTERFACES
            self._batch(
                f"link set {near} txqueuelen 10000 master br0 up",
                f"link set {far} txqueuelen 10000 master br1 up",
                f"link set p{host.number} master br1",
            )
            try:
                yield
            finally:
                self.heal()


class Records:
    """A TLS socket that remembers the plaintext of each record that it has received."""

    def __init__(self, socket: ssl.SSLSocket) -> None:
        self.records: list[bytes] = []
        self.unread = b""
        self._socket = socket

    def recv(self, count: int) -> bytes:
        if not self.unread:
            # The survivor of a failover resets connections. Before Python 3.13, TLS reported that as the end too.
            with contextlib.suppress(ConnectionResetError):
                # OpenSSL returns at most one record.
                self.unread = self._socket.recv(16_384)
            self.records.append(self.unread)
        data, self.unread = self.unread[:count], self.unread[count:]
        return data

    def __getattr__(self, name: str):
        return getattr(self._socket, name)


class SitePair:
    def __init__(self, network: SiteNetwork, folder: pathlib.Path) -> None:
        self.network = network
        self.client_host = network.hosts[2]
        self.gateways: list[SiteHost] = []
        self.ca = folder / "ca.pem"
        self._folder = folder
        self._installed: list[SiteHost] = []

    def set_up(self, init_flags: str) -> None:
        first, second = self.network.hosts[:2]
        gateway = self._install(first)
        gateway.run(
            f"dunlin init --hosts {first.address},{second.address} --virtual-address {VIRTUAL_ADDRESS} {init_flags}"
        )
        self.ca.write_text(gateway.run("cat /etc/dunlin/ca.pem"))
        permissions = " ".join(f"--read '{root}/#' --write '{root}/#'" for root in ("plant", "homeassistant"))
        gateway.run(f"dunlin role set devices {permissions}; dunlin user add {USER} --role devices", f"{PASSWORD}\n")
        self.holder()
        self.join(second)

    def _install(self, host) -> SiteHost:
        host.ip("link", "set", "eth0", "up")
        gateway = SiteHost(self._folder / f"host{len(self._installed)}", f"gw{host.number}", host)
        self._installed.append(gateway)
        gateway.install()
        self.gateways.append(gateway)
        return gateway

    def join(self, host) -> SiteHost:
        """Installs the second gateway, or a replacement for a destroyed one."""
        (member,) = self.gateways
        gateway = self._install(host)
        assert "The replicas are in sync." in gateway.run(f"ssh {member.host.address} dunlin invite | dunlin join -")
        return gateway

    def holder(self) -> SiteHost:
        """Waits until exactly one gateway has the virtual address, and returns it."""

        def find() -> SiteHost | None:
            holders = [gateway for gateway in self.gateways if gateway.has_address(VIRTUAL_ADDRESS)]
            return holders[0] if len(holders) == 1 else None

        return until(find, "one gateway has the virtual address")

    def standby(self) -> SiteHost:
        (other,) = set(self.gateways) - {self.holder()}
        return other

    def wait_until_healthy(self) -> None:
        until(lambda: self.gateways[0].attempt("dunlin check --strict").returncode == 0, "the pair has no alert")

    def alerts(self) -> set[tuple[str, str]]:
        """The kind and node of each active alert."""
        report = json.loads(self.gateways[0].attempt("dunlin check --json").stdout)
        return {(alert["kind"], alert["node"]) for alert in report["alerts"]}

    def cut_power(self, gateway: SiteHost) -> None:
        self.gateways.remove(gateway)
        gateway.destroy()
        gateway.host.ip("address", "flush", "to", VIRTUAL_ADDRESS, "dev", "eth0")

    def start(
        self,
        library: Library,
        topic_filter: str,
        client_id: str = "",
        address: str = VIRTUAL_ADDRESS,
        pinned: pathlib.Path | None = None,
    ) -> RealClient:
        """`pinned` is a certificate from `save_certificate`, for BearSSL."""
        if pinned:
            library = library.with_variables(TLS_PIN=1)
        login = Login(address, TLS_PORT, pinned or self.ca, USER, PASSWORD)
        return RealClient(library, login, topic_filter, client_id, self.client_host.prefix)

    def save_certificate(self, gateway: SiteHost) -> pathlib.Path:
        path = self._folder / f"{gateway.host.address}.pem"
        path.write_text(gateway.run("cat /etc/dunlin/server.pem"))
        return path

    def open(self, address: str = VIRTUAL_ADDRESS, web_socket_port: int | None = None) -> Raw:
        """Opens a TLS connection, whose `socket` is a `Records`."""
        context = ssl.create_default_context(cafile=self.ca)

        def wrap(socket):
            return Records(context.wrap_socket(socket, server_hostname=address))

        with self.client_host.inside():
            return WebRaw((address, web_socket_port), wrap) if web_socket_port else Raw((address, TLS_PORT), wrap)

    def connect(self, client_id: str, clean: bool = True, **where) -> Raw:
        """Opens a connection and logs in with MQTT 3.1.1."""
        raw = self.open(**where)
        log_in(raw, client_id, clean)
        return raw

    def publish(self, messages: Iterable[tuple[str, str]], qos: int = 1, retain: bool = False, **where) -> None:
        """Returns when each pair of topic and payload has been acknowledged."""
        packets = [
            wire.publish(topic, payload.encode(), qos, number, retain=retain, version=4)
            for number, (topic, payload) in enumerate(messages, 1)
        ]
        with self.connect("loader", **where) as raw:
            for start in range(0, len(packets), 250):
                batch = packets[start : start + 250]
                raw.send(b"".join(batch))
                identifiers = [wire.u16(start + number) for number in range(1, len(batch) + 1)]
                _expect(raw, wire.PUBACK if qos == 1 else wire.PUBREC, identifiers)
                if qos == 2:
                    raw.send(b"".join(wire.packet(wire.PUBREL, identifier) for identifier in identifiers))
                    _expect(raw, wire.PUBCOMP, identifiers)

    def stop(self) -> None:
        for gateway in self._installed:
            gateway.destroy()


def _expect(raw: Raw, kind: int, identifiers: list[bytes]) -> None:
    assert [raw.packet() for _ in identifiers] == [(kind, identifier) for identifier in identifiers]


def log_in(raw: Raw, client_id: str, clean: bool = True, version: int = 4, props: bytes = b"") -> tuple[int, bytes]:
    """Returns Session Present and the properties of CONNACK."""
    flags = _USER_AND_PASSWORD | (_CLEAN_SESSION if clean else 0)
    return raw.connect(client_id, version=version, flags=flags, props=props, rest=wire.text(USER) + wire.text(PASSWORD))


def numbered(count: int, size: int = 40) -> list[str]:
    """Distinct payloads of the same size."""
    return [f"{number}-".ljust(size, "x") for number in range(count)]


@contextlib.contextmanager
def site_pair(folder: pathlib.Path, init_flags: str = "") -> Iterator[SitePair]:
    """Fails at the end if a node has exited."""
    require(namespaces_possible(), "network namespaces need root and iproute2")
    require(shutil.which("systemd-sysusers"), "no systemd on this machine")
    require(shutil.which("keepalived"), "no keepalived on this machine")
    with contextlib.ExitStack() as stack:
        network = SiteNetwork(3)
        stack.callback(network.stop)
        pair = SitePair(network, folder)
        stack.callback(pair.stop)
        pair.set_up(init_flags)
        yield pair
        for gateway in pair.gateways:
            gateway.run("systemctl is-active dunlin")
