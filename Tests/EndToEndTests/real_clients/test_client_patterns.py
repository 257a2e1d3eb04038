"""Packet-level tests of the behavior that real clients depend on, against a pair from `node init`."""

import contextlib
import fcntl
import struct
import termios
import time
from collections import deque

import pytest
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

from support import wire
from support.dunlin import FULL, unique, until
from support.measurements import record
from support.site_pair import log_in, numbered, site_pair
from support.tiers import full_only
from support.wire import PINGREQ, PINGRESP, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBACK

WEB_SOCKET_PORT = 8084
SLOW_LINK_BITS = 50_000
# From <linux/sockios.h>: the bytes that a socket has not transmitted yet.
SIOCOUTQNSD = 0x894B
each_transport = pytest.mark.parametrize("web_socket_port", [None, WEB_SOCKET_PORT], ids=["tls", "wss"])


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    with site_pair(tmp_path_factory.mktemp("pair"), f"--wss-port {WEB_SOCKET_PORT}") as pair:
        yield pair


def queue_for(pair, payloads, qos=1):
    """Returns the client ID and the topic of an offline session that has these messages queued."""
    client_id = unique("device")
    topic = f"plant/{client_id}"
    with pair.connect(client_id, clean=False) as raw:
        raw.send(wire.subscribe(topic, options=qos, version=4))
        assert raw.packet() == (SUBACK, bytes([0, 1, qos]))
        raw.send(wire.packet(wire.DISCONNECT))
        raw.expect_end()
    pair.publish(((topic, payload) for payload in payloads), qos)
    return client_id, topic


def parse(body):
    """The packet identifier and the payload of a PUBLISH at QoS 1 or 2."""
    start = 2 + int.from_bytes(body[:2], "big")
    return body[start : start + 2], body[start + 2 :].decode()


@each_transport
@pytest.mark.parametrize("count", [30, 1000])
def test_the_last_packet_of_a_burst_has_its_own_tls_record(pair, web_socket_port, count):
    """Otherwise a client that reads one packet per readable event, such as Home Assistant, would not see it."""
    topic = unique("plant/burst")
    pair.publish(((f"{topic}/{number}", payload) for number, payload in enumerate(numbered(count))), retain=True)
    with pair.connect("reader", web_socket_port=web_socket_port) as raw:
        raw.socket.records.clear()
        raw.send(wire.subscribe(f"{topic}/#", version=4))
        packets = [wire.packet(*raw.packet()) for _ in range(1 + count)]
        frame_header = bytes([0x82, len(packets[-1])]) if web_socket_port else b""
        assert raw.socket.records[-1] == frame_header + packets[-1]
        assert len(raw.socket.records) < count / 2, "the other packets should share records"


@each_transport
def test_no_tls_record_exceeds_1024_bytes(pair, web_socket_port):
    payloads = [*numbered(50), *numbered(2, 1024), *numbered(1, 200_000)]
    client_id, _ = queue_for(pair, payloads)
    with pair.connect(client_id, clean=False, web_socket_port=web_socket_port) as raw:
        assert [parse(raw.packet()[1])[1] for _ in payloads] == payloads
        assert max(map(len, raw.socket.records)) == 1024


