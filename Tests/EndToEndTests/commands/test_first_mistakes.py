"""The errors for a new user's likely mistakes say what to type instead."""

import contextlib
import os
import re
import socket
import subprocess

import pytest

from support.command_line import run
from support.dunlin import BINARY, CHECK, ENVIRONMENT, PATIENCE


@pytest.fixture
def dunlin(tmp_path):
    """Runs the program under the name `dunlin`, in an empty folder."""
    program = tmp_path / "dunlin"
    program.symlink_to(os.path.abspath(BINARY))
    options = {"capture_output": True, "text": True, "timeout": PATIENCE, "stdin": subprocess.DEVNULL}
    return lambda line: subprocess.run([program, *line.split()], cwd=tmp_path, env=ENVIRONMENT, check=False, **options)


@pytest.mark.parametrize(
    "line, hint",
    [
        ("--port 1884", "use --mqtt-port PORT"),
        ("--port=1884", "use --mqtt-port PORT"),
        ("-p 1884", "use --mqtt-port PORT"),
        ("-c mosquitto.conf", "use --config FILE for YAML, or convert a mosquitto.conf with 'dunlin config --from"),
        ("--data-dir data", "use --data DIR"),
        ("backup copy --data-dir data", "use --data DIR"),
        ("config --port 1884", "use --mqtt-port PORT"),
        ("--mqtt-prot 1884", "Did you mean '--mqtt-port'?"),
        ("stauts --json", "unknown command 'stauts'; did you mean 'dunlin status'?"),
        ("help stauts", "did you mean 'dunlin status'?"),
        ("publish -t a", "did you mean 'dunlin pub'?"),
        ("user ad ann", "unknown command 'ad'; did you mean 'dunlin user add'?"),
        ("xyz", "'dunlin --help' lists the commands"),
        ("start", "'dunlin' without a command runs a node"),
        ("127.0.0.2:7946", "run 'dunlin --join 127.0.0.2:7946'"),
        ("site.yaml", "did you mean 'dunlin --config site.yaml'?"),
    ],
)
def test_the_error_for_a_wrong_flag_or_command_suggests_the_correct_spelling(dunlin, line, hint):
    done = dunlin(line)
    assert (done.returncode, done.stdout) == (64, "")
    assert hint in done.stderr


def test_a_flag_is_not_suggested_for_a_command_that_lacks_it(dunlin):
    done = dunlin("status -p 1884")
    assert done.returncode == 64
    assert "--mqtt-port" not in done.stderr


@pytest.mark.parametrize("arguments", ["127.0.0.2:7946", "gateway1", "127.0.0.2 --data data"])
def test_the_join_command_given_an_address_suggests_the_join_flag(dunlin, arguments):
    done = dunlin(f"join {arguments}")
    assert done.returncode == 1
    assert f"run 'dunlin --join {arguments.split()[0]}'" in done.stderr


@pytest.mark.parametrize(
    "text", ["# Local\n\nlistener 1884\nallow_anonymous true\n", "pid_file /run/a\naddress b: c\n"]
)
def test_a_mosquitto_file_as_settings_gets_one_error_with_a_command_that_converts_it(dunlin, tmp_path, text):
    (tmp_path / "mosquitto.conf").write_text(text)
    done = dunlin("--config mosquitto.conf")
    assert done.returncode == 64
    (error,) = done.stderr.splitlines()
    assert "'dunlin config --from mosquitto.conf --write dunlin.yaml'" in error


@pytest.mark.parametrize("command", [[], CHECK[1:]], ids=["start", "check"])
@pytest.mark.parametrize("names", [["mqtt", "ws", "gossip", "link", "console"], ["mqtt", "ws"]], ids=["all", "some"])
def test_one_error_lists_exactly_the_ports_that_are_in_use_with_their_flags(command, names):
    with contextlib.ExitStack() as stack:
        sockets = {
            name: stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            for name in ("mqtt", "ws", "gossip", "link", "console")
        }
        ports = {name: holder.getsockname()[1] for name, holder in sockets.items()}
        for name in sockets.keys() - set(names):
            sockets[name].close()
        done = run(*command, "--bind", "127.0.0.1", *(f"--{name}-port={port}" for name, port in ports.items()))
    assert done.returncode == 1
    reported = re.findall(r"127\.0\.0\.1:(\d+) \(--(\w+)-port\)", done.stderr.splitlines()[-1])
    assert reported == [(str(ports[name]), name) for name in names]


def test_a_port_in_use_from_the_list_of_listeners_is_reported_with_its_key(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as holder:
        port = holder.getsockname()[1]
        (tmp_path / "site.yaml").write_text(f"listeners:\n- name: plant\n  port: {port}\n")
        done = run("--config", tmp_path / "site.yaml", "--bind", "127.0.0.1", "--gossip-port", "off")
    assert f"127.0.0.1:{port} (listeners.plant.port) is in use" in done.stderr


def test_the_help_groups_the_commands_and_uses_the_name_that_was_typed(dunlin):
    text = dunlin("--help").stdout
    groups = re.findall(r"^(\w+) SUBCOMMANDS:\n  (\w+)", text, re.MULTILINE)
    assert [group for group, _ in groups] == ["SETUP", "MESSAGE", "MONITORING", "ACCESS", "MAINTENANCE"]
    assert groups[0][1] == "demo"
    assert "USAGE: dunlin " in text
    assert max(map(len, text.splitlines())) <= 80
