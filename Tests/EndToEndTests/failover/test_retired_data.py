"""A retired data directory is set aside, except for what its node has accepted while it served alone."""

import pytest

from support.aging import (
    DAY,
    YEAR,
    Site,
    client_ids,
    disconnect,
    end_session,
    expect_numbers,
    leave_session,
    put,
    receive,
    retained,
    wait_for_adoption,
)
from support.barrier import wait_until_quiet
from support.directory_support import ACCEPTED, add_user, admin, login_code, set_role
from support.dunlin import until
from support.durable import Flow
from support.tiers import full_only

pytestmark = pytest.mark.parametrize("network", [2], indirect=True)


@pytest.fixture
def site(cluster, network, tmp_path):
    """The first node is off and forgotten. The second has since removed a command, a session and an alarm."""
    site = Site(cluster, network, tmp_path, ["--users", "--anonymous", "private"])
    a, b = site.start()
    set_role(a, "anonymous", read=["#"], write=["#"])
    for client in ("historian", "tool"):
        leave_session(a, client, "data" if client == "historian" else "command")
    put(a, "data", 0)
    put(a, "plant/alarm", "active", retain=True)
    site.settle()
    site.power_off(a)
    wait_for_adoption(b)
    expect_numbers(b, "historian", [0])
    end_session(b, "tool")
    put(b, "plant/alarm", "", retain=True)
    assert admin(b, "forget", a.name, "--yes").returncode == 0
    site.skip(DAY)
    return site


def wait_for_retirement(site):
    box = site.boxes[0]
    until((box.data / "retired-1").exists, "the old data is set aside")
    until(lambda: admin(box, "status", "--ready").returncode == 0, "the node has restarted")
    site.settle()


@pytest.mark.parametrize("reboots", [False, full_only(True)])
def test_messages_that_a_forgotten_node_accepts_later_reach_the_cluster(site, reboots):
    a, b = site.boxes
    leave_session(b, "panel", "data")
    site.power_off(b)
    site.boot(a)
    # The exit status says that the change is pending on the absent member.
    add_user(a, "press", status=2)
    leave_session(a, "newcomer", "later")
    put(a, "data", *range(1, 10))
    put(a, "plant/setpoint", "new", retain=True)
    site.skip(7 * DAY)
    if reboots:
        site.power_off(a)
        site.boot(a)
    put(a, "data", *range(10, 20))
    site.boot(b)
    wait_for_retirement(site)
    expect_numbers(b, "historian", range(1, 20))
    until(lambda: retained(a) == retained(b) == {"plant/setpoint": "new"}, "only the new value is retained")
    until(lambda: login_code(b, "press") == ACCEPTED, "the new user can log in")
    wait_until_quiet(a, b)
    assert client_ids(a) | client_ids(b) == {"historian", "panel", "newcomer"}


@pytest.mark.full
def test_messages_that_a_forgotten_node_has_delivered_are_not_repeated(site):
    a, b = site.boxes
    site.power_off(b)
    site.boot(a)
    with Flow(a, "historian") as historian:
        put(a, "data", 1)
        assert ("data", "1") in receive(historian, a)
        disconnect(historian)
    put(a, "data", 2)
    site.boot(b)
    wait_for_retirement(site)
    expect_numbers(b, "historian", [2])


@pytest.mark.parametrize("error", [-YEAR, full_only(0)])
def test_a_retired_node_that_served_no_clients_restores_no_old_state(site, error):
    a, b = site.boxes
    site.boot(a, error=error, is_plugged=False)
    site.plug(a)
    wait_for_retirement(site)
    assert retained(a) == retained(b) == {}
    wait_until_quiet(a, b)
    assert client_ids(a) | client_ids(b) == {"historian"}
    expect_numbers(b, "historian", [])
