"""Nodes that ask an HTTP service about logins and topics."""

import base64
import contextlib
import json
import signal
import threading
import time

import pytest

import support.auth_service
from support import wire
from support.auth_service import ALLOW, DENY, FAILURES, STALLS, AuthService, flags
from support.certificates import make_authority
from support.directory_support import (
    ACCEPTED,
    BAD_CREDENTIALS,
    NOT_AUTHORIZED,
    PASSWORD,
    SERVER_BUSY,
    add_user,
    change,
    log_in,
    login_code,
    secured_node,
)
from support.dunlin import PATIENCE, until

service = support.auth_service.service

ODD_NAME = 'é"\\,"password":"<b>&a=+/#%u\r\nX: y'


def allow(**members):
    return 200, json.dumps({"result": "allow", **members})


def test_the_auth_service_gets_requests_in_emqx_format_and_its_decisions_are_enforced(cluster, service):
    node = cluster.node(flags=[*flags(service), "--auth-cache", "3600"])
    service.respond = lambda request: DENY if "no" in request.fields.values() else ALLOW
    with log_in(node, ODD_NAME, client_id="c") as client:
        assert client.subscribe("$share/group/a/#", qos=1) == 1
        for _ in range(2):
            assert client.publish("b", retain=True) == ACCEPTED
            assert client.publish("no") == NOT_AUTHORIZED
        assert client.subscribe("no") == NOT_AUTHORIZED
    assert login_code(node) == NOT_AUTHORIZED
    names = {"username": ODD_NAME, "clientid": "c"}
    assert service.fields("/login") == [{**names, "password": PASSWORD, "peerhost": "127.0.0.1"}]
    assert service.fields("/acl") == [
        {**names, "topic": "a/#", "action": "subscribe", "qos": "1", "retain": "false"},
        {**names, "topic": "b", "action": "publish", "qos": "1", "retain": "true"},
        {**names, "topic": "no", "action": "publish", "qos": "1", "retain": "false"},
        {**names, "topic": "no", "action": "subscribe", "qos": "0", "retain": "false"},
    ]
    service.always(DENY)
    assert login_code(node, ODD_NAME, client_id="c") == BAD_CREDENTIALS


def test_the_local_acl_file_also_restricts_a_superuser_of_the_auth_service(cluster, service, tmp_path):
    (tmp_path / "acl").write_text("pattern deny %u/locked\n")
    node = cluster.node(flags=[*flags(service), "--acl-file", str(tmp_path / "acl")])
    service.always(allow(is_superuser=True, acl={"pub": ["${username}/#"]}))
    with log_in(node, "ann") as client:
        assert client.publish("ann/a") == ACCEPTED
        assert client.publish("bob/a") == NOT_AUTHORIZED
        assert client.publish("ann/locked") == NOT_AUTHORIZED
    assert service.fields("/acl") == []
    for response in (allow(acl=[{}]), allow(expire_at=1), allow(expire_at=1_700_000_000_000)):
        service.always(response)
        assert login_code(node, "ann") == BAD_CREDENTIALS


def rule(permission, action, topic, **conditions):
    return {"permission": permission, "action": action, "topic": topic, **conditions}


@pytest.mark.parametrize("has_topic_service", [False, True])
def test_the_first_matching_rule_in_the_auth_services_acl_list_decides_access(cluster, service, has_topic_service):
    node = cluster.node(flags=flags(service, topics=has_topic_service))
    acl = [
        rule("allow", "all", "t/secret/${clientid}"),
        rule("deny", "subscribe", "t/secret/#"),
        rule("deny", "publish", "t/#", retain=True),
        rule("deny", "sub", "t/#", qos=[2]),
        rule("deny", "sub", "eq t/+"),
        rule("allow", "all", "t/#"),
    ]
    service.always(allow(acl=acl), path="/login")
    with log_in(node, "ann", client_id="c") as client:
        assert {client.subscribe(name) for name in ("t/secret/a", "t/+", "$share/g/t/#")} == {NOT_AUTHORIZED}
        assert (client.subscribe("t/#", 2), client.subscribe("t/#", 1)) == (NOT_AUTHORIZED, 1)
        assert {client.publish(topic) for topic in ("t/secret/a", "t/secret/c", "t/a")} == {ACCEPTED}
        assert client.publish("t/a", retain=True) == NOT_AUTHORIZED
        assert [client.receive()[0], client.receive()[0]] == ["t/secret/c", "t/a"]
        assert client.publish("other") == (ACCEPTED if has_topic_service else NOT_AUTHORIZED)
    assert [fields["topic"] for fields in service.fields("/acl")] == ["other"] * has_topic_service


