"""HTTP API actions on clients, messages and nodes, and the permissions that they need."""

import http.client
import json
import subprocess

import pytest

from support.api import around, do, found, get, token_of
from support.console import FREE, TOKEN, ask
from support.dunlin import BINARY, PATIENCE, Client, Tool, unique, until

# A CONNACK reason code.
BANNED = 0x8A


@pytest.fixture(scope="module")
def pair(shared_cluster, tmp_path_factory):
    """Two nodes that accept commands from each other."""
    keys = tmp_path_factory.mktemp("keys") / "keys"
    keys.write_text(subprocess.run([BINARY, "key", "generate"], check=True, capture_output=True, text=True).stdout)
    keys.chmod(0o600)
    nodes = []
    for _ in range(2):
        nodes.append(shared_cluster.node(join=nodes[:1], ports=FREE, flags=["--cluster-key-file", str(keys)]))
    until(lambda: len(found(nodes[0], "nodes")["items"]) == 2, "both answer")
    return nodes


def test_a_client_is_disconnected_from_any_node_and_banned_everywhere(pair):
    name = unique("noisy")
    client = Client(pair[1], client_id=name)
    status, answer = do(pair[0], "DELETE", f"client?id={name}&keep-out=3600")
    assert (status, answer["found"]) == (200, [pair[1].name])
    until(client.ended.is_set, "it is disconnected")
    client.close()

    def connect(node):
        with Client(node, client_id=name) as again:
            return again.connack[0]

    assert [connect(node) for node in pair] == [BANNED, BANNED]
    assert do(pair[0], "DELETE", f"client?id={name}&keep-out=0")[0] == 200
    assert [connect(node) for node in pair] == [0, 0]


def test_the_api_lists_a_topics_subscribers_and_retained_messages(pair):
    topic = unique("plant")
    with Client(pair[1], client_id=unique("reader")) as reader:
        reader.subscribe(f"{topic}/+", qos=1)
        items = found(pair[0], "subscriptions", topic=f"{topic}/1")["items"]
        assert [(item["node"], item["filters"]) for item in items] == [(pair[1].name, [f"{topic}/+"])]
        named = found(pair[0], "subscriptions", filter=f"{topic}/+")["items"]
        assert [item["client"]["id"] for item in named] == [item["client"]["id"] for item in items]
        assert found(pair[0], "subscriptions", filter=f"{topic}/1")["items"] == []
        payload = '<img src=x onerror=alert(1)>"\n' * 20
        reader.publish(f"{topic}/1", payload, qos=1, retain=True)
        until(lambda: found(pair[0], "retained", filter=f"{topic}/#")["items"], "the message is everywhere")
        item = found(pair[0], "retained", filter=f"{topic}/#")["items"][0]
        assert (item["payload"], item["payload_size"]) == (payload[:256], len(payload))
        levels = found(pair[0], "topics", under=topic)["items"]
        assert levels == [{"name": "1", "topic": f"{topic}/1", "message": True, "levels": False}]
        assert ask(pair[0], f"/api/v1/message?topic={topic}/1") == (200, payload)
        assert do(pair[0], "DELETE", f"message?topic={topic}/1") == (200, {"deleted": 1})
        until(lambda: get(pair[1], "message", topic=f"{topic}/1")[0] == 404, "it is gone everywhere")


def test_events_and_packets_are_streamed_and_a_reader_can_resume(pair):
    name = unique("watched")

    def listen(path, last=None):
        connection = http.client.HTTPConnection(*pair[0].ready["console"].rsplit(":", 1), timeout=PATIENCE)
        headers = {"Accept": "text/event-stream"} | ({"Last-Event-ID": last} if last else {})
        connection.request("GET", f"/api/v1/{path}", headers=headers)
        return connection.getresponse()

    def read(stream, wanted):
        """Reads up to the wanted event, and returns its data and the last event ID."""
        last = None
        while True:
            line = stream.readline().decode()
            assert line, "the stream has ended"
            if line.startswith("id: "):
                last = line[4:].strip()
            elif line.startswith("data: ") and wanted(event := json.loads(line[6:])):
                return event, last

    events, packets = listen(f"events?client={name}"), listen(f"trace?id={name}")
    with Client(pair[1], client_id=name) as client:
        event, last = read(events, lambda event: event["kind"] == "connected")
        assert (event["client"], event["node"]) == (name, pair[1].name)
        # The trace has begun before the client's next packets.
        client.publish("t", "21.5", qos=1)
        packet, _ = read(packets, lambda packet: packet["type"] == "PUBLISH")
        assert (packet["direction"], packet["topic"], packet["payload"]) == ("in", "t", "21.5")
    events.close()
    event, _ = read(listen(f"events?client={name}", last), lambda _event: True)
    assert event["kind"] == "disconnected"
    assert any(
        "accepting clients" in line["line"] for line in found(pair[0], "log", search="accepting clients")["items"]
    )


