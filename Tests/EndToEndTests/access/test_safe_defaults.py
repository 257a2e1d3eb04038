"""Default settings reveal nothing to a nearby host, another account or an unknown name."""

import contextlib
import os
import pty
import re
import subprocess

import pytest

from support import dunlin, wire
from support.api import do
from support.command_line import NO_PORTS, run, settings
from support.directory_support import (
    ACCEPTED,
    BAD_CREDENTIALS,
    CHEAP,
    NOT_AUTHORIZED,
    PASSWORD,
    add_user,
    log_in,
    login_code,
    secured_node,
    set_role,
)
from support.dunlin import BINARY, ENVIRONMENT, OLD_BINARY, PATIENCE, Tool
from support.failover import wait_for_copies
from support.members import command
from support.passwd import passwd
from support.pki import CA, PKI, dial
from support.tokens import SECRET, token
from support.webframes import BINARY as BINARY_FRAME
from support.webframes import frame, request, response_head

QUIET = ["--console-port", "off", "--control-socket", "off"]


@contextlib.contextmanager
def addresses(*flags):
    """Runs a node without `--bind`, and yields the host of each listener."""
    with Tool([BINARY, *NO_PORTS, *QUIET, *flags], env=ENVIRONMENT, stderr=subprocess.DEVNULL) as node:
        fields = dict(field.split("=", 1) for field in node.line().split()[2:])
        yield {name: address.rpartition(":")[0] for name, address in fields.items()}


@pytest.mark.parametrize(
    ("flags", "expected"),
    [
        ([], {"ws": "127.0.0.7", "gossip": "127.0.0.7", "link": "127.0.0.7"}),
        (["--ws-bind", "127.0.0.8"], {"ws": "127.0.0.8", "link": "127.0.0.7"}),
        (["--bind", "0.0.0.0"], {"ws": "127.0.0.7", "link": "0.0.0.0"}),
        (["--bind", "127.0.0.8", "--mqtt-bind", "0.0.0.0"], {"ws": "127.0.0.8", "link": "127.0.0.8"}),
        (["--mqtt-bind", "lo"], {"link": "127.0.0.1"}),
    ],
)
def test_websocket_and_the_cluster_ports_follow_the_mqtt_listener(flags, expected):
    with addresses("--mqtt-bind", "127.0.0.7", *flags) as hosts:
        assert {name: hosts[name] for name in expected} == expected


def test_closing_the_mqtt_port_closes_websocket_unless_that_has_a_setting():
    assert settings(run("config", "--mqtt-port", "off"))["ws-port"][0] == "off"
    assert settings(run("config", "--mqtt-port", "off", "--ws-path", "/mqtt"))["ws-port"][0] == "8083"


def test_cluster_ports_with_a_key_do_not_follow_the_mqtt_listener():
    with addresses("--mqtt-bind", "127.0.0.7", "--cluster-secret", SECRET) as hosts:
        assert hosts["link"] in ("[::]", "0.0.0.0")


@pytest.mark.parametrize("network", [2], indirect=True)
def test_a_member_exits_if_its_cluster_ports_would_follow_to_loopback(network, cluster, tmp_path):
    def start(host, join=()):
        flags = ["--data", str(tmp_path / host.address)]
        return cluster.node(join=join, flags=flags, address=host.address, prefix=host.prefix)

    first = start(network.hosts[0])
    wait_for_copies([first, start(network.hosts[1], [first])])
    assert first.terminate() == 0
    done = run(*NO_PORTS, *QUIET, *first.flags, "--mqtt-bind", "127.0.0.1")
    assert done.returncode == 1 and "--advertise" in done.stderr


def test_a_name_outside_the_directory_gets_no_topics(cluster, tmp_path):
    pki = PKI(tmp_path)
    pki.issue("root", None, CA)
    for name in ("server", "alice", "alise"):
        pki.issue(name, "root")
    (tmp_path / "secret").write_text(SECRET)
    assert passwd(tmp_path / "passwords", "bob", *CHEAP, typed=f"{PASSWORD}\n").returncode == 0
    flags = [*pki.flags("root", clients="optional"), "--tls-user-name"]
    flags += ["--jwt-secret-file", str(tmp_path / "secret"), "--password-file", str(tmp_path / "passwords")]
    node = secured_node(cluster, tmp_path, flags=flags, ports={"mqtts": 0})
    set_role(node, "devices", write=["plant/#"])
    add_user(node, "alice", None, ["devices"])
    for name, is_denied in [("alice", False), ("alise", True)]:
        with dial(node, pki.client(name)) as raw:
            raw.connect(name)
            raw.send(wire.publish("plant/press", qos=1))
            assert (NOT_AUTHORIZED in raw.packet()[1][2:3]) == is_denied
    node.wait_for_log("'alise' is not in the user directory")
    with log_in(node, "carol", token("carol")) as carol, log_in(node, "bob") as bob:
        for client in (carol, bob):
            assert client.publish("plant/press") == client.subscribe("#") == NOT_AUTHORIZED
        add_user(node, "carol", None, ["devices"])
        assert carol.publish("plant/press") == ACCEPTED


