"""Users, roles and bans through the HTTP API, `keep-out`, and console logins in a cluster."""

import http.client
from urllib.parse import urlencode

import pytest

from support.api import do, token_of
from support.api_callers import Caller, console_login
from support.console import FREE
from support.directory_support import (
    ACCEPTED,
    BAD_CREDENTIALS,
    BANNED,
    NOT_AUTHORIZED,
    PASSWORD,
    add_user,
    change,
    log_in,
    login_code,
    secured_cluster,
    secured_node,
    set_password,
)
from support.dunlin import PATIENCE, until
from support.node_status import wait_for_links
from support.tiers import full_only


@pytest.fixture(scope="module")
def pair(shared_cluster, tmp_path_factory):
    folder = tmp_path_factory.mktemp("directory")
    common = [f"--console-user={name}" for name in ["disable", "delete", "ban", "passwd"]]
    first = secured_node(
        shared_cluster, folder, ports=FREE, flags=[*common, "--console-user=ann", "--console-user=bob"]
    )
    second = secured_node(shared_cluster, folder, ports=FREE, join=[first], flags=[*common, "--console-viewer=ann"])
    wait_for_links(first, second)
    return first, second


@pytest.fixture(scope="module")
def api(pair):
    return Caller(token_of(pair[0]))


def test_users_are_created_updated_and_deleted(pair, api):
    node, name = pair[0], '<b>"a&b" #/+%'

    def entries():
        return [item for item in api(node, "GET", "users")[1]["items"] if item["name"] == name]

    api.apply(node, "POST", "role", {"write": ["a/#"]}, name="writer")
    api.apply(node, "POST", "role", {"deny": ["a/b"]}, name="writer")
    role = {"name": "writer", "read": [], "write": ["a/#"], "deny": ["a/b"], "conflict": False}
    assert role in api(node, "GET", "roles")[1]["items"]
    api.apply(node, "POST", "user", {"password": PASSWORD, "roles": ["writer"], "client_id": "c"}, name=name)
    assert entries() == [{"name": name, "roles": ["writer"], "client_id": "c", "disabled": False, "conflict": False}]
    api.apply(node, "POST", "user", {"client_id": None}, name=name)
    with log_in(node, name) as client:
        assert [client.publish("a/a"), client.publish("a/b")] == [ACCEPTED, NOT_AUTHORIZED]
    assert api(node, "DELETE", "role", name="writer")[0] == 409
    api.apply(node, "POST", "user", {"disabled": True}, name=name)
    assert login_code(node, name) == BAD_CREDENTIALS
    api.apply(node, "DELETE", "user", name=name)
    api.apply(node, "DELETE", "role", name="writer")
    assert entries() == []
    assert api(node, "GET", "log", search="POST user")[1]["items"]


def test_bans_are_listed_in_pages_and_lifted(pair, api):
    node = pair[0]
    api.apply(node, "POST", "ban", {"seconds": 3600, "reason": "noisy"}, kind="client", value="c1")
    api.apply(node, "POST", "ban", kind="address", value="127.99.0.0/24")
    first = api(node, "GET", "bans", limit=1)[1]
    rest = api(node, "GET", "bans", after=first["next"])[1]
    assert sorted(item["value"] for item in first["items"] + rest["items"]) == ["127.99.0.0/24", "c1"]
    until(lambda: login_code(pair[1], client_id="c1") == BANNED, "the ban reaches the other node")
    api.apply(node, "DELETE", "ban", kind="client", value="c1")
    assert login_code(node, client_id="c1") != BANNED


def test_invalid_requests_change_nothing_and_are_not_echoed(pair, api):
    node = pair[0]
    for body in [PASSWORD, {PASSWORD: 1}, {"password": [PASSWORD]}, {"password": ""}, {"disabled": 1}, {"roles": None}]:
        assert api(node, "POST", "user", body, name="invalid")[0] == 400, body
    assert api(node, "DELETE", "user", name="invalid")[0] == 404
    assert api(node, "POST", "role", {"read": ["#/a"]}, name="invalid")[0] == 400
    assert api(node, "POST", "ban", kind="address", value="nowhere")[0] == 400
    assert api(node, "POST", "ban", value="c")[0] == 400
    for seconds in [-1, 1.5, 2**63 - 1]:
        assert api(node, "POST", "ban", {"seconds": seconds}, kind="client", value="c")[0] == 400
    assert do(node, "GET", "user?name=a", api.headers)[0] == 405


