"""An authentication service that fails, is overloaded or changes its mind."""

import concurrent.futures
import contextlib
import socket
import threading
import time

import pytest

import support.auth_service
from support import wire
from support.api import token_of
from support.api_callers import Caller
from support.auth_service import ALLOW, DENY, flags
from support.console import FREE
from support.directory_support import (
    ACCEPTED,
    BAD_CREDENTIALS,
    PASSWORD,
    SERVER_BUSY,
    add_user,
    log_in,
    login_code,
    secured_cluster,
    set_role,
)
from support.dunlin import PATIENCE, until
from support.node_status import routed

service = support.auth_service.service
SESSION = {"client_id": "tenant", "persistent": True}


def connect(client_id, user):
    return wire.connect(client_id, version=4, flags=0xC2, rest=wire.text(user) + wire.text(PASSWORD))


def test_messages_are_not_delivered_while_the_auth_service_revokes_the_read_permission(cluster, service):
    node = cluster.node(flags=[*flags(service), "--auth-cache", "0"])
    with log_in(node, "tenant", **SESSION) as tenant:
        assert tenant.subscribe("flat/#", 1) == tenant.subscribe("news", 1) == 1
    service.respond = lambda request: DENY if request.fields.get("topic") == "flat/#" else ALLOW
    with log_in(node, "boss") as boss:
        boss.publish("flat/door", b"queued")
        boss.publish("news")
        with log_in(node, "tenant", **SESSION) as tenant:
            tenant.subscribe("more", 1)
            boss.publish("flat/door", b"live")
            boss.publish("more")
            assert [tenant.receive()[0], tenant.receive()[0]] == ["news", "more"]
            service.always(ALLOW)
            node.wait_for_log("subscription resumed")
            boss.publish("flat/door", b"restored")
            assert tenant.receive() == ("flat/door", b"restored")


def test_an_http_error_from_the_auth_service_counts_as_an_outage_and_raises_an_alert(cluster, service):
    node = cluster.node(flags=flags(service), ports=FREE)
    api = Caller(token_of(node))
    with log_in(node, "tenant", **SESSION) as tenant:
        tenant.subscribe("data", 1)
    service.always((404, "no such route"), path="/acl")
    with log_in(node, "sensor") as sensor:
        sensor.send(wire.publish("data", qos=1))
        sensor.expect_disconnect(SERVER_BUSY)
    assert login_code(node, "tenant", **SESSION) == SERVER_BUSY
    node.wait_for_log("status 404")
    (alert,) = api(node, "GET", "alerts")[1]["items"]
    assert (alert["kind"], alert["subject"]) == ("auth_service_failing", "auth-acl-url")
    service.always(ALLOW)
    with log_in(node, "sensor") as sensor, log_in(node, "tenant", **SESSION) as tenant:
        assert sensor.publish("data", b"after") == ACCEPTED
        assert tenant.receive() == ("data", b"after")
    assert api(node, "GET", "alerts")[1]["items"] == []


def storm(node, count, user):
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(wire.Raw(node.mqtt)) for _ in range(count)]
        for number, client in enumerate(clients):
            client.send(connect(f"device-{number}", user))
        return {client.packet()[1][1] for client in clients}


def test_a_login_storm_that_outlasts_the_auth_timeout_sends_one_request_per_client(cluster, service):
    node = cluster.node(flags=flags(service, topics=False, timeout=5))
    with concurrent.futures.ThreadPoolExecutor(1) as worker:
        # The service needs six seconds for all logins.
        service.respond = lambda _request: worker.submit(time.sleep, 0.05).result() or ALLOW
        assert storm(node, 120, "device") == {ACCEPTED}
    assert len(service.requests) == 120


def test_the_login_cache_admits_devices_that_share_a_password(cluster, service):
    node = cluster.node(flags=[*flags(service), "--auth-format", "go-auth", "--auth-login-cache", "300"])
    right = {"username": "home", "password": PASSWORD}
    service.respond = lambda request: (200 if right.items() <= request.fields.items() else 401, "")
    assert storm(node, 100, "home") == {ACCEPTED}
    assert len(service.requests) <= 8
    assert login_code(node, "home", "wrong") == login_code(node, "other") == BAD_CREDENTIALS


def fire(node, user, payload):
    """Publishes and leaves without reading, and returns when the node has closed the connection."""
    with wire.Raw(node.mqtt) as sensor:
        sensor.send(connect("sensor", user) + wire.publish("data", payload, version=4) + wire.packet(wire.DISCONNECT))
        sensor.socket.shutdown(socket.SHUT_WR)
        while sensor.packet()[0]:
            pass


@pytest.mark.parametrize("path", ["/login", "/acl"])
def test_a_message_sent_before_the_auth_service_responds_is_delivered_if_it_is_authorized(cluster, service, path):
    node = cluster.node(flags=flags(service))
    released = threading.Event()

    def respond(request):
        if request.path == path:
            released.wait(PATIENCE)
        return DENY if request.fields["username"] == "intruder" else ALLOW

    with log_in(node, "watcher") as watcher:
        watcher.subscribe("data")
        service.respond = respond
        for user, payload in [("intruder", b"0"), ("sensor", b"1"), ("sensor", b"2")]:
            fire(node, user, payload)
        until(lambda: len(service.fields("/login")) == 4, "all logins")
        released.set()
        assert {watcher.receive()[1], watcher.receive()[1]} == {b"1", b"2"}
        watcher.expect_ping()


def test_a_message_sent_without_waiting_for_connack_is_delivered_on_another_node(cluster, tmp_path):
    first, second = secured_cluster(cluster, tmp_path, 2)
    set_role(first, "all", read=["#"], write=["#"])
    add_user(first, "ann", roles=["all"])
    with log_in(first, "ann") as watcher:
        with routed(first, second):
            watcher.subscribe("data")
        for payload in (b"checked", b"cached"):
            fire(second, "ann", payload)
            assert watcher.receive() == ("data", payload)
