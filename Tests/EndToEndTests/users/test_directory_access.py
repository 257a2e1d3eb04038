"""How nodes enforce users, roles and bans on connections and sessions."""

import pytest

from support import wire
from support.directory_support import (
    ACCEPTED,
    BAD_CREDENTIALS,
    BANNED,
    NOT_AUTHORIZED,
    PENDING,
    add_user,
    add_users,
    change,
    log_in,
    login_code,
    secured_cluster,
    secured_node,
    set_role,
)
from support.dunlin import until
from support.node_status import status, wait_for_links
from support.tokens import SECRET, token


def leave_session(node):
    with log_in(node, "alice", client_id="lamp", persistent=True) as alice:
        assert alice.subscribe("home/#", qos=1) == 1


def wait_until_session_ends(node):
    """Another user can take the client ID only after its session has ended."""
    until(lambda: login_code(node, "bob", client_id="lamp") == ACCEPTED, "the deleted user's session has ended")


def test_user_and_role_changes_on_one_node_apply_to_clients_of_another_node(cluster, tmp_path):
    first, second = secured_cluster(cluster, tmp_path, 2)
    add_users(first)
    leave_session(second)
    with log_in(second, "alice") as alice, log_in(second, "bob") as bob:
        assert alice.publish("home/door") == ACCEPTED
        set_role(first, "home", read=["home/#"], write=["home/#", "$CONTROL/#"], deny=["home/door"])
        assert alice.publish("home/door") == NOT_AUTHORIZED
        assert alice.publish("$CONTROL/dynamic-security/v1") == NOT_AUTHORIZED
        assert login_code(second, "bob", client_id="lamp") == NOT_AUTHORIZED
        change(first, "user", "delete", "alice")
        alice.expect_disconnect(NOT_AUTHORIZED)
        bob.expect_ping()
    assert login_code(second, "alice") == BAD_CREDENTIALS
    wait_until_session_ends(second)


def test_a_jwt_login_gets_the_roles_of_its_user_until_the_user_is_disabled(cluster, tmp_path):
    secret = tmp_path / "jwt"
    secret.write_text(SECRET)
    node = secured_node(cluster, tmp_path, flags=["--jwt-secret-file", str(secret)])
    set_role(node, "own", write=["own/%u"])
    add_user(node, "alice", password=None, roles=["own"])
    with log_in(node, "alice", token("alice")) as alice:
        assert (alice.publish("own/alice"), alice.publish("own/bob")) == (ACCEPTED, NOT_AUTHORIZED)
        change(node, "user", "disable", "alice")
        alice.expect_disconnect(NOT_AUTHORIZED)
    assert login_code(node, "alice", token("alice")) == BAD_CREDENTIALS


def test_an_address_ban_applies_to_the_address_in_the_proxy_header(cluster, tmp_path):
    node = secured_node(cluster, tmp_path, users=False, flags=["--mqtt-proxy-protocol"])

    def connect(raw, address):
        raw.send(f"PROXY TCP4 {address} 10.0.0.1 5000 1883\r\n".encode() + wire.connect(address))
        return raw.packet()[1][1]

    with wire.Raw(node.mqtt) as inside, wire.Raw(node.mqtt) as outside:
        assert (connect(inside, "10.1.0.7"), connect(outside, "10.2.0.7")) == (ACCEPTED, ACCEPTED)
        change(node, "ban", "add", "address", "10.1.0.0/16")
        inside.expect_disconnect(NOT_AUTHORIZED)
        outside.expect_ping()
    with wire.Raw(node.mqtt) as late:
        assert connect(late, "10.1.9.9") == BANNED


def test_a_user_that_is_added_again_gets_a_new_session_that_survives_a_restart(cluster, tmp_path):
    node = secured_node(cluster, tmp_path)
    add_users(node)
    leave_session(node)
    change(node, "user", "delete", "alice")
    add_user(node, "alice", roles=["home"])
    with log_in(node, "alice", client_id="lamp", persistent=True) as alice:
        assert not alice.session_present
    node.terminate()
    node.start_anywhere()
    with log_in(node, "alice", client_id="lamp", persistent=True) as alice:
        assert alice.session_present


@pytest.mark.full
@pytest.mark.parametrize("is_added_again", [False, True])
def test_a_returning_node_ends_the_sessions_of_a_user_deleted_meanwhile(cluster, tmp_path, is_added_again):
    first, second = secured_cluster(cluster, tmp_path, 2, flags=["--replicas", "0"])
    add_users(first)
    leave_session(second)
    second.kill()
    change(first, "user", "delete", "alice", status=PENDING)
    if is_added_again:
        add_user(first, "alice", roles=["home"], status=PENDING)
    second.start()
    wait_for_links(first, second)
    wait_until_session_ends(second)


@pytest.mark.full
def test_the_adopted_session_of_a_deleted_user_ends(cluster, tmp_path):
    first, second = secured_cluster(cluster, tmp_path, 2)
    add_users(first)
    leave_session(second)

    def replicated():
        return any(copy["whole"] and copy["sessions"] for copy in status(first)["replicas"]["copies"])

    until(replicated, "the session is replicated")
    second.pause()
    change(first, "user", "delete", "alice", status=PENDING)
    second.kill()
    until(lambda: not replicated() and not status(first)["replicas"]["stand_ins"], "the session is adopted")
    wait_until_session_ends(first)
