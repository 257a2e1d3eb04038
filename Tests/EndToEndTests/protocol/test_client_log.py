"""Clients that use another protocol, send wrong acknowledgements or connect twice: the disconnects and log lines."""

import contextlib
import subprocess

import pytest

from support.certificates import make_authority
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, unique
from support.wire import (
    CONNACK,
    PINGREQ,
    PUBACK,
    PUBCOMP,
    PUBLISH,
    PUBREC,
    SUBACK,
    Raw,
    binary,
    connect,
    packet,
    publish,
    subscribe,
    text,
    u16,
    u32,
)

SESSION_EXPIRY = b"\x11" + u32(300)

STRANGERS = {
    "HTTP": (b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", "received HTTP.*--ws-port"),
    "TLS": (bytes.fromhex("16030100a5010000a10303"), "received TLS.*--mqtts-port"),
    "SSH": (b"SSH-2.0-x\r\n", "received SSH"),
    "a proxy's header": (b"PROXY TCP4 10.0.0.7 10.0.0.1 5000 1883\r\n" + connect("x"), "--mqtt-proxy-protocol"),
    "MQTT without CONNECT": (packet(PINGREQ), "expected an MQTT CONNECT packet.*0xc0"),
    "one letter": (b"G", "expected an MQTT CONNECT packet.*0x47"),
}


@pytest.fixture(scope="module")
def node(shared_cluster, tmp_path_factory):
    authority = make_authority(tmp_path_factory.mktemp("authority"), ["127.0.0.1"])
    # The CONNECT timeout cannot be the reason that a connection is closed.
    flags = [*authority.flags, "--log-level", "debug", "--connect-timeout", "3600"]
    return shared_cluster.node(flags=flags, ports={"mqtts": 0, "wss": "off"})


@pytest.mark.parametrize("name", STRANGERS)
def test_a_connection_that_is_not_mqtt_is_closed_at_once(node, name):
    data, line = STRANGERS[name]
    seen = node.log_length()
    with Raw(node.mqtt) as raw:
        raw.send(data)
        raw.expect_end()
    node.wait_for_log(f"info .*{line}", start=seen)


@pytest.mark.parametrize("data, line", [(connect("x"), "--mqtt-port"), (STRANGERS["HTTP"][0], "received HTTP")])
def test_a_connection_without_tls_to_a_tls_listener_is_closed_at_once(node, data, line):
    seen = node.log_length()
    with Raw((node.address, node.ports["mqtts"])) as raw:
        raw.send(data)
        with contextlib.suppress(ConnectionResetError):
            # A TLS alert may precede the close.
            while raw.socket.recv(100):
                pass
    node.wait_for_log(f"info .*{line}", start=seen)


@pytest.mark.parametrize("qos, answer", [(1, PUBREC), (1, PUBCOMP), (2, PUBACK), (2, PUBCOMP)])
def test_an_acknowledgement_of_the_wrong_type_closes_the_connection_and_the_message_is_resent(node, qos, answer):
    topic, name = unique("wrong"), unique("client")
    message = text(topic) + u16(1) + b"\x00x"
    with Raw(node.mqtt) as raw, Raw(node.mqtt) as sender:
        raw.connect(name, flags=0, props=SESSION_EXPIRY)
        raw.send(subscribe(topic, options=qos))
        assert raw.packet()[0] == SUBACK
        sender.connect(unique("sender"))
        sender.send(publish(topic, b"x", qos=qos))
        assert raw.packet() == (PUBLISH | qos << 1, message)
        raw.send(packet(answer, u16(1)))
        raw.expect_disconnect(0x82)
    with Raw(node.mqtt) as raw:
        assert raw.connect(name, flags=0, props=SESSION_EXPIRY)[0] == 1
        assert raw.packet() == (PUBLISH | 8 | qos << 1, message)


def test_connects_and_disconnects_are_logged_at_debug_level(node):
    name, seen = unique("client"), node.log_length()
    with Raw(node.mqtt) as raw:
        raw.connect(name, version=4)
        port = raw.socket.getsockname()[1]
        node.wait_for_log(f"debug .*:{port} client={name} .*client connected", start=seen)
    node.wait_for_log(f"debug .*:{port} client={name} .*client disconnected: connection lost", start=seen)


def test_a_takeover_is_logged_with_both_connections(two):
    name = unique("twice")
    first, second = two
    with Raw(first.mqtt) as old, Raw(first.mqtt) as new, Raw(second.mqtt) as elsewhere:
        old.connect(name)
        new.connect(name)
        old.expect_disconnect(0x8E)
        ports = [raw.socket.getsockname()[1] for raw in (old, new)]
        first.wait_for_log(f"info .*:{ports[0]} client={name} .*taken over.*:{ports[1]}")
        elsewhere.connect(name)
        new.expect_disconnect(0x8E)
        first.wait_for_log(f"info .*:{ports[1]} client={name} .*taken over.*node {second.name}")


def test_empty_credentials_count_as_anonymous_and_a_refused_login_logs_its_user(cluster, tmp_path):
    file = tmp_path / "passwords"
    command = [BINARY, "passwd", str(file), "alice", "--iterations", "4096"]
    subprocess.run(command, input="secret\n", text=True, check=True, timeout=PATIENCE, env=ENVIRONMENT)
    node = cluster.node(flags=["--password-file", str(file), "--anonymous", "private"])

    def answer(flags, rest):
        with Raw(node.mqtt) as raw:
            raw.send(connect("c", 4, flags=flags, rest=rest))
            first, body = raw.packet()
            assert first == CONNACK
            return body[1]

    assert answer(0x02, b"") == 0
    assert answer(0x82, text("")) == 0
    assert answer(0xC2, text("") + binary(b"")) == 0
    assert answer(0xC2, text("alice") + binary(b"secret")) == 0
    assert answer(0x82, text("alice")) == 4
    assert answer(0xC2, text("alice") + binary(b"")) == 4
    node.wait_for_log("warning .*client=c user=alice .*refused: no password")
    node.wait_for_log("warning .*client=c user=alice .*refused: wrong user name or password")
