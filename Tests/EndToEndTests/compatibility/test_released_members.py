"""The member records and alerts that `released_members.py` stored with each release are read back."""

import shutil

import pytest

from support.aging import alert_kinds, client_ids, expect_numbers, retained
from support.control_socket import query
from support.dunlin import until
from support.outage import wait_for_merge
from support.released_data import NAME, PARTNER
from support.released_members import FORGOTTEN, MEMBERS, NUMBERS, member

STATE = {"plant/state": "running"}


@pytest.fixture(params=sorted(path.name for path in MEMBERS.iterdir()))
def node(request, cluster, tmp_path):
    shutil.copytree(MEMBERS / request.param, tmp_path, dirs_exist_ok=True)
    yield member(cluster, tmp_path, NAME)
    for each in cluster.nodes:
        assert "corrupt" not in each.log()


def test_only_the_absent_member_and_the_dropped_message_are_reported(node):
    until(lambda: "member_dead" in alert_kinds(node), "the absent member is reported")
    alerts = query(node, "alerts")["items"]
    critical = {(alert["kind"], alert["node"], alert["subject"]) for alert in alerts if alert["severity"] == "critical"}
    assert critical == {("member_dead", PARTNER, ""), ("messages_dropped", NAME, "historian")}


def test_the_absent_member_brings_back_nothing_that_was_deleted(cluster, tmp_path, node):
    partner = member(cluster, tmp_path, PARTNER)
    wait_for_merge([node, partner], 1)
    assert client_ids(node) | client_ids(partner) == {"historian"}
    until(lambda: retained(node) == retained(partner) == STATE, "the alarm stays deleted")
    expect_numbers(partner, "historian", NUMBERS)
    assert not {"member_dead", "data_retired"} & alert_kinds(node)


def test_the_forgotten_member_sets_its_data_aside(cluster, tmp_path, node):
    forgotten = member(cluster, tmp_path, FORGOTTEN)
    until((tmp_path / FORGOTTEN / "retired-1").exists, "the old data is set aside")
    wait_for_merge([node, forgotten], 1)
    assert client_ids(node) | client_ids(forgotten) == {"historian"}
    assert retained(node) == retained(forgotten) == STATE
