"""The short and the full help, and `--log-format json`."""

import json
import re
from datetime import datetime, timedelta, timezone

import pytest

from support.api import found
from support.command_line import NO_PORTS, run, settings
from support.dunlin import Client
from support.replicas import wait_for_backup

JSON_LOG = ["--log-format", "json"]


def output(*arguments):
    done = run(*arguments, environment={"COLUMNS": "80"})
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


def events(log):
    """Parses a log, and checks that every line is an object with the documented keys."""
    parsed = [json.loads(line) for line in log.splitlines()]
    assert parsed
    for event in parsed:
        assert list(event) == ["time", "level", "message", "fields"]
        assert all(isinstance(value, str) for value in event["fields"].values())
    return parsed


def test_help_fits_in_80_lines_of_80_columns():
    lines = output("--help").splitlines()
    assert len(lines) <= 80
    assert [line for line in lines if len(line) > 80] == []


def test_help_lists_every_command_before_the_common_options():
    commands, _, options = output("--help").partition("COMMON OPTIONS:")
    declared = json.loads(output("--experimental-dump-help"))["command"]["subcommands"]
    names = {command["commandName"] for command in declared} - {"help"}
    assert set(re.findall(r"^  ([a-z][a-z-]+) {2,}\S", commands, re.MULTILINE)) == names
    for flag in ("--config", "--join", "--data", "--cluster-key-file", "--log-format", "--version", "--help-hidden"):
        assert f"\n  {flag} " in options
    assert "(default: 1883)" in " ".join(options.split())


@pytest.mark.parametrize("arguments", ["-h", "help", "--mqtt-port 0 --help"])
@pytest.mark.matrix(every=3)
def test_every_way_to_request_help_prints_the_short_help(arguments):
    assert output(*arguments.split()) == output("--help")


@pytest.mark.parametrize("arguments", ["clients --help", "help clients"])
def test_a_command_has_its_own_help(arguments):
    assert "--search" in output(*arguments.split())


@pytest.mark.parametrize(
    "arguments", ["--help-hidden", "--generate-completion-script bash", "--generate-completion-script zsh"]
)
@pytest.mark.matrix(every=3)
def test_the_full_help_and_shell_completion_have_every_setting(arguments):
    flags = set(re.findall(r"--([a-z][a-z0-9-]+)", output(*arguments.split())))
    assert set(settings(run("config"))) <= flags


def test_the_default_log_format_is_text():
    assert settings(run("config"))["log-format"] == ("text", "default")


@pytest.mark.parametrize("source", ["flag", "key", "variable"])
def test_json_logging_can_be_enabled_from_every_source(cluster, tmp_path, source):
    path = tmp_path / "node.yaml"
    path.write_text("log-format: json\n")
    flags = {"flag": JSON_LOG, "key": ["--config", str(path)], "variable": []}[source]
    environment = {"DUNLIN_LOG_FORMAT": "json"} if source == "variable" else {}
    node = cluster.node(flags=flags, environment=environment | {"TZ": "JST-9"})
    assert node.terminate() == 0
    for event in events(node.log()):
        assert event["level"] not in ("trace", "debug")
        time = datetime.strptime(event["time"], "%Y-%m-%dT%H:%M:%S.%fZ").replace(tzinfo=timezone.utc)
        assert abs(datetime.now(timezone.utc) - time) < timedelta(minutes=5)


def test_log_metadata_appears_as_fields_in_the_json_log(cluster):
    node = cluster.node(flags=[*JSON_LOG, "--log-level", "debug"])
    client_id = 'quote" backslash\\ café'
    with Client(node, client_id):
        node.wait_for_log("backslash")
    assert node.terminate() == 0
    assert client_id in [event["fields"].get("client") for event in events(node.log())]


def test_the_log_file_gets_json(cluster, tmp_path):
    path = tmp_path / "json.log"
    node = cluster.node(flags=[*JSON_LOG, "--log-file", str(path)])
    assert node.terminate() == 0
    assert events(path.read_text())
    assert node.log() == ""


def test_a_startup_error_is_json_with_control_characters_escaped(tmp_path):
    path = f"{tmp_path}/missing\r\n\x1b[2J\u2028/log"
    done = run(*JSON_LOG, "--bind", "127.0.0.1", *NO_PORTS, "--log-file", path)
    assert done.returncode == 1
    last = events(done.stderr)[-1]
    assert last["level"] == "critical"
    assert path in last["message"]


def test_the_api_returns_text_lines_while_the_log_is_json(cluster):
    node = cluster.node(flags=[*JSON_LOG, "--console-port", "0"])
    lines = [item["line"] for item in found(node, "log")["items"]]
    assert lines
    for line in lines:
        assert re.match(r"\d{4}-\S+ (info|notice|warning) ", line), line


def test_the_log_of_a_failover_has_no_internal_names(cluster):
    flags = ["--log-level", "debug", "--replicas", "1"]
    first = cluster.node(flags=flags)
    second = cluster.node(join=[first], flags=flags)
    wait_for_backup(first, second)
    with Client(first, "device", clean=False, expiry=3600) as client:
        client.subscribe("commands", 1)
    with Client(first) as publisher:
        # Unlike CONNACK, this acknowledgement waits for the session's replica.
        publisher.publish("commands", "stop", 1)
    first.kill()
    with Client(second, "device", clean=False, expiry=3600) as client:
        assert client.session_present
    assert second.terminate() == 0
    assert "n1 (promoted replica)" in second.log()
    assert re.findall(r'.*(?:\[IPv|NIO[A-Z]|Optional\(|n1~|=\["|unknown context).*', second.log()) == []