def test_the_go_auth_format_skips_topic_requests_for_superusers(cluster, service):
    superusers = ["--auth-superuser-url", f"{service.url}/superuser"]
    node = cluster.node(flags=[*flags(service), "--auth-format", "go-auth", *superusers])
    service.respond = lambda request: (403 if request.fields == {"username": "ann"} else 200, "")
    for user in ("ann", "root"):
        with log_in(node, user) as client:
            assert (client.subscribe("a"), client.publish("b")) == (ACCEPTED, ACCEPTED)
    asked = [(fields["username"], fields["topic"], fields["acc"]) for fields in service.fields("/acl")]
    assert asked == [("ann", "a", 4), ("ann", "a", 1), ("ann", "b", 2)]


def test_the_rabbitmq_format_sends_logins_as_a_form(cluster, service):
    node = cluster.node(flags=[*flags(service, topics=False), "--auth-format", "rabbitmq"])
    service.always((201, "allow management"))
    assert login_code(node, ODD_NAME, client_id="c") == ACCEPTED
    assert service.fields("/login") == [{"username": ODD_NAME, "password": PASSWORD, "client_id": "c", "vhost": "/"}]
    service.always((200, "deny"))
    assert login_code(node, "ann") == BAD_CREDENTIALS


def test_during_an_auth_service_outage_logins_are_refused_and_publishes_are_not_acknowledged(cluster, service):
    node = cluster.node(flags=flags(service))
    for name, failure in FAILURES.items():
        service.always(ALLOW)
        with log_in(node, "ann") as new, log_in(node, "ann", version=4) as old:
            service.always(failure)
            assert (login_code(node, "ann"), login_code(node, "ann", version=4)) == (SERVER_BUSY, 3), name
            new.send(wire.publish("a", qos=1))
            new.expect_disconnect(SERVER_BUSY)
            old.send(wire.publish("a", qos=1, version=4))
            old.expect_end()
    assert service.fields("/moved") == []


def test_a_stalled_auth_service_times_out_and_the_login_is_refused_as_server_busy(cluster, service):
    node = cluster.node(flags=flags(service, timeout=1))
    for stall in STALLS.values():
        start = node.log_length()
        service.always(stall)
        assert login_code(node, "ann") == SERVER_BUSY
        assert "authentication timed out" not in node.log(start)
    node.wait_for_log("the request timed out")
    service.always(ALLOW)
    until(lambda: login_code(node, "ann") == ACCEPTED, "a login after the outage")
    assert node.terminate() == 0


def test_a_persistent_session_keeps_its_messages_through_an_auth_service_outage(cluster, service):
    node = cluster.node(flags=[*flags(service), "--auth-cache", "3600"])
    session = {"client_id": "reader", "persistent": True}
    with log_in(node, "ann") as writer, log_in(node, "bob", **session) as reader:
        assert writer.publish("a") == ACCEPTED
        assert reader.subscribe("a", qos=1) == 1
        service.always((503, ""), path="/acl")
        reader.send(wire.subscribe("b"))
        reader.expect_disconnect(SERVER_BUSY)
        assert writer.publish("a", b"1") == ACCEPTED
        assert login_code(node, "bob", **session) == SERVER_BUSY
        assert writer.publish("a", b"2") == ACCEPTED
    service.always(ALLOW)
    with log_in(node, "bob", **session) as reader:
        assert [reader.receive(), reader.receive()] == [("a", b"1"), ("a", b"2")]


def test_logins_of_users_in_the_user_directory_are_never_sent_to_the_auth_service(cluster, service, tmp_path):
    node = secured_node(cluster, tmp_path, flags=flags(service))
    add_user(node, "ann")
    assert (login_code(node, "ann"), login_code(node, "ann", "wrong")) == (ACCEPTED, BAD_CREDENTIALS)
    change(node, "user", "delete", "ann")
    assert login_code(node, "ann") == BAD_CREDENTIALS
    assert service.requests == []
    assert login_code(node, "bob") == ACCEPTED


