"""Revocations also apply to certificate logins and to wills that outlive their connections."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from support import wire
from support.directory_support import (
    ACCEPTED,
    BAD_CREDENTIALS,
    BANNED,
    NOT_AUTHORIZED,
    PASSWORD,
    PENDING,
    add_user,
    add_users,
    change,
    listed,
    log_in,
    login_code,
    secured_cluster,
    secured_node,
    set_role,
)
from support.dunlin import until
from support.node_status import status
from support.pki import CA, PKI, dial


def test_a_certificate_login_gets_the_roles_of_its_user_until_the_user_is_revoked(cluster, tmp_path):
    pki = PKI(tmp_path)
    pki.issue("root", None, CA)
    for name in ("server", "alice"):
        pki.issue(name, "root")
    flags = [*pki.flags("root"), "--tls-user-name"]
    node = secured_node(cluster, tmp_path, flags=flags, ports={"mqtts": 0, "wss": "off"})
    set_role(node, "own", write=["own/%u"])
    add_user(node, "alice", password=None, roles=["own"])
    for revoke, undo, code in [
        ("user disable alice", "user enable alice", BAD_CREDENTIALS),
        ("ban add user alice", "ban delete user alice", BANNED),
        ("user delete alice", None, BAD_CREDENTIALS),
    ]:
        with dial(node, pki.client("alice")) as client:
            client.connect("meter")
            for topic in ("own/alice", "own/bob"):
                client.send(wire.publish(topic, qos=1))
                kind, body = client.packet()
                assert (kind, body[2:3] == bytes([NOT_AUTHORIZED])) == (wire.PUBACK, topic == "own/bob")
            change(node, *revoke.split())
            client.expect_disconnect(NOT_AUTHORIZED)
        with dial(node, pki.client("alice")) as client:
            client.send(wire.connect("meter"))
            assert client.packet()[1][1] == code
        if undo:
            change(node, *undo.split())


def connect_with_retained_will(raw, delay):
    will = wire.properties(b"\x18" + wire.u32(delay)) + wire.text("home/will") + wire.binary(b"gone")
    rest = will + wire.text("alice") + wire.text(PASSWORD)
    raw.send(wire.connect("lamp", flags=0xE4, props=b"\x11" + wire.u32(delay), rest=rest))
    assert raw.packet()[1][1] == ACCEPTED


def expect_no_retained_will(node):
    with log_in(node, "bob") as bob:
        bob.subscribe("home/#")
        bob.publish("home/will", b"marker")
        assert bob.receive() == ("home/will", b"marker")


@pytest.mark.parametrize("is_connected", [True, False])
def test_deleting_a_user_publishes_its_will_without_the_delay(cluster, tmp_path, is_connected):
    node = secured_node(cluster, tmp_path)
    add_users(node)
    with wire.Raw(node.mqtt) as alice, log_in(node, "bob") as bob:
        bob.subscribe("home/#")
        connect_with_retained_will(alice, delay=3600)
        if not is_connected:
            alice.reset()
        change(node, "user", "delete", "alice")
        assert bob.receive() == ("home/will", b"gone")


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_delayed_will_is_discarded_if_its_role_was_revoked(cluster, tmp_path, is_deleted):
    node = secured_node(cluster, tmp_path)
    add_users(node)
    with wire.Raw(node.mqtt) as alice:
        connect_with_retained_will(alice, delay=3600)
    change(node, "user", "revoke", "alice", "home")
    if is_deleted:
        change(node, "user", "delete", "alice")
    # A clean start ends the session, and with it the delay.
    with log_in(node, "bob" if is_deleted else "alice", client_id="lamp"):
        expect_no_retained_will(node)


def test_a_discarded_will_is_not_published_after_a_crash(cluster, tmp_path):
    node = secured_node(cluster, tmp_path, flags=["--shards", "1"])
    add_users(node)
    with wire.Raw(node.mqtt) as alice, log_in(node, "bob", persistent=True) as bob:
        connect_with_retained_will(alice, delay=0)
        change(node, "user", "revoke", "alice", "home")
        # The acknowledgement shows that the shard's earlier changes are stored.
        bob.subscribe("home/stored", qos=1)
        bob.publish("home/stored")
        node.kill()
    node.start_anywhere()
    expect_no_retained_will(node)


@pytest.mark.full
@pytest.mark.parametrize(("revoke", "persistent"), [("delete alice", False), ("revoke alice home", True)])
def test_a_promoted_replica_publishes_only_allowed_wills(cluster, tmp_path, revoke, persistent):
    first, second = secured_cluster(cluster, tmp_path, 2)
    add_users(first)

    def replicated():
        return any(copy["whole"] and copy["sessions"] == 2 for copy in status(first)["replicas"]["copies"])

    with (
        log_in(first, "bob") as watcher,
        log_in(second, "alice", will=("home/will", b"alice"), persistent=persistent) as alice,
        log_in(second, "bob", will=("home/will", b"bob"), persistent=persistent) as bob,
        ThreadPoolExecutor() as pool,
    ):
        watcher.subscribe("home/will")
        until(replicated, "the wills are replicated")
        before = listed(first, "user")
        second.pause()
        revoked = pool.submit(change, first, "user", *revoke.split(), status=PENDING)
        until(lambda: listed(first, "user") != before, "the change is applied")
        second.kill()
        revoked.result()
        # If the node was declared dead while paused, its wills are postponed. A clean start releases this one.
        until(lambda: login_code(first, "bob", client_id=bob.client_id) == ACCEPTED, "the client has reconnected")
        expected = [b"alice", b"bob"] if revoke == "delete alice" else [b"bob"]
        assert sorted(watcher.receive()[1] for _ in expected) == expected
        until(lambda: not status(first)["replicas"]["stand_ins"], "the sessions are adopted")
        if revoke == "delete alice":
            add_user(first, "alice", roles=["home"], status=PENDING)
        until(lambda: login_code(first, "alice", client_id=alice.client_id) == ACCEPTED, "no will is postponed")
        watcher.publish("home/will", b"marker")
        assert watcher.receive() == ("home/will", b"marker")
