"""Commands that root runs must not trust what the service's user can write.

All links, files and sockets are in the test's private view of the machine, which is stored in its temporary folder.
"""

import base64
import json
import sys

import pytest

import support.service
from support.service import documented_steps

machine = support.service.machine

DATA = "/var/lib/dunlin"
# Only root can enter this folder.
VAULT = "/var/lib/vault"
AS_SERVICE = "setpriv --reuid=dunlin --regid=dunlin --init-groups"
# Only a host with a join list and an address can write an invitation. Each script has a network namespace of its own.
ADD_SEEDS = "echo DUNLIN_JOIN=10.0.0.1,10.0.0.2 >>/etc/dunlin/dunlin.env"
INVITE = """
ip link add eth0 type veth peer name other; ip address add 10.0.0.1/24 dev eth0
ip link set eth0 up; ip link set other up
dunlin invite -
"""

# Starts the node as the unit does. It is stopped when the script ends.
START = f"""
export DUNLIN_CONTROL_SOCKET={DATA}/control.sock
(set -a; . /etc/dunlin/dunlin.env; exec {AS_SERVICE} dunlin --shards 1) >/var/log/node.log 2>&1 &
node=$!
trap 'kill $node; wait $node' EXIT
until dunlin status --ready >/dev/null 2>&1; do kill -0 $node; sleep 0.1; done
"""

# Runs a command while a socket listens, and prints whether anything has connected to the socket.
LISTEN = """
import select, socket, subprocess, sys
with socket.socket(socket.AF_UNIX) as server:
    server.bind(sys.argv[1])
    server.listen()
    subprocess.run(sys.argv[2:])
    print("connected" if select.select([server], [], [], 0)[0] else "untouched")
"""


@pytest.fixture
def host(machine):
    """A host from `init` whose node has run once, and has been backed up with its settings while it was running."""
    machine.run(documented_steps()[0].replace("install --strip", "install"))
    machine.run(f"install -d -m 700 {VAULT}; echo 'root:secret' >{VAULT}/secret; dunlin init --name gw --no-start")
    machine.run(f"{START}dunlin backup {VAULT}/first --with-settings")
    return machine


def as_service(host, script):
    host.run(f"{AS_SERVICE} sh -ec 'cd {DATA}; {script}'")


def refusal(host, script, typed=""):
    done = host.attempt(script, typed)
    assert done.returncode != 0, f"{script}\n{done.stdout}{done.stderr}"
    assert "root:secret" not in done.stdout + done.stderr
    return done.stderr


def vault(host):
    return host.run(f"find {VAULT} -printf '%p %u %m %s %T@\\n' | sort")


def test_links_in_the_data_directory_give_no_access_to_the_files_of_root(host):
    before = vault(host)
    as_service(host, f"ln -sf {VAULT}/secret cluster.keys; ln -s {VAULT}/secret file; ln -s {VAULT} folder")
    for command in [
        "invite -",
        f"backup /var/lib/new --data {DATA} --with-settings",
        f"backup /var/lib/new --data {DATA}/folder/first",
        f"backup {DATA}/folder/new --data {DATA}",
        f"restore --force --no-start {VAULT}/first",
        f"init --force --no-start --acl-file {DATA}/file",
        f"passwd {DATA}/file alice",
        f"passwd {DATA}/folder/new alice",
        f"import {DATA}/file",
        f"user import {DATA}/file",
        f"config --config {DATA}/file",
        f"config --from {DATA}/file",
        f"config --from /dev/null --write {DATA}/folder/new",
    ]:
        assert "Permission denied" in refusal(host, f"dunlin {command}", "a password\n"), command

    as_service(host, f"rm dunlin.db*; ln -s {VAULT}/first/dunlin.db dunlin.db")
    assert "Permission denied" in refusal(host, f"dunlin backup /var/lib/new --data {DATA}")

    as_service(host, f"ln -s {VAULT}/other.sock link.sock")
    status = f"dunlin status --node {DATA}/link.sock"
    assert host.run(f"{sys.executable} - {VAULT}/other.sock {status}", LISTEN) == "untouched\n"
    after = [line for line in vault(host).splitlines()[1:] if "other.sock" not in line]
    assert after == before.splitlines()[1:]


def test_root_takes_no_settings_from_files_that_the_service_user_can_change(host):
    distrust = "the user dunlin can change"
    host.run(f"cp -r {VAULT}/first /var/lib/theirs; chown -R dunlin: /var/lib/theirs")
    host.run(f"cp -a /var/lib/theirs {VAULT}/theirs")
    for command in [
        f"restore --force --no-start {VAULT}/theirs",
        "restore --force --no-start /var/lib/theirs",
        "join --force --no-start /var/lib/theirs/invitation",
        f"invite {DATA}/invitation",
        f"backup {DATA}/../theirs/new --data {DATA} --with-settings",
        "init --directory /var/lib/theirs/site",
    ]:
        assert distrust in refusal(host, f"dunlin {command}"), command
    for change, undo in [
        ("chown dunlin /etc/dunlin/dunlin.yaml", "chown root /etc/dunlin/dunlin.yaml"),
        ("chmod g+w /etc/dunlin/dunlin.env", "chmod g-w /etc/dunlin/dunlin.env"),
        ("chmod g+w /etc/dunlin", "chmod g-w /etc/dunlin"),
    ]:
        assert distrust in refusal(host, f"{change}; dunlin init --force --no-start"), change
        host.run(undo)

    # The data of such a backup can still be restored.
    host.run("rm /var/lib/theirs/invitation; dunlin restore --force --no-start /var/lib/theirs")
    assert host.run(f"find {DATA} ! -user dunlin") == ""


