"""A converted configuration listens on the same addresses as mosquitto."""

import socket

import pytest

from support.dunlin import BINARY, CHECK, PATIENCE, require
from support.installation import Installation, run, succeed

V4, OTHER_V4, V6 = ADDRESSES = ["127.0.0.1", "127.0.0.2", "::1"]


def has_ipv6():
    try:
        socket.create_server((V6, 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


def accepts(host, port):
    try:
        socket.create_connection((host, port), PATIENCE).close()
    except ConnectionRefusedError:
        return False
    return True


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ("listener PORT 0.0.0.0\nlistener PORT ::", ADDRESSES),
        ("listener PORT\nsocket_domain ipv4\nlistener PORT\nsocket_domain ipv6", ADDRESSES),
        ("listener PORT ::\nlistener PORT 127.0.0.1", [V4, V6]),
        ("listener PORT ::", [V6]),
        ("listener PORT localhost", [V4, V6]),
        ("listener PORT localhost\nsocket_domain ipv4", [V4]),
        ("listener PORT\nbind_interface lo", [V4, V6]),
        ("listener PORT\nbind_interface lo\nsocket_domain ipv6", [V6]),
        ("listener PORT lo\nprotocol websockets\nsocket_domain ipv4", [V4]),
    ],
)
@pytest.mark.matrix(every=3)
def test_a_listener_accepts_connections_on_the_expected_addresses(tmp_path, lines, expected):
    require(has_ipv6(), "the loopback interface has no IPv6 address")
    site = Installation(tmp_path, False)
    try:
        site.serve("allow_anonymous true", lines.replace("PORT", str(site.ports[0])))
        assert [host for host in ADDRESSES if accepts(host, site.ports[0])] == expected
    finally:
        site.stop()
    succeed(*CHECK, "--config", tmp_path / "dunlin.yaml")


def test_config_check_tries_every_address_of_a_listeners_host_name():
    require(has_ipv6(), "the loopback interface has no IPv6 address")
    with socket.create_server((V6, 0), family=socket.AF_INET6) as taken:
        listener = ["--mqtt-bind", "localhost", "--mqtt-port", taken.getsockname()[1]]
        done = run(*CHECK, "--gossip-port", "off", "--ws-port", "off", *listener)
    assert done.returncode == 1 and "(--mqtt-port) is in use" in done.stderr


@pytest.mark.parametrize(
    ("listeners", "words"),
    [
        ("{bind: 127.0.0.1, ip-version: 6}", "ip-version does not match the IPv4 address"),
        ("{socket: /s, ip-version: 4}", "ip-version cannot be combined with socket"),
        ("{ip-version: 6}, {bind: '::1'}", "are both 1883"),
    ],
)
def test_contradictory_listener_settings_are_reported(tmp_path, listeners, words):
    (tmp_path / "n.yaml").write_text(f"listeners: [{listeners}]")
    done = run(BINARY, "config", "--config", tmp_path / "n.yaml")
    assert done.returncode == 64 and words in done.stderr


def test_the_check_fails_if_the_conversion_left_no_listener(tmp_path):
    (tmp_path / "m.conf").write_text("listener 1883\nplugin /usr/lib/mosquitto_dynamic_security.so\n")
    succeed(BINARY, "config", "--from", tmp_path / "m.conf", "--write", tmp_path / "n.yaml")
    done = run(*CHECK, "--config", tmp_path / "n.yaml")
    assert done.returncode == 1 and "no MQTT listener is enabled" in done.stderr
    succeed(*CHECK, "--config", tmp_path / "n.yaml", "--mqtt-port", "off")
