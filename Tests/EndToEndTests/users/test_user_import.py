"""`node user import`, compared with mosquitto's dynamic security plugin."""

import random
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from support.directory_support import (
    ACCEPTED,
    BAD_CREDENTIALS,
    NOT_AUTHORIZED,
    PENDING,
    REFUSED,
    change,
    listed,
    log_in,
    login_code,
    secured_cluster,
    secured_node,
    set_role,
)
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, require
from support.installation import Installation
from support.members import command
from support.tiers import full_only
from support.user_import import KEY, SALT, client, references, run_import, write

PLUGIN = next(Path("/usr/lib").glob("*/mosquitto_dynamic_security.so"), None)
SEND, RECEIVE, PATTERN, LITERAL = "publishClientSend", "publishClientReceive", "subscribePattern", "subscribeLiteral"
TOPICS = ["a", "b", "a/a", "a/b", "b/a", "b/b", "a/b/a", "a/u0"]
FILTERS = ["#", "+", "a/#", "b/#", "a/+", "+/b", "a/b", "b/a", "a"]


def rule(kind, topic, allow=True, priority=0):
    return {"acltype": kind, "topic": topic, "allow": allow, "priority": priority}


def role(name, topic):
    return {"rolename": name, "acls": [rule(kind, topic) for kind in (SEND, RECEIVE, PATTERN)]}


def test_a_password_file_cannot_restore_a_deleted_user(cluster, tmp_path):
    node = secured_node(cluster, tmp_path)
    path = tmp_path / "passwords"
    path.write_text(f"anna:$7$101${SALT}${KEY}\naddons:PBKDF2$sha512$101${SALT}${KEY}\n")
    assert run_import(node, path, "--dry-run")["users"] == ["anna", "addons"]
    assert login_code(node, "anna") == BAD_CREDENTIALS
    assert run_import(node, path)["users"] == ["anna", "addons"]
    assert login_code(node, "anna") == login_code(node, "addons") == ACCEPTED
    change(node, "user", "delete", "anna")
    assert run_import(node, path)["skipped_users"] == ["anna", "addons"]
    assert login_code(node, "anna") == BAD_CREDENTIALS


def test_importing_the_password_file_in_use_gives_its_users_all_topics_until_a_role_is_granted(cluster, tmp_path):
    path, other = tmp_path / "passwords", tmp_path / "other"
    path.write_text(f"anna:$7$101${SALT}${KEY}\n")
    node = secured_node(cluster, tmp_path, flags=["--password-file", str(path)])
    set_role(node, "narrow", write=["a"])
    with log_in(node, "anna") as anna:
        assert anna.subscribe("$things/#") == NOT_AUTHORIZED
        for flags in (["--dry-run"], []):
            (warning,) = run_import(node, path, *flags)["warnings"]
            assert "may use all topics" in warning
        anna.subscribe("$things/#")
        assert anna.publish("$things/a") == ACCEPTED and anna.receive()[0] == "$things/a"
        change(node, "user", "grant", "anna", "narrow")
        assert (anna.publish("a"), anna.publish("b")) == (ACCEPTED, NOT_AUTHORIZED)
        change(node, "user", "revoke", "anna", "narrow")
        assert anna.publish("a") == NOT_AUTHORIZED
    for name, flags, code in [("bob", [], NOT_AUTHORIZED), ("carol", ["--role", "narrow"], ACCEPTED)]:
        other.write_text(f"{name}:$7$101${SALT}${KEY}\n")
        run_import(node, other, *flags)
        with log_in(node, name) as login:
            assert login.publish("a") == code


def test_restrictions_are_kept_and_an_existing_role_does_not_widen_access(cluster, tmp_path):
    node = secured_node(cluster, tmp_path)
    set_role(node, "sensor", write=["#"])
    clients = [client("anna", "sensor"), client("off", disabled=True), client("bound", clientid="one")]
    path = write(tmp_path, clients=clients, roles=[role("sensor", "a")])
    assert run_import(node, path, status=REFUSED)["users"] == ["off", "bound"]
    assert login_code(node, "anna") == login_code(node, "off") == BAD_CREDENTIALS
    assert login_code(node, "bound", client_id="two") != ACCEPTED
    assert login_code(node, "bound", client_id="one") == ACCEPTED
    set_role(node, "sensor", read=["a"], write=["a"])
    assert run_import(node, path)["users"] == ["anna"]


def test_a_dry_run_needs_no_node_and_escapes_names(tmp_path):
    path = write(tmp_path, clients=[client("anna")], roles=[role("r\x1b[2J", "a/%u")])
    done = command("user", "import", str(path), "--dry-run", folder=tmp_path)
    assert done.returncode == 0, done
    assert "'a/%u' is omitted" in done.stdout and "Would import 1 user and 2 roles." in done.stdout
    assert "\x1b" not in done.stdout


