"""Commands that end sessions say how many messages they discard, and ask first."""

import os
import subprocess

from support.bridges import send_numbers
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, until
from support.failover import cluster_with_copies
from support.queue_commands import go_offline, shown

SECRET = ["--cluster-secret", "a-secret-for-the-session-tests"]


def run(node, line, *, piped="", typed=None):
    options = {"env": ENVIRONMENT | {"DUNLIN_CONTROL_SOCKET": f"{node.control}/"}, "timeout": PATIENCE}
    words = [BINARY, *line.split()] + ([] if line.startswith(("pub", "sub")) else ["--node", node.name])
    if typed is None:
        return subprocess.run(words, input=piped, capture_output=True, text=True, **options)
    keyboard, terminal = os.openpty()
    try:
        os.write(keyboard, typed.encode())
        return subprocess.run(words, stdin=terminal, capture_output=True, text=True, **options)
    finally:
        os.close(keyboard)
        os.close(terminal)


def test_a_session_is_deleted_from_another_node_after_a_confirmation(cluster, tmp_path):
    first, second = cluster_with_copies(cluster, tmp_path, True, [None] * 2, flags=SECRET)
    go_offline(first, "historian", "plant/#", 1)
    send_numbers(first, "plant/a", range(3), 1)
    assert "--yes" in run(second, "session delete historian").stderr
    assert "Delete 1 session with 3 queued messages?" in run(second, "session delete historian", typed="n\n").stderr
    assert run(second, "session delete historian", typed="y\n").stdout == "Deleted 1 session with 3 queued messages.\n"
    until(lambda: "there is no session" in run(first, "session delete historian").stderr, "the session is gone")


def test_deleting_a_user_counts_its_messages_and_asks_only_on_a_terminal(cluster, tmp_path):
    first, second = cluster_with_copies(cluster, tmp_path, True, [None] * 2, flags=[*SECRET, "--users"])
    run(first, "role set all --read # --write #")
    server = "-h {} -p {} -P secret -q 1 -t jobs".format(*first.mqtt)
    for name in ("ann", "anna"):
        run(first, f"user add {name} --role all --iterations 4096", piped="secret\n")
        run(first, f"sub {server} -u {name} -i {name} -c -E").check_returncode()
    run(first, f"pub {server} -u anna -m job --repeat 2 --repeat-delay 1ms -k 1m").check_returncode()
    assert "ann and 1 session with 2 queued messages?" in run(second, "user delete ann", typed="n\n").stderr
    assert shown(first, "ann")["count"] == 2
    assert run(second, "user delete ann").stdout == "Deleted user ann and 1 session with 2 queued messages.\n"
