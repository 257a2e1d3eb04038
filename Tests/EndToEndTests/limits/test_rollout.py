"""One large message for many devices is held once, so that a rollout fits a gateway with 256 MiB."""

import contextlib
import pathlib
import random
import ssl

import pytest

from support.aging import wait_for_adoption
from support.certificates import make_authority
from support.dunlin import until
from support.failover import wait_for_copies
from support.node_status import status
from support.tiers import full_only
from support.webframes import WebRaw
from support.wire import (
    DISCONNECT,
    PUBACK,
    PUBCOMP,
    PUBREC,
    PUBREL,
    SUBACK,
    Raw,
    binary,
    packet,
    publish,
    subscribe,
    text,
)

ADDRESS = "127.0.0.1"
HOST_BYTES = 256 << 20
IMAGE = random.Random(1).randbytes(1_500_000)
# Their copies of the image would exceed the host's memory.
DEVICES = 200
# The kernel's unsent bytes for each device, which version 2 of control groups charges to the node.
UNSENT_BYTES_MAX = 32 << 10
# Eight connections of each shard may have more, so that a few fast clients get large writes.
GRANTED_BYTES = 2 * 8 * (256 << 10)


class Site:
    def __init__(self, cluster, folder, stack):
        self.cluster, self.folder, self.stack = cluster, folder, stack
        self.authority = make_authority(folder, [ADDRESS])
        self.context = ssl.create_default_context(cafile=self.authority.certificate)
        self.nodes = []

    def start(self, *flags, mark=HOST_BYTES * 4 // 5):
        name = f"gateway{len(self.nodes)}"
        flags = [*self.authority.flags, "--memory-mark", str(mark), *flags]
        if "--data" not in flags:
            flags += ["--data", str(self.folder / name)]
        ports = {"mqtt": 0, "mqtts": 0, "ws": 0, "wss": 0}
        self.nodes.append(self.cluster.node(name, join=self.nodes[:1], flags=flags, address=ADDRESS, ports=ports))
        return self.nodes[-1]

    def connect(self, node, name, scheme="mqtt", **options):
        def encrypt(socket):
            return self.context.wrap_socket(socket, server_hostname=ADDRESS)

        kind = WebRaw if scheme.startswith("ws") else Raw
        wrap = encrypt if scheme in ("mqtts", "wss") else None
        raw = self.stack.enter_context(kind((ADDRESS, node.ports[scheme]), wrap))
        raw.is_resumed = raw.connect(name, version=4, **{"flags": 0} | options)[0] == 1
        return raw

    def devices(self, node, qos=None, scheme="mqtt"):
        """Connects the devices, which subscribe unless `qos` is None."""
        devices = [self.connect(node, f"device{number}", scheme) for number in range(DEVICES)]
        if qos is not None:
            for device in devices:
                device.send(subscribe("firmware", options=qos, version=4))
            assert all(device.packet()[0] == SUBACK for device in devices)
        return devices

    def publish(self, node, qos=1, retain=False):
        updater = self.connect(node, "updater", flags=2)
        updater.send(publish("firmware", IMAGE, qos, retain=retain, version=4))
        assert updater.packet()[0] == (PUBACK if qos == 1 else PUBREC)


@pytest.fixture
def site(cluster, tmp_path):
    with contextlib.ExitStack() as stack:
        yield Site(cluster, tmp_path, stack)


def peak_bytes(node):
    return int(pathlib.Path(f"/proc/{node.process.pid}/status").read_text().partition("VmHWM:")[2].split()[0]) * 1024


def unsent_bytes(node, scheme):
    rows = [line.split() for line in pathlib.Path(f"/proc/{node.process.pid}/net/tcp").read_text().splitlines()[1:]]
    return sum(int(row[4].split(":")[0], 16) for row in rows if int(row[1].split(":")[1], 16) == node.ports[scheme])


def expect_image(device, qos):
    first, body = device.packet()
    assert first & 0xF6 == 0x30 | qos << 1
    start = len(text("firmware"))
    assert body[:start] == text("firmware") and body[start + (2 if qos else 0) :] == IMAGE
    identifier = body[start : start + 2]
    if qos == 1:
        device.send(packet(PUBACK, identifier))
    elif qos == 2:
        device.send(packet(PUBREC, identifier))
        assert device.packet() == (PUBREL, identifier)
        device.send(packet(PUBCOMP, identifier))


def leave(node, devices):
    for device in devices:
        device.send(packet(DISCONNECT))
    until(lambda: status(node)["broker"]["clients_disconnected"] == len(devices), "the devices are offline")


@pytest.mark.parametrize(
    ("scheme", "qos"),
    [("mqtt", 1), *(full_only(*case) for case in [("mqtt", 0), ("mqtt", 2), ("mqtts", 1), ("ws", 1), ("wss", 0)])],
)
def test_connected_devices_that_read_late_share_one_image(site, scheme, qos):
    node = site.start()
    devices = site.devices(node, qos, scheme)
    site.publish(node, max(1, qos))
    expect_image(devices.pop(), qos)
    until(lambda: status(node)["broker"]["publishes_sent"] >= DEVICES, "the node has begun to send to all devices")
    limit = GRANTED_BYTES + DEVICES * UNSENT_BYTES_MAX * 3 // 4
    until(lambda: unsent_bytes(node, scheme) < limit, "the kernel holds little for each device")
    for device in devices:
        expect_image(device, qos)
    assert peak_bytes(node) < HOST_BYTES // 2


@pytest.mark.parametrize("flags", [(), full_only(("--data", "off"))])
def test_new_subscribers_share_a_retained_image_that_follows_their_own_settings(site, flags):
    node = site.start(*flags)
    updater = site.connect(node, "operator", flags=2)
    for number in range(DEVICES):
        updater.send(publish(f"config/{number}", b"on", 1, retain=True, version=4))
        assert updater.packet()[0] == PUBACK
    site.publish(node, retain=True)
    devices = site.devices(node)
    for number, device in enumerate(devices):
        device.send(subscribe(f"config/{number}", "firmware", options=1, version=4))
    for device in devices:
        assert device.packet()[0] == SUBACK and device.packet()[1].endswith(b"on")
        expect_image(device, 1)
    assert peak_bytes(node) < HOST_BYTES * 2 // 3


def test_devices_share_large_properties(site):
    node = site.start()
    properties = (b"\x26" + text("part") + text("x" * 60_000)) * 25
    devices = [site.stack.enter_context(Raw((ADDRESS, node.ports["mqtt"]))) for _ in range(DEVICES)]
    for number, device in enumerate(devices):
        device.connect(f"device{number}", props=b"\x11\0\0\1\0")
        device.send(subscribe("firmware", options=1))
    assert all(device.packet()[0] == SUBACK for device in devices)
    message = publish("firmware", b"end", 1, props=properties)
    updater = site.stack.enter_context(Raw((ADDRESS, node.ports["mqtt"])))
    updater.connect("updater")
    updater.send(message)
    assert updater.packet()[0] == PUBACK
    assert all(device.packet()[1].endswith(properties + b"end") for device in devices)
    assert peak_bytes(node) < HOST_BYTES // 2


@pytest.mark.parametrize("state", ["connected", full_only("offline"), full_only("retained")])
def test_devices_share_a_long_topic(site, state):
    node = site.start()
    topic, count = "firmware/" + "t" * 65_000, 600
    updater = site.connect(node, "updater", flags=2)
    numbers = range(1 if state == "retained" else 4)
    messages = [publish(f"{topic}{number}", b"on", 1, retain=state == "retained", version=4) for number in numbers]

    def send():
        for message in messages:
            updater.send(message)
            assert updater.packet()[0] == PUBACK

    if state == "retained":
        send()
    devices = [site.connect(node, f"device{number}") for number in range(count)]
    for device in devices:
        device.send(subscribe("firmware/#", options=1, version=4))
    assert all(device.packet()[0] == SUBACK for device in devices)
    if state == "offline":
        leave(node, devices)
    if state != "retained":
        send()
    if state == "offline":
        devices = [site.connect(node, f"device{number}") for number in range(count)]
    for device in devices:
        for number in numbers:
            body = device.packet()[1]
            assert body[:-4] == text(f"{topic}{number}") and body.endswith(b"on")
    assert peak_bytes(node) < HOST_BYTES // 2


@pytest.mark.full
def test_a_large_will_reaches_all_devices(site):
    node = site.start()
    devices = site.devices(node, 1)
    site.connect(node, "camera", flags=0x0E, rest=text("firmware") + binary(IMAGE[:60_000])).reset()
    for device in devices:
        assert device.packet()[1].endswith(IMAGE[:60_000])


@pytest.mark.parametrize("qos", [1, full_only(2)])
def test_devices_that_return_after_a_restart_share_the_stored_image(site, qos):
    node = site.start()
    leave(node, site.devices(node, qos))
    site.publish(node, qos)
    assert node.terminate() == 0
    for device in site.devices(node.start()):
        expect_image(device, qos)
    assert peak_bytes(node) < HOST_BYTES // 2


@pytest.mark.full
@pytest.mark.parametrize("event", ["failover", "adoption", "migration"])
def test_a_rollout_continues_at_the_partner(site, event):
    first, second = site.start(), site.start()
    wait_for_copies(site.nodes)
    site.devices(first, 1)
    site.publish(first)
    if event != "migration":
        first.kill()
    if event == "adoption":
        wait_for_adoption(second)
    for device in site.devices(second):
        assert device.is_resumed
        expect_image(device, 1)
    assert peak_bytes(second) < HOST_BYTES * 2 // 3


@pytest.mark.sanitize
def test_shards_and_nodes_share_a_retained_image_through_a_failover(site):
    # A sanitizer multiplies the node's memory.
    first, second = (site.start(mark=8 << 30) for _ in range(2))
    wait_for_copies(site.nodes)
    devices = [site.connect(first, f"device{number}", scheme) for number, scheme in enumerate(["mqtt", "wss"] * 10)]
    for number, device in enumerate(devices):
        if number == len(devices) // 2:
            site.publish(first, retain=True)
        device.send(subscribe("firmware", options=1, version=4))
        assert device.packet()[0] == SUBACK
    for device in devices[::3]:
        expect_image(device, 1)
    wait_for_copies(site.nodes)
    first.kill()
    for number in (1, 2, 4, 5):
        expect_image(site.connect(second, f"device{number}"), 1)
