"""Headquarters watches a site through nothing but its own mosquitto."""

import errno
import json
import os
import subprocess

import pytest

from support.aging import alert_kinds, leave_session
from support.barrier import wait_until_quiet
from support.bridges import Uplink, configure, remote_broker, send_numbers, wait_for_bridge
from support.certificates import make_authority
from support.dunlin import Client, require, until
from support.durable import Flow
from support.full_disk import SmallDisk
from support.members import command
from support.outage import send
from support.power import FAIL_WRITE, STALLED, SYNC_DELAY, Disk
from support.replicas import wait_for_backup
from support.wire import publish


class Headquarters:
    def __init__(self, broker, uplink, client, directory):
        self.broker, self.uplink, self._client, self._directory = broker, uplink, client, directory
        self.received = []
        client.subscribe("site7/#", 1)

    def flags(self, **settings):
        bridge = {"to": self.uplink.url, "health-topic": "site7/health", "state-topic": "site7/online"}
        return configure(self._directory / "dunlin.yaml", hq=bridge | settings)

    def latest(self, topic):
        while not self._client.messages.empty():
            self.received.append(self._client.receive())
        return next((message.payload for message in reversed(self.received) if message.topic == topic), None)

    def health(self):
        return json.loads(until(lambda: self.latest("site7/health"), "the site reports its health"))

    def alerts(self, kind):
        return [alert for alert in self.health()["alerts"] if alert["kind"] == kind]

    def sees(self, kind):
        alert = until(lambda: self.alerts(kind), f"{kind} begins")[0]
        assert alert["advice"] and alert["since"] and self.health()["status"] != "ok"
        return alert

    def sees_end(self, kind):
        until(lambda: not self.alerts(kind), f"{kind} ends")


@pytest.fixture
def hq(tmp_path):
    with remote_broker("mosquitto", tmp_path) as broker, Uplink(broker) as uplink, Client(broker) as client:
        yield Headquarters(broker, uplink, client, tmp_path)


def start_pair(cluster, hq, directory, data=None, environment=None, more=()):
    flags = [*hq.flags(out=["site7/data"]), *more]
    first = cluster.node("gw1", flags=[*flags, "--data", data or str(directory / "gw1")], environment=environment)
    second = cluster.node("gw2", [first], [*flags, "--data", str(directory / "gw2")])
    wait_for_backup(first, second)
    wait_for_backup(second, first)
    until(lambda: len(hq.health()["members"]) == 2 and hq.health()["status"] == "ok", "the pair is healthy")
    return first, second


def test_the_remote_broker_is_told_of_a_dead_partner_node_and_of_an_unreachable_site(cluster, tmp_path, hq):
    first, second = start_pair(cluster, hq, tmp_path)
    assert all(member["state"] == "alive" and member["version"] for member in hq.health()["members"])
    first.kill()
    assert hq.sees("member_dead")["node"] == "gw1"
    assert [member["state"] for member in hq.health()["members"]] == ["dead", "alive"]
    second.wait_for_log("alert began: Node gw1 is dead")
    first.start()
    hq.sees_end("member_dead")
    second.wait_for_log("alert ended: Node gw1 is dead")
    until(lambda: hq.latest("site7/online") == b"1", "the site is online")
    hq.uplink.fail()
    until(lambda: hq.latest("site7/online") == b"0", "the site is silent")
    with Client(hq.broker) as later:
        later.subscribe("+/health")
        assert later.receive().retain


@pytest.mark.full
@pytest.mark.parametrize("which, value", [(FAIL_WRITE, errno.EIO), (SYNC_DELAY, STALLED)])
def test_the_health_topic_reports_a_failing_disk_until_its_node_restarts(cluster, tmp_path, hq, which, value):
    disk = Disk(tmp_path / "power")
    first, _ = start_pair(cluster, hq, tmp_path, str(disk.data), disk.environment)
    disk.set(which, value)
    with Flow(first, "", clean=True) as flow:
        flow.send(publish("other", b"x", 1, retain=True, version=4))
    assert hq.sees("storage_failing")["node"] == "gw1"
    first.expect_exit(1)
    hq.sees("member_dead")
    assert hq.alerts("storage_failing")
    disk.set(which, 0)
    first.start()
    hq.sees_end("storage_failing")


@pytest.mark.full
def test_the_health_report_of_a_full_disk_is_sent_ahead_of_the_bridge_backlog(cluster, tmp_path, hq):
    require(os.geteuid() == 0, "mounts need root")
    disk = SmallDisk(tmp_path / "disk", "size=32m")
    try:
        node = cluster.node(flags=[*hq.flags(out=["site7/data"]), "--data", disk.data])
        assert hq.health()["status"] == "ok"
        hq.uplink.fail()
        wait_for_bridge(node, state="connecting")
        send_numbers(node, "site7/data", range(500), 1)
        disk.fill()
        node.kill()
        node.start().wait_for_log("free on its data volume")
        hq.uplink.restore()
        hq.sees("disk_pressure")
        report = next(index for index, message in enumerate(hq.received) if b"disk_pressure" in message.payload)
        assert "site7/data" not in [message.topic for message in hq.received[:report]]
        disk.free()
        hq.sees_end("disk_pressure")
    finally:
        disk.unmount()