@pytest.mark.full
def test_an_invitation_in_the_data_directory_reaches_no_backup_and_reverts_no_setting(host):
    host.run(f"find {DATA} -mindepth 1 -delete; cp -r {VAULT}/first/. {DATA}; chown -R dunlin: {DATA}")
    host.run(f"dunlin init --force --no-start --mqtt-port 1883\n{START}dunlin backup {VAULT}/second")
    assert "invitation" not in host.run(f"ls {VAULT}/second")

    # Release 0.6.0 copied the file into each backup.
    host.run(f"cp {DATA}/invitation {VAULT}/second/")
    assert "ignoring" in host.run(f"dunlin restore --force --no-start {VAULT}/second 2>&1")
    assert "mqtt-port: 1883" in host.run("cat /etc/dunlin/dunlin.yaml")
    assert host.run(f"find {DATA} -maxdepth 1 -name invitation; find {DATA} ! -user dunlin") == ""

    # A copy of a backup keeps its settings.
    host.run(f"dunlin backup {VAULT}/copy --data {VAULT}/first --without-retained")
    host.run(f"dunlin restore --force --no-start {VAULT}/copy\n{START}")
    assert "mqtt-port: 1883" not in host.run("cat /etc/dunlin/dunlin.yaml")


@pytest.mark.full
def test_a_stored_node_name_with_a_line_break_is_not_written_to_the_settings(host):
    change = f"""
import sqlite3
with sqlite3.connect("{DATA}/dunlin.db") as database:
    database.execute("UPDATE setting SET value = ? WHERE name = 'name'", ["gw\\nDUNLIN_ZONE=other"])
"""
    host.run(f"{sys.executable} -; sed -i /^DUNLIN_NAME=/d /etc/dunlin/dunlin.env", change)
    for command in ("invite -", "init --force --no-start"):
        assert "unusual characters" in refusal(host, f"dunlin {command}"), command


def test_root_takes_no_settings_from_further_files_of_the_unit_that_the_service_user_can_change(host):
    drop_in = "/etc/systemd/system/dunlin.service.d/more.conf"
    host.run(f"{ADD_SEEDS}; mkdir -p $(dirname {drop_in}); echo DUNLIN_SHARDS=1 >/etc/more.env")
    host.run(f"cat >{drop_in}{INVITE}", "[Service]\nEnvironmentFile=/etc/more.env\n")
    for path in ("/etc/more.env", drop_in):
        assert f"the user dunlin can change {path}" in refusal(host, f"chown dunlin {path}; dunlin invite -")
        host.run(f"chown root {path}")
    host.run(f"cat >{drop_in}", f"[Service]\nEnvironmentFile=-{DATA}/missing.env\n")
    assert f"the user dunlin can change {DATA}/missing.env" in refusal(host, "dunlin invite -")
    host.run(f"ln -sf /dev/null {drop_in}{INVITE}")


def test_root_reaches_and_backs_up_its_own_node_in_a_directory_of_the_service_user(host):
    # The node runs as in a container that is started with `--user 0`.
    start = f"""
find {DATA} -mindepth 1 -delete
install -d -m 777 /var/lib/shared
export DUNLIN_CONTROL_SOCKET={DATA}/control.sock
(umask 077; exec dunlin --data {DATA} --shards 1) >/var/log/node.log 2>&1 &
node=$!
trap 'kill $node; wait $node' EXIT
until dunlin status --ready >/dev/null 2>&1; do kill -0 $node; sleep 0.1; done
"""
    host.run(f"{start}dunlin backup {VAULT}/second; dunlin backup /var/lib/shared/third --data {DATA}")
    host.run(f"test -s {VAULT}/second/dunlin.db; test -s /var/lib/shared/third/dunlin.db")


def test_a_symlink_in_the_data_directory_gives_no_access_to_the_sockets_of_root(host):
    as_service(host, f"ln -s {VAULT} folder")
    status = f"dunlin status --node {DATA}/folder/other.sock"
    assert host.run(f"{sys.executable} - {VAULT}/other.sock {status}", LISTEN) == "untouched\n"


def test_an_invitation_names_the_program_by_the_path_that_release_0_6_0_replaces(host):
    host.run(f"{ADD_SEEDS}; install -D -m 644 deploy/gateway/keepalived.conf /etc/keepalived/keepalived.conf")
    lines = host.run(INVITE).splitlines()
    keepalived = json.loads(base64.b64decode("".join(lines[3:-1])))["keepalived"]
    assert 'notify_master "/usr/local/bin/node wake' in keepalived
    assert "/usr/local/bin/dunlin" not in keepalived
