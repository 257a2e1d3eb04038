"""A failover works after maintenance and with a wrong date, and nothing deleted returns with an absent node."""

import pathlib
import shutil
import signal
import subprocess

import pytest

from support.aging import (
    DAY,
    HOUR,
    MINUTE,
    YEAR,
    Site,
    alert_kinds,
    client_ids,
    end_session,
    expect_numbers,
    leave_session,
    put,
    receive,
    retained,
    wait_for_adoption,
)
from support.control_socket import query
from support.directory_support import admin
from support.dunlin import require, until
from support.durable import Flow
from support.failover import wait_for_copies
from support.members import command, wait_for_state
from support.node_status import status
from support.outage import create_sessions, expect_queued, send
from support.replicas import wait_for_replica_writes
from support.tiers import full_only
from support.wire import PUBACK, publish, u32

pytestmark = pytest.mark.parametrize("network", [3], indirect=True)
NUMBERS = range(20)


@pytest.fixture
def site(cluster, network, tmp_path):
    return Site(cluster, network, tmp_path)


def queue_numbers(node, expiry=None):
    leave_session(node, "historian", "data", expiry)
    put(node, "data", *NUMBERS)


def start_with_certificates(site):
    flags = site.issue_certificate(365)
    for box in site.boxes:
        box.flags += flags
    return site.start()


def test_a_failover_needs_no_valid_certificate(site):
    a, b = start_with_certificates(site)
    queue_numbers(b)
    a.set_clocks(2 * YEAR, 0)
    b.kill()
    wait_for_adoption(a)
    expect_numbers(a, "historian", NUMBERS)


@pytest.mark.full
@pytest.mark.parametrize("is_expired", [False, True])
def test_nodes_with_invalid_link_certificates_do_not_wait_for_each_message_and_lose_none(site, is_expired):
    a, b = start_with_certificates(site)
    leave_session(a, "historian", "data")
    leave_session(b, "panel", "data")
    site.power_off(a, b)
    site.boot(a, b, error=2 * YEAR if is_expired else site.error_of_1970)
    # A timeout for each message would exceed the time limit of the test.
    put(a, "data", *range(200))
    put(b, "data", *range(200, 400))
    assert all(peer["state"] != "connected" for peer in status(a)["links"]["peers"] if peer["name"] == b.name)
    for box in (a, b):
        site.correct_date(box)
    site.settle()
    for client in ("historian", "panel"):
        expect_numbers(a, client, range(400))


@pytest.mark.full
@pytest.mark.parametrize("verdict", ["drop", "reject with tcp reset"])
def test_a_failover_needs_only_the_documented_ports(cluster, network, tmp_path, verdict):
    require(shutil.which("nft"), "nftables is not installed")
    rule = f'iifname "eth0" tcp flags syn / syn,ack tcp dport != {{ 1883, 7946, 7947 }} {verdict}'
    rules = f"table ip firewall {{\nchain input {{\ntype filter hook input priority 0\n{rule}\n}}\n}}\n"
    nodes = []
    for host in network.hosts:
        subprocess.run([*host.prefix, "nft", "-f", "-"], input=rules, text=True, check=True)
        flags, ports = ["--data", str(tmp_path / host.address)], {"gossip": 7946, "link": 7947}
        nodes.append(cluster.node(join=nodes, flags=flags, ports=ports, address=host.address, prefix=host.prefix))
    wait_for_copies(nodes)
    victim, *others = nodes
    create_sessions(victim, [node.name for node in others], nodes)
    send(victim, "before", NUMBERS)
    victim.kill()
    for node in others:
        send(node, node.name, NUMBERS)
    for node in others:
        expect_queued(node, node.name, others, before=NUMBERS, n2=NUMBERS, n3=NUMBERS)


@pytest.mark.parametrize("absence", [10 * DAY, full_only(0)])
@pytest.mark.parametrize("failure", ["spare", full_only("site")])
def test_a_replacement_node_with_an_old_date_is_not_mistaken_for_its_predecessor(site, absence, failure):
    a, b = site.start()
    leave_session(b, "logger", "log")
    put(b, "log", *range(100))
    b.kill()
    wait_for_adoption(a)
    site.skip(absence)
    shutil.rmtree(b.data)
    site.boot(b, error=-YEAR)
    site.settle()
    queue_numbers(b)
    if failure == "site":
        site.power_off(a, b)
        site.boot(a, b)
    else:
        b.kill()
        wait_for_adoption(a)
    expect_numbers(a, "historian", NUMBERS)


