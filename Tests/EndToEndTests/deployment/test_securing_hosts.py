"""`init` secures a host whatever was set before, and only then is a new installation open to other hosts."""

import pytest

import support.site
from support.command_line import run, settings
from support.dunlin import ROOT

new_host = support.site.new_host
SAMPLE = (ROOT / "deploy/debian/dunlin.env").read_text()


def effective(site):
    lines = (site / "dunlin.env").read_text().replace('"', "").splitlines()
    found = settings(run("config", environment=dict(line.split("=", 1) for line in lines if line.startswith("DUNLIN"))))
    return {key: value for key, (value, source) in found.items() if source != "default"}


@pytest.mark.parametrize("earlier", ["DUNLIN_MAX_PACKET_SIZE=8M", "DUNLIN_JOIN=10.0.0.1,10.0.0.2", "DUNLIN_USERS=true"])
def test_init_adds_the_settings_that_secure_a_host(tmp_path, earlier):
    (tmp_path / "dunlin.env").write_text(f"{SAMPLE}{earlier}\n")
    init = ["init", "--directory", str(tmp_path)]
    refused = run(*init)
    assert refused.returncode == 1 and "lacks logins or TLS" in refused.stdout and "--force" in refused.stderr
    assert run(*init, "--force").returncode == 0
    found = effective(tmp_path)
    assert (found["users"], found["mqtt-port"], found["ws-port"]) == ("true", "off", "off")
    assert "mqtt-bind" not in found and earlier in (tmp_path / "dunlin.env").read_text()
    for key in ("cluster-key-file", "tls-cert", "tls-key"):
        assert (tmp_path / found[key]).is_file()
    assert run(*init).returncode == 0 and effective(tmp_path) == found


@pytest.mark.parametrize(
    ("earlier", "key"),
    [
        ("DUNLIN_ANONYMOUS=private", "anonymous"),
        ("DUNLIN_MQTTS_ANONYMOUS=everyone", "mqtts-anonymous"),
        ("DUNLIN_USERS=false", "users"),
    ],
)
def test_init_fails_if_an_earlier_setting_keeps_the_host_open(tmp_path, earlier, key):
    (tmp_path / "dunlin.env").write_text(f"{earlier}\n")
    done = run("init", "--directory", str(tmp_path), "--force")
    assert done.returncode == 1 and f"the setting {key} " in done.stderr and "without logins" in done.stderr
    assert [path.name for path in tmp_path.iterdir()] == ["dunlin.env"]


def test_init_keeps_an_operators_own_loopback_address(tmp_path):
    (tmp_path / "dunlin.env").write_text("DUNLIN_MQTT_BIND=127.0.0.1\n")
    assert run("init", "--directory", str(tmp_path), "--force", "--mqtt-port", "1883").returncode == 0
    assert effective(tmp_path)["mqtt-bind"] == "127.0.0.1"


@pytest.mark.parametrize("network", [1], indirect=True)
def test_a_new_installation_serves_only_its_host_until_init_and_keeps_its_settings_private(new_host):
    def exposed_ports():
        sockets = [line.split()[4] for line in host.run("ss -Hltun").splitlines()]
        return {address.rpartition(":")[2] for address in sockets if not address.startswith("127.")}

    def is_readable(path):
        return host.attempt(f"setpriv --reuid 65534 --regid 65534 --clear-groups cat {path}").returncode == 0

    host = new_host(1)
    host.run("systemctl restart dunlin; dunlin pub -h 127.0.0.1 -t test -m hello -q 1")
    assert exposed_ports() == set()
    assert "/etc/dunlin-ca.pem" in host.run("dunlin init --mqtt-port 1883")
    assert exposed_ports() == {"1883", "8883", "7946", "7947"}
    # Release 0.7.0 left the directory with this mode.
    host.run("chmod 2751 /etc/dunlin; dunlin init --renew; umask 022; echo secret >/etc/dunlin/tokens")
    assert is_readable("/etc/dunlin-ca.pem") and not is_readable("/etc/dunlin/tokens")
