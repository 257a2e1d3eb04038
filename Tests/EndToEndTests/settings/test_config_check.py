"""`node config --check` finds the errors that a start would, as the user that the node runs as."""

import os
import pathlib
import re
import shutil
import socket
import subprocess
import tempfile

import pytest

from support.dunlin import BINARY, CHECK, ENVIRONMENT, PATIENCE, require
from support.listeners import start_and_check

# Only the ports that a test names are checked on this machine.
PORTS = [word for name in ("mqtt", "gossip", "link") for word in (f"--{name}-port", "0")]


def check(*arguments):
    command = [*CHECK, "--bind", "127.0.0.1", *PORTS, *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, env=ENVIRONMENT, cwd="/")


@pytest.mark.parametrize(
    "flags, culprit",
    [
        (["--data", "{file}"], "not a directory"),
        (["--data", "{folder}/a/b"], "does not exist"),
        # This address is reserved for documentation, so no host has it.
        (["--mqtt-port", "0", "--bind", "192.0.2.1"], "clients on 192.0.2.1"),
        (["--gossip-port", "0", "--bind", "192.0.2.1"], "gossip on 192.0.2.1"),
        (["--gossip-port", "0", "--link-port", "0", "--bind", "192.0.2.1"], "links on 192.0.2.1"),
        (["--control-socket", "{folder}/absent/n.sock"], "No such file"),
        (["--control-socket", "{file}"], "not a socket"),
        (["--control-socket", "{file}/"], "not a directory"),
    ],
)
@pytest.mark.matrix(every=3)
def test_config_check_gives_the_same_error_as_a_start_for_unusable_addresses_and_paths(tmp_path, flags, culprit):
    (tmp_path / "file").write_text("x")
    started, checked = start_and_check(*(flag.format(file=tmp_path / "file", folder=tmp_path) for flag in flags))
    assert started[0] == checked[0] == 1
    # A start may log its progress before the error.
    assert started[1].splitlines()[-1] == checked[1].splitlines()[-1]
    assert culprit in checked[1]
    assert os.listdir(tmp_path) == ["file"]


@pytest.mark.parametrize(
    "listener, kind, others",
    [
        ("mqtt", socket.SOCK_STREAM, []),
        ("link", socket.SOCK_STREAM, ["--gossip-port", "0"]),
        ("gossip", socket.SOCK_STREAM, []),
        ("gossip", socket.SOCK_DGRAM, []),
    ],
)
@pytest.mark.matrix(every=4)
def test_a_check_reports_a_port_in_use_like_a_start(listener, kind, others):
    with socket.socket(socket.AF_INET, kind) as holder:
        holder.bind(("127.0.0.1", 0))
        if kind == socket.SOCK_STREAM:
            holder.listen()
        port = holder.getsockname()[1]
        started, checked = start_and_check(*others, f"--{listener}-port", port)
    assert started[0] == checked[0] == 1
    assert started[1].splitlines()[-1] == checked[1].splitlines()[-1]
    assert f"127.0.0.1:{port}" in checked[1]
    assert "in use" in checked[1]


def test_a_check_tolerates_the_node_that_runs_with_these_settings_but_no_other(cluster, tmp_path):
    data = tmp_path / "data"
    node = cluster.node(flags=["--data", str(data)])
    before = sorted(os.listdir(data))
    control = ["--control-socket", f"{node.control}/"]
    done = check(*node.command()[1:], *control)
    assert done.returncode == 0, done.stderr
    assert "the data directory is in use" in done.stderr
    assert f"node {node.name} is using these ports" in done.stderr
    assert done.stderr.endswith("The settings are valid.\n")
    assert sorted(os.listdir(data)) == before
    other = check("--name", "other", "--bind", node.address, "--mqtt-port", node.ports["mqtt"], *control)
    assert (other.returncode, f"{node.host} (--mqtt-port) is in use" in other.stderr) == (1, True), other.stderr


def test_a_control_socket_that_another_node_uses_is_reported(cluster, tmp_path):
    path = tmp_path / "node.sock"
    node = cluster.node(environment={"DUNLIN_CONTROL_SOCKET": str(path)})
    assert check("--name", node.name, "--control-socket", path).returncode == 0
    done = check("--name", "other", "--control-socket", path)
    assert (done.returncode, "the socket is in use by another process" in done.stderr) == (1, True), done.stderr


@pytest.fixture
def open_folder():
    """A folder that every user can read."""
    require(os.geteuid() == 0, "only root can be another user")
    folder = pathlib.Path(tempfile.mkdtemp(prefix="dunlin-"))
    folder.chmod(0o755)
    yield folder
    shutil.rmtree(folder)


def test_root_can_check_as_another_user(open_folder):
    rules, data = open_folder / "rules", open_folder / "data"
    rules.write_text("topic read a\n")
    data.mkdir()
    flags = ["--acl-file", rules, "--data", data]
    rules.chmod(0o600)
    assert check(*flags, "--user", "root").returncode == 0
    done = check(*flags, "--user", "nobody")
    assert done.returncode == 1
    assert re.search(rf"{rules}\b.*Permission denied", done.stderr), done.stderr
    rules.chmod(0o644)
    done = check(*flags, "--user", "nobody")
    assert (
        done.returncode,
        f"{data} cannot be used: the directory or a file in it is not readable and writable" in done.stderr,
    ) == (1, True), done.stderr
    shutil.chown(data, "nobody")
    assert check(*flags, "--user", "nobody").returncode == 0
    # The check leaves no file that the node could not use afterwards.
    assert os.listdir(data) == []


def test_privileged_ports_are_checked_as_for_a_service_with_the_capability(open_folder):
    port = 1023
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", port))
        holder.listen()
        flags = ["--mqtt-port", port, "--user", "nobody", "--data", "off"]
        done = check(*flags)
        assert (done.returncode, f":{port} (--mqtt-port) is in use" in done.stderr) == (1, True), done.stderr
    assert check(*flags).returncode == 0


def test_the_settings_file_is_also_read_as_the_given_user(open_folder):
    settings = open_folder / "node.yaml"
    settings.write_text("log-level: debug\n")
    settings.chmod(0o600)
    done = check("--config", settings, "--user", "nobody")
    assert (done.returncode, f"{settings}: Permission denied" in done.stderr) == (64, True), done.stderr


def test_an_unknown_or_forbidden_user_is_reported(open_folder):
    binary = open_folder / "node"
    shutil.copy(BINARY, binary)
    done = check("--user", "no-such-user")
    assert (done.returncode, done.stderr) == (1, "Error: user no-such-user does not exist\n")
    nobody = ["setpriv", "--reuid=nobody", "--clear-groups"]
    done = subprocess.run(
        [*nobody, binary, "config", "--check", "--user", "root"],
        capture_output=True,
        text=True,
        timeout=PATIENCE,
        env=ENVIRONMENT,
        cwd="/",
    )
    assert (done.returncode, done.stderr) == (1, "Error: only root can check as another user; run this as root\n")
    without_check = subprocess.run(
        [BINARY, "config", "--user", "root"], capture_output=True, text=True, timeout=PATIENCE, env=ENVIRONMENT
    )
    assert without_check.returncode == 64
    assert "--check" in without_check.stderr
