"""How `dunlin init` treats unusual settings files, its certificates and a node that needs no restart."""

import re
import subprocess

import pytest

import support.site
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE
from support.released_sites import SITES

new_host = support.site.new_host


def init(folder, *flags):
    command = [BINARY, "init", "--directory", folder, *flags]
    return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, env=ENVIRONMENT)


def configure(folder, text):
    path = folder / "dunlin.yaml"
    path.write_bytes(text.encode())
    secured = "" if "tls-cert" in text else "DUNLIN_USERS=true\nDUNLIN_TLS_CERT=/own.pem\nDUNLIN_TLS_KEY=/own.key\n"
    (folder / "dunlin.env").write_text(f"DUNLIN_CONFIG={path}\n{secured}")
    return path


def show_certificate(path, *flags):
    return subprocess.check_output(["openssl", "x509", "-noout", "-in", path, *flags], text=True, timeout=PATIENCE)


def dns_names(path):
    return re.findall(r"DNS:([^,\s]+)", show_certificate(path, "-ext", "subjectAltName"))


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("---\nmax-qos: 1\n... # End.\n", "---\nmax-qos: 2\nmqtt-port: 1884\n... # End.\n"),
        ("# Ours.\n---\n  max:\n    qos: 1\n", "# Ours.\n---\n  max:\n    qos: 2\n  mqtt-port: 1884\n"),
    ],
    ids=["end marker", "indented"],
)
def test_init_edits_yaml_that_is_indented_or_has_an_end_marker(tmp_path, before, after):
    path = configure(tmp_path, before)
    done = init(tmp_path, "--force", "--max-qos", "2", "--mqtt-port", "1884")
    assert done.returncode == 0, done.stderr
    assert path.read_text() == after


@pytest.mark.parametrize(
    "text", ['{"max-qos": 1}', '{\n  "max-qos": 1\n}\n', "max: {qos: 1}\r\n", "max-qos: &n 1\nshards: *n\n"]
)
def test_init_says_when_it_cannot_edit_a_file_and_accepts_the_file_if_no_edit_is_needed(tmp_path, text):
    path = configure(tmp_path, text)
    done = init(tmp_path, "--force", "--max-qos", "2")
    assert done.returncode == 1 and f"cannot edit max-qos in {path}" in done.stderr, done.stderr
    assert init(tmp_path, "--max-qos", "1").returncode == 0
    assert path.read_bytes() == text.encode()


def test_a_dry_run_fails_if_the_folder_of_the_mosquitto_database_is_missing(tmp_path):
    path = tmp_path / "mosquitto.conf"
    path.write_text(f"listener 1883\nallow_anonymous true\npersistence true\npersistence_location {tmp_path}/saved/\n")
    done = init(tmp_path / "site", "--from", path, "--dry-run")
    assert done.returncode == 1 and "set persistence_location" in done.stderr, done.stderr
    (tmp_path / "saved").mkdir()
    assert init(tmp_path / "site", "--from", path, "--dry-run").returncode == 0


def test_certificates_list_ordinary_names_first_and_have_serial_numbers_of_at_most_20_bytes(tmp_path):
    assert init(tmp_path, "--name", "7", "--dns-name", "*.lan", "--dns-name", "mqtt.example.org").returncode == 0
    assert dns_names(tmp_path / "server.pem")[:3] == ["localhost", "mqtt.example.org", "*.lan"]
    for name in ("ca.pem", "server.pem"):
        # A number of 19 bytes fits in 20 whether or not its encoding needs a sign byte.
        assert 0 < int(show_certificate(tmp_path / name, "-serial").removeprefix("serial="), 16) < 256**19


def test_init_reissues_a_certificate_of_0_6_0_once_to_correct_the_order_of_its_names(tmp_path):
    for name in ("ca.pem", "ca.key", "server.pem", "server.key"):
        (tmp_path / name).write_bytes((SITES / "0.6.0/gw1" / name).read_bytes())
    path = tmp_path / "server.pem"
    configure(tmp_path, f"tls-cert: {path}\ntls-key: {tmp_path}/server.key\n")
    names, key = dns_names(path), show_certificate(path, "-pubkey")
    assert init(tmp_path, "--renew").returncode == 0
    assert dns_names(path) == sorted(names, key=lambda name: name[-1].isdigit() and "." in name) != names
    assert show_certificate(path, "-pubkey") == key
    corrected = path.read_text()
    assert init(tmp_path, "--renew").returncode == 0 and path.read_text() == corrected


@pytest.mark.full
@pytest.mark.parametrize("network", [2], indirect=True)
def test_init_without_force_restarts_only_a_node_that_does_not_use_the_files_yet(new_host):
    host = new_host(1)
    command = "dunlin init --hosts 10.0.0.1,10.0.0.2 --virtual-address 10.0.0.100"
    processes = "cat /run/dunlin.service /run/keepalived.service"
    host.run(f"{command} --no-start")
    assert "Started dunlin." in host.run(command)
    before = host.run(processes)
    assert "was not restarted" in host.run(command)
    assert host.run(processes) == before
    host.run(f"systemctl stop keepalived; {command}; systemctl is-active keepalived")
    assert host.run(processes).split()[0] == before.split()[0]
    assert "Started dunlin." in host.run(f"{command} --force")
    assert "Started dunlin." in host.run(f"systemctl stop dunlin; {command}")
