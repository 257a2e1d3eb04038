"""`listeners:` in the settings file."""

import re

import pytest

from support.certificates import make_authority
from support.dunlin import BINARY, CHECK, ROOT
from support.installation import HOST, ConfiguredNode, run, succeed
from support.wire import PUBACK, PUBLISH, SUBACK, UNSUBACK, Raw, publish, subscribe, text, u16, unsubscribe


@pytest.fixture
def start(cluster, tmp_path):
    def start(yaml):
        (tmp_path / "n.yaml").write_text(f"gossip-port: off\nbind: {HOST}\n{yaml}")
        cluster.nodes.append(ConfiguredNode(tmp_path / "n.yaml"))
        return cluster.nodes[-1].start()

    return start


def port(node, name):
    return int(node.ready[name].rsplit(":", 1)[1])


def test_only_listed_listeners_and_those_with_a_port_setting_are_open(start):
    node = start("ws-port: 0\nlisteners: [{port: 0}, {port: 0}, {port: 0, transport: ws}, {port: 0, name: hall}]")
    assert {name for name, value in node.ready.items() if ":" in value} == {"mqtt", "mqtt2", "ws", "ws2", "hall"}


def test_connack_announces_a_listeners_restrictions(start):
    node = start("max-qos: 0\nretain: false\nlisteners: [{port: 0}, {port: 0, max-qos: 1}]")
    for name, qos, message, code in [("mqtt", 0, {"qos": 1}, 0x9B), ("mqtt2", 1, {"retain": True}, 0x9A)]:
        with Raw((HOST, port(node, name))) as client:
            _, told = client.connect("a")
            assert bytes([0x24, qos]) in told and b"\x25\x00" in told
            client.send(publish("a", **message))
            client.expect_disconnect(code)


def test_each_listener_has_its_own_certificate(start, tmp_path):
    for name in "ab":
        (tmp_path / name).mkdir()
        make_authority(tmp_path / name, [HOST])
    a, b = (f"tls: {{cert: {tmp_path}/{name}/server.pem, key: {tmp_path}/{name}/server.key}}" for name in "ab")
    node = start(
        f"{a}\nlisteners: [{{name: a, port: 0, transport: mqtts}}, {{name: b, port: 0, transport: mqtts, {b}}}]"
    )
    for name in "ab":
        succeed(
            "mosquitto_pub", "-h", HOST, "-p", port(node, name), "--cafile", tmp_path / name / "ca.pem", "-t", "a", "-n"
        )


def test_a_mount_point_applies_to_aliases_share_groups_and_unsubscribing(start):
    node = start("listeners: [{port: 0}, {port: 0, mount-point: hall/}]")
    with Raw((HOST, port(node, "mqtt"))) as outer, Raw((HOST, port(node, "mqtt2"))) as inner:
        outer.connect("outer")
        inner.connect("inner", props=b"\x22" + u16(1))
        inner.send(subscribe("$share/g/#"))
        assert inner.packet() == (SUBACK, u16(1) + b"\x00\x00")
        # The first two match hall/#, but have no topic below the mount point.
        outer.send(publish("hall") + publish("hall/") + publish("a") + publish("hall/a", b"1"))
        assert inner.packet()[1].startswith(text("a"))
        outer.send(subscribe("#"))
        assert outer.packet()[0] == SUBACK
        inner.send(unsubscribe("$share/g/#"))
        assert inner.packet() == (UNSUBACK, u16(1) + b"\x00\x00")
        inner.send(publish("b", props=b"\x23" + u16(1)) + publish("", props=b"\x23" + u16(1)))
        assert [outer.packet() for _ in range(2)] == [(PUBLISH, text("hall/b") + b"\x00")] * 2
        inner.send(publish("x" * 65_535, qos=1))
        kind, body = inner.packet()
        assert (kind, body[2]) == (PUBACK, 0x90)


def test_a_session_resumed_under_a_mount_point_delivers_nothing_from_outside_it(start):
    node = start("listeners: [{port: 0}, {port: 0, mount-point: hall/}]")
    outer, inner = (["-h", HOST, "-p", port(node, name), "-q", 1] for name in ("mqtt", "mqtt2"))
    succeed("mosquitto_sub", *outer, "-c", "-i", "a", "-t", "#", "-E")
    for topic in ["office/a", "hall/b"]:
        succeed("mosquitto_pub", *outer, "-t", topic, "-m", "x")
    assert succeed("mosquitto_sub", *inner, "-c", "-i", "a", "-t", "c", "-C", 1, "-v") == "b x\n"


