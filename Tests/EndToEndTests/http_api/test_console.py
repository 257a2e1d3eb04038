"""Health probes and metrics over HTTP, as scripts, load balancers and Prometheus request them."""

import http.client
import json
import re
import shutil
import signal
import socket
import ssl
import subprocess
import time
import urllib.parse

import pytest

from support.console import FREE, TOKEN, ask, metrics
from support.documentation import fields, names, section
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, ROOT, Client, require, unique, until
from support.measurements import record
from support.openapi import validate_response
from support.ports import unused_port

RULES = ROOT / "deploy/prometheus/dunlin.rules.yml"
DASHBOARD = ROOT / "deploy/prometheus/dashboard.json"


@pytest.fixture(scope="module")
def nodes(shared_cluster, tmp_path_factory):
    """Two nodes with every feature that has metrics. The second gives the first a peer and a replica node."""
    certificate, key = (str(tmp_path_factory.mktemp("tls") / name) for name in ["cert.pem", "key.pem"])
    subject = ["-subj", "/CN=localhost", "-days", "20", "-nodes", "-newkey", "rsa:2048"]
    subprocess.run(
        ["openssl", "req", "-x509", *subject, "-out", certificate, "-keyout", key], check=True, capture_output=True
    )
    found = []
    for _ in range(2):
        data = str(tmp_path_factory.mktemp("data") / "node")
        flags = ["--data", data, "--replicas", "1", "--tls-cert", certificate, "--tls-key", key]
        found.append(shared_cluster.node(join=found[:1], flags=flags, ports=FREE | {"mqtts": 0, "wss": 0}))
    until(lambda: metrics(found[0])["dunlin_replica_backups"] == 1, "a backup")
    return found


@pytest.fixture
def gateway(cluster):
    """A node whose bridge cannot connect, because the remote port is bound but not listening."""
    with socket.socket() as remote:
        remote.bind(("127.0.0.1", 0))
        url = f"mqtt://127.0.0.1:{remote.getsockname()[1]}"
        flags = ["--uplink-to", url, "--uplink-client-id", "gateway", "--uplink-out", "plant/#"]
        node = cluster.node(flags=flags, ports=FREE)
        until(lambda: metrics(node).get('dunlin_bridge_connected{bridge="uplink"}') == 0, "the bridge runs")
        yield node


def test_a_disconnected_bridge_is_reported_as_documented_and_the_node_stays_ready(gateway):
    def get(path):
        status, text = ask(gateway, f"/api/v1{path}")
        assert status == 200, text
        validate_response("GET", path, status, json.loads(text))
        return json.loads(text)

    with Client(gateway) as client:
        client.publish("plant/1", "x", qos=1)
    until(lambda: metrics(gateway)['dunlin_bridge_queued_messages{bridge="uplink"}'] == 1, "the message is queued")
    until(lambda: "error" in get("/bridges")["items"][0], "an attempt has failed")
    # test_bridge_metered.py has the fields of a bridge that is connected.
    others = {"items[].compressed", "items[].bytes_per_month", "items[].health_topic"}
    documented = names(section("reference/admin-commands.md", "Bridges"), "field")
    assert fields(get("/bridges"), "items") == documented - others and others <= documented
    assert [(item["name"], item["state"]) for item in get("/status")["bridges"]] == [("uplink", "connecting")]
    assert ask(gateway, "/readyz") == (200, "ok\n")


def test_the_console_port_also_serves_https(nodes):
    tls = ssl.create_default_context()
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    connection = http.client.HTTPSConnection(*nodes[0].ready["console"].rsplit(":", 1), timeout=PATIENCE, context=tls)
    for _ in range(2):
        connection.request("GET", "/metrics")
        assert b"dunlin_ready 1" in connection.getresponse().read()
    connection.close()


def test_the_served_metrics_are_exactly_the_documented_ones(nodes, gateway):
    with Client(nodes[0]) as client:
        client.publish(unique("topic"), "x", qos=1)
        until(lambda: 'dunlin_peer_round_trip_seconds{peer="n2"}' in metrics(nodes[0]), "a round trip")
    documented = names(section("reference/metrics.md", "Metrics"), "metric")
    with Client(gateway) as worker:
        worker.subscribe("$share/workers/jobs", qos=1)
        served = {series.partition("{")[0] for series in metrics(nodes[0]) | metrics(gateway)}
    # These need stations or a bridge that has run for a minute. test_stations.py and test_bridge_metered.py have them.
    others = {f"dunlin_station_{name}" for name in ("state", "queued_messages", "monthly_bytes")}
    others.add("dunlin_bridge_monthly_bytes")
    assert served == documented - others and others <= documented
    used = re.findall(r"\b(?:dunlin|process)_[a-z_]+", RULES.read_text() + DASHBOARD.read_text())
    assert set(used) <= documented


