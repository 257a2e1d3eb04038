"""Bridges over slow links and proxies, and bridges that form loops."""

import contextlib
import shutil
import signal
import subprocess

import pytest

from support.bridges import END, REMOTE_ADDRESS, bridge, configure, noisy, remote_broker, send_numbers, wait_for_bridge
from support.certificates import make_authority
from support.dunlin import Client, require, until
from support.mqtt5 import properties
from support.scripted_remote import STANDALONE, closed_port, reload, rule, send, settings, start_gateway, wait_for_error
from support.tiers import full_only
from support.wire import PUBLISH


@pytest.fixture
def slow_link(cluster, network, tmp_path):
    """Starts a remote broker and a gateway whose uplink has this rate and modem buffer."""

    def start(rate, buffer, **values):
        near, far = network.hosts
        shaping = ["tc", "qdisc", "add", "dev", "eth0", "root", "tbf", "rate", rate, "burst", "2000", "limit", buffer]
        subprocess.run([*near.prefix, *shaping], check=True)
        # ARP would wait in this buffer too, unlike in a modem's, and the hosts would lose each other when it is full.
        for host, other in ((near, far), (far, near)):
            command = [*other.prefix, "cat", "/sys/class/net/eth0/address"]
            ethernet = subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()
            host.ip("neigh", "replace", other.address, "lladdr", ethernet, "dev", "eth0", "nud", "permanent")
        remote = cluster.node("hq", address=far.address, prefix=far.prefix, ports=STANDALONE)
        flags = configure(tmp_path / "dunlin.yaml", hq=settings(f"mqtt://{remote.host}", **values))
        node = cluster.node("gateway", address=near.address, prefix=near.prefix, flags=flags, ports=STANDALONE)
        wait_for_bridge(node, state="connected")
        with far.inside():
            client = Client(remote)
        client.subscribe("plant/#", 1)
        return node, near, client

    return start


@pytest.mark.full
@pytest.mark.parametrize("network", [2], indirect=True)
def test_a_bridge_sends_a_message_only_once_even_if_the_transfer_outlasts_its_timeouts(slow_link):
    node, host, client = slow_link("16kbit", "64k", ack_timeout=4, keep_alive=0)
    with host.inside():
        send(node, "plant/a", noisy(0, 24_000), END)
    with client:
        assert [len(client.receive().payload) for _ in range(2)] == [24_000, len(END)]
    wait_for_bridge(node, queued_messages=0)
    assert "bridge disconnected" not in node.log()


@pytest.mark.parametrize("network", [2], indirect=True)
def test_a_qos_0_message_overtakes_the_bridge_backlog_on_a_slow_link(slow_link):
    node, host, client = slow_link("256kbit", "4k", out=[rule("plant/live", qos=0), "plant/a"])
    with host.inside():
        send_numbers(node, "plant/a", range(1_000), 1, 1_000, is_noisy=True)
        before = bridge(node)["sent"]
        send(node, "plant/live", END, qos=0)
        after = bridge(node)["sent"]
    with client:
        overtaken_at = next(number for number in range(1_001) if client.receive().payload == END)
    assert before <= overtaken_at < after + 100


@contextlib.contextmanager
def http_proxy(directory):
    """tinyproxy, which requires the user `seven`. Yields its URL and its log."""
    require(shutil.which("tinyproxy"), "no tinyproxy on this machine")
    with closed_port() as url:
        port = url.rsplit(":", 1)[1]
    path, log = directory / "tinyproxy.conf", directory / "tinyproxy.log"
    path.write_text(f'Listen {REMOTE_ADDRESS}\nPort {port}\nBasicAuth seven correct-horse\nLogFile "{log}"\n')
    process = subprocess.Popen(["tinyproxy", "-d", "-c", path])
    try:
        yield f"http://{REMOTE_ADDRESS}:{port}", log
    finally:
        process.kill()
        process.wait()


@pytest.mark.parametrize("scheme", ["mqtts", full_only("mqtt"), full_only("ws"), full_only("wss")])
def test_proxy_tunnels_the_connection_with_credentials(cluster, tmp_path, scheme):
    authority = make_authority(tmp_path, [REMOTE_ADDRESS])
    ports = STANDALONE | {"mqtts": 0, "ws": 0, "wss": 0}
    remote = cluster.node("hq", address=REMOTE_ADDRESS, ports=ports, flags=authority.flags)
    password = tmp_path / "password"
    password.write_text("hunter2\n")
    tls = {"tls_ca": authority.certificate} if scheme in ["mqtts", "wss"] else {}
    with http_proxy(tmp_path) as (proxy, log), Client(remote) as client:
        client.subscribe("plant/#", 1)
        url = f"{scheme}://{remote.ready[scheme]}"
        node = start_gateway(
            cluster, tmp_path, url, proxy=proxy, proxy_user="seven", proxy_password_file=str(password), **tls
        )
        send(node, "plant/a", b"1")
        wait_for_error(node, "proxy", "proxy-user")
        password.write_text("correct-horse\n")
        assert client.payloads(1) == ["1"]
        assert f"CONNECT {remote.ready[scheme]} " in log.read_text()
        assert "hunter2" not in node.log() and "correct-horse" not in node.log()


