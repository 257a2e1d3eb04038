"""`node user`, `node role` and `node ban`: effects, output and exit statuses."""

import re

import pytest

from support.directory_support import (
    ACCEPTED,
    BAD_CREDENTIALS,
    BANNED,
    CHEAP,
    NOT_AUTHORIZED,
    PASSWORD,
    PENDING,
    REFUSED,
    add_user,
    admin,
    change,
    listed,
    log_in,
    login_code,
    secured_cluster,
    secured_node,
    set_password,
    set_role,
)
from support.members import command


@pytest.fixture
def node(cluster, tmp_path):
    return secured_node(cluster, tmp_path)


def table(node, kind):
    done = admin(node, kind, "list")
    assert (done.returncode, done.stderr) == (0, "")
    return [re.split(r" {2,}", line) for line in done.stdout.splitlines()[1:]]


def refusal(node, *arguments):
    done = admin(node, *arguments)
    assert (done.returncode, done.stdout) == (REFUSED, ""), done
    assert done.stderr.startswith("Error: ")
    return done.stderr


def test_a_user_can_be_created_changed_and_deleted(node):
    assert "no password" in refusal(node, "user", "add", "ann")
    assert add_user(node, "ann", flags=["--client-id", "desk"]) == []
    assert "ann" in refusal(node, "user", "add", "ann", "--no-password")
    assert login_code(node, "ann", client_id="desk") == ACCEPTED
    assert login_code(node, "ann", client_id="other") != ACCEPTED
    set_password(node, "ann", "a new password")
    assert login_code(node, "ann", client_id="desk") == BAD_CREDENTIALS
    change(node, "user", "disable", "ann")
    assert table(node, "user") == [["ann", "disabled", "desk", "no", "-"]]
    change(node, "user", "enable", "ann")
    assert login_code(node, "ann", "a new password", client_id="desk") == ACCEPTED
    assert admin(node, "user", "delete", "ann").stdout == "Deleted user ann.\n"
    assert listed(node, "user") == []
    assert PASSWORD not in node.log()


def test_roles_are_set_granted_revoked_and_deleted(node):
    add_user(node, "ann")
    assert "staff" in refusal(node, "user", "grant", "ann", "staff")
    set_role(node, "staff", read=["in/#"], write=["out/%u/#"], deny=["in/private"])
    rules = [["read", "in/#"], ["write", "out/%u/#"], ["deny", "in/private"]]
    assert table(node, "role") == [["staff", "no", *rule] for rule in rules]
    with log_in(node, "ann") as client:
        change(node, "user", "grant", "ann", "staff")
        assert client.publish("out/ann/a") == ACCEPTED
        assert "staff" in refusal(node, "role", "delete", "staff")
        change(node, "user", "revoke", "ann", "staff")
        assert client.publish("out/ann/a") == NOT_AUTHORIZED
    change(node, "role", "delete", "staff")
    assert listed(node, "role") == []


def test_bans_work_on_a_node_without_the_users_setting(cluster, tmp_path):
    node = secured_node(cluster, tmp_path, users=False)
    assert "--users" in refusal(node, "user", "add", "ann", "--no-password")
    change(node, "ban", "add", "client", "noisy", "--for", "3600", "--reason", "too loud")
    [ban] = listed(node, "ban")
    assert (ban["kind"], ban["value"], ban["reason"]) == ("client", "noisy", "too loud")
    assert 0 < ban["seconds"] <= 3600
    assert login_code(node, client_id="noisy") == BANNED
    change(node, "ban", "delete", "client", "noisy")
    assert login_code(node, client_id="noisy") == ACCEPTED


def test_the_ban_command_escapes_control_characters_in_names(node):
    name = "-a\n\x1b[2J'<b>#"
    shown = r"-a\u{a}\u{1b}[2J'<b>#"
    done = command("ban", "add", "--", "client", name, folder=node.control)
    assert (done.returncode, done.stdout) == (0, f"Banned client {shown}.\n")
    assert table(node, "ban") == [["client", shown, "never", "no", "-"]]
    assert [ban["value"] for ban in listed(node, "ban")] == [name]


def test_a_user_change_reports_the_members_that_have_not_received_it(cluster, tmp_path):
    first, second = secured_cluster(cluster, tmp_path, 2)
    second.kill()
    done = admin(first, "user", "add", "ann", *CHEAP, text=PASSWORD)
    assert done.returncode == PENDING
    assert done.stdout.startswith("Added user ann")
    assert f"pending on {second.name}" in done.stderr
    assert login_code(first, "ann") == ACCEPTED


@pytest.mark.full
def test_user_list_prints_all_users_when_they_span_several_pages(node, tmp_path):
    path = tmp_path / "passwords"
    assert command("passwd", str(path), "seed", *CHEAP, text=PASSWORD).returncode == 0
    hashed = path.read_text().strip().partition(":")[2]
    names = [f"user{number:05}" for number in range(10_001)]
    path.write_text("".join(f"{name}:{hashed}\n" for name in names))
    assert admin(node, "user", "import", str(path)).returncode == 0
    assert [user["name"] for user in listed(node, "user")] == names


def test_a_request_above_the_size_limit_is_explained(node):
    # JSON takes six bytes for each control character.
    done = admin(node, "role", "set", "huge", *["--read=" + "\x01" * 60_000] * 3)
    assert done.returncode == REFUSED and "larger than 1048576 bytes" in done.stderr