def test_metrics_count_activity_and_contain_no_client_supplied_text(nodes):
    before = metrics(nodes[0])
    name = unique('a"b\\c')
    with Client(nodes[0], client_id=name) as client:
        client.subscribe(f"{name}/#")
        for _ in range(3):
            client.publish(f"{name}/x", "x", qos=1)
            client.receive()
        after = metrics(nodes[0])
        assert name not in ask(nodes[0], "/metrics")[1]
    assert after["dunlin_publishes_received_total"] - before["dunlin_publishes_received_total"] == 3
    assert after['dunlin_clients{state="connected"}'] - before['dunlin_clients{state="connected"}'] == 1
    week = 7 * 86_400
    assert week < after['dunlin_certificate_expiry_timestamp_seconds{listener="mqtts"}'] - time.time() < 4 * week


def test_probes_follow_the_nodes_lifecycle(cluster):
    node = cluster.node(ports=FREE, flags=["--max-connections", "1"])
    assert [ask(node, path) for path in ["/startupz", "/livez", "/readyz", "/readyz?strict"]] == [(200, "ok\n")] * 4
    assert ask(node, "/readyz", method="HEAD") == (200, "")
    with Client(node):
        until(lambda: ask(node, "/readyz") == (503, "connections\n"), "no client is taken")
        assert ask(node, "/livez") == (200, "ok\n")
    until(lambda: ask(node, "/readyz") == (200, "ok\n"), "clients are taken again")


def test_a_draining_node_is_live_but_not_ready(cluster):
    first = cluster.node(ports=FREE, flags=["--drain-time", "3600", "--shards", "1"])
    cluster.node(join=[first])
    # The first client is disconnected immediately; the second keeps the node draining.
    with Client(first, version=4), Client(first, version=4):
        first.process.send_signal(signal.SIGTERM)
        until(lambda: ask(first, "/readyz") == (503, "draining\n"), "it drains")
        assert ask(first, "/livez") == (200, "ok\n")


def test_a_node_reports_draining_but_accepts_clients_during_the_drain_notice(cluster):
    first = cluster.node(ports=FREE, flags=["--drain-notice", "3600"])
    cluster.node(join=[first])
    with Client(first):
        first.process.send_signal(signal.SIGTERM)
        until(lambda: ask(first, "/readyz") == (503, "draining\n"), "it says so")
        begin = time.monotonic()
        # A load balancer may not have noticed yet, so the node still accepts clients.
        with Client(first):
            pass
        until(lambda: time.monotonic() - begin > 0.2, "the next signal is no repetition")
        first.process.send_signal(signal.SIGTERM)
        first.expect_exit()


def test_metrics_require_local_access_or_a_token(cluster, tmp_path):
    tokens = tmp_path / "tokens"
    tokens.write_text(f"metrics {TOKEN}\n")
    (tmp_path / "passwords").write_text("")
    node = cluster.node(ports=FREE, flags=["--console-token-file", str(tokens)])
    assert ask(node, "/metrics")[0] == 200
    # A request after DNS rebinding, and one through a proxy.
    for headers, status in [({"Host": "evil.example"}, 421), ({"Via": "1.1 proxy"}, 401)]:
        answer, text = ask(node, "/metrics", headers)
        assert answer == status and set(json.loads(text)) == {"type", "title", "detail"}
        assert ask(node, "/readyz", headers)[0] == 200
    node.wait_for_log("HTTP request refused: wrong-host")
    strict = cluster.node(
        ports=FREE, flags=["--console-token-file", str(tokens), "--password-file", str(tmp_path / "passwords")]
    )
    assert ask(strict, "/metrics")[0] == 401
    assert ask(strict, "/metrics", {"Authorization": f"Bearer {TOKEN}"})[0] == 200
    # Tokens are reloaded while the node runs. An invalid file changes nothing.
    other = TOKEN[::-1]
    tokens.write_text(f"metrics {other}\n")
    strict.process.send_signal(signal.SIGHUP)
    until(lambda: ask(strict, "/metrics", {"Authorization": f"Bearer {other}"})[0] == 200, "the new token opens")
    assert ask(strict, "/metrics", {"Authorization": f"Bearer {TOKEN}"})[0] == 401
    start = strict.log_length()
    tokens.write_text("metrics short\n")
    strict.process.send_signal(signal.SIGHUP)
    strict.wait_for_log("line 1 has a token shorter than 32 characters", start)
    assert ask(strict, "/metrics", {"Authorization": f"Bearer {other}"})[0] == 200


