"""A session stays with its user across a network partition."""

import contextlib

import pytest

import support.directory_hosts
import support.user_import
from support.directory_support import ACCEPTED, PENDING, Login, add_user, change, log_in, login_code, set_role
from support.dunlin import scaled, until
from support.node_status import wait_for_links
from support.tiers import full_only

hosts = support.directory_hosts.hosts
pytestmark = pytest.mark.parametrize("network", [2], indirect=True)


def resume(node, user, client_id):
    """Retries while the node is busy with the partition."""

    def attempt():
        login = Login(node, user, client_id=client_id, persistent=True)
        return login if login.code == ACCEPTED else login.reset()

    return until(attempt, f"{user} resumes at {node.name}")


@pytest.mark.parametrize("is_old_session_newer", [False, full_only(True)])
def test_a_user_recreated_during_a_partition_does_not_inherit_the_deleted_users_sessions(
    network, hosts, tmp_path, is_old_session_newer
):
    first, second = hosts
    ids = [f"device-{number}" for number in range(5)]

    def fill(node, topic):
        for client_id in ids:
            with resume(node, "ann", client_id) as client:
                client.subscribe(topic, 1)
        with log_in(node, "ann") as publisher:
            assert publisher.publish(topic) == ACCEPTED

    set_role(first, "all", read=["#"], write=["#"])
    add_user(first, "ann", roles=["all"])
    fill(second, "old")
    network.isolate(network.hosts[1])
    # These records reach the other node before the deletion does, so the sessions meet first.
    others = [support.user_import.client(f"other-{number}") for number in range(scaled(500, full=10_000))]
    support.user_import.run_import(first, support.user_import.write(tmp_path, clients=others), status=PENDING)
    change(first, "user", "delete", "ann", status=PENDING)
    add_user(first, "ann", roles=["all"], status=PENDING)
    fill(first, "new")
    if is_old_session_newer:
        fill(second, "old")
    network.heal()
    wait_for_links(*hosts)
    add_user(first, "boss", roles=["all"])
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(resume(first, "ann", client_id)) for client_id in ids]
        boss = stack.enter_context(log_in(first, "boss"))
        boss.publish("old")
        boss.publish("new", b"end")
        for client in clients:
            assert [client.receive(), client.receive()] == [("new", b""), ("new", b"end")]


def test_two_users_with_one_client_id_each_keep_their_session(network, hosts):
    users = dict(zip(["ann", "bob"], hosts, strict=True))
    set_role(hosts[0], "all", read=["#"], write=["#"])
    for user in [*users, "eve"]:
        add_user(hosts[0], user, roles=["all"])
    network.isolate(network.hosts[1])
    for user, node in users.items():
        node.wait_for_log("member failed")
        with resume(node, user, "device") as client:
            client.subscribe(user, 1)
    network.heal()
    wait_for_links(*hosts)
    for user, node in users.items():
        assert login_code(node, "eve", client_id="device") != ACCEPTED
        with resume(node, user, "device") as client:
            for topic in users:
                client.publish(topic)
            assert client.receive() == (user, b"")
