"""How `node config` displays bridge settings, and how invalid ones are refused. No test opens a connection."""

import re
import subprocess

import pytest

from support.dunlin import BINARY, CHECK, ENVIRONMENT, PATIENCE, ROOT

ADDRESS = "mqtts://127.0.0.1:1"
MINIMAL = f"bridges:\n  hq:\n    to: {ADDRESS}\n    client-id: g7\n    out: plant/#\n"
UPLINK = f"--uplink-to {ADDRESS} --uplink-client-id g8 --uplink-out plant/#"
SECRET = "hunter2"


@pytest.fixture
def run(tmp_path):
    def run(yaml, flags="", command=(BINARY, "config"), **variables):
        (tmp_path / "n.yaml").write_text(yaml)
        return subprocess.run(
            [*command, "--config", tmp_path / "n.yaml", *flags.split()],
            capture_output=True,
            text=True,
            timeout=PATIENCE,
            stdin=subprocess.DEVNULL,
            env=ENVIRONMENT | variables,
        )

    return run


def rows(done):
    assert done.returncode == 0, done.stderr
    table = [re.split(r" {2,}", line) for line in done.stdout.splitlines()[1:]]
    return {key: (value, source.rpartition("/")[2]) for key, value, source in table}


def refusal(done):
    assert done.returncode == 64, done.stderr
    (line,) = done.stderr.splitlines()
    return line


def test_config_shows_bridge_settings_with_their_line_numbers_and_hides_the_password(run):
    shown = rows(run(MINIMAL + f"    user: ann\n    password: {SECRET}\n    in: [a, {{topics: b, as: c, qos: 2}}]\n"))
    assert shown["bridges.hq.to"] == (ADDRESS, "n.yaml line 3")
    assert shown["bridges.hq.password"] == ("***", "n.yaml line 7")
    assert shown["bridges.hq.in"] == ("a, {topics: b, as: c, qos: 2}", "n.yaml line 8")


def test_uplink_settings_combine_from_all_sources(run):
    # A tcp:// value must not be mistaken for a Kubernetes service variable.
    shown = rows(run("uplink: {client-id: g7}", "--uplink-in a --uplink-in b", DUNLIN_UPLINK_TO="tcp://127.0.0.1:1"))
    assert shown["uplink-client-id"] == ("g7", "n.yaml line 1")
    assert shown["uplink-in"] == ("[a, b]", "command line")
    assert shown["uplink-to"] == ("tcp://127.0.0.1:1", "DUNLIN_UPLINK_TO")


def test_the_examples_in_the_guide_are_valid(run):
    examples = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/guides/bridging.md").read_text(), re.DOTALL)
    assert examples
    for example in examples:
        assert any(re.fullmatch(r"bridges\..+\.out", key) for key in rows(run(example)))


@pytest.mark.parametrize(
    "extra, place, fix",
    [
        ("keepalive: 5", "line 6: bridges.hq:", "did you mean keep-alive?"),
        ("username: ann", "line 6: bridges.hq:", "did you mean user?"),
        ("client: {id: b}", "line 6: bridges.hq:", "already set on line 4"),
        ("version: 4", "line 6: bridges.hq.version:", "auto, 5, 3.1.1 or 3.1"),
        ("queue-size: 1GX", "line 6: bridges.hq.queue-size:", "such as 64M"),
        ("keep-alive: 70000", "line 6: bridges.hq.keep-alive:", "65535"),
        ("tls-cert: a.pem", "line 6: bridges.hq.tls-cert:", "set tls-key"),
        ("in:\n      - #", "line 7: bridges.hq.in:", "must be quoted"),
        ("in:\n      - a\n      - {topics: b/+, as: c/#}", "line 8: bridges.hq.in:", "same wildcards"),
        ("in: [{topics: a, qos: 3}]", "line 6: bridges.hq.in.qos:", "0, 1 or 2"),
        ("in: [{topic: a}]", "line 6: bridges.hq.in:", "topics, except, as, qos and urgent"),
        (f"\n  b: {{to: '{ADDRESS}', out: a}}", "line 7: bridges.b.client-id:", "required"),
        (f"\n  b: {{to: '{ADDRESS}', out: a, client-id: g7}}", "line 7: bridges.b.client-id:", "its own client-id"),
    ],
)
@pytest.mark.matrix(every=3)
def test_an_invalid_key_is_refused_with_its_line_and_the_fix(run, extra, place, fix):
    error = refusal(run(f"{MINIMAL}    {extra}\n"))
    assert place in error
    assert fix in error


@pytest.mark.parametrize(
    "yaml, flags, message",
    [
        ("bridges: [{name: hq}]", "", "expected bridge names"),
        ("bridge: {hq: {out: a}}", "", "did you mean bridges?"),
        ("", f"--uplink-to {ADDRESS} --uplink-out a", "needs uplink-client-id"),
        ("", f"{UPLINK} --uplink-to http://127.0.0.1", "--uplink-to: "),
        ("", f"{UPLINK} --uplink-client-id a#", "--uplink-client-id: "),
        ("", f"{UPLINK} --uplink-out a/#/b", "--uplink-out: "),
        ("", f"{UPLINK} --uplink-in a/#/b", "--uplink-in: "),
        ("", f"{UPLINK} --uplink-prefix site7", "such as site7/"),
        (MINIMAL.replace("hq:", "uplink:"), UPLINK, "already defined"),
    ],
)
@pytest.mark.matrix(every=3)
def test_an_invalid_bridge_definition_prevents_the_node_from_starting(run, yaml, flags, message):
    assert message in refusal(run(yaml, flags, command=[BINARY]))


@pytest.mark.parametrize(
    "yaml",
    [
        f"{MINIMAL}    password:{SECRET}\n    user: ann\n",
        f"{MINIMAL}    password: [{SECRET}]\n",
        f"bridges: {{hq: {{password:{SECRET}}}}}",
        f"bridges: {{hq: {{password: a,{SECRET}}}}}",
        MINIMAL.replace("://", f"://ann:{SECRET}@"),
        MINIMAL.replace(ADDRESS, f"{ADDRESS}/?token={SECRET}"),
        f"uplink-to: mqtt://ann:{SECRET}@127.0.0.1:1",
    ],
)
@pytest.mark.matrix(every=3)
def test_the_error_for_invalid_bridge_settings_contains_no_secrets(run, yaml):
    done = run(yaml)
    assert done.returncode == 64
    assert SECRET not in done.stdout + done.stderr


@pytest.mark.parametrize("key", ["password-file", "tls-ca"])
def test_config_check_names_the_line_of_a_bridge_setting_whose_file_is_missing(run, tmp_path, key):
    done = run(f"{MINIMAL}    user: ann\n    {key}: {tmp_path}/missing\n", command=CHECK)
    assert done.returncode == 1
    assert f"line 7: bridges.hq.{key}: " in done.stderr
