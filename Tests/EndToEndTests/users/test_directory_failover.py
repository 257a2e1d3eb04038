"""A node keeps its directory when it discards the sessions that another node has adopted."""

import pytest

from support.directory_support import (
    ACCEPTED,
    BAD_CREDENTIALS,
    BANNED,
    PENDING,
    add_user,
    change,
    log_in,
    login_code,
    secured_cluster,
    set_role,
)
from support.node_status import wait_for_links
from support.replicas import wait_for_backup


@pytest.mark.full
def test_revocations_survive_a_failover_and_a_restart_without_peers(cluster, tmp_path):
    first, second = secured_cluster(cluster, tmp_path, 2)
    set_role(first, "reader", read=["#"])
    for name in ("alice", "bob"):
        add_user(first, name, roles=["reader"])
    change(first, "ban", "add", "client", "stolen")
    wait_for_backup(first, second)
    with log_in(first, "alice", persistent=True) as client:
        assert client.subscribe("news", 1) == 1
        first.kill()
    second.wait_for_log("replica promoted")
    assert change(second, "user", "delete", "bob", status=PENDING) == [first.name]
    first.start_anywhere()
    wait_for_links(first, second)
    # The confirmation covers all earlier changes.
    add_user(second, "carol")
    first.kill()
    second.kill()
    first.start_anywhere()
    assert login_code(first, "alice") == ACCEPTED
    assert login_code(first, "bob") == BAD_CREDENTIALS
    assert login_code(first, "carol", client_id="stolen") == BANNED
