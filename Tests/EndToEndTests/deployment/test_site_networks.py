"""A site from `dunlin init` works with NAT, several addresses, IPv6 and the files of earlier releases."""

import contextlib
import json
import re
import shutil
import subprocess

import pytest

import support.site
from support.dunlin import ROOT, require, until
from support.released_sites import SITES, VIRTUAL, restore
from support.site_pair import site_pair

new_host = support.site.new_host
two_hosts = pytest.mark.parametrize("network", [2], indirect=True)

INIT = f"dunlin init --hosts 10.0.0.1,10.0.0.2 --virtual-address {VIRTUAL}"
JOIN = "ssh gw1 dunlin invite | dunlin join -"
KEEPALIVED_FILE = "/etc/keepalived/keepalived.conf"
DROP_IN = "/etc/systemd/system/keepalived.service.d/dunlin.conf"
# A stateful firewall, and the address translation of a router or of Docker.
CLIENT_RULES = """
table ip test {
    chain input { type filter hook input priority 0; policy drop; ct state established,related accept; }
    chain output { type nat hook postrouting priority 100; meta l4proto tcp masquerade to :20000-29999; }
}
"""
# Some trackers accept no ACK with unknown numbers, and others no unexpected SYN-ACK.
DROPPED_SEGMENTS = {"ACKs": "tcp flags == ack tcp window 1024", "SYN-ACKs": "tcp flags == syn|ack tcp window 1024"}


def wait_for_one_holder(hosts):
    until(lambda: hosts[0].attempt("dunlin check --wait 1").returncode == 0, "the replicas are in sync")
    until(lambda: sum(host.has_address(VIRTUAL) for host in hosts) == 1, "one host has the virtual address")
    return next(host for host in hosts if host.has_address(VIRTUAL))


def expect_no_complaint(host):
    """Looks at the log of keepalived's latest start."""
    log = host.run("cat /var/log/keepalived.log").rpartition("Starting Keepalived")[2]
    assert "Entering BACKUP STATE" in log
    assert re.findall(r"(?im)^.*(?:warning|notice|unknown|unsafe|disabling|script path|bind|\(line).*$", log) == []


def keepalived_warnings(host):
    return [text for text in json.loads(host.run("dunlin check --json")).get("warnings", []) if "keepalived" in text]


@pytest.mark.parametrize("dropped", DROPPED_SEGMENTS)
@pytest.mark.full
def test_all_clients_behind_connection_tracking_are_woken_after_a_power_cut(tmp_path, dropped):
    require(shutil.which("nft"), "no nftables on this machine")
    with site_pair(tmp_path) as pair, contextlib.ExitStack() as stack:
        rules = f"{CLIENT_RULES}insert rule ip test input {DROPPED_SEGMENTS[dropped]} drop\n"
        subprocess.run([*pair.client_host.prefix, "nft", "-f", "-"], input=rules, text=True, check=True)
        clients = [stack.enter_context(pair.connect(f"idle{number}")) for number in range(30)]
        pair.wait_until_healthy()
        pair.cut_power(pair.holder())
        for client in clients:
            client.expect_end()


@two_hosts
@pytest.mark.full
def test_the_wake_command_retries_if_the_node_does_not_answer_its_first_requests(new_host):
    host = new_host(1)
    host.run(INIT)
    until(lambda: host.has_address(VIRTUAL), "the host has the virtual address")
    hide, show = "mount -t tmpfs tmpfs /run/dunlin", "umount /run/dunlin"
    assert host.attempt(f"{hide}; trap '{show}' EXIT; dunlin wake {VIRTUAL}").returncode == 1
    # The command's first pause shows that its first request has failed.
    is_pausing = "grep -qs nanosleep /proc/$!/wchan"
    host.run(f"{hide}; dunlin wake {VIRTUAL} & until {is_pausing} || ! kill -0 $!; do :; done; {show}; wait $!")