def random_security(seed):
    """Bits 0 to 2 of the seed are the default access, and bit 3 adds rules that cannot be converted exactly."""
    chance = random.Random(seed)
    names = ["r0", "r1", "r2", "default", "anonymous"]
    roles = [role("all", "#"), role("marker", "marker")]
    for name in names:
        acls = [rule(kind, chance.choice(FILTERS)) for kind in (SEND, RECEIVE, PATTERN, LITERAL)]
        if seed & 8:
            kind = chance.choice([SEND, RECEIVE, PATTERN, LITERAL])
            acls += [rule(kind, chance.choice(FILTERS[2:]), False, chance.choice([-1, 0, 1])), rule(SEND, "a/%u")]
            chance.shuffle(acls)
        roles.append({"rolename": name, "acls": acls})
    group = {"groupname": "g", "roles": references(["marker", chance.choice(names)]), "clients": [{"username": "u1"}]}
    return {
        "defaultACLAccess": {SEND: bool(seed & 1), RECEIVE: bool(seed & 2), "subscribe": bool(seed & 4)},
        "clients": [client("admin", "all"), *(client(f"u{n}", "marker", *chance.sample(names, 2)) for n in range(3))],
        "groups": [group],
        "anonymousGroup": "g",
        "roles": roles,
    }


def rights(broker):
    """What each user can publish, and receive through any subscription."""
    found = set()
    for user in ["u0", "u1", "u2", None]:
        with log_in(broker, user) as login, log_in(broker, "admin") as sender:
            found |= {(user, "write", topic) for topic in TOPICS if login.publish(topic) == ACCEPTED}
            for topic_filter in [*TOPICS, *FILTERS, "marker"]:
                login.subscribe(topic_filter)
            for topic in [*TOPICS, "marker"]:
                assert sender.publish(topic) == ACCEPTED
            while (topic := login.receive()[0]) != "marker":
                found.add((user, "read", topic))
    return found


def mosquitto_rights(path):
    require(PLUGIN, "mosquitto's dynamic security plugin is not installed")
    site = Installation(path.parent, True)
    try:
        site.open("set_tcp_nodelay true", f"plugin {PLUGIN}", f"plugin_opt_config_file {path}")
        return rights(SimpleNamespace(prefix=[], mqtt=site.address, name="mosquitto"))
    finally:
        site.stop()


@pytest.mark.parametrize("seed", [n if n in (0, 10) else pytest.param(n, marks=pytest.mark.full) for n in range(16)])
def test_imported_users_get_no_permission_that_mosquitto_would_deny(cluster, tmp_path, seed):
    path = write(tmp_path, **random_security(seed))
    expected = mosquitto_rights(path)
    node = secured_node(cluster, tmp_path, flags=["--anonymous", "everyone"])
    run_import(node, path)
    actual = rights(node)
    assert actual and actual <= expected
    assert seed & 8 or actual == expected


@pytest.mark.parametrize("defaults", [n if n in (2, 7) else full_only(n) for n in range(8)])
def test_imported_deny_rules_keep_their_direction_and_priority(cluster, tmp_path, defaults):
    security = random_security(defaults)
    rest = [rule(kind, "#", False, -1) for kind in (SEND, RECEIVE, PATTERN)]
    security["roles"] += [
        {"rolename": "read-only", "acls": [rule(SEND, "#", False), rule(PATTERN, "#"), rule(RECEIVE, "#")]},
        {"rolename": "only-a", "acls": rest + role("", "a/#")["acls"]},
        {"rolename": "write-only", "acls": [rule(SEND, "b/#"), rule(RECEIVE, "#", False)]},
    ]
    security["clients"][1:] = [
        client("u0", roles=[{"rolename": "all"}, {"rolename": "read-only", "priority": 1}]),
        client("u1", "only-a", "marker"),
        client("u2", "marker", "write-only"),
    ]
    security["groups"][0]["roles"] = references(["read-only"])
    path = write(tmp_path, **security)
    expected = mosquitto_rights(path)
    node = secured_node(cluster, tmp_path, flags=["--anonymous", "everyone"])
    run_import(node, path)
    assert rights(node) == expected


@pytest.mark.full
def test_an_import_names_the_members_that_it_has_not_reached(cluster, tmp_path):
    first, second, third = secured_cluster(cluster, tmp_path, 3)
    third.kill()
    assert run_import(first, write(tmp_path, clients=[client("anna")]), status=PENDING)["pending"] == [third.name]
    assert [user["name"] for user in listed(second, "user")] == ["anna"]


@pytest.mark.full
def test_a_hundred_thousand_users_are_imported(cluster, tmp_path):
    node = secured_node(cluster, tmp_path)
    path = write(tmp_path, clients=[client(f"u{n}", "r") for n in range(100_000)], roles=[role("r", "a")])
    done = subprocess.run(
        [BINARY, "user", "import", str(path)],
        capture_output=True,
        text=True,
        timeout=10 * PATIENCE,
        env=ENVIRONMENT | {"DUNLIN_CONTROL_SOCKET": f"{node.control}/"},
    )
    assert (done.returncode, done.stdout) == (0, "Imported 100000 users and 2 roles.\n"), done
    with log_in(node, "u99999") as login:
        assert login.publish("a") == ACCEPTED
