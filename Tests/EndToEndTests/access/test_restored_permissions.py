"""Subscriptions and wills are suspended while a permission is missing, and work again when it returns."""

import signal

import pytest

from support.directory_support import ACCEPTED, add_user, change, log_in, secured_node, set_role


@pytest.fixture
def node(cluster, tmp_path):
    node = secured_node(cluster, tmp_path)
    set_role(node, "all", read=["#"], write=["#"])
    for name in ("boss", "valve"):
        add_user(node, name, roles=["all"])
    return node


def test_subscriptions_work_again_when_a_revoked_role_is_granted_again(node):
    with log_in(node, "boss") as boss, log_in(node, "valve", will=("state", b"kept")) as valve:
        assert boss.subscribe("state") == valve.subscribe("commands") == ACCEPTED
        with log_in(node, "valve", client_id="leaving", will=("state", b"denied")):
            change(node, "user", "revoke", "valve", "all")
            log_in(node, "valve", client_id="leaving").reset()
        boss.publish("commands", b"denied")
        change(node, "user", "grant", "valve", "all")
        boss.publish("commands", b"allowed")
        assert valve.receive() == ("commands", b"allowed")
        valve.reset()
        assert boss.receive() == ("state", b"kept")


def test_a_session_resumed_without_permission_keeps_its_subscription_across_a_restart(node):
    session = {"client_id": "valve", "persistent": True}
    with log_in(node, "valve", **session) as valve:
        valve.subscribe("commands", 1)
    change(node, "user", "revoke", "valve", "all")
    log_in(node, "valve", **session).reset()
    assert node.terminate() == 0
    node.start_anywhere()
    with log_in(node, "boss") as boss:
        boss.publish("commands", b"denied")
        change(node, "user", "grant", "valve", "all")
        boss.publish("commands", b"allowed")
    with log_in(node, "valve", **session) as valve:
        assert valve.receive() == ("commands", b"allowed")


@pytest.mark.parametrize("is_connected", [True, False])
def test_a_share_group_skips_a_member_while_it_is_revoked(node, is_connected):
    def worker(user):
        return log_in(node, user, client_id=user, persistent=True)

    with worker("boss") as other:
        other.subscribe("$share/g/jobs", 1)
    with worker("valve") as member, log_in(node, "boss") as publisher:
        member.subscribe("$share/g/jobs", 1)
        if not is_connected:
            member.reset()
        change(node, "user", "revoke", "valve", "all")
        jobs = [b"%d" % number for number in range(6)]
        for job in jobs:
            publisher.publish("jobs", job)
        with worker("boss") as other:
            assert [other.receive()[1] for _ in jobs] == jobs
        log_in(node, "boss", client_id="boss").reset()
        change(node, "user", "grant", "valve", "all")
        publisher.publish("jobs", b"again")
        with member if is_connected else worker("valve") as restored:
            assert restored.receive() == ("jobs", b"again")


def test_a_suspended_will_is_stored_again_when_the_acl_file_allows_it_again(cluster, tmp_path):
    acl = tmp_path / "acl"
    acl.write_text("topic #\n")
    node = cluster.node(flags=["--acl-file", str(acl), "--data", str(tmp_path / "data"), "--queue-qos0"])
    with log_in(node, client_id="watcher", persistent=True) as watcher:
        watcher.subscribe("state", 1)
    with log_in(node, persistent=True, will=("state", b"offline")) as valve:
        for rules, event in [("topic typo\n", "will suspended"), ("topic #\n", "will resumed")]:
            acl.write_text(rules)
            node.process.send_signal(signal.SIGHUP)
            node.wait_for_log(event)
        # The SUBACK follows everything that the connection has stored before.
        assert valve.subscribe("barrier", 1) == 1
        node.kill()
    node.start_anywhere()
    with log_in(node, client_id="watcher", persistent=True) as watcher:
        assert watcher.receive() == ("state", b"offline")
