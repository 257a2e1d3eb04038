"""`node config --from`: the settings that it writes, and how it reports options that it cannot translate."""

import re
from pathlib import Path

import pytest

from support.dunlin import BINARY, require
from support.installation import run, succeed

EXAMPLE = Path("/usr/share/doc/mosquitto/examples/mosquitto.conf")
OPEN = "listener 1883\nallow_anonymous true\n"
# Values for the options that have none in the example. All other options take a path or a name.
VALUES = {
    "listener": "1884",
    "bind_interface": "lo",
    "socket_domain": "ipv4",
    "mount_point": "hall/",
    "persistent_client_expiration": "14d",
    "use_username_as_clientid": "true",
}


@pytest.fixture
def translate(tmp_path):
    """Returns the YAML, and the settings that a node reads from it."""

    def translate(text, encoding="utf-8"):
        (tmp_path / "mosquitto.conf").write_bytes(text.encode(encoding))
        yaml = succeed(BINARY, "config", "--from", tmp_path / "mosquitto.conf")
        (tmp_path / "dunlin.yaml").write_text(yaml)
        table = succeed(BINARY, "config", "--config", tmp_path / "dunlin.yaml")
        rows = [re.split(" {2,}", row) for row in table.splitlines()]
        return yaml, {key: value for key, value, source in rows if " line " in source}

    return translate


@pytest.mark.full
def test_each_option_of_debians_example_is_translated_or_named_with_a_reason(translate):
    require(EXAMPLE.exists(), "the example of mosquitto's package is not installed")
    lines = EXAMPLE.read_text().splitlines()
    options = [(index, line[1:]) for index, line in enumerate(lines) if re.match(r"#[a-z][\w.]+( |$)", line)]
    assert len(options) > 80
    for index, line in options:
        option = line.split()[0]
        filled = f"{option} {VALUES.get(option, '/a/b')}" if line == option and option != "include_dir" else line
        for form in {line, filled}:
            yaml, _ = translate("\n".join([*lines[:index], form, *lines[index + 1 :]]))
            assert re.search(rf"  # {option}$|line {index + 1}, {option}: \w", yaml, re.MULTILINE), yaml
            assert "check the spelling" not in yaml, yaml


def test_debians_configuration_serves_its_own_host_only(translate, tmp_path):
    (tmp_path / "conf.d").mkdir()
    yaml, settings = translate(
        "pid_file /run/mosquitto/mosquitto.pid\npersistence true\npersistence_location /var/lib/mosquitto/\n"
        f"log_dest file /var/log/mosquitto/mosquitto.log\ninclude_dir {tmp_path}/conf.d\n"
    )
    assert settings == {
        "gossip-port": "off",
        "data": "/var/lib/dunlin",
        "log-file": "/var/log/dunlin/dunlin.log",
        "max-packet-size": "268435455",
        "max-inflight": "20",
        "listeners.mqtt.transport": "mqtt",
        "listeners.mqtt.port": "1883",
        "listeners.mqtt.bind": "localhost",
        "listeners.mqtt.anonymous": "everyone",
    }
    assert "line 1, pid_file: not needed" in yaml


@pytest.mark.parametrize(
    ("lines", "key", "value"),
    [
        ("persistence true\npersistence_location /mosquitto/data/", "data", "/mosquitto/data/dunlin"),
        ("log_type error\nlog_type warning", "log-level", "warning"),
        ("log_type all", "log-level", "debug"),
        ("password_file /it's a: #file ", "password-file", '"/it\'s a: #file"'),
        ("global_max_connections 9", "max-connections", "9"),
        ("max_topic_alias_broker 4", "outbound-topic-aliases", "4"),
        ("max_inflight_messages 0", "max-inflight", "65535"),
        ("maximum_qos 0", "listeners.mqtt.max-qos", "0"),
        ("enable_proxy_protocol 2", "listeners.mqtt.proxy-protocol", "true"),
        ("listener_auto_id_prefix a-\nauto_id_prefix b-", "listeners.mqtt.client-id-prefix", "a-"),
        ("password_file /p\nlistener_allow_anonymous false", "listeners.mqtt.anonymous", "nobody"),
        ("listener 1884 localhost # for scripts", "listeners.mqtt2.bind", "localhost"),
        ("certfile /c\nkeyfile /k\ncafile /chain", "listeners.mqtts.tls-ca", "/chain"),
        ("listener 1884 ::1", "listeners.mqtt2.bind", "::1"),
        ("protocol websockets\nwebsockets_origin https://a.example", "listeners.ws.ws-origin", "https://a.example"),
    ],
)
@pytest.mark.matrix(every=5)
def test_option_values_are_translated(translate, lines, key, value):
    assert translate(OPEN + lines)[1][key] == value


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.matrix(every=2)
def test_a_file_with_windows_line_endings_and_encoding_is_translated(translate, encoding):
    assert translate(OPEN.replace("\n", "\r\n"), encoding) == translate(OPEN)