@pytest.mark.parametrize("is_plugged", [False, full_only(True)])
@pytest.mark.parametrize("failure", ["site", full_only("node")])
def test_deleted_state_does_not_return_with_a_node_after_a_month(site, failure, is_plugged):
    a, b = site.start()
    for box in (a, b):
        leave_session(box, f"tool-{box.name}", "command")
    put(a, "command", "start")
    put(a, "plant/alarm", "active", retain=True)
    queue_numbers(b)
    site.power_off(*([a, b] if failure == "site" else [b]))
    if failure == "site":
        site.boot(a)
    wait_for_adoption(a)
    put(a, "plant/alarm", "", retain=True)
    for box in (a, b):
        end_session(a, f"tool-{box.name}")
    site.skip(30 * DAY)
    site.power_off(a)
    site.boot(a)
    site.skip(10 * DAY)
    assert "member_dead" in alert_kinds(a)
    site.boot(b, is_plugged=is_plugged)
    with Flow(a, "", clean=True) as panel:
        panel.subscribe("plant/#", 1)
        site.plug(b)
        site.settle()
        assert receive(panel, b) == []
    assert retained(a) == retained(b) == {}
    until(lambda: client_ids(a) | client_ids(b) == {"historian"}, "the ended sessions are gone")
    expect_numbers(b, "historian", NUMBERS)


def test_a_node_that_reboots_after_its_partners_long_absence_still_knows_its_cluster(site):
    a, b = site.start()
    site.power_off(b)
    wait_for_adoption(a)
    site.skip(10 * DAY)
    site.power_off(a)
    failures = a.log().count("cannot join through seed")
    site.boot(a)
    until(lambda: a.log().count("cannot join through seed") > failures, "the node has tried to reach its partner")
    assert "member_dead" in alert_kinds(a) and "seed_unreachable" not in alert_kinds(a)


def test_an_ended_session_does_not_return_if_the_replica_lacked_its_last_writes(site, tmp_path):
    a, b = site.start()
    leave_session(a, "tool", "command")
    leave_session(a, "historian", "data")
    wait_for_replica_writes(a, b)
    b.pause()
    earlier = shutil.copytree(b.data / "copies", tmp_path / "copies")
    b.process.send_signal(signal.SIGCONT)
    site.settle()
    put(a, "data", *NUMBERS)
    site.power_off(a, b)
    # A power loss discards the writes that the replica has not flushed.
    shutil.rmtree(b.data / "copies")
    earlier.rename(b.data / "copies")
    site.boot(b)
    wait_for_adoption(b)
    end_session(b, "tool")
    site.boot(a)
    site.settle()
    until(lambda: client_ids(a) | client_ids(b) == {"historian"}, "the ended session is gone")
    expect_numbers(b, "historian", NUMBERS)


@pytest.mark.full
def test_a_connected_subscriber_gets_the_messages_of_a_long_partition(site):
    a, b = site.start()
    leave_session(a, "historian", "data", HOUR)
    with Flow(a, "historian", version=5, expiry=HOUR) as flow:
        flow.subscribe("data", 1)
        site.plug(b, is_plugged=False)
        wait_for_adoption(b)
        put(b, "data", *NUMBERS[:10])
        site.skip(21 * DAY, steps=20)
        b.kill()
        site.boot(b, is_plugged=False)
        put(b, "data", *NUMBERS[10:])
        site.plug(b)
        site.settle()
    expect_numbers(a, "historian", NUMBERS, HOUR)


def test_the_retired_data_of_a_forgotten_node_can_be_restored_through_a_backup(site, tmp_path):
    a, b = site.start()
    put(b, "plant/alarm", "active", retain=True)
    b.kill()
    wait_for_adoption(a)
    put(a, "plant/alarm", "", retain=True)
    assert admin(a, "forget", b.name, "--yes").returncode == 0
    site.skip(YEAR)
    site.boot(b)
    site.settle()
    assert retained(a) == retained(b) == {}
    assert "data_retired" in alert_kinds(a)
    assert command("backup", str(tmp_path / "copy"), "--data", str(b.data / "retired-1")).returncode == 0
    shutil.rmtree(b.data / "retired-1")
    assert "data_retired" not in alert_kinds(a)
    assert b.terminate() == 0
    shutil.rmtree(b.data)
    (tmp_path / "copy").rename(b.data)
    assert retained(b.start()) == {"plant/alarm": "active"}


