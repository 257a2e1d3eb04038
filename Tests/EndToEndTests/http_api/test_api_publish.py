"""Publishing with POST /api/v1/message."""

import base64
import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.api import do, found, get, token_of
from support.console import FREE, TOKEN, metrics
from support.dunlin import Client, settle, unique, until
from support.openapi import validate_response


def post(node, headers=(), **fields):
    status, answer = do(node, "POST", "message", headers, json.dumps(fields))
    validate_response("POST", "/message", status, answer)
    return status, answer


@pytest.fixture(scope="module")
def pair(shared_cluster):
    first = shared_cluster.node(ports=FREE, flags=["--max-packet-size", "4096"])
    return first, shared_cluster.node(ports=FREE, join=[first])


def test_a_message_published_through_the_api_reaches_another_node_and_is_logged_without_its_payload(pair):
    topic = unique("press")
    with Client(pair[1]) as reader:
        reader.subscribe(topic, qos=2)
        settle(reader, topic, pair[:1])
        for qos in range(3):
            expected = {"topic": topic, "bytes": 9, "qos": qos, "retain": False}
            assert post(pair[0], topic=topic, payload="recipe ä", qos=qos) == (200, expected)
            message = reader.receive()
            assert (message.payload.decode(), message.qos) == ("recipe ä", qos)
        binary = bytes(range(256))
        post(pair[0], topic=topic, payload=base64.b64encode(binary).decode(), encoding="base64", retain=True)
        message = reader.receive()
        assert (message.payload, message.qos) == (binary, 1)
    until(lambda: found(pair[1], "retained", filter=topic)["items"], "the other node retains the message")
    assert post(pair[0], topic=topic, payload="", retain=True)[0] == 200
    assert get(pair[0], "message", topic=topic)[0] == 404
    pair[0].wait_for_log(f"POST message topic={topic} bytes=256")
    assert "recipe" not in pair[0].log()


def test_invalid_publish_requests_are_refused_with_a_reason(pair):
    for fields, expected, text in [
        ({"topic": ""}, 400, "empty"),
        ({"topic": "a/#"}, 400, "wildcard"),
        ({"topic": "a\0"}, 400, "not a valid topic"),
        ({"topic": "$SYS/clients/a/connected"}, 400, "reserved"),
        ({"topic": "$bridge/a"}, 400, "reserved"),
        ({"payload": {"speed": 1}}, 400, "string"),
        ({"payload": "====", "encoding": "base64"}, 400, "base64"),
        ({"encoding": "hex"}, 400, "encoding"),
        ({"qos": 3}, 400, "qos"),
        ({"qos": -1}, 400, "qos"),
        ({"retain": "yes"}, 400, "retain"),
        ({"retained": True}, 400, "only these fields"),
        ({"payload": "x" * 5000}, 413, "limits"),
    ]:
        status, problem = post(pair[0], **({"topic": "a", "payload": "x"} | fields))
        assert status == expected and text in problem["detail"], problem
    assert post(pair[0], topic="a")[0] == 400
    assert post(pair[0], {"Origin": "http://other.example"}, topic="a", payload="x")[0] == 403


def test_publishing_through_the_api_needs_the_operate_permission_on_a_node_with_an_acl(cluster, tmp_path):
    acl, tokens = tmp_path / "acl", tmp_path / "tokens"
    acl.write_text("topic read #\n")
    tokens.write_text(f"view {TOKEN}\n")
    flags = ["--acl-file", str(acl), "--console-token-file", str(tokens), "--console-anonymous", "loopback"]
    node = cluster.node(ports=FREE, flags=[*flags, "--no-retain"])
    operator = {"Authorization": f"Bearer {token_of(node)}"}
    assert post(node, topic="a", payload="x")[0] == 401
    assert post(node, {"Authorization": f"Bearer {TOKEN}"}, topic="a", payload="x")[0] == 403
    assert post(node, operator, topic="a", payload="x")[0] == 200
    assert post(node, operator, topic="a", payload="x", retain=True)[0] == 409


def test_a_confirmed_message_survives_a_crash(cluster, tmp_path):
    node = cluster.node(ports=FREE, flags=["--data", str(tmp_path / "data")])
    with Client(node, client_id="reader", clean=False, expiry=3600) as reader:
        reader.subscribe("orders", qos=1)
    assert post(node, topic="orders", payload="1")[0] == 200
    node.kill()
    node.start()
    with Client(node, client_id="reader", clean=False, expiry=3600) as reader:
        assert reader.payloads(1) == ["1"]


@pytest.mark.full
def test_confirmed_messages_survive_the_loss_of_their_node(cluster):
    first = cluster.node(ports=FREE, flags=["--replicas", "1"])
    second = cluster.node(ports=FREE, flags=["--replicas", "1"], join=[first])
    with Client(first, client_id="reader", clean=False, expiry=3600) as reader:
        reader.subscribe("orders", qos=1)
    until(lambda: metrics(first)["dunlin_replica_backups"] == 1, "the node has a replica")
    until(lambda: found(first, "check")["equal"], "the replica is in sync")
    payloads = [str(number) for number in range(100)]
    with ThreadPoolExecutor(16) as pool:
        assert set(pool.map(lambda payload: post(first, topic="orders", payload=payload)[0], payloads)) == {200}
    first.kill()
    until(lambda: found(second, "clients", node=second.name)["items"], "the session has failed over")
    with Client(second, client_id="reader", clean=False, expiry=3600) as reader:
        assert sorted(reader.payloads(100)) == sorted(payloads)
