"""The users, roles, bans and bridge backlog that `released_gateways.py` stored with each release are read back."""

import shutil
from dataclasses import replace

import pytest

from support.bridges import remote_broker, wait_for_bridge
from support.data_files import applied_rows
from support.directory_support import ACCEPTED, BAD_CREDENTIALS, BANNED, NOT_AUTHORIZED, listed, log_in, login_code
from support.dunlin import until
from support.released_data import NAME, PARTNER, PASSWORD, QUEUED, USER, Session, expiring, lasting
from support.released_gateways import GATEWAYS, gateway

RELEASES = sorted(path.name for path in GATEWAYS.iterdir())


def expect_directory(node):
    until(lambda: listed(node, "user"), f"{node.name} has users")
    users = [(user["name"], user["roles"], user.get("client_id"), user["disabled"]) for user in listed(node, "user")]
    assert users == [(USER, ["sensors"], "sensor", False), ("banned", [], None, False), ("disabled", [], None, True)]
    rules = {"read": ["commands/%u/#"], "write": ["queue/#"], "deny": ["queue/private"]}
    assert listed(node, "role") == [{"name": "sensors", "conflict": False, **rules}]
    assert {(ban["kind"], ban["value"], ban.get("reason"), "seconds" in ban) for ban in listed(node, "ban")} == {
        ("client", "stolen", "lost in transit", False),
        ("user", "banned", None, False),
        ("address", "192.0.2.0/24", None, True),
    }
    assert login_code(node, "banned", PASSWORD) == BANNED
    assert login_code(node, "deleted", PASSWORD) == login_code(node, USER, "x", client_id="sensor") == BAD_CREDENTIALS
    with log_in(node, USER, PASSWORD, client_id="sensor", persistent=True) as sensor:
        assert sensor.session_present
        assert sensor.subscribe(f"commands/{USER}/#") == ACCEPTED
        assert sensor.publish("queue/private") == NOT_AUTHORIZED


@pytest.mark.parametrize("disks", [(NAME, PARTNER), (PARTNER,)], ids=["both disks", "only the replica"])
@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.matrix(every=3)
def test_the_user_directory_and_bridge_backlog_of_an_earlier_release_are_restored(cluster, tmp_path, release, disks):
    for name in disks:
        shutil.copytree(GATEWAYS / release / name, tmp_path / name)
    with remote_broker("dunlin", tmp_path) as remote, Session(remote, "headquarters") as receiver:
        receiver.subscribe("queue/#", 2)
        nodes = [gateway(cluster, tmp_path, name, remote.host) for name in dict.fromkeys([*disks, NAME])]
        received = [delivery.message for delivery in receiver.take(len(QUEUED))]
        assert expiring(received) == expiring(QUEUED)
        # The bridge sends at its rule's QoS, or at QoS 1 until the partner is reachable.
        assert [replace(lasting(one), qos=2) for one in received] == [replace(lasting(one), qos=2) for one in QUEUED]
        wait_for_bridge(nodes[0], state="connected", queued_messages=0)
        receiver.expect_ping()
    for node in nodes:
        expect_directory(node)
        assert "corrupt" not in node.log()


@pytest.mark.parametrize("release", RELEASES)
def test_the_gateway_sample_has_messages_that_exist_only_in_its_change_log(release):
    assert len(applied_rows(GATEWAYS / release / NAME, "SELECT * FROM message")) < len(QUEUED)
