"""Generated passwords, and refusals that the node remembers."""

import json
import re

import pytest

from support.dunlin import until
from support.members import command
from support.passwd import passwd
from support.wire import Raw, connect


@pytest.fixture
def node(cluster, tmp_path):
    return cluster.node(
        flags=["--users", "--data", str(tmp_path / "data"), "--cluster-secret", "the secret of the cluster"]
    )


def user(node, *arguments):
    return command("user", *map(str, arguments), "--node", node.name, folder=node.control)


def logs_in(node, name, password):
    fields = b"".join(len(text.encode()).to_bytes(2, "big") + text.encode() for text in (name, password))
    with Raw(node.mqtt) as client:
        client.send(connect(name, version=4, flags=0xC2, rest=fields))
        return client.packet()[1][1] == 0


def test_a_generated_password_lets_its_user_log_in(node):
    first = user(node, "add", "press-4", "--generate").stdout.strip()
    assert re.fullmatch("[0-9a-f]{32}", first) and logs_in(node, "press-4", first)
    again = user(node, "add", "press-4", "--generate")
    assert (again.returncode, again.stdout) == (1, "")
    (item,) = json.loads(user(node, "passwd", "press-4", "--generate", "--json").stdout)["items"]
    assert logs_in(node, "press-4", item["password"]) and not logs_in(node, "press-4", first)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_adding_users_from_a_list_skips_existing_users(node, tmp_path, encoding):
    kept = user(node, "add", "old", "--generate").stdout.strip()
    (tmp_path / "names").write_bytes("a\r\n\r\n# Hall 2\r\n tür \r\nold\r\na".encode(encoding))
    done = user(node, "add", "--generate", "--names", tmp_path / "names")
    logins = [line.split(":") for line in done.stdout.splitlines()]
    assert done.returncode == 0 and [name for name, _ in logins] == ["a", "tür"] and "Skipped old" in done.stderr
    assert all(logs_in(node, *login) for login in [*logins, ("old", kept)])


def test_adding_users_from_an_invalid_list_adds_nobody(node, tmp_path):
    for text, flags, error in [
        ("a\nb,c\n", ["--generate"], "names:2"),
        ("\n", ["--generate"], "no names"),
        ("a\n", ["--generate", "--role", "missing"], "does not exist"),
        ("a\n", [], "needs '--generate'"),
    ]:
        (tmp_path / "names").write_text(text)
        done = user(node, "add", "--names", tmp_path / "names", *flags)
        assert done.returncode != 0 and error in done.stderr and not done.stdout
    assert json.loads(user(node, "list", "--json").stdout)["items"] == []


@pytest.mark.parametrize("name", ["ann", "new"])
def test_a_previously_refused_password_is_accepted_once_it_is_added_to_the_password_file(cluster, tmp_path, name):
    passwd(tmp_path / "passwords", "ann", "--iterations", "4096", typed="other\n")
    node = cluster.node(flags=["--password-file", str(tmp_path / "passwords")])
    assert not any(logs_in(node, name, "secret") for _ in range(2))
    passwd(tmp_path / "passwords", name, "--iterations", "4096", typed="secret\n")
    until(lambda: logs_in(node, name, "secret"), "the new password works")