def test_a_token_with_an_audience_needs_the_setting(cluster, tmp_path):
    (tmp_path / "secret").write_text(SECRET)
    node = cluster.node(flags=["--jwt-secret-file", str(tmp_path / "secret")])
    assert login_code(node, "ann", token("ann")) == ACCEPTED
    for audience in ("billing", ["billing", "mqtt"]):
        assert login_code(node, "ann", token("ann", aud=audience)) == BAD_CREDENTIALS
    node.wait_for_log("--jwt-audience")


@pytest.mark.parametrize("flags", [[], ["--anonymous", "private"]], ids=["default", "private"])
def test_a_client_behind_an_untrusted_proxy_is_public(cluster, flags):
    node = cluster.node(flags=flags)
    for headers, code in [
        ({}, ACCEPTED),
        ({"X_Forwarded_For": "10.0.0.9"}, NOT_AUTHORIZED),
        ({"Forwarded": "for=203.0.113.7"}, NOT_AUTHORIZED),
        ({"X_Real_IP": "203.0.113.7"}, NOT_AUTHORIZED),
    ]:
        with wire.Raw((node.address, node.ports["ws"])) as raw:
            raw.send(request(**headers))
            assert response_head(raw).startswith(b"HTTP/1.1 101 ")
            raw.send(frame(BINARY_FRAME, wire.connect()))
            # The frame's header and the CONNACK's take two bytes each, and the flags one.
            assert raw.socket.makefile("rb").read(6)[5] == code, headers
    node.wait_for_log("--ws-trusted-proxy")


def test_a_terminal_gets_a_login_link_and_the_log_does_not(cluster, tmp_path):
    assert "key=" not in cluster.node(ports={"console": 0}).log()
    terminal, device = pty.openpty()
    words = [BINARY, *NO_PORTS, "--bind", "127.0.0.1", "--console-port", "0", "--control-socket", "off"]
    node = subprocess.Popen(words, stdout=device, stderr=subprocess.PIPE, text=True, env=ENVIRONMENT)
    os.close(device)
    try:
        with open(terminal) as screen:
            assert screen.readline().startswith("ready ")
            address, key = re.search(r"http://(.+)/#key=(\S+)", screen.readline()).groups()
            console = type("Console", (), {"ready": {"console": address}})
            assert do(console, "GET", "status")[0] == 401
            assert do(console, "POST", "session", {"Content-Type": "application/json"}, f'{{"key":"{key}"}}')[0] == 200
    finally:
        node.kill()
    assert key not in node.communicate(timeout=PATIENCE)[1]


def test_other_accounts_can_read_no_data(cluster, tmp_path):
    def readable():
        return [path.name for path in data.iterdir() if path.stat().st_mode & 0o077]

    data = tmp_path / "n1"
    data.mkdir(0o755)
    first = secured_node(cluster, tmp_path)
    wait_for_copies([first, secured_node(cluster, tmp_path, join=[first])])
    add_user(first, "ann")
    assert readable() == []
    first.kill()
    for pattern in ("dunlin.db*", "dunlin.changes", "copies"):
        for path in data.glob(pattern):
            path.chmod(0o755 if path.is_dir() else 0o644)
    (data / "notes").touch(0o644)
    first.start()
    assert readable() == ["notes"]


@pytest.mark.full
def test_a_cluster_of_the_last_release_with_passwords_and_no_key_upgrades_node_by_node(cluster, monkeypatch, tmp_path):
    assert passwd(tmp_path / "passwords", "ann", *CHEAP, typed=f"{PASSWORD}\n").returncode == 0

    def start(name, join=()):
        flags = ["--data", str(tmp_path / name), "--password-file", str(tmp_path / "passwords"), "--drain-time", "0"]
        return cluster.node(name, join, flags, environment={"DUNLIN_UNPROTECTED_CLUSTER": None})

    with monkeypatch.context() as patch:
        patch.setattr(dunlin, "BINARY", OLD_BINARY)
        nodes = [start("first")]
        nodes.append(start("second", nodes[:]))
    wait_for_copies(nodes)
    with log_in(nodes[0], "ann", client_id="logger", persistent=True) as logger:
        logger.subscribe("alarms", 1)
    for node in nodes:
        assert command("check", "--wait", "50", "--node", node.name, folder=node.control).returncode == 0
        assert node.terminate() == 0
        node.flags.append("--unprotected-cluster")
        with log_in(node.start(), "ann") as sensor:
            assert sensor.publish("alarms", node.name.encode()) == ACCEPTED
    with log_in(nodes[1], "ann", client_id="logger", persistent=True) as logger:
        assert [logger.receive()[1] for _ in nodes] == [b"first", b"second"]