@pytest.mark.parametrize("asked", [0, 1], ids=["its node", "another node"])
def test_commands_show_the_busiest_clients_and_a_clients_packets(pair, asked):
    name = unique("busy")
    with Client(pair[0], client_id=name) as client:
        command = [BINARY, "trace", name, "--node", pair[asked].name, "--count", "2"]
        with Tool(command, env=around(pair[0])) as trace:
            until(lambda: client.publish("t", "x" * 1000, qos=1) or trace.has_line(), "the trace has begun")
            # The trace can begin between a PUBLISH and its PUBACK, and then ends with the next PUBLISH.
            client.publish("t", "x" * 1000, qos=1)
            packets = trace.line() + trace.line()
            assert "PUBLISH  t  QoS 1" in packets and "PUBACK" in packets
        top = subprocess.run(
            [BINARY, "top", "--node", pair[0].name], check=True, capture_output=True, text=True, env=around(pair[0])
        ).stdout.splitlines()
        assert top[1].startswith(name)


def test_only_an_authenticated_caller_can_drain_a_node(cluster):
    nodes = []
    for _ in range(2):
        nodes.append(cluster.node(join=nodes[:1], ports=FREE))
    until(lambda: found(nodes[0], "drain")["possible"], "it may go")
    assert found(nodes[0], "drain")["servers"] == [nodes[1].name]
    status, problem = do(nodes[0], "POST", "drain")
    assert status == 401 and "node drain" in problem["detail"]
    headers = {"Authorization": f"Bearer {token_of(nodes[0])}"}
    # Without a cluster key, nodes accept no commands from each other.
    status, problem = do(nodes[0], "POST", f"drain?node={nodes[1].name}", headers)
    assert status == 409 and "--cluster-key-file" in problem["detail"]
    assert do(nodes[0], "POST", "drain", headers)[0] == 200
    nodes[0].expect_exit()


def test_logins_and_permissions_control_api_access(cluster, tmp_path):
    passwords = tmp_path / "passwords"
    for user in ["ann", "bob", "device"]:
        subprocess.run(
            [BINARY, "passwd", str(passwords), user, "--iterations", "4096"], check=True, input="secret\n", text=True
        )
    tokens = tmp_path / "tokens"
    tokens.write_text(f"view {TOKEN}\n")
    flags = ["--password-file", str(passwords), "--console-token-file", str(tokens)]
    node = cluster.node(ports=FREE, flags=[*flags, "--console-user", "ann", "--console-viewer", "bob"])

    def log_in(user, password="secret"):
        return do(node, "POST", "session", body=json.dumps({"user": user, "password": password}))

    assert ask(node, "/api/v1/nodes")[0] == 401
    assert [log_in(*wrong)[0] for wrong in [("ann", "x"), ("device",), ("nobody",)]] == [401] * 3
    assert do(node, "POST", "session", body="{}")[0] == 400
    for user, right, status in [("ann", "operate", 404), ("bob", "view", 403)]:
        answer = log_in(user)[1]
        headers = {"Authorization": f"Bearer {answer['token']}"}
        assert (answer["user"], answer["right"]) == (user, right)
        assert do(node, "GET", "session", headers)[1]["user"] == user
        assert do(node, "DELETE", "message?topic=none", headers)[0] == status
        assert do(node, "DELETE", "session", headers)[0] == 200
        assert do(node, "GET", "session", headers)[0] == 401
    assert do(node, "GET", "retained", {"Authorization": f"Bearer {TOKEN}"})[0] == 403


def test_cross_origin_requests_and_wrong_methods_change_nothing(pair):
    with Client(pair[0], client_id=unique("safe")) as client:
        for headers, status in [({"Origin": "http://evil.example"}, 403), ({"Host": "evil.example"}, 421)]:
            assert do(pair[0], "DELETE", f"client?id={client.client_id}", headers)[0] == status
        assert do(pair[0], "POST", f"client?id={client.client_id}")[0] == 405
        assert not client.ended.is_set()