def test_a_unix_socket_is_replaced_only_if_its_node_is_dead(start, tmp_path):
    path = tmp_path / "s"
    node = start(f"listeners: [{{socket: {path}}}]")
    assert node.ready["mqtt"] == str(path)
    for command in (node.command(), [*CHECK, "--config", node.path]):
        assert "it is in use" in run(*command).stderr
    node.kill()
    node.start()
    succeed("mosquitto_pub", "--unix", path, "-t", "a", "-n", "-q", 1)
    assert node.terminate() == 0 and not path.exists()
    path.write_text("mine")
    assert "not a socket" in run(*node.command()).stderr and path.read_text() == "mine"


@pytest.mark.parametrize(
    ("yaml", "words"),
    [
        ("listeners:\n  port: 1", "line 1: listeners takes a list"),
        ("listeners:\n- port: 1\n  prot: 2", "line 3: unknown setting prot for a listener; did you mean port?"),
        ("listeners:\n- mount-point: a/+/", "line 2: mount-point: 'a/+/' is not valid"),
        ("listeners:\n- tls-cert: a", "line 2: tls-cert needs the transport mqtts or wss"),
        ("listeners:\n- transport: wss", "line 2: the transport wss needs a certificate"),
        ("listeners:\n- {socket: /a, port: 1}", "port cannot be combined with socket"),
        ("listeners: [{name: a, port: 1}, {name: a, port: 2}]", "two listeners have the name a"),
        ("listeners: [{port: 1}, {port: 1}]", "listeners.mqtt2.port and listeners.mqtt.port are both 1"),
        ("listeners: [{anonymous: nobody}]", "listeners.mqtt.anonymous is set to nobody but no authentication"),
        ("mqtt-bind: 127.0.0.1\nlisteners: [{port: 1}]", "mqtt-bind has no effect with a listeners list"),
    ],
)
@pytest.mark.matrix(every=3)
def test_an_invalid_listener_is_reported(tmp_path, yaml, words):
    (tmp_path / "n.yaml").write_text(yaml)
    done = run(BINARY, "config", "--config", tmp_path / "n.yaml")
    assert done.returncode == 64 and words in done.stderr, done.stderr


def test_the_manuals_listener_example_is_valid(tmp_path):
    example = re.search(
        r"```yaml\n(listeners:.*?)```", (ROOT / "docs/reference/configuration.md").read_text(), re.DOTALL
    )
    (tmp_path / "n.yaml").write_text(example[1])
    assert "listeners.hall2.mount-point" in succeed(BINARY, "config", "--config", tmp_path / "n.yaml")


def test_a_node_starts_with_the_maximum_number_of_listeners_and_the_longest_names(cluster, tmp_path):
    (tmp_path / "n.yaml").write_text("listeners:\n" + "".join(f"- {{name: {n:x<16}, port: 0}}\n" for n in range(12)))
    flags = ["--config", str(tmp_path / "n.yaml"), "--replicas", "1", "--zone", "z" * 64]
    assert len([name for name in cluster.node(flags=flags).ready if name.endswith("xx")]) == 12


@pytest.mark.parametrize(
    ("flag", "name", "words"),
    [
        ("--tls-crl", "ca.pem", "no revocation list found"),
        ("--log-file", "missing/log", "check that its directory exists"),
    ],
)
def test_a_file_that_cannot_be_used_is_named_by_a_check_and_by_a_start(tmp_path, flag, name, words):
    authority = make_authority(tmp_path, [HOST])
    (tmp_path / "n.yaml").write_text("gossip-port: off\nconsole-port: off\nlisteners: [{port: 0, transport: mqtts}]")
    flags = [*authority.flags, "--tls-ca", authority.certificate, "--tls-client-certificates", "required"]
    for command in (CHECK, [BINARY]):
        done = run(*command, *flags, "--config", tmp_path / "n.yaml", flag, tmp_path / name)
        assert done.returncode == 1 and words in done.stderr and name in done.stderr