class SlowDevice:
    """Receives a backlog, and counts the bytes that cross the link between each of its requests and the reply."""

    def __init__(self, raw):
        self.payloads = []
        self.delays = {PINGRESP: [], SUBACK: [], PUBREL: []}
        self._raw = raw
        self._position = 0
        self._requests = {kind: deque() for kind in self.delays}
        self._unreleased = {}

    def request(self, packet, reply):
        self._raw.send(packet)
        self._await(reply)

    def ping(self):
        """Returns the bytes that cross the link between the transmission of a PINGREQ and its PINGRESP."""
        self._raw.send(wire.packet(PINGREQ))
        # The client's own congestion control can hold the packet for a round trip, which is not the broker's delay.
        until(lambda: self._kernel_bytes(SIOCOUTQNSD) == 0, "the client has transmitted PINGREQ")
        self._await(PINGRESP)
        while self.receive() != PINGRESP:
            pass
        return self.delays[PINGRESP][-1]

    def _await(self, reply):
        # Bytes that have already arrived do not count, so that a pause of this process changes nothing.
        arrived = self._position + len(self._raw.socket.unread) + self._kernel_bytes(termios.FIONREAD)
        self._requests[reply].append(arrived)

    def _kernel_bytes(self, queue):
        return struct.unpack("i", fcntl.ioctl(self._raw.socket.fileno(), queue, bytes(4)))[0]

    def receive(self):
        kind, body = self._raw.packet()
        assert kind is not None, "the broker closed the connection"
        if kind in self.delays:
            self.delays[kind].append(self._position - self._requests[kind].popleft())
        self._position += len(wire.packet(kind, body))
        if kind == PUBLISH | 2:
            identifier, payload = parse(body)
            self.payloads.append(payload)
            self._raw.send(wire.packet(PUBACK, identifier))
        elif kind == PUBLISH | 4:
            identifier, payload = parse(body)
            self._unreleased[identifier] = payload
            self.request(wire.packet(PUBREC, identifier), PUBREL)
        elif kind == PUBREL:
            # Like Paho, this gives a QoS 2 message to the application only now.
            self.payloads.append(self._unreleased.pop(body))
            self._raw.send(wire.packet(PUBCOMP, body))
        return kind


@pytest.mark.parametrize("qos", [1, 2])
def test_replies_overtake_a_backlog_on_a_slow_link(pair, qos):
    backlog = numbered(1000, 300)
    client_id, topic = queue_for(pair, backlog, qos)
    with contextlib.ExitStack() as stack, contextlib.ExitStack() as slow_link:
        slow_link.enter_context(pair.network.throttled(pair.client_host, SLOW_LINK_BITS))
        device = SlowDevice(stack.enter_context(pair.connect(client_id, clean=False)))
        device.request(wire.subscribe(topic, options=qos, version=4), SUBACK)
        # The default tier receives most of the backlog at full speed.
        while len(device.payloads) < (len(backlog) if FULL else 50):
            assert device.ping() < 3 * SLOW_LINK_BITS / 8, "more than 3 s of traffic preceded PINGRESP"
        while not device.delays[SUBACK]:
            device.receive()
        # These replies also wait for a write on both gateways, during which the backlog continues.
        assert max(device.delays[SUBACK] + device.delays[PUBREL]) < sum(map(len, backlog)) / 4
        slow_link.close()
        while len(device.payloads) < len(backlog):
            device.receive()
        assert device.payloads == backlog


@pytest.mark.parametrize("round_trip", [0.1, full_only(0.6), full_only(1.2)])
def test_retained_messages_cross_a_distant_link_in_few_round_trips(pair, round_trip):
    """TCP's slow start alone needs between eight and nine round trips for these 2 MB."""
    payloads = numbered(250, 8000)
    pair.publish(((f"plant/distant/{number}", payload) for number, payload in enumerate(payloads)), retain=True)
    with pair.network.distant(pair.client_host, round_trip), pair.connect("distant") as raw:
        began = time.monotonic()
        raw.send(wire.subscribe("plant/distant/#", version=4))
        assert raw.packet()[0] == SUBACK
        received = [raw.packet()[1][-8000:].decode() for _ in payloads]
        record("distant_link.round_trips", (time.monotonic() - began) / round_trip)
    assert sorted(received) == sorted(payloads)


@pytest.mark.parametrize(
    "link, readings", [("distant", 20), full_only("distant", 200), full_only("slow", 20), ("slow", 200)]
)
def test_qos_0_does_not_overtake_qos_1(pair, link, readings):
    """Five alarms each follow a burst of readings. Bursts of 200 overflow the socket's buffer."""
    topic = unique("plant/room")
    messages = [*[(0, bytes(1000))] * readings, (1, b"alarm")] * 5
    packets = [wire.publish(topic, payload, qos, number, version=4) for number, (qos, payload) in enumerate(messages)]
    with contextlib.ExitStack() as stack:
        room = stack.enter_context(pair.connect(unique("room")))
        room.send(wire.subscribe(topic, options=1, version=4))
        assert room.packet()[0] == SUBACK
        publisher = stack.enter_context(pair.connect(unique("publisher")))
        if link == "distant":
            stack.enter_context(pair.network.distant(pair.client_host, 0.6 if FULL else 0.1))
        else:
            stack.enter_context(pair.network.throttled(pair.client_host, readings * 40_000))
        publisher.send(b"".join(packets))
        assert [room.packet()[0] for _ in messages] == [PUBLISH | qos << 1 for qos, _ in messages]