@pytest.mark.full
def test_a_node_that_was_forgotten_while_it_ran_keeps_its_data(site):
    a, b = site.start()
    site.plug(b, is_plugged=False)
    wait_for_state(a, b.name, "dead")
    wait_for_adoption(a)
    assert admin(a, "forget", b.name, "--yes").returncode == 0
    queue_numbers(b)
    site.plug(b)
    site.settle()
    put(b, "plant/state", "joined", retain=True)
    site.power_off(a, b)
    site.boot(a, b)
    site.settle()
    assert "data_retired" not in alert_kinds(b)
    expect_numbers(b, "historian", NUMBERS)


@pytest.mark.full
def test_too_many_deletions_during_a_nodes_absence_raise_an_alert_until_the_node_is_forgotten(
    cluster, network, tmp_path
):
    site = Site(cluster, network, tmp_path, ["--max-retained-messages", "2"])
    a, b = site.start()
    b.kill()
    wait_for_adoption(a)
    for number in NUMBERS:
        put(a, f"plant/{number}", "active", "", retain=True)
    until(lambda: "absence_limit" in alert_kinds(a), "the alert is raised")
    assert admin(a, "forget", b.name, "--yes").returncode == 0
    assert not {"absence_limit", "member_dead"} & alert_kinds(a)


@pytest.mark.full
def test_failovers_leave_no_memory_behind(site):
    def memory_after_a_failover():
        queue_numbers(b)
        b.kill()
        wait_for_adoption(a)
        expect_numbers(a, "historian", NUMBERS)
        b.start()
        site.settle()
        return int(pathlib.Path(f"/proc/{a.process.pid}/status").read_text().split("RssAnon:")[1].split()[0])

    a, b = site.start()
    kilobytes = [memory_after_a_failover() for _ in range(50)]
    assert min(kilobytes[40:]) - max(kilobytes[10:20]) < 2000, kilobytes


@pytest.fixture
def box(site):
    """A standalone node."""
    return site.start_alone()


@pytest.mark.parametrize("error", [20 * YEAR, 30 * DAY, full_only(-YEAR), None])
def test_a_wrong_date_at_boot_expires_no_session(site, box, error):
    queue_numbers(box, 7 * DAY)
    for each in (error or site.error_of_1970, 0):
        site.power_off(box)
        site.boot(box, error=each)
        site.skip(MINUTE)
    site.skip(2 * DAY)
    expect_numbers(box, "historian", NUMBERS, 7 * DAY)


@pytest.mark.parametrize("error", [0, -3 * DAY, full_only(None)])
def test_downtime_counts_toward_expiry_once_the_clock_is_corrected(site, box, error):
    def order(number, expiry):
        with Flow(box, "", version=5, clean=True, expiry=0) as flow:
            flow.send(publish(f"plant/{number}", str(number).encode(), 1, props=b"\x02" + u32(expiry), retain=True))
            flow.answer(PUBACK)

    leave_session(box, "valve", "plant/#")
    leave_session(box, "visitor", "plant/#", DAY)
    order(1, HOUR)
    order(2, 7 * DAY)
    site.power_off(box)
    site.skip(3 * DAY)
    site.boot(box, error=site.error_of_1970 if error is None else error)
    order(3, HOUR)
    site.correct_date(box)
    site.skip(10 * MINUTE)
    until(lambda: client_ids(box) == {"valve"}, "the visitor's session expires")
    assert box.terminate() == 0
    expect_numbers(box.start(), "valve", [2, 3])
    assert retained(box) == {"plant/2": "2", "plant/3": "3"}


@pytest.mark.full
@pytest.mark.parametrize("has_data", [True, False])
def test_a_dead_member_is_reported_until_it_is_forgotten(site, has_data):
    for box in site.boxes if not has_data else []:
        box.flags = []
        # These need a data directory.
        box.settings |= {"users": None, "write-delay": None}
    survivor, dead = site.start()
    site.power_off(dead)
    survivor.wait_for_log(f"alert began: Node {dead.name} is dead")
    site.skip(90 * DAY, steps=10)
    assert "member_dead" in [alert["kind"] for alert in query(survivor, "alerts")["items"]]
    assert command("forget", dead.name, "--yes", "--node", survivor.name, folder=survivor.control).returncode == 0
    survivor.wait_for_log(f"alert ended: Node {dead.name} is dead")


@pytest.mark.full
def test_an_adoption_without_progress_raises_an_alert(site):
    for box in site.boxes:
        box.flags += ["--without-replica", "wait"]
    survivor, dead = site.start()
    queue_numbers(dead)
    site.power_off(dead)
    survivor.wait_for_log("alert began: Node n")
    until(lambda: "kind=adoption_stalled" in survivor.log(), "the adoption is reported", seconds=180)
    site.boot(dead)
    survivor.wait_for_log(f"alert ended: Node {survivor.name} makes no progress")
