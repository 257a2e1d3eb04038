"""Runs the guides for `dunlin init`, `invite` and `join` as written, with real keepalived."""

import json
import shutil
import subprocess
import sys

import pytest

import support.site
from support.documentation import section
from support.dunlin import ROOT, require, until
from support.recipes import blocks

new_host = support.site.new_host
pytestmark = [pytest.mark.full, pytest.mark.alone, pytest.mark.parametrize("network", [3], indirect=True)]

VIRTUAL = "10.0.0.100"
INIT, JOIN = blocks(section("operations/gateway-pair.md", "Setup"))
(REPLACE,) = blocks(section("operations/maintenance.md", "Replace a host or SD card"))
ADD_USER, CONNECT = blocks(section("guides/securing-a-cluster.md", "Connect a device"))

# Publishes numbers through every failure, and prints each one that was acknowledged.
PUBLISHER = f"""
import itertools, ssl, time
import paho.mqtt.client as mqtt
context = ssl.create_default_context(cafile="ca.pem")
context.verify_flags |= ssl.VERIFY_X509_STRICT
client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, "sensor", clean_session=False)
client.tls_set_context(context)
client.username_pw_set("sensor", "PASSWORD")
client.reconnect_delay_set(1, 1)
client.on_publish = lambda client, data, mid, *rest: print(mid, flush=True)
client.connect("{VIRTUAL}", 8883, keepalive=5)
client.loop_start()
for number in itertools.count(1):
    assert client.publish("plant/count", number, qos=1).mid == number
    time.sleep(0.05)
"""


class Device:
    def __init__(self, network, folder, gateway):
        self.prefix, self.folder = network.hosts[2].prefix, folder
        (folder / "ca.pem").write_text(gateway.run("cat /etc/dunlin/ca.pem"))
        gateway.run(ADD_USER, "PASSWORD\n")

    def run(self, script):
        return subprocess.check_output([*self.prefix, "sh", "-ec", script], cwd=self.folder, text=True, timeout=60)

    def subscribe(self, flags):
        login = f"-h {VIRTUAL} -p 8883 --cafile ca.pem -u sensor -P PASSWORD"
        return self.run(f"mosquitto_sub {login} -i historian -c -q 1 -t 'plant/#' {flags}")


def start_first(new_host):
    first = new_host(1)
    assert "/etc/dunlin-ca.pem" in first.run(INIT)
    until(lambda: first.has_address(VIRTUAL), "the first gateway has the virtual address")
    return first


@pytest.mark.timeout(400)
def test_destroying_both_hosts_in_turn_loses_no_acknowledged_message(new_host, network, tmp_path):
    first, second = start_first(new_host), new_host(2)
    assert "The replicas are in sync." in second.run(JOIN)
    device = Device(network, tmp_path, first)
    device.run(CONNECT)
    device.subscribe("-E")
    (old_key,) = json.loads(first.run("dunlin key list --json"))["members"][0]["keys"]
    first.run(
        f"dunlin key generate >new.key; dunlin key add - <new.key; dunlin key use - <new.key\n"
        f"dunlin key remove {old_key}"
    )
    log = tmp_path / "acknowledged"

    def wait_for_more():
        count = len(log.read_text().split())
        until(lambda: len(log.read_text().split()) > count + 30, "more messages are acknowledged")

    with log.open("w") as output:
        publisher = subprocess.Popen([*device.prefix, sys.executable, "-c", PUBLISHER], cwd=tmp_path, stdout=output)
    try:
        wait_for_more()
        first.destroy()
        wait_for_more()
        spare = new_host(1, "raspberrypi")
        assert "gw1 has joined the cluster. The replicas are in sync." in spare.run(REPLACE)
        second.destroy()
        wait_for_more()
    finally:
        publisher.kill()
        publisher.wait()
    assert spare.has_address(VIRTUAL)
    device.run(CONNECT.replace("10.0.0.2", VIRTUAL))
    queued = json.loads(spare.run("dunlin queue show historian --json"))["count"]
    assert set(log.read_text().split()) <= set(device.subscribe(f"-C {queued}").split())


@pytest.mark.timeout(400)
def test_a_backup_restores_the_site_on_new_hosts(new_host, network, tmp_path):
    backup, _, restore = blocks((ROOT / "docs/operations/backup.md").read_text())[:3]
    first = start_first(new_host)
    device = Device(network, tmp_path, first)
    device.subscribe("-E")
    device.run(CONNECT.replace("10.0.0.2", VIRTUAL))
    first.run(backup.replace("$(date +%F)", "2026-11-25") + f"cp -a /var/backups/dunlin {tmp_path}/saved")
    first.destroy()
    first = new_host(1)
    first.run(f"cp -a {tmp_path}/saved /var/backups/dunlin\n{restore}")
    until(lambda: first.has_address(VIRTUAL), "the restored gateway has the virtual address")
    assert "The replicas are in sync." in new_host(2).run(JOIN)
    assert device.subscribe("-C 1") == "hello\n"


@pytest.mark.timeout(400)
def test_three_hosts_join_and_take_a_changed_setting(new_host):
    init, join = blocks(section("guides/securing-a-cluster.md", "Set up the hosts"))
    first, *others = (new_host(number) for number in (1, 2, 3))
    first.run(init)
    for other in others:
        other.run(join)
    first.run("echo 'max-queued-messages: 5000' >>/etc/dunlin/dunlin.yaml; dunlin reload")
    assert "max-queued-messages is 5000 on gw1 and" in first.attempt("dunlin check").stdout
    assert "--force" in others[0].attempt(join).stderr
    for other in others:
        other.run(join.replace("join", "join --force"))
    assert "settings" not in json.loads(first.attempt("dunlin check --json").stdout)


@pytest.mark.timeout(400)
def test_init_and_join_explain_each_setup_problem_and_join_succeeds_once_they_are_fixed(new_host):
    require(shutil.which("nft"), "no nftables on this machine")
    first = start_first(new_host)
    second = new_host(2)

    def refusal(script):
        done = second.attempt(script)
        assert done.returncode == 1, done
        return done.stderr

    assert "already in use" in refusal(INIT)
    assert "already named gw1" in refusal(f"hostname gw1; {JOIN}")
    program = shutil.which("keepalived")
    assert "apt install keepalived" in refusal(f"mount --bind /dev/null {program}; {JOIN}")
    for host in (first, second):
        host.run("nft 'add table ip test; add chain ip test input { type filter hook input priority 0; }'")
    for host, rule, advice in [
        (second, "tcp sport 7947", "port 7947 of 10.0.0.1"),
        (second, "ip protocol 112", "VRRP (IP protocol 112) does not pass from 10.0.0.1 to 10.0.0.2"),
        (first, "ip protocol 112", "VRRP (IP protocol 112) does not pass from 10.0.0.2 to 10.0.0.1"),
        (second, "udp dport 7946", "UDP"),
    ]:
        second.run("[ ! -e /etc/dunlin/dunlin.yaml ]")
        host.run(f"nft add rule ip test input {rule} drop")
        assert advice in refusal(JOIN)
        assert first.has_address(VIRTUAL) and not second.has_address(VIRTUAL)
        host.run("nft flush chain ip test input")
    assert "The replicas are in sync." in second.run(JOIN)
    assert not second.has_address(VIRTUAL)