def test_included_files_are_read_in_the_same_order_as_in_mosquitto(translate, tmp_path):
    (tmp_path / "d").mkdir()
    for name, seconds in {"a.conf": 1, "B.conf": 2, "c.txt": 3}.items():
        (tmp_path / "d" / name).write_text(f"sys_interval {seconds}\n")
    assert translate(f"include_dir {tmp_path}/d")[1]["sys-interval"] == "2"


@pytest.mark.parametrize(
    "lines",
    [
        "plugin /usr/lib/mosquitto_dynamic_security.so",
        "auth_plugin /usr/lib/go-auth.so",
        "psk_hint plant",
        "plugin /usr/lib/mosquitto_password_file.so",
        "mount_point hall",
        "acl_file /one\nplugin /usr/lib/mosquitto_acl_file.so\nplugin_opt_acl_file /another",
        "certfile /c",
        "certfile /c\nkeyfile /k\nrequire_certificate true\ncapath /authorities",
        "protocol http_api",
    ],
)
@pytest.mark.matrix(every=3)
def test_a_listener_is_disabled_if_translation_would_weaken_its_access_control(translate, lines):
    yaml, settings = translate(f"per_listener_settings true\n{OPEN}acl_file /acl\n{OPEN.replace('3', '4')}{lines}")
    assert [value for key, value in settings.items() if key.endswith(".port")] == ["1883"]
    assert "This listener is disabled" in yaml and "#  port: 1884" in yaml


def test_secrets_of_disabled_bridges_and_plugins_are_not_copied(translate):
    yaml, _ = translate("connection cloud\nremote_password hunter2\nauth_opt_pass hunter2\npasword hunter2\nusername u")
    assert "line 1, connection: the bridge is disabled" in yaml and "line 4, pasword:" in yaml
    assert "hunter2" not in yaml


def test_the_files_that_a_configuration_names_are_validated_too(translate, tmp_path):
    (tmp_path / "p").write_text("anna:$argon2id$v=19$m=47104,t=1,p=1$c2FsdA$aGFzaA\n")
    (tmp_path / "acl").write_text("topic a\ntopic read a/#/b\n")
    yaml, _ = translate(f"{OPEN}password_file {tmp_path}/p\nacl_file {tmp_path}/acl\ncertfile {tmp_path}/gone")
    assert "user 'anna' cannot log in" in yaml
    assert f"cannot load {tmp_path}/acl: line 2" in yaml
    assert f"cannot load {tmp_path}/gone: No such file" in yaml


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("include_dir /no/such", "line 1: cannot read the directory /no/such"),
        ("anna:$7$1$a$b", "contains no mosquitto options"),
    ],
)
def test_a_configuration_that_cannot_be_read_completely_is_not_translated(tmp_path, text, words):
    (tmp_path / "m.conf").write_text(text)
    done = run(BINARY, "config", "--from", tmp_path / "m.conf")
    assert (done.returncode, done.stdout) == (1, "") and words in done.stderr


def test_no_file_is_overwritten(tmp_path):
    path = tmp_path / "m.conf"
    path.write_text(OPEN)
    done = run(BINARY, "config", "--from", path, "--write", path)
    assert done.returncode == 1 and "already exists" in done.stderr
    assert path.read_text() == OPEN