@contextlib.contextmanager
def subscribed_on_slow_link(pair, topic, bits_per_second):
    """Yields a subscriber to the topic at QoS 1, and a publisher."""
    with pair.connect(unique("room")) as room, pair.connect(unique("publisher")) as publisher:
        room.send(wire.subscribe(topic, options=1, version=4))
        assert room.packet()[0] == SUBACK
        with pair.network.throttled(pair.client_host, bits_per_second):
            yield room, publisher


def publish_levels(publisher, topic, levels):
    """Publishes a numbered message of 1,000 bytes at each QoS level, and returns the payloads."""
    payloads = [f"{number:1000}".encode() for number in range(len(levels))]
    packets = [wire.publish(topic, payloads[index], qos, index + 1, version=4) for index, qos in enumerate(levels)]
    publisher.send(b"".join(packets))
    return payloads


def test_a_qos_0_command_does_not_wait_behind_a_backlog(pair):
    topic = unique("plant/room")
    with subscribed_on_slow_link(pair, topic, 200_000) as (room, publisher):
        publish_levels(publisher, topic, [1] * 500 + [0])
        earlier = 0
        while room.packet()[0] != PUBLISH:
            earlier += 1
        assert earlier < 250


def test_alarms_do_not_starve_behind_qos_0_messages_that_overload_a_slow_link(pair):
    topic = unique("plant/room")
    levels = ([0] * 19 + [1]) * 20 + [0] * 400
    with subscribed_on_slow_link(pair, topic, 1_000_000) as (room, publisher):
        publish_levels(publisher, topic, levels)
        alarms, count = [], 0
        while len(alarms) < 20:
            kind, body = room.packet()
            count += 1
            if kind != PUBLISH:
                alarms.append(int(body[-1000:]))
        assert alarms == list(range(19, 400, 20))
        assert count < len(levels)


def test_a_consumer_that_acknowledges_in_batches_gets_its_whole_window(pair):
    """Telegraf acknowledges messages only when it has written a batch of them."""
    window = 1000
    backlog = numbered(2 * window, 200)
    client_id, _ = queue_for(pair, backlog)
    with pair.connect(client_id, clean=False) as raw:
        for start in (0, window):
            identifiers, payloads = zip(*(parse(raw.packet()[1]) for _ in range(window)), strict=True)
            assert list(payloads) == backlog[start : start + window]
            raw.expect_ping()
            raw.send(b"".join(wire.packet(PUBACK, identifier) for identifier in identifiers))


def test_a_publisher_that_keeps_its_topic_aliases_can_resend_on_the_other_gateway(pair):
    """Paho Java uses aliases if the broker offers them, and resends messages with those of its previous connection."""
    client_id, topic = queue_for(pair, [])
    session_expiry = b"\x11" + wire.u32(3600)
    alias = b""
    for number, gateway in enumerate(pair.gateways, 1):
        with pair.open(gateway.host.address) as raw:
            offered, _ = Properties(PacketTypes.CONNACK).unpack(log_in(raw, "java", False, 5, session_expiry)[1])
            name = "" if alias else topic
            if getattr(offered, "TopicAliasMaximum", 0):
                alias = b"\x23" + wire.u16(1)
            raw.send(wire.publish(name, str(number).encode(), 1, number, alias, dup=number > 1))
            assert raw.packet() == (PUBACK, wire.u16(number))
    with pair.connect(client_id, clean=False) as raw:
        assert sorted(parse(raw.packet()[1])[1] for _ in pair.gateways) == ["1", "2"]
