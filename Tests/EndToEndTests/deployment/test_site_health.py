"""What headquarters sees on the health topic when the gateways of a pair from `dunlin init` stop or fail."""

import contextlib
import json

import pytest

from support.bridges import UPLINK_ADDRESS, Uplink, remote_broker
from support.dunlin import Client, until
from support.site_pair import site_pair

UPLINK_PORT = 1999


@pytest.mark.full
def test_health_is_critical_for_a_dead_site_but_not_for_a_planned_restart(tmp_path):
    reports = []

    def latest():
        while not client.messages.empty():
            reports.append(json.loads(client.receive().payload))
        return reports[-1] if reports else {"status": None, "node": None}

    def active_gateway():
        until(lambda: latest()["status"] == "ok", "the site is healthy")
        pair.wait_until_healthy()
        return next(gateway for gateway in pair.gateways if f"gw{gateway.host.number}" == latest()["node"])

    flags = f"--uplink-to mqtt://{UPLINK_ADDRESS}:{UPLINK_PORT} --uplink-client-id site7"
    with contextlib.ExitStack() as stack:
        broker = stack.enter_context(remote_broker("mosquitto", tmp_path))
        client = stack.enter_context(Client(broker))
        client.subscribe("site7/health", 1)
        pair = stack.enter_context(site_pair(tmp_path, flags))
        uplinks = {each: stack.enter_context(Uplink(broker, each.host.prefix, UPLINK_PORT)) for each in pair.gateways}
        first = active_gateway()
        (second,) = set(pair.gateways) - {first}
        del reports[:-1]

        first.run("systemctl stop dunlin")
        until(lambda: latest()["node"] == f"gw{second.host.number}", "the partner runs the bridge")
        first.run("systemctl start dunlin")
        assert active_gateway() is second

        # This time the partner does not reach headquarters, so the stopped node's last message remains.
        uplinks[first].fail()
        second.run("systemctl stop dunlin")
        until(lambda: latest()["node"] == "", "the last message arrives")
        assert (latest()["status"], [alert["kind"] for alert in latest()["alerts"]]) == ("warning", ["bridge_down"])
        assert [report for report in reports if report["status"] == "critical"] == []

        uplinks[first].restore()
        until(lambda: latest()["node"] == f"gw{first.host.number}", "the partner connects")
        pair.cut_power(first)
        uplinks[first].fail()
        until(lambda: (latest()["status"], latest()["node"]) == ("critical", ""), "the will reports the dead site")

        second.run("systemctl start dunlin")
        until(lambda: latest()["node"] == f"gw{second.host.number}", "the site is back")