@two_hosts
@pytest.mark.full
@pytest.mark.parametrize(("first_network", "label"), [("10.0.0.5", "eth0"), ("192.168.5.", "eth0:1")])
def test_exactly_one_host_holds_the_virtual_address_when_the_hosts_use_secondary_addresses(
    new_host, first_network, label
):
    first, second = hosts = [new_host(number) for number in (1, 2)]
    for host in (first.host, second.host):
        host.ip("-4", "address", "flush", "dev", "eth0")
        host.ip("address", "add", f"{first_network}{host.number}/24", "dev", "eth0")
        host.ip("address", "add", f"{host.address}/24", "dev", "eth0", "label", label)
    first.run(INIT)
    until(lambda: first.has_address(VIRTUAL), "the first host has the virtual address")
    second.run(JOIN)
    assert wait_for_one_holder(hosts) is first
    first.run("dunlin switchover")
    assert wait_for_one_holder(hosts) is second
    for host in hosts:
        expect_no_complaint(host)
        assert "replace" not in host.run("dunlin init --dry-run")
    # This is the command with which systemd delays keepalived until the host has its address.
    (guard,) = re.findall(r"^ExecStartPre=(.*)$", first.run(f"cat {DROP_IN}").replace("$$", "$"), re.MULTILINE)
    first.run(guard)
    first.host.ip("address", "delete", "10.0.0.1/24", "dev", "eth0")
    assert "waiting for the address 10.0.0.1" in first.attempt(guard).stdout


@two_hosts
@pytest.mark.full
def test_a_single_host_takes_the_virtual_address_if_its_own_address_appears_after_keepalived_starts(new_host):
    host = new_host(1)
    host.run(f"{INIT} --no-start; systemctl restart dunlin")
    host.host.ip("-4", "address", "flush", "dev", "eth0")
    host.run("systemctl start keepalived")
    until(lambda: "FAULT" in host.run("cat /var/log/keepalived.log"), "keepalived misses the address")
    host.host.ip("address", "add", "10.0.0.1/24", "dev", "eth0")
    until(lambda: host.has_address(VIRTUAL), "the host has the virtual address")


@two_hosts
def test_hosts_with_only_ipv6_addresses_form_a_cluster(new_host):
    first, second = (new_host(number) for number in (1, 2))
    for host in (first.host, second.host):
        host.ip("-4", "address", "flush", "dev", "eth0")
        host.ip("address", "add", f"fd00::{host.number}/64", "dev", "eth0", "nodad")
    assert "link-local" in first.attempt("dunlin init --hosts fe80::1,fe80::2").stderr
    first.run("dunlin init --hosts FD00:0::1,fd00::2")
    assert "The replicas are in sync." in second.run(JOIN)
    first.run("dunlin role set devices --write '#'; dunlin user add sensor --role devices", "secret\n")
    first.run("dunlin pub -h fd00::2 --cafile /etc/dunlin/ca.pem -u sensor -P secret -t test -m hello -q 1")


@two_hosts
@pytest.mark.full
def test_check_names_the_keepalived_file_of_0_6_0_and_init_repairs_it_without_losing_edits(new_host):
    hosts = [new_host(number) for number in (1, 2)]
    edits = "s/advert_int 0.5/advert_int 0.4/; s/^global_defs {/&\\n    router_id ours/"
    old_drop_in = (ROOT / "deploy/gateway/keepalived.service.conf").read_text().rpartition("\n\n")[0]
    for number, host in enumerate(hosts, 1):
        restore(host, SITES / "0.6.0" / f"gw{number}")
        host.run(f"sed -i '{edits}' {KEEPALIVED_FILE}; systemctl restart keepalived")
        host.run(f"install -D -m 644 /dev/stdin {DROP_IN}", f"{old_drop_in}\n[Unit]\nAfter=ours.service\n")
    wait_for_one_holder(hosts)
    for number, host in enumerate(hosts, 1):
        found = keepalived_warnings(hosts[0])
        assert len(found) == 3 - number and f"of gw{number} " in found[0] and "dunlin init --force" in found[0]
        host.run("dunlin init --force")
        wait_for_one_holder(hosts)
    assert keepalived_warnings(hosts[0]) == []
    directives = "grep -v '^ *[#$]'"
    for host in hosts:
        expect_no_complaint(host)
        expected = host.run(f"sed '{edits}' deploy/gateway/keepalived.conf | {directives}")
        assert host.run(f"{directives} {KEEPALIVED_FILE}") == expected
        assert '"/bin/' not in expected
        assert "After=ours.service\n[Service]\nExecStartPre=" in host.run(f"grep -v '^#' {DROP_IN} | grep .")
        assert "replace" not in host.run("dunlin init --dry-run")
