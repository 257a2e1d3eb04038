"""Service presets against mocks that enforce the documented limits. The mocks announce none of them in CONNACK."""

import functools
import math
import ssl
import time
from dataclasses import dataclass

import pytest

from support.bridges import END, REMOTE_ADDRESS, send_numbers, wait_for_bridge
from support.certificates import make_authority
from support.dunlin import PATIENCE, Client
from support.scripted_remote import ScriptedRemote, rule, send, start_gateway
from support.tiers import full_only
from support.wire import PINGREQ, PINGRESP, PUBACK, SUBSCRIBE, packet

KIB = 1_024


@dataclass(frozen=True)
class Limits:
    protocol_levels: tuple = (4, 5)
    keep_alive: range = range(65_536)
    session_expiry: float = math.inf
    message_rate: float = math.inf
    byte_rate: float = math.inf
    inflight: float = math.inf
    inflight_bytes: float = math.inf
    packet_size: float = math.inf
    payload_size: float = math.inf
    topic_levels: float = math.inf
    filters_per_subscribe: float = math.inf


SERVICES = {
    "aws": Limits(
        keep_alive=range(30, 1_201),
        session_expiry=3_600,
        message_rate=100,
        byte_rate=512 * KIB,
        inflight=100,
        payload_size=128 * KIB,
        topic_levels=8,
        filters_per_subscribe=8,
    ),
    "event-grid": Limits(
        keep_alive=range(1, 1_161),
        session_expiry=8 * 3_600,
        message_rate=1_000,
        byte_rate=1_000_000,
        inflight_bytes=64 * KIB,
        packet_size=1_000_000,
        topic_levels=15,
        filters_per_subscribe=10,
    ),
    "iot-hub": Limits(protocol_levels=(4,), keep_alive=range(1, 1_178), packet_size=256 * KIB),
}


class Service:
    """Accepts a bridge, and fails the test if it exceeds a limit or uses QoS 2."""

    def __init__(self, remote, limits):
        self.limits = limits
        self.filters = set()
        self.connection = remote.attempt()
        assert self.connection.level in limits.protocol_levels
        assert self.connection.keep_alive in limits.keep_alive
        assert self.connection.properties.get("SessionExpiryInterval", 0) <= limits.session_expiry
        self.accepted = time.monotonic()
        self.connection.connack()

    def collect(self, silence=0.001):
        """Returns the messages before END. They are acknowledged whenever the bridge is silent for the given time."""
        messages, inflight, total = [], [], 0
        while inflight or not messages or messages[-1].payload != END:
            kind, body = self.connection.packet_within(silence if inflight else PATIENCE)
            if kind is None:
                assert inflight, f"the bridge stopped after {len(messages)} messages"
                while inflight:
                    self.connection.acknowledge(inflight.pop(0))
            elif kind == PINGREQ:
                self.connection.send(packet(PINGRESP))
            elif kind == SUBSCRIBE:
                self.grant(body)
            else:
                message = self.connection.decode(kind, body)
                messages.append(message)
                inflight.append(message)
                total += message.size
                self._check(message, inflight, len(messages), total)
        return messages[:-1]

    def grant(self, body=None):
        """Answers a SUBSCRIBE, by default the next packet."""
        filters = self.connection.grant(body)
        assert len(filters) <= self.limits.filters_per_subscribe
        assert all(options & 3 == 1 for options in filters.values())
        self.filters |= set(filters)

    def _check(self, message, inflight, count, total):
        assert message.qos == 1
        assert message.size <= self.limits.packet_size
        assert len(message.payload) <= self.limits.payload_size
        assert message.topic.removeprefix("$aws/rules/name/").count("/") < self.limits.topic_levels
        assert len(inflight) <= self.limits.inflight
        assert len(inflight) == 1 or sum(other.size for other in inflight) <= self.limits.inflight_bytes
        # The allowance accumulates, so that a stalled mock does not mistake buffered messages for a burst.
        seconds = math.ceil(time.monotonic() - self.accepted)
        assert count <= seconds * self.limits.message_rate
        assert total <= seconds * self.limits.byte_rate


@pytest.fixture
def gateway(cluster, tmp_path):
    return functools.partial(start_gateway, cluster, tmp_path)


@pytest.fixture
def remote():
    with ScriptedRemote() as remote:
        yield remote


@pytest.mark.parametrize(
    ("name", "values"),
    [
        ("aws", {"keep_alive": 5}),
        full_only("aws", {"keep_alive": 5_000, "version": "3.1.1"}),
        ("event-grid", {"keep_alive": 5_000}),
        full_only("event-grid", {"keep_alive": 0, "version": "3.1.1"}),
        ("iot-hub", {"keep_alive": 5_000}),
    ],
)
def test_a_service_preset_overrides_bridge_settings_that_the_cloud_service_would_refuse(gateway, remote, name, values):
    filters = [f"commands/{number}" for number in range(20)]
    incoming = [rule(topics, qos=2) for topics in filters]
    node = gateway(remote.url, service=name, out=[rule("plant/#", qos=2)], in_=incoming, **values)
    send(node, "plant/a", b"1", END, qos=2)
    service = Service(remote, SERVICES[name])
    assert [message.payload for message in service.collect()] == [b"1"]
    while len(service.filters) < len(filters):
        service.grant()
    assert service.filters == set(filters)
    wait_for_bridge(node, state="connected", queued_messages=0, sent=2)
    node.wait_for_log("warn.*qos")


