"""The member records and alerts that `released_members.py` stored with each release are read back."""

import json
import shutil
import sqlite3
from contextlib import closing

import pytest

from support.aging import alert_kinds, client_ids, expect_numbers, retained
from support.control_socket import query
from support.directory_support import secured_node
from support.dunlin import until
from support.failover import wait_for_copies
from support.outage import wait_for_merge
from support.released_data import NAME, PARTNER
from support.released_members import FORGOTTEN, MEMBERS, NUMBERS, member

STATE = {"plant/state": "running"}
RELEASES = sorted(path.name for path in MEMBERS.iterdir())


@pytest.fixture(params=RELEASES)
def node(request, cluster, tmp_path):
    shutil.copytree(MEMBERS / request.param, tmp_path, dirs_exist_ok=True)
    yield member(cluster, tmp_path, NAME)
    for each in cluster.nodes:
        assert "corrupt" not in each.log()


def test_data_from_an_earlier_release_raises_critical_alerts_only_for_its_dead_member_and_dropped_message(node):
    until(lambda: "member_dead" in alert_kinds(node), "the absent member is reported")
    alerts = query(node, "alerts")["items"]
    critical = {(alert["kind"], alert["node"], alert["subject"]) for alert in alerts if alert["severity"] == "critical"}
    assert critical == {("member_dead", PARTNER, ""), ("messages_dropped", NAME, "historian")}


def test_a_returning_member_with_data_from_an_earlier_release_restores_nothing_that_was_deleted(
    cluster, tmp_path, node
):
    partner = member(cluster, tmp_path, PARTNER)
    wait_for_merge([node, partner], 1)
    assert client_ids(node) | client_ids(partner) == {"historian"}
    until(lambda: retained(node) == retained(partner) == STATE, "the alarm stays deleted")
    expect_numbers(partner, "historian", NUMBERS)
    assert not {"member_dead", "data_retired"} & alert_kinds(node)


def test_a_member_forgotten_under_an_earlier_release_retires_its_data_when_it_returns(cluster, tmp_path, node):
    forgotten = member(cluster, tmp_path, FORGOTTEN)
    until((tmp_path / FORGOTTEN / "retired-1").exists, "the old data is set aside")
    wait_for_merge([node, forgotten], 1)
    assert client_ids(node) | client_ids(forgotten) == {"historian"}
    assert retained(node) == retained(forgotten) == STATE


def absent_members(data):
    """The register's entries for the partner and the forgotten member, in the data directory of a stopped node."""
    with closing(sqlite3.connect(data / "dunlin.db")) as database:
        (text,) = database.execute("SELECT value FROM setting WHERE name = 'member-records'").fetchone()
    entries = json.loads(text)["register"]["entries"]
    fields = ("address", "epoch", "isAdopted", "isForgotten")
    return {name: {field: entries[name][field] for field in fields} for name in (PARTNER, FORGOTTEN)}


@pytest.mark.parametrize("release", [release for release in RELEASES if release != "0.5.0"])
def test_a_new_node_receives_the_member_records_that_an_earlier_release_stored(cluster, tmp_path, release):
    shutil.copytree(MEMBERS / release, tmp_path, dirs_exist_ok=True)
    stored = absent_members(tmp_path / NAME)
    assert stored[PARTNER]["isAdopted"] and stored[FORGOTTEN]["isForgotten"]
    node = member(cluster, tmp_path, NAME)
    new = secured_node(
        cluster, tmp_path, "kiln-10", ["--drain-time", "0"], users=False, join=[node], address="127.0.0.4"
    )
    wait_for_copies([node, new])
    assert new.terminate() == 0
    assert absent_members(tmp_path / new.name) == stored