def test_the_health_topic_reports_a_filling_queue_and_dropped_messages(cluster, tmp_path, hq):
    node = cluster.node(flags=[*hq.flags(), "--data", str(tmp_path / "data"), "--max-queued-messages", "10"])
    with Client(node, "historian", version=4, clean=False) as client:
        client.subscribe("plant/a", 1)
    wait_until_quiet(node)
    send_numbers(node, "plant/a", range(8), 1)
    assert hq.sees("queue_filling")["subject"] == "historian"
    send_numbers(node, "plant/a", range(7), 1)
    dropped = hq.sees("messages_dropped")
    until(lambda: "queue_full" in (tmp_path / "data/alerts.json").read_text(), "the loss is stored")
    node.kill()
    with Client(node.start(), "historian", version=4, clean=False) as client:
        client.payloads(10)
        hq.sees_end("queue_filling")
    assert [alert["since"] for alert in hq.alerts("messages_dropped")] == [dropped["since"]]
    done = command("dismiss", "--node", node.name, folder=node.control)
    assert done.returncode == 0 and "historian" in done.stdout
    until(lambda: hq.health()["status"] == "ok", "the site is healthy")
    node.kill()
    assert (
        command("check", "--strict", "--json", "--node", node.start().name, folder=node.control).stdout.count(
            "historian"
        )
        == 0
    )


def test_the_health_topic_reports_a_disconnected_site_without_a_state_topic(cluster, hq):
    flags = ["--uplink-to", hq.uplink.url, "--uplink-client-id", "site7", "--uplink-health-topic", "site7/health"]
    node = cluster.node(flags=flags)
    fields = hq.health().keys()
    for fail, recover in [(hq.uplink.fail, hq.uplink.restore), (node.kill, node.start), (node.terminate, node.start)]:
        fail()
        assert hq.sees("bridge_down")["severity"] == "critical" and hq.health().keys() == fields
        recover()
        until(lambda: hq.health()["status"] == "ok", "the site is back")


def test_a_filling_bridge_queue_is_reported_before_it_drops(cluster, hq):
    hq.uplink.fail()
    node = cluster.node(flags=hq.flags(out=["data/#"], **{"queue-size": "1M"}))
    send(node, "readings", range(4), 1, 100_000)
    assert "queue_filling" not in alert_kinds(node)
    send(node, "readings", range(2), 1, 100_000)
    assert alert_kinds(node) - {"bridge_down"} == {"queue_filling"}


def test_the_loss_of_a_dead_node_is_still_reported_after_its_partner_restarts(cluster, tmp_path, hq):
    first, second = start_pair(cluster, hq, tmp_path, more=["--max-queued-messages", "10"])
    leave_session(first, "historian", "plant/a")
    send_numbers(first, "plant/a", range(11), 1)
    second.wait_for_log("kind=messages_dropped")
    first.kill()
    hq.sees("member_dead")
    assert second.terminate() == 0
    with Client(second.start()) as client:
        client.subscribe("$SYS/cluster/health")
        alerts = json.loads(client.receive().payload)["alerts"]
    assert ("messages_dropped", "gw1") in [(alert["kind"], alert["node"]) for alert in alerts]


def test_expiring_certificates_are_reported(cluster, tmp_path, hq):
    authority = make_authority(tmp_path, ["127.0.0.1"])
    cluster.node(
        ports={"mqtts": 0, "wss": "off"}, flags=[*hq.flags(), *authority.flags, "--tls-ca", authority.certificate]
    )
    hq.sees("certificate_expiring")
    assert [alert["subject"] for alert in hq.alerts("certificate_expiring")] == ["mqtts", "mqtts CA"]
    for name in ["server", "ca"]:
        renew = ["req", "-x509", "-key", f"{name}.key", "-subj", f"/CN={name}", "-days", "90", "-out", f"{name}.pem"]
        subprocess.run(["openssl", *renew], cwd=tmp_path, check=True)
    hq.sees_end("certificate_expiring")


def test_expiring_certificates_are_reported_for_a_bridge_that_cannot_connect(cluster, tmp_path, hq):
    authority = make_authority(tmp_path, ["127.0.0.1"])
    flags = ["--uplink-to", hq.uplink.url.replace("mqtt:", "mqtts:"), "--uplink-client-id", "site7"]
    flags += ["--uplink-health-topic", "site7/health", "--uplink-tls-ca", authority.certificate]
    node = cluster.node(flags=flags + [flag.replace("--tls", "--uplink-tls") for flag in authority.flags])
    with Client(node) as client:
        client.subscribe("$SYS/cluster/health")
        alerts = json.loads(client.receive().payload)["alerts"]
    assert {"bridge uplink", "bridge uplink CA"} <= {alert["subject"] for alert in alerts}