@pytest.mark.parametrize(
    ("name", "count", "size", "silence"),
    [
        pytest.param("aws", 120, 10, 0.001, id="aws-message-rate"),
        pytest.param("aws", 15, 100_000, 0.001, id="aws-byte-rate", marks=pytest.mark.full),
        pytest.param("aws", 250, 10, 0.5, id="aws-inflight", marks=pytest.mark.full),
        pytest.param("event-grid", 2_500, 10, 0.001, id="event-grid-message-rate", marks=pytest.mark.full),
        pytest.param("event-grid", 80, 30_000, 0.001, id="event-grid-byte-rate", marks=pytest.mark.full),
        pytest.param("event-grid", 20, 10_000, 0.05, id="event-grid-inflight"),
    ],
)
def test_a_bridge_drains_its_backlog_within_the_limits_of_the_cloud_service(
    gateway, remote, name, count, size, silence
):
    node = gateway(remote.url, service=name, message_rate=100_000, max_inflight=1_000)
    send_numbers(node, "plant/a", range(count), 1, size)
    send(node, "plant/a", END)
    messages = Service(remote, SERVICES[name]).collect(silence)
    assert [int(message.payload) for message in messages] == list(range(count))
    wait_for_bridge(node, queued_messages=0, rejected=0, dropped=0)


@pytest.mark.parametrize(
    ("name", "largest"), [("aws", 128 * KIB), ("event-grid", 999_900), ("iot-hub", 256 * KIB - 100)]
)
def test_a_bridge_rejects_messages_that_are_too_large_for_the_cloud_service(gateway, remote, name, largest):
    node = gateway(remote.url, service=name)
    send(node, "plant/a", bytes(largest + 100), bytes(largest), END)
    assert [len(message.payload) for message in Service(remote, SERVICES[name]).collect()] == [largest]
    wait_for_bridge(node, queued_messages=0, sent=2, rejected=1)


@pytest.mark.parametrize(("name", "prefix"), [("aws", ""), ("aws", "$aws/rules/name/"), ("event-grid", "")])
def test_a_bridge_rejects_topics_that_are_too_deep_or_too_long_for_the_cloud_service(gateway, remote, name, prefix):
    deepest, longest = "a/" * (SERVICES[name].topic_levels - 1) + "a", "a" * 256
    node = gateway(remote.url, service=name, out=[rule("#", f"{prefix}#")])
    for topic in [f"{deepest}/a", f"{longest}a", deepest, longest]:
        send(node, topic, b"x", retain=True)
    send(node, "a", END)
    messages = Service(remote, SERVICES[name]).collect()
    assert [(message.topic, message.retain) for message in messages] == [
        (prefix + topic, not prefix) for topic in [deepest, longest]
    ]
    wait_for_bridge(node, queued_messages=0, sent=3, rejected=2)


def test_aws_gets_no_retained_will_without_the_permission(gateway, remote):
    gateway(remote.url, service="aws", retain=False, state_topic="state")
    connection = remote.accept()
    assert connection.will == ("state", b"0", 1, False)
    assert not connection.take().retain


@pytest.mark.full
def test_configured_rate_and_size_limits_apply_to_a_bridge_without_a_service_preset(gateway, remote):
    node = gateway(remote.url, service="none", message_rate=20, max_packet_size=200)
    send(node, "plant/a", b"x" * 200)
    send_numbers(node, "plant/2/3/4/5/6/7/8/9", range(50), 1)
    send(node, "plant/a", END)
    messages = Service(remote, Limits(message_rate=20, packet_size=200)).collect()
    assert [int(message.payload) for message in messages] == list(range(50))


@pytest.mark.full
def test_message_that_aws_silently_discards_is_sent_again(gateway, remote):
    send(gateway(remote.url, service="aws", ack_timeout=5), "plant/a", b"discarded", b"accepted")
    connection = remote.accept()
    assert [connection.receive().payload, connection.take().payload] == [b"discarded", b"accepted"]
    assert remote.accept(present=True).receive().payload == b"discarded"


def test_alpn_is_offered_as_aws_requires_on_port_443(gateway, tmp_path):
    authority = make_authority(tmp_path, [REMOTE_ADDRESS])
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    context.set_alpn_protocols(["x-amzn-mqtt-ca"])

    def wrap(accepted):
        secured = context.wrap_socket(accepted, server_side=True)
        assert secured.selected_alpn_protocol() == "x-amzn-mqtt-ca"
        return secured

    with ScriptedRemote(wrap=wrap) as remote:
        send(gateway(remote.url, service="aws", tls_ca=authority.certificate, alpn="x-amzn-mqtt-ca"), "plant/a", END)
        assert Service(remote, SERVICES["aws"]).collect() == []


def test_iot_hub_credentials_and_topics_pass_unchanged(gateway, remote):
    user, token = "hub.invalid/seven/?api-version=2021-04-12", "SharedAccessSignature sr=hub%2Fseven&sig=a%3D&se=1"
    events, commands = "devices/seven/messages/events/", "devices/seven/messages/devicebound/"
    rules = {"out": [rule("plant/a", events)], "in_": [rule(f"{commands}#", "commands/#")]}
    node = gateway(remote.url, service="iot-hub", client_id="seven", user=user, password=token, **rules)
    send(node, "plant/a", b"1", END)
    service = Service(remote, SERVICES["iot-hub"])
    connection = service.connection
    assert (connection.client_id, connection.user, connection.password) == ("seven", user.encode(), token.encode())
    assert [message.topic for message in service.collect()] == [events]
    with Client(node) as client:
        client.subscribe("commands/#", 1)
        connection.deliver(f"{commands}%24.mid=1&kind=open", b"x")
        connection.expect(PUBACK, 1)
        assert client.receive().topic == "commands/%24.mid=1&kind=open"
