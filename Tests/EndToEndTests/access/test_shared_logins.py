"""Nodes with encrypted links share their caches of verified passwords."""

import collections
import time

import pytest

from support.directory_support import (
    ACCEPTED,
    BAD_CREDENTIALS,
    PASSWORD,
    change,
    login_code,
    secured_cluster,
    set_password,
)
from support.dunlin import FULL, until
from support.node_status import wait_for_links
from support.passwd import passwd

# An unoptimized build hashes much more slowly, and must stay far below the authentication timeout.
ITERATIONS = "1000000" if FULL else "200000"


def cpu_seconds(node):
    # The identifier of a process's CPU clock, as clock_getcpuclockid(3) computes it.
    return time.clock_gettime(~node.process.pid << 3 | 2)


def login_cost(node, user):
    before = cpu_seconds(node)
    assert login_code(node, user) == ACCEPTED
    return cpu_seconds(node) - before


def add_and_log_in(node, user):
    change(node, "user", "add", user, "--iterations", ITERATIONS, text=f"{PASSWORD}\n")
    return login_cost(node, user)


def test_a_password_verified_on_one_node_is_not_hashed_again_on_a_peer_but_can_still_be_revoked(cluster, tmp_path):
    first, second = secured_cluster(cluster, tmp_path, 2)
    users, costs = collections.deque(), []

    def shared_user():
        # A login at the second node fills its own cache, so each attempt needs another user. Their age increases.
        for _ in range(2):
            users.append(f"device-{len(costs)}")
            costs.append(add_and_log_in(first, users[-1]))
        user = users.popleft()
        return login_cost(second, user) < min(costs) / 3 and user

    user = until(shared_user, "a login without a password check")
    assert login_code(second, user, "wrong") == BAD_CREDENTIALS
    change(first, "user", "disable", user)
    assert login_code(second, user) == BAD_CREDENTIALS
    change(first, "user", "enable", user)
    set_password(first, user, "another-password")
    assert login_code(second, user) == BAD_CREDENTIALS
    assert login_code(second, user, "another-password") == ACCEPTED


@pytest.mark.full
def test_verified_passwords_are_not_shared_over_unencrypted_links(cluster, tmp_path):
    passwords = tmp_path / "passwords"
    users = [f"device-{number}" for number in range(8)]
    for user in users:
        assert passwd(passwords, user, "--iterations", ITERATIONS, typed=f"{PASSWORD}\n").returncode == 0
    first = cluster.node(flags=["--password-file", str(passwords)])
    second = cluster.node(join=[first], flags=["--password-file", str(passwords)])
    wait_for_links(first, second)
    costs = [login_cost(first, user) for user in users]
    assert login_cost(second, users[0]) > min(costs) / 3
