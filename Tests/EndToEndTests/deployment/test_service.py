"""Runs the steps in docs/operations/installation.md that install a node as a service, exactly as written.

Their changes to the machine are visible only to the processes of one test.
"""

import re
import select
import socket
import subprocess

import pytest

import support.service
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, unique
from support.listeners import Visitor
from support.service import documented_steps

machine = support.service.machine


# Runs the installed program as the unit does.
AS_SERVICE = ["setpriv", "--reuid=dunlin", "--regid=dunlin", "--init-groups"]
AS_SERVICE += ["sh", "-c", 'shift; exec /usr/local/bin/dunlin "$@"', "sh"]


def test_the_documented_steps_create_a_service_that_can_read_files_created_by_root(machine, cluster):
    install, settings, check = documented_steps()
    machine.run(install)
    assert machine.run("systemd-analyze verify /etc/systemd/system/dunlin.service 2>&1") == ""
    machine.run(settings, "open sesame\n")
    machine.run(check)
    assert machine.asked_of_systemd() == ["daemon-reload", "enable --now dunlin", "restart dunlin"]

    control = "/var/lib/dunlin/control"
    node = cluster.node(
        prefix=[*machine.prefix, *AS_SERVICE],
        environment=machine.variables() | {"DUNLIN_CONTROL_SOCKET": f"{control}/"},
    )
    with Visitor(node, user="alice", password="open sesame") as alice:
        assert alice.reason == 0
    assert not re.search(r" (warning|error|critical) ", node.log()), node.log()

    # The node rewrites the key file.
    machine.run(f"dunlin key generate | dunlin key add - --node '{control}/{node.gossip}.sock'")
    assert (
        machine.run("stat -c '%a %U' /var/lib/dunlin/cluster.keys; wc -l </var/lib/dunlin/cluster.keys")
        == "600 dunlin\n2\n"
    )
    machine.run("dunlin passwd /etc/dunlin/passwords bert", "x\n")
    assert machine.run("stat -c '%a %U %G' /etc/dunlin/passwords") == "640 root dunlin\n"
    assert node.terminate() == 0


def test_a_check_by_root_reports_files_that_the_service_user_cannot_read(machine):
    machine.run(documented_steps()[0])
    machine.run("umask 077; dunlin key generate >/etc/dunlin/cluster.keys")
    check = "dunlin config --check --cluster-key-file /etc/dunlin/cluster.keys"
    done = machine.attempt(check)
    assert done.returncode == 1
    assert "/etc/dunlin/cluster.keys cannot be used: Permission denied" in done.stderr
    assert "Checked as user dunlin; use --user root" in done.stderr
    machine.run(f"{check} --user root")
    machine.run(f"chmod 640 /etc/dunlin/cluster.keys; {check}")


def settings_shown(done):
    assert done.returncode == 0, done.stderr
    return {row[0]: row[1] for row in (re.split(r"  +", line) for line in done.stdout.splitlines())}


def test_config_shows_the_settings_of_the_service_unless_others_are_given(machine):
    machine.run(documented_steps()[0])
    variables = "DUNLIN_USERS = 'true'\nDUNLIN_ZONE=hall1\nDUNLIN_CLUSTER_SECRET=a-secret-for-this-test\n"
    machine.run("cat >/etc/dunlin/dunlin.env", variables)
    drop_in = "[Service]\nEnvironment=DUNLIN_ZONE=unused DUNLIN_NAME=mine\nExecStart=\n"
    drop_in += "ExecStart=/usr/local/bin/dunlin \\\n  --mqtt-port 1900\n"
    machine.run("install -D -m 644 /dev/stdin /etc/systemd/system/dunlin.service.d/override.conf", drop_in)
    expected = {"users": "true", "data": "/var/lib/dunlin", "zone": "hall1", "name": "mine", "mqtt-port": "1900"}
    assert expected.items() <= settings_shown(machine.attempt("dunlin config")).items()
    changed = settings_shown(machine.attempt("dunlin config --service --mqtt-port 1901"))
    assert (expected | {"mqtt-port": "1901"}).items() <= changed.items()

    for command in ["dunlin config --no-service", "dunlin config --shards 1", ".build/release/node config"]:
        assert settings_shown(machine.attempt(command))["users"] == "false"
    assert "add --service" in machine.attempt("DUNLIN_SHARDS=1 dunlin config").stderr
    assert machine.attempt(".build/release/node config --service").returncode == 1

    # It must not report the defaults in place of settings that it cannot read.
    denied = machine.attempt("setpriv --reuid=nobody --regid=nogroup --clear-groups dunlin config")
    assert (denied.returncode, denied.stdout) == (1, "")
    assert "cannot read /etc/dunlin/dunlin.env" in denied.stderr


@pytest.mark.parametrize("is_abstract", [False, True], ids=["path", "abstract"])
def test_the_service_manager_is_notified_only_when_the_node_accepts_clients(cluster, tmp_path, is_abstract):
    name = unique("notify") if is_abstract else str(tmp_path / "notify")
    variable = {"NOTIFY_SOCKET": f"@{name}" if is_abstract else name}
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(f"\0{name}" if is_abstract else name)
        manager.settimeout(PATIENCE)
        node = cluster.node(environment=variable)
        assert manager.recv(100) == b"READY=1"
        # The same ports are taken now.
        failed = subprocess.run(node.command(), env=ENVIRONMENT | variable, capture_output=True, timeout=PATIENCE)
        assert failed.returncode == 1
        assert select.select([manager], [], [], 0)[0] == []


def test_the_service_writes_nothing_to_syslog(machine, cluster, tmp_path):
    machine.run(documented_steps()[0] + "touch /etc/dunlin/dunlin.env")
    variables = machine.variables() | {"DUNLIN_CONTROL_SOCKET": "off"}
    devices = tmp_path / "dev"
    devices.mkdir()
    own_devices = f"""
        for name in null urandom; do touch {devices}/$name; mount --bind /dev/$name {devices}/$name; done
        mount --rbind {devices} /dev
    """
    subprocess.run([*machine.prefix, "sh", "-euc", own_devices], check=True)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as syslog:
        syslog.bind(str(devices / "log"))
        (devices / "log").chmod(0o666)
        assert cluster.node(prefix=[*machine.prefix, *AS_SERVICE], environment=variables).terminate() == 0
        assert select.select([syslog], [], [], 0)[0] == []


def test_help_and_hints_use_the_name_that_the_program_was_started_by(tmp_path):
    (tmp_path / "dunlin").symlink_to(BINARY)
    for arguments, expected in [
        (["--help"], "USAGE: dunlin [<options>]"),
        (["pub", "--help"], "USAGE: dunlin pub"),
        (["--cluster-secret", "short"], "'dunlin key generate'"),
    ]:
        done = subprocess.run([tmp_path / "dunlin", *arguments], env=ENVIRONMENT, capture_output=True, text=True)
        assert expected in done.stdout + done.stderr
