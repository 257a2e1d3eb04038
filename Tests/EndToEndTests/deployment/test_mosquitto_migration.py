"""Runs the migration guide as written, against Debian's mosquitto service."""

import subprocess

import pytest

import support.site
from support.documentation import section
from support.dunlin import require, until
from support.mosquitto import MOSQUITTO
from support.recipes import blocks

new_host = support.site.new_host
pytestmark = [pytest.mark.full, pytest.mark.alone, pytest.mark.parametrize("network", [2], indirect=True)]

DRY_RUN, SWITCH, GO_BACK = blocks(section("guides/migrating-from-mosquitto.md", "Migration steps"))
SETTINGS = """
per_listener_settings true
max_queued_messages 100
listener 1884
password_file /etc/mosquitto/passwd
listener 1883
allow_anonymous true
connection hq
address 10.0.0.2:1883
local_clientid Cloud
restart_timeout 1
topic plant/# out 1
topic commands/# in 1
topic config/# both 1
"""
DEVICES = {"phone": "-p 1884 -u ann -P secret", "plug": "-u factory -P factory", "lamp": "", "fan": ""}
FILES = "cd /; find etc/mosquitto var/lib/mosquitto -type f -printf '%p %u %g %m ' -exec sha256sum {} ';'"


@pytest.fixture
def headquarters(network, new_host, tmp_path):
    """Runs a script on the host of the remote broker."""
    require(MOSQUITTO, "no mosquitto on this machine")
    prefix = network.hosts[1].prefix
    (tmp_path / "hq.conf").write_text("listener 1883\nallow_anonymous true\n")
    with subprocess.Popen([*prefix, MOSQUITTO, "-c", tmp_path / "hq.conf"]) as broker:

        def run(script):
            return subprocess.check_output([*prefix, "sh", "-ec", script], text=True, timeout=60)

        try:
            run("until mosquitto_sub -i historian -c -q 1 -t 'plant/#' -E; do sleep 0.1; done")
            yield run
        finally:
            broker.kill()


def switch(gateway, answer="y"):
    return gateway.attempt(f"script -qec '{SWITCH.strip()}' /dev/null", f"{answer}\n")


def send(run, topic, first, last):
    run(f"for n in $(seq {first} {last}); do mosquitto_pub -q 1 -t {topic} -m $n; done")


def wait_for_broker(gateway):
    until(lambda: gateway.attempt("mosquitto_pub -q 1 -t probe -n").returncode == 0, "a broker is listening")


def test_a_gateway_migrates_from_mosquitto_after_a_dry_run(new_host, headquarters):
    gateway = new_host(1)
    gateway.run("cat >/etc/mosquitto/conf.d/plant.conf", SETTINGS)
    gateway.run("""
        systemctl stop dunlin
        cd /etc/mosquitto; mosquitto_passwd -c -b passwd ann secret; chown mosquitto passwd; chmod 600 passwd
        rm -f /var/lib/mosquitto/mosquitto.db
        systemctl start mosquitto
    """)
    wait_for_broker(gateway)
    for name, login in DEVICES.items():
        gateway.run(f"mosquitto_sub {login} -i {name} -c -q 1 -t 'commands/#' -E")
    headquarters("mosquitto_pub -q 1 -r -t config/rate -m old")
    assert gateway.run("mosquitto_sub -t config/rate -C 1 -W 30") == "old\n"
    gateway.run("systemctl stop mosquitto; ip route add unreachable 10.0.0.2; systemctl start mosquitto")
    wait_for_broker(gateway)
    send(gateway.run, "commands/all", 1, 10)
    send(gateway.run, "plant/count", 1, 10)

    assert "/etc/dunlin/mosquitto/passwd" in gateway.run(DRY_RUN)
    assert "add --yes" in gateway.attempt(SWITCH).stderr
    assert switch(gateway, "n").returncode == 1
    gateway.run("touch /run/mosquitto.cannot-disable")
    assert "cannot disable mosquitto" in switch(gateway).stdout
    gateway.run("rm /run/mosquitto.cannot-disable")
    gateway.run("systemctl is-active mosquitto; test ! -e /etc/dunlin/dunlin.yaml")
    rehearsal = switch(gateway)
    assert rehearsal.returncode == 0 and GO_BACK.strip() in rehearsal.stdout, rehearsal.stdout
    gateway.run(f"mosquitto_sub {DEVICES['phone']} -i phone -c -q 1 -t 'commands/#' -C 10 -W 30")
    send(gateway.run, "commands/all", 111, 111)

    gateway.run(GO_BACK)
    wait_for_broker(gateway)
    send(gateway.run, "commands/all", 11, 60)
    send(gateway.run, "plant/count", 11, 90)
    send(headquarters, "commands/all", 112, 130)
    headquarters("mosquitto_pub -r -t config/rate -m new")
    gateway.run("systemctl stop mosquitto; ip route delete unreachable 10.0.0.2")
    before = gateway.run(FILES)
    gateway.run(SWITCH)

    commands = [*range(1, 61), *range(111, 131)]
    for name, login in DEVICES.items():
        output = gateway.run(f"mosquitto_sub {login} -i {name} -c -q 1 -t unused -C {len(commands)} -W 30")
        assert list(map(int, output.split())) == commands, name
    output = headquarters("mosquitto_sub -i historian -c -q 1 -t unused -C 90 -W 30")
    assert list(map(int, output.split())) == list(range(1, 91))
    until(lambda: gateway.run("mosquitto_sub -t config/rate -C 1") == "new\n", "the newer remote value wins")
    assert headquarters("mosquitto_sub -t config/rate -C 1") == "new\n"
    assert "already imported" in gateway.run(SWITCH)
    assert gateway.run(FILES) == before
    assert gateway.run("dunlin check >/dev/null; find /var/lib/dunlin ! -user dunlin") == ""
