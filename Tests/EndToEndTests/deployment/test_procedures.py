"""Runs the manual's procedures for restoring a cluster, replacing a host and migrating from mosquitto as written."""

import subprocess

import pytest

import support.recipes
import support.service
from support.dunlin import ROOT, until
from support.gateways import Service
from support.recipes import blocks

machine, servers = support.service.machine, support.recipes.servers
pytestmark = pytest.mark.full

BACKUP = blocks((ROOT / "docs/operations/backup.md").read_text())
MAINTENANCE = (ROOT / "docs/operations/maintenance.md").read_text()
SETTINGS = "DUNLIN_USERS=true\nDUNLIN_CLUSTER_SECRET=aaaabbbbccccddddeeee1234\nDUNLIN_JOIN=10.0.0.1,10.0.0.2\n"
LOGIN = "-h 127.0.0.1 -u ann -P secret -q 1"


def start_service(server, cluster, tmp_path):
    node = Service(server, tmp_path)
    node.ports = {}
    cluster.nodes.append(node)
    return node.start()


def wait_for_check(servers):
    until(lambda: all(server.is_whole() for server in servers), "every node has a replica")
    until(lambda: servers[0].attempt("dunlin check").returncode == 0, "dunlin check passes")


def expect_messages(server):
    assert server.run(f"dunlin sub {LOGIN} -i press-4 -c -t jobs -C 1 -W 30") == "queued\n"
    assert server.run(f"dunlin sub {LOGIN} -t plant/test -C 1 -W 30") == "retained\n"


@pytest.fixture
def nodes(servers, cluster, tmp_path):
    """A pair with a user, a retained message, a queue on the second node, and a backup on each host."""
    for server in servers:
        subprocess.run([*server.prefix, "mount", "-t", "tmpfs", "tmpfs", "/var/backups"], check=True)
        server.run("cat >/etc/dunlin/dunlin.env", SETTINGS)
    started = [start_service(server, cluster, tmp_path) for server in servers]
    wait_for_check(servers)
    servers[1].run(f"""
        dunlin role set all --read '#' --write '#'
        echo secret | dunlin user add ann --role all --iterations 4096
        dunlin sub {LOGIN} -i press-4 -c -t jobs -E
        dunlin pub {LOGIN} -t jobs -m queued
        dunlin pub {LOGIN} -t plant/test -m retained -r
    """)
    for server in servers:
        server.run(BACKUP[0].replace("$(date +%F)", "2026-11-25"))
    return started


@pytest.mark.parametrize("network", [3], indirect=True)
def test_restoring_a_whole_cluster_undoes_deletions(servers, nodes):
    servers[0].run("".join(block for block in blocks(MAINTENANCE) if "delete" in block.lower()))
    assert "press-4" not in servers[1].run("dunlin clients")
    assert "plant/test" not in servers[1].run("dunlin retained list")
    servers[0].run("dunlin user delete ann")
    for node in nodes:
        assert node.terminate() == 0
    for server in servers:
        server.run(BACKUP[2].replace("--force", "--force --no-start"))
    for node in nodes:
        node.start()
    wait_for_check(servers)
    expect_messages(servers[1])


@pytest.mark.parametrize("network", [3], indirect=True)
def test_a_replaced_host_serves_the_sessions_of_the_old_one(servers, nodes, cluster, tmp_path):
    failed = servers[1]
    failed.host.ip("link", "set", "eth0", "down")
    nodes[1].kill()
    nodes[0].wait_for_log("member failed")
    failed.run("rm -r /var/lib/dunlin/* /etc/dunlin/*; touch /etc/dunlin/dunlin.env")
    failed.host.ip("link", "set", "eth0", "up")
    # Installing the service starts it with the default settings.
    fresh = start_service(failed, cluster, tmp_path)
    failed.run("dunlin join -", servers[0].run("dunlin invite"))
    assert fresh.terminate() == 0
    start_service(failed, cluster, tmp_path)
    wait_for_check(servers)
    expect_messages(failed)
