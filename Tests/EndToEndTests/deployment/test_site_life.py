"""Follows the manual through a site's life. The same devices log in at every stage, and no message is lost."""

import json
import subprocess

import pytest

import support.site
from support.documentation import section
from support.dunlin import ROOT, until
from support.recipes import blocks

new_host = support.site.new_host
pytestmark = [pytest.mark.full, pytest.mark.timeout(600), pytest.mark.parametrize("network", [3], indirect=True)]

_, COPY = blocks(section("operations/maintenance.md", "Change a setting"))
(ADDRESSES,) = blocks(section("operations/maintenance.md", "Add a partner or change addresses"))
(REPLACE,) = blocks(section("operations/maintenance.md", "Replace a host or SD card"))
(UPLINK,) = blocks(section("operations/gateway-pair.md", "Uplink"))
BACKUP, _, RESTORE = blocks((ROOT / "docs/operations/backup.md").read_text())[:3]

MOSQUITTO = """
mosquitto_passwd -c -b /etc/mosquitto/passwords sensor secret
printf '%s\\n' 'persistence true' 'persistence_location /var/lib/mosquitto/' 'listener 1883' \\
    'password_file /etc/mosquitto/passwords' >/etc/mosquitto/mosquitto.conf
rm -f /var/lib/mosquitto/*
systemctl start mosquitto
"""
WORKSHOP = """
dunlin init --mqtt-port 1883
dunlin role set all --read '#' --write '#'
echo test | dunlin user add test --role all
dunlin pub -h 127.0.0.1 -u test -P test -t plant/valve -m open -q 1 -r
"""


class Devices:
    """A sensor, and a historian that is offline until the end."""

    def __init__(self, host):
        self.host, self.address, self.sent = host, "10.0.0.1", []

    def attempt(self, program, flags):
        words = f"{program} -h {self.address} -u sensor -P secret -q 1 {flags}"
        return subprocess.run([*self.host.prefix, "sh", "-c", words], capture_output=True, text=True, timeout=60)

    def publish(self, stage, flags="-t plant/stage"):
        until(lambda: self.attempt("mosquitto_pub", f"{flags} -m {stage}").returncode == 0, f"it publishes at {stage}")
        self.sent.append(stage)

    def subscribe(self, flags):
        return self.attempt("mosquitto_sub", f"-i historian -c -t 'plant/#' {flags}")


def move(host, address):
    host.ip("address", "flush", "dev", "eth0")
    host.ip("address", "add", f"{address}/24", "dev", "eth0")


def wait_until_healthy(host):
    def alerts():
        report = json.loads(host.attempt("dunlin check --json").stdout)
        return not report["equal"] or [alert for alert in report["alerts"] if alert["kind"] != "bridge_down"]

    until(lambda: not alerts(), "the pair is healthy")


def test_a_site_loses_no_messages_as_it_grows_changes_addresses_and_is_restored_from_a_backup(
    new_host, network, tmp_path
):
    first, second, devices = new_host(1), new_host(2), Devices(network.hosts[2])
    first.run(f"systemctl stop dunlin\n{MOSQUITTO}")
    until(lambda: devices.subscribe("-E").returncode == 0, "the historian subscribes")
    devices.publish("closed", "-t plant/valve -r")

    first.run("dunlin init --from /etc/mosquitto/mosquitto.conf --yes")
    devices.publish("one-node")

    first.run(ADDRESSES)
    assert "The replicas are in sync." in second.run(COPY)
    devices.address = "10.0.0.100"
    devices.publish("pair")

    first.run("echo secret >hq.password\n" + UPLINK.replace("mqtts://hq.example.org", "mqtt://10.0.0.3"))
    second.run(COPY)
    devices.publish("uplink")
    assert json.loads(second.run("dunlin bridges --json"))["items"][0]["queued_messages"] >= 1

    for gateway in (first, second):
        gateway.run("systemctl stop keepalived; kill -KILL $(cat /run/dunlin.service)")
    for host in network.hosts:
        move(host, f"10.0.7.{host.number}")
    for gateway in (first, second):
        gateway.run("systemctl restart dunlin")
    first.run(ADDRESSES.replace("10.0.0.", "10.0.7."))
    assert "gw2 has joined the cluster. The replicas are in sync." in second.run(COPY)
    devices.address = "10.0.7.100"
    devices.publish("moved")
    wait_until_healthy(first)

    first.destroy()
    devices.publish("alone")
    spare = new_host(1, "workshop")
    spare.run(WORKSHOP)
    move(spare.host, "10.0.7.1")
    output = spare.run(REPLACE)
    assert "The data of another site was set aside" in output and "gw1 has joined the cluster." in output
    assert spare.run("ls /var/lib/dunlin/set-aside-1/dunlin.db")
    devices.publish("spare")
    wait_until_healthy(second)
    assert devices.attempt("mosquitto_pub", "-u test -P test -t plant/stage -m intruder").returncode != 0
    assert devices.attempt("mosquitto_sub", "-t plant/valve -C 1").stdout == "closed\n"

    second.run(BACKUP.replace("$(date +%F)", "2026-11-25") + f"cp -a /var/backups/dunlin {tmp_path}/saved")
    for gateway in (spare, second):
        gateway.destroy()
    second, first = new_host(2), new_host(1)
    for gateway in (first, second):
        move(gateway.host, f"10.0.7.{gateway.host.number}")
    second.run(f"cp -a {tmp_path}/saved /var/backups/dunlin\n{RESTORE}")
    assert "The replicas are in sync." in first.run(REPLACE)
    devices.publish("restored")
    assert devices.subscribe(f"-C {len(devices.sent)}").stdout.split() == devices.sent


def test_a_cloned_disk_becomes_the_second_host(new_host, network, tmp_path):
    first, devices = new_host(1), Devices(network.hosts[2])
    first.run(f"{ADDRESSES.strip()} --mqtt-port 1883")
    first.run("dunlin role set all --read '#' --write '#'; echo secret | dunlin user add sensor --role all")
    devices.subscribe("-E")
    devices.publish("before")
    archive = tmp_path / "card.tar"
    first.run(
        f"systemctl stop dunlin; tar -cf {archive} /etc/dunlin /etc/keepalived /var/lib/dunlin; systemctl start dunlin"
    )
    clone = new_host(2, "clone")
    output = clone.run(f"systemctl stop dunlin; rm -r /var/lib/dunlin/*; tar -xf {archive} -C /; hostname gw1\n{COPY}")
    assert "The copy of the inviting host's data was set aside" in output and "gw1-2 has joined" in output
    assert "is in memory" in output and "of gw1-2 is in memory" in first.run("dunlin check")
    wait_until_healthy(first)
    first.destroy()
    devices.address = "10.0.0.100"
    devices.publish("after")
    assert devices.subscribe("-C 2").stdout.split() == devices.sent


def test_a_member_with_an_outdated_key_keeps_its_data(new_host):
    first, second = new_host(1), new_host(2)
    first.run(ADDRESSES)
    second.run(COPY)
    second.run("systemctl stop dunlin; dunlin key generate >/var/lib/dunlin/cluster.keys; rm /etc/dunlin/ca.*")
    output = second.run(COPY)
    assert "gw2 has joined" in output and "aside" not in output
    assert second.run("stat -c %a /etc/dunlin /etc/dunlin-ca.pem /etc/dunlin/server.key") == "2750\n644\n640\n"