def test_a_login_has_each_nodes_own_permission_until_logout(pair):
    for user in ["ann", "bob"]:
        add_user(pair[0], user)
    ann, bob = console_login(pair[0], "ann"), console_login(pair[0], "bob")
    until(lambda: [ann.right(node) for node in pair] == ["operate", "view"], "both nodes know the login")
    assert [bob.right(node) for node in pair] == ["operate", None]
    assert ann(pair[1], "POST", "role", name="r")[0] == 403
    status, answer = ann(pair[1], "DELETE", "session")
    assert status == 200
    assert all(ann.right(node) is None for node in pair if node.name not in answer["pending"])
    until(lambda: ann.right(pair[0]) is None, "the logout reaches the issuing node")


@pytest.mark.parametrize("user", ["disable", full_only("delete"), full_only("ban"), "passwd"])
def test_revoking_a_user_permanently_ends_its_console_logins_and_event_streams(pair, user):
    add_user(pair[0], user)
    caller = console_login(pair[0], user)
    until(lambda: caller.right(pair[1]), "both nodes know the login")
    connection = http.client.HTTPConnection(pair[1].ready["console"], timeout=PATIENCE)
    connection.request("GET", "/api/v1/events?client=none", headers=caller.headers | {"Accept": "text/event-stream"})
    stream = connection.getresponse()
    assert stream.status == 200
    if user == "passwd":
        set_password(pair[0], user, "another password")
    else:
        change(pair[0], *(["ban", "add", "user"] if user == "ban" else ["user", user]), user)
    until(lambda: not stream.fp.readline(), "the stream is closed")
    connection.close()
    assert [caller.right(node) for node in pair] == [None, None]
    if user in ["disable", "ban"]:
        change(pair[0], *(["ban", "delete", "user"] if user == "ban" else ["user", "enable"]), user)
        assert [caller.right(node) for node in pair] == [None, None]


def test_console_logins_outlive_their_node_and_changes_report_the_dead_node_as_pending(cluster, tmp_path):
    first, second = secured_cluster(cluster, tmp_path, 2, ports=FREE, users=False)
    assert do(first, "POST", "ban?kind=client&value=c")[0] == 401
    kept, ended = Caller(token_of(second)), Caller(token_of(second))
    until(lambda: kept.right(first) and ended.right(first), "both nodes know the logins")
    second.kill()
    assert kept(first, "POST", "ban", kind="client", value="c") == (202, {"pending": [second.name]})
    assert kept(first, "DELETE", "client", **{"id": "d", "keep-out": 60})[1]["pending"] == [second.name]
    assert ended(first, "DELETE", "session")[1]["pending"] == [second.name]
    third = secured_node(cluster, tmp_path, ports=FREE, users=False, join=[first])
    until(lambda: kept.right(third), "a new node learns the login")
    assert ended.right(third) is None


def test_logins_are_not_shared_without_authenticated_links(cluster):
    first = cluster.node(ports=FREE)
    second = cluster.node(ports=FREE, join=[first])
    wait_for_links(first, second)
    caller = Caller(token_of(first))
    assert [caller.right(first), caller.right(second)] == ["operate", None]
    assert caller(first, "POST", "ban", kind="client", value="c")[0] == 409


def test_a_client_ban_set_with_the_keep_out_parameter_survives_a_crash(cluster, tmp_path):
    flags = ["--data", str(tmp_path / "data")]
    node = cluster.node("kept", ports=FREE, flags=flags)
    for client, seconds in [("a/é b", 3600), ("lifted", 3600), ("lifted", 0)]:
        query = urlencode({"id": client, "keep-out": seconds})
        assert do(node, "DELETE", f"client?{query}") == (200, {"found": [], "nodes": [], "pending": []})
    node.kill()
    node = cluster.node("kept", ports=FREE, flags=flags)
    assert [login_code(node, client_id=client) for client in ["a/é b", "lifted"]] == [BANNED, ACCEPTED]
