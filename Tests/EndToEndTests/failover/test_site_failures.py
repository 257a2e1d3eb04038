"""Acknowledged messages survive the simultaneous failure of several nodes."""

import pytest

from support.dunlin import until
from support.failover import wait_for_copies
from support.members import command
from support.outage import create_sessions, expect_queued, send
from support.power import Disk
from support.replicas import in_step

NUMBERS = range(50)


def test_a_replica_survives_a_power_failure_of_both_nodes(cluster, tmp_path, seed):
    disk = Disk(tmp_path / "power")
    primary = cluster.node(flags=["--data", str(tmp_path / "primary")])
    partner = cluster.node(join=[primary], flags=["--data", disk.data], environment=disk.environment)
    wait_for_copies(cluster.nodes)
    create_sessions(primary, ["store"], cluster.nodes)
    send(primary, "parts", NUMBERS)
    until(lambda: disk.has_synced(b"data/parts%d" % NUMBERS[-1]), "the replica is synced")
    partner.kill()
    primary.kill()
    disk.cut(seed, 0)
    expect_queued(partner.start(), "store", [partner], parts=NUMBERS)


@pytest.mark.full
def test_a_whole_zone_can_fail_without_message_loss_once_the_strict_check_passes(cluster, tmp_path):
    def start(name, zone):
        flags = ["--data", str(tmp_path / name), "--zone", zone, "--drain-time", "0"]
        return cluster.node(name, join=cluster.nodes[:1], flags=flags)

    *hall, annex = start("a", "hall"), start("b", "hall"), start("c", "annex")
    wait_for_copies(cluster.nodes)
    assert annex.terminate() == 0
    wait_for_copies(hall)
    for node in hall:
        create_sessions(node, [node.name], hall)
    annex.start()
    until(lambda: command("check", "--strict", "--node", "c", folder=annex.control).returncode == 0, "the check passes")
    assert all("c" in in_step(node) for node in hall)
    send(hall[0], "parts", NUMBERS)
    for node in hall:
        node.pause()
    for node in hall:
        node.kill()
    for node in hall:
        expect_queued(annex, node.name, [annex], parts=NUMBERS)
