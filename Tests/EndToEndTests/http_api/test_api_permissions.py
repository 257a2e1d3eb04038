"""Narrow API tokens, the audit log, and the limits on console logins."""

import hashlib
import json

import pytest

from support.api import do, token_of
from support.api_callers import Caller, console_login
from support.console import FREE
from support.control_socket import query
from support.directory_support import PASSWORD, add_user, secured_node

REQUESTS = {
    "publish:plant/+": ("POST", "message", {"topic": "plant/a", "payload": ""}, {}),
    "disconnect": ("DELETE", "client", None, {"id": "x"}),
    "bans": ("POST", "ban", {}, {"kind": "client", "value": "x"}),
    "users": ("POST", "user", {"roles": []}, {"name": "device"}),
    "view": ("GET", "clients", None, {}),
}


def token(permission):
    return permission.ljust(32, "0")


@pytest.fixture(scope="module")
def node(shared_cluster, tmp_path_factory):
    folder = tmp_path_factory.mktemp("permissions")
    lines = [f"{name} {token(name)}" for name in REQUESTS] + [f"metrics {token('users')} # provisioning job"]
    (folder / "tokens").write_text("\n".join(lines))
    flags = ["--console-token-file", str(folder / "tokens"), "--console-user=ann", "--console-user=bob"]
    node = secured_node(shared_cluster, folder, ports=FREE, flags=flags)
    for name in ("ann", "bob"):
        add_user(node, name)
    return node


@pytest.mark.parametrize("permission", REQUESTS)
def test_a_token_with_one_permission_allows_only_the_requests_that_need_that_permission(node, permission):
    api = Caller(token(permission))
    for needed, (method, path, body, parameters) in REQUESTS.items():
        assert api(node, method, path, body, **parameters)[0] == (200 if needed == permission else 403), needed
    assert api(node, "POST", "message", {"topic": "plant/a/b", "payload": ""})[0] == 403
    assert api(node, "POST", "user", {"password": "mine"}, name="ann")[0] == 403
    assert api(node, "GET", "retained")[0] == api(node, "POST", "drain")[0] == 403
    assert api(node, "GET", "queue", id="x")[0] == api(node, "DELETE", "queue", id="x")[0] == 403


def test_the_log_names_the_token_and_the_change(node):
    Caller(token("users")).apply(node, "POST", "role", {"read": ["a/#"], "deny": ["a/b"]}, name="r")
    node.wait_for_log(r"a token \(provisioning job\).*role 'r' \(read \[a/#\], deny \[a/b\]\)")
    Caller(token("bans")).apply(node, "POST", "ban", {}, kind="client", value="y")
    node.wait_for_log(rf"a token \({hashlib.sha256(token('bans').encode()).hexdigest()[:8]}\)")
    Caller(token_of(node)).apply(node, "DELETE", "role", name="r")
    node.wait_for_log(r"node token \(uid \d+\).*delete role 'r'")


def test_failed_logins_are_limited(node):
    def attempt(password):
        return do(node, "POST", "session", body=json.dumps({"user": "bob", "password": password}))[0]

    assert [attempt("wrong") for _ in range(11)] == [401] * 10 + [429]
    assert attempt(PASSWORD) == 429
    assert console_login(node, "ann").right(node) == "operate"
    node.wait_for_log("by=bob.*console login failed")


def test_repeating_the_token_command_ends_no_existing_login(cluster, tmp_path):
    flags = ["--users", "--data", str(tmp_path / "data"), "--console-user=ann"]
    node = cluster.node(ports={**FREE, "gossip": "off", "link": "off"}, flags=flags)
    add_user(node, "ann")
    person = console_login(node, "ann")
    tokens = [query(node, "token")["token"] for _ in range(300)]
    assert len(set(tokens)) < len(tokens)
    assert person.right(node) == Caller(tokens[0]).right(node) == Caller(tokens[-1]).right(node) == "operate"
