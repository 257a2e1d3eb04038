"""The files and the invitation that `released_sites.py` stored with each release still set up a gateway pair."""

import json
import subprocess

import pytest
import yaml

import support.site
from support.documentation import section
from support.dunlin import PATIENCE, ROOT, until
from support.initial_settings import initial_settings
from support.recipes import blocks
from support.released_sites import DNS_NAME, INVITATION, SITES, VIRTUAL, restore

new_host = support.site.new_host
pytestmark = pytest.mark.parametrize("network", [2], indirect=True)

RELEASES = sorted(path.name for path in SITES.iterdir())
ADD_USER, CONNECT = blocks(section("guides/securing-a-cluster.md", "Connect a device"))


def wait_for_pair(hosts):
    def is_in_sync(host):
        backups = json.loads(host.run("dunlin status --json"))["replicas"]["backups"]
        return any(backup["in_step"] for backup in backups)

    until(lambda: all(map(is_in_sync, hosts)), "each host has a replica")
    until(lambda: sum(host.has_address(VIRTUAL) for host in hosts) == 1, "one host has the virtual address")


def restore_pair(new_host, release):
    hosts = [new_host(number) for number in (1, 2)]
    for number, host in enumerate(hosts, 1):
        restore(host, SITES / release / f"gw{number}")
    wait_for_pair(hosts)
    hosts[0].run(ADD_USER, "PASSWORD\n")
    return hosts


def expect_service(hosts, release):
    """A device that trusts the release's CA can publish at each address, and the hosts have the same settings."""
    for address in (VIRTUAL, *(host.host.address for host in hosts)):
        hosts[0].run(f"cd '{SITES / release}/gw1'\n{CONNECT.replace('10.0.0.2', address)}")
    assert "settings" not in json.loads(hosts[0].attempt("dunlin check --json").stdout)


def follow_upgrade_notes(hosts, release):
    changelog = (ROOT / "CHANGELOG.md").read_text()
    notes = changelog.partition(f"\n### Upgrading from {release}\n")[2].partition("\n### ")[0]
    for host, steps in zip(hosts, blocks(notes), strict=True):
        host.run(steps)
    wait_for_pair(hosts)


def openssl(*arguments, text):
    return subprocess.check_output(["openssl", *arguments], input=text, text=True, timeout=PATIENCE)


@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.matrix(every=2)
def test_a_pair_starts_from_the_setup_files_of_an_earlier_release(new_host, release):
    expect_service(restore_pair(new_host, release), release)


@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.matrix(every=2)
def test_a_new_host_joins_with_an_invitation_from_an_earlier_release(new_host, release):
    first, second = hosts = [new_host(number) for number in (1, 2)]
    restore(first, SITES / release / "gw1")
    first.run(ADD_USER, "PASSWORD\n")
    until(lambda: first.has_address(VIRTUAL), "the first host has the virtual address")
    assert "The replicas are in sync." in second.run(f"dunlin join '{SITES / release / INVITATION}'")
    assert second.run("cat /etc/dunlin/uplink-password") == (SITES / release / "gw2/uplink-password").read_text()
    expect_service(hosts, release)


def test_a_site_of_0_6_0_has_the_current_settings_without_any_upgrade_step(new_host):
    hosts = restore_pair(new_host, "0.6.0")
    expect_service(hosts, "0.6.0")
    for host in hosts:
        assert yaml.safe_load(host.run("cat /etc/dunlin/dunlin.yaml")).items() >= initial_settings().items()


@pytest.mark.full
def test_the_upgrade_notes_give_a_site_of_0_5_0_the_new_certificates_and_settings(new_host):
    hosts = restore_pair(new_host, "0.5.0")
    follow_upgrade_notes(hosts, "0.5.0")
    expect_service(hosts, "0.5.0")
    directives = "grep -v '^ *[#$]' "
    for host in hosts:
        sample = host.run(directives + "deploy/gateway/keepalived.conf")
        assert host.run(directives + "/etc/keepalived/keepalived.conf") == sample
    until(lambda: any(host.attempt("dunlin switchover").returncode == 0 for host in hosts), "a switchover works")
    pinned = openssl("x509", "-noout", "-pubkey", text=(SITES / "0.5.0/gw1/server.pem").read_text())
    for host in hosts:
        assert yaml.safe_load(host.run("cat /etc/dunlin/dunlin.yaml")).items() >= initial_settings().items()
        served = hosts[0].run(f"openssl s_client -connect {host.host.address}:8883")
        assert openssl("x509", "-noout", "-pubkey", text=served) == pinned
        names = openssl("x509", "-noout", "-ext", "subjectAltName", text=served).replace(",", " ").split()
        assert {f"DNS:{name}" for name in (VIRTUAL, host.host.address, DNS_NAME)} <= set(names)