def test_unusual_requests_are_answered_and_idle_connections_block_nobody(cluster):
    node = cluster.node(ports=FREE)
    for method, path, status in [("GET", "/nothing", 404), ("POST", "/metrics", 405), ("GET", "/metrics/", 404)]:
        assert ask(node, path, method=method)[0] == status
    address = tuple(node.ready["console"].rsplit(":", 1))
    idle = [socket.create_connection(address, timeout=PATIENCE) for _ in range(100)]
    try:
        begin = time.monotonic()
        assert ask(node, "/readyz") == (200, "ok\n")
        record("console.probe_seconds", time.monotonic() - begin)
        idle[-1].sendall(b"nonsense\r\n\r\n")
        assert idle[-1].recv(100).startswith(b"HTTP/1.1 400 ")
    finally:
        for connection in idle:
            connection.close()


def test_a_console_port_in_use_is_fatal_only_if_it_was_set_explicitly(cluster):
    first = cluster.node(ports=FREE)
    address, port = first.ready["console"].rsplit(":", 1)
    settings = ["--bind", address, "--mqtt-port", "0", "--ws-port", "off", "--gossip-port", "off"]
    node = subprocess.run(
        [BINARY, *settings, "--control-socket", "off", "--console-port", port],
        capture_output=True,
        text=True,
        timeout=PATIENCE,
        env=ENVIRONMENT,
    )
    assert node.returncode == 1
    assert f"{address}:{port} (--console-port) is in use" in node.stderr
    with socket.create_server(("127.0.0.99", 7948)):
        other = cluster.node(address="127.0.0.99")
        assert other.ready["console"] == "off"
        other.wait_for_log("set another port with --console-port")


@pytest.mark.full
def test_prometheus_reads_three_nodes(cluster, tmp_path):
    require(shutil.which("prometheus"), "Prometheus is not installed")
    first = cluster.node(ports=FREE)
    nodes = [first] + [cluster.node(join=[first], ports=FREE) for _ in range(2)]
    text = ask(first, "/metrics")[1]
    for command, given in [(["metrics"], text), (["rules", str(RULES)], None)]:
        done = subprocess.run(["promtool", "check", *command], input=given, capture_output=True, text=True)
        assert done.returncode == 0 and "error" not in done.stderr, done.stdout + done.stderr

    address = f"127.0.0.1:{unused_port()}"
    targets = [node.ready["console"] for node in nodes]
    settings = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(RULES)],
        "scrape_configs": [{"job_name": "dunlin", "static_configs": [{"targets": targets}]}],
    }
    (tmp_path / "prometheus.yml").write_text(json.dumps(settings))
    server = subprocess.Popen(
        ["prometheus", f"--config.file={tmp_path}/prometheus.yml", f"--web.listen-address={address}"]
        + [f"--storage.tsdb.path={tmp_path}/data"],
        stderr=(tmp_path / "prometheus.log").open("w"),
    )

    def query(expression):
        connection = http.client.HTTPConnection(*address.split(":"), timeout=PATIENCE)
        try:
            connection.request("GET", f"/api/v1/query?{urllib.parse.urlencode({'query': expression})}")
            return json.loads(connection.getresponse().read())["data"]["result"]
        except (OSError, KeyError, json.JSONDecodeError):
            return []
        finally:
            connection.close()

    try:
        until(lambda: [point["value"][1] for point in query("up")] == ["1"] * 3, "three nodes are up")
        panels = json.loads(DASHBOARD.read_text())["panels"]
        for target in [target for panel in panels for target in panel["targets"]]:
            expression = target["expr"].replace("$job", "dunlin").replace("$__rate_interval", "5s")
            # Skip expressions that match only during a fault, or that need storage, replicas, bridges or stations.
            if any(word in expression for word in ["> 0", "storage", "replica", "bridge", "station"]):
                continue
            until(lambda: query(expression), expression)  # noqa: B023
        assert query("ALERTS") == []
        nodes[2].kill()
        until(lambda: query('ALERTS{alertname="DunlinDown"}'), "the alert for a node that is gone")
    finally:
        server.kill()
        server.wait()
