"""A node without --users does not open a cluster or a data directory that has users."""

from support.api import token_of
from support.api_callers import Caller
from support.console import FREE
from support.directory_support import ACCEPTED, NOT_AUTHORIZED, PENDING, add_user, log_in, login_code, secured_node
from support.dunlin import until
from support.node_status import wait_for_links


def test_a_node_without_the_users_setting_admits_nobody_in_a_cluster_that_has_users(cluster, tmp_path):
    first = secured_node(cluster, tmp_path, ports=FREE)
    add_user(first, "ann")
    second = cluster.node(join=[first], flags=["--cluster-key-file", str(tmp_path / "n1.key")])
    assert login_code(second) == login_code(second, "ann", "wrong") == NOT_AUTHORIZED
    second.wait_for_log("warning .*runs without --users")
    api = Caller(token_of(first))
    until(
        lambda: ("users_ignored", "n2") in [(a["kind"], a["node"]) for a in api(first, "GET", "alerts")[1]["items"]],
        "the alert",
    )


def test_a_node_without_the_users_setting_refuses_clients_if_its_data_has_users_unless_anonymous_is_set(
    cluster, tmp_path
):
    node = secured_node(cluster, tmp_path)
    add_user(node, "ann")
    for flags, code in [(["--allow-public"], NOT_AUTHORIZED), (["--anonymous", "private"], ACCEPTED)]:
        assert node.terminate() == 0
        node = cluster.node("n1", flags=["--data", str(tmp_path / "n1"), *flags])
        assert login_code(node) == code


def test_users_can_be_enabled_node_by_node(cluster, tmp_path):
    implicit = secured_node(cluster, tmp_path, users=False)
    explicit = secured_node(cluster, tmp_path, join=[implicit], users=False, flags=["--anonymous", "private"])
    with log_in(implicit) as dropped, log_in(explicit) as kept:
        first = secured_node(cluster, tmp_path, join=[implicit])
        dropped.expect_disconnect(NOT_AUTHORIZED)
        wait_for_links(first, implicit, explicit)
        add_user(first, "ann", status=PENDING)
        kept.expect_ping()
    assert implicit.terminate() == 0
    assert login_code(secured_node(cluster, tmp_path, implicit.name, join=[first]), "ann") == ACCEPTED