@pytest.mark.full
def test_a_bridge_reports_a_proxy_address_that_is_not_an_http_proxy(cluster, tmp_path):
    remote = cluster.node("hq", address=REMOTE_ADDRESS, ports=STANDALONE)
    wait_for_error(start_gateway(cluster, tmp_path, "mqtt://hq.invalid", proxy=f"http://{remote.host}"), "check proxy")


def test_a_bridges_tls_name_can_match_a_common_name_that_is_not_a_host_name(cluster, tmp_path):
    authority = make_authority(tmp_path, [REMOTE_ADDRESS])
    authority.sign("MQTT Broker", ["192.0.2.1"])
    flags = ["--tls-cert", str(tmp_path / "MQTT Broker.pem"), "--tls-key", str(tmp_path / "MQTT Broker.key")]
    remote = cluster.node("hq", address=REMOTE_ADDRESS, ports=STANDALONE | {"mqtts": 0, "wss": "off"}, flags=flags)
    values = {"to": f"mqtts://{remote.ready['mqtts']}", "tls_ca": authority.certificate}
    node = start_gateway(cluster, tmp_path, tls_name="Other Broker", **values)
    wait_for_error(node, "not valid for other broker")
    reload(node, hq=settings(tls_name="MQTT Broker", **values))
    wait_for_bridge(node, state="connected")


@pytest.mark.parametrize("direction", ["out", "in"])
def test_a_bridge_loop_between_two_brokers_is_stopped_and_reported(cluster, tmp_path, direction):
    paths = [tmp_path / f"{name}.yaml" for name in "ab"]
    nodes = [cluster.node(path.stem, flags=configure(path), ports=STANDALONE) for path in paths]
    for node, path, other in zip(nodes, paths, reversed(nodes), strict=True):
        configure(path, hq={"to": f"mqtt://{other.host}", "client-id": node.name, direction: ["plant/#"]})
        node.process.send_signal(signal.SIGHUP)
        wait_for_bridge(node, state="connected")

    def has_looped():
        send(nodes[0], "plant/alarm", b"fire")
        return any("plant/alarm return" in bridge(node).get("error", "") for node in nodes)

    until(has_looped, "the loop is reported")
    with Client(nodes[0]) as client:
        client.subscribe("plant/next", 1)
        rejected = sum(bridge(node)["rejected"] for node in nodes)
        send(nodes[0], "plant/next", b"1")
        assert client.payloads(2) == ["1", "1"]
        until(lambda: sum(bridge(node)["rejected"] for node in nodes) > rejected, "the returned message is discarded")
    counts = []

    def has_ended():
        counts.append([(item["sent"], item["received"]) for item in map(bridge, nodes)])
        return counts[-10:] == [counts[-1]] * 10

    until(has_ended, "no message circulates")


def test_overlapping_bridges_to_one_remote_are_refused_unless_an_exception_separates_their_topics(cluster, tmp_path):
    with remote_broker("mosquitto", tmp_path) as remote, Client(remote) as client:
        url = f"mqtt://{remote.host}"
        bulk = {"to": url, "both": [{"topics": "plant/#", "except": ["plant/alarm/#", "plant/+/debug"]}]}
        alarms = {"to": url, "out": ["plant/alarm/#"]}
        node = cluster.node(flags=configure(tmp_path / "dunlin.yaml", hq=bulk, alarms=alarms), ports=STANDALONE)
        client.subscribe("plant/#", 1)
        for topic in ["plant/alarm/fire", "plant/a/debug", "plant/a"]:
            send(node, topic, topic.encode())
        wait_for_bridge(node, "alarms", sent=1)
        wait_for_bridge(node, sent=1, queued_messages=0, rejected=0, received=0)
        assert sorted(client.payloads(2)) == ["plant/a", "plant/alarm/fire"]
        reload(node, "would circulate forever", hq=bulk | {"both": ["plant/#"]}, alarms=alarms)


def test_a_response_reaches_the_requester_through_bridge_rules_that_remap_topics(cluster, tmp_path):
    with remote_broker("mosquitto", tmp_path) as remote, Client(remote) as responder:
        responder.subscribe("site7/requests", 1)
        values = {"out": [rule("requests", "site7/requests")], "in_": [rule("site7/replies/+", "replies/+")]}
        node = start_gateway(cluster, tmp_path, f"mqtt://{remote.host}", **values)
        with Client(node) as requester:
            requester.subscribe("replies/1", 1)
            requester.publish(
                "requests", "ping", 1, properties=properties(PUBLISH >> 4, {"ResponseTopic": "replies/1"})
            )
            responder.publish(responder.receive().properties.ResponseTopic, "pong", 1, retain=True)
            assert requester.payloads(1) == ["pong"]