def test_credentials_for_the_auth_service_are_sent_and_reloadable_but_never_logged(cluster, service, tmp_path):
    headers = tmp_path / "headers"
    headers.write_text("X-Key: hidden-1\n")
    host = f"localhost:{service.server_port}"
    url = f"http://node:hidden-2@{host}/login?key=hidden-3"
    node = cluster.node(flags=["--auth-url", url, "--auth-timeout", "9", "--auth-header-file", str(headers)])
    service.always((200, PASSWORD))
    assert login_code(node, "ann") == SERVER_BUSY
    request = service.requests[0]
    assert (request.path, request.headers["Host"], request.headers["X-Key"]) == (
        "/login?key=hidden-3",
        host,
        "hidden-1",
    )
    assert request.headers["Authorization"] == f"Basic {base64.b64encode(b'node:hidden-2').decode()}"
    service.respond = lambda request: ALLOW if request.headers["X-Key"] == "hidden-4" else DENY
    headers.write_text("X-Key: hidden-4\n")
    node.process.send_signal(signal.SIGHUP)
    until(lambda: login_code(node, "ann") == ACCEPTED, "the new header")
    node.wait_for_log("available again")
    assert "hidden-" not in node.log() and PASSWORD not in node.log()


def test_a_request_is_retried_when_the_auth_service_closes_the_connection(cluster, service):
    node = cluster.node(flags=flags(service))
    service.respond = lambda _request: None if len(service.requests) == 2 else ALLOW
    assert [login_code(node, "ann") for _ in range(2)] == [ACCEPTED, ACCEPTED]


@pytest.mark.parametrize(
    ("address", "is_trusted", "code"),
    [("127.0.0.1", True, ACCEPTED), ("127.0.0.1", False, SERVER_BUSY), ("127.0.0.9", True, SERVER_BUSY)],
)
def test_an_https_auth_service_is_used_only_if_its_certificate_is_valid(cluster, tmp_path, address, is_trusted, code):
    authority = make_authority(tmp_path, [address])
    with AuthService(authority) as service:
        node = cluster.node(flags=flags(service) + (["--auth-tls-ca", authority.certificate] if is_trusted else []))
        assert login_code(node, "ann") == code
        assert bool(service.requests) == (code == ACCEPTED)


@pytest.mark.parametrize(("names", "code"), [("127.0.0.1", SERVER_BUSY), ("127.0.0.9,DNS:localhost", ACCEPTED)])
def test_an_auth_url_with_a_host_name_requires_a_certificate_for_that_name(cluster, tmp_path, names, code):
    authority = make_authority(tmp_path, [names])
    with AuthService(authority) as service:
        url = f"https://localhost:{service.server_port}"
        node = cluster.node(flags=["--auth-url", url, "--auth-timeout", "9", "--auth-tls-ca", authority.certificate])
        assert [login_code(node, "ann") for _ in range(2)] == [code, code]
        assert bool(service.requests) == (code == ACCEPTED)


@pytest.mark.full
def test_a_client_is_disconnected_at_its_expire_at_time(cluster, service):
    node = cluster.node(flags=flags(service))
    service.respond = lambda _request: allow(expire_at=int(time.time()) + 5)
    with log_in(node, "ann") as client:
        assert client.packet()[0] == wire.DISCONNECT


@pytest.mark.full
def test_hundreds_of_publishes_that_wait_for_the_auth_service_are_all_acknowledged(cluster, service):
    node = cluster.node(flags=flags(service))
    released = threading.Event()
    with contextlib.ExitStack() as stack:
        # More than the 500 decisions that may be pending for an application's authorizer.
        clients = [stack.enter_context(log_in(node, "ann")) for _ in range(600)]
        service.respond = lambda _request: ALLOW if released.wait(PATIENCE) else DENY
        for client in clients:
            client.send(wire.publish("a", qos=1))
        until(lambda: len(service.fields("/acl")) >= 8, "concurrent requests")
        released.set()
        assert {client.packet()[0] for client in clients} == {wire.PUBACK}
