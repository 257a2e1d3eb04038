"""Every discarded message is counted and logged, and only losses raise an alert."""

import json
import re

import pytest

from support.alert_scenarios import SHORT_QUEUE, alerts, leave_session, pair
from support.bridges import send_numbers
from support.console import FREE, metrics
from support.dunlin import Client, until
from support.failover import wait_for_copies
from support.members import command
from support.passwd import passwd
from support.wire import Raw


def run(node, *arguments):
    return command(*arguments, "--node", node.name, folder=node.control)


def discarded(node, reason):
    return metrics(node)[f'dunlin_publishes_discarded_total{{reason="{reason}"}}']


def logged(node):
    return [int(count) for count in re.findall(r"client=historian messages=(\d+) .*discarded QoS", node.log())]


def start_clean(node):
    Client(node, "historian").close()


def purge(node):
    assert run(node, "queue", "purge", "historian", "--yes").returncode == 0


def expire(node):
    Client(node, "historian", clean=False, expiry=1, manual_ack=True).close()


@pytest.mark.parametrize("reason, act", [("clean_start", start_clean), ("deleted", purge), ("session_expired", expire)])
def test_messages_discarded_on_request_are_counted_without_an_alert(cluster, tmp_path, reason, act):
    node = cluster.node(ports=FREE, flags=["--data", str(tmp_path / "data")])
    leave_session(node, "historian")
    send_numbers(node, "plant/a", range(300), 1, 1000)
    act(node)
    until(lambda: discarded(node, reason) == 300 and logged(node), "the messages are counted and logged")
    assert alerts(node) == []


@pytest.mark.parametrize("has_data", [True, False])
def test_queued_jobs_are_discarded_and_counted_when_the_last_member_leaves_the_share_group(cluster, tmp_path, has_data):
    node = cluster.node(ports=FREE, flags=["--data", str(tmp_path / "data")] if has_data else [])
    with Client(node, "historian", clean=False, expiry=3600, manual_ack=True) as client:
        client.subscribe("$share/workers/plant/a", 1)
    send_numbers(node, "plant/a", range(300), 1, 1000)
    start_clean(node)
    until(lambda: discarded(node, "group_ended") == 300, "the jobs are counted")
    assert discarded(node, "clean_start") == 0


def test_an_anonymous_queue_discarded_when_its_client_logs_in_as_a_user_raises_an_alert(cluster, tmp_path):
    node = cluster.node(ports=FREE, flags=["--data", str(tmp_path / "data"), "--console-anonymous", "loopback"])
    leave_session(node, "historian")
    send_numbers(node, "plant/a", range(5), 1)
    node.terminate()
    passwd(tmp_path / "passwords", "ann", typed="secret\n")
    node.flags += ["--password-file", str(tmp_path / "passwords"), "--anonymous", "private"]
    with Raw(node.start().mqtt) as client:
        client.connect("historian", version=4, flags=0xC0, rest=b"\0\3ann\0\6secret")
    (alert,) = until(lambda: alerts(node), "there is an alert")
    assert "5 messages" in alert["message"] and "different user" in alert["message"]
    assert discarded(node, "user_changed") == 5


@pytest.mark.parametrize("is_at_peer", [False, True], ids=["same node", "peer that has no logins yet"])
def test_a_device_keeps_its_queue_when_its_site_adds_logins(cluster, tmp_path, is_at_peer):
    secret = {"DUNLIN_CLUSTER_SECRET": "a secret for these tests only"}
    node = cluster.node(flags=["--data", str(tmp_path / "data"), "--drain-time", "0"], environment=secret)
    if is_at_peer:
        wait_for_copies([node, cluster.node(join=[node], flags=["--data", str(tmp_path / "peer")], environment=secret)])
    leave_session(node, "historian")
    send_numbers(node, "plant/a", range(5), 1)
    node.terminate()
    passwd(tmp_path / "passwords", "ann", typed="secret\n")
    node.flags += ["--password-file", str(tmp_path / "passwords")]
    with Raw(node.start().mqtt) as client:
        client.connect("historian", version=4, flags=0xC0, rest=b"\0\3ann\0\6secret")
        assert [client.packet()[1][-1:] for _ in range(5)] == [b"0", b"1", b"2", b"3", b"4"]


def test_a_stopping_node_logs_and_stores_its_latest_count_of_dropped_messages(cluster, tmp_path):
    node = cluster.node(ports=FREE, flags=["--data", str(tmp_path / "data"), *SHORT_QUEUE])
    leave_session(node, "historian")
    send_numbers(node, "plant/a", range(3), 1)
    until(lambda: logged(node) == [1], "the first loss is logged")
    send_numbers(node, "plant/a", range(999), 1)
    node.terminate()
    assert logged(node) == [1, 999]
    assert "1000 messages" in alerts(node.start())[0]["message"]


@pytest.mark.parametrize("content", ["", '{"losses": 7}', "\0" * 4096], ids=["empty", "wrong", "zeros"])
def test_a_corrupt_alert_file_is_reported_and_replaced(cluster, tmp_path, content):
    node = cluster.node(ports=FREE, flags=["--data", str(tmp_path / "data")])
    node.terminate()
    (tmp_path / "data/alerts.json").write_text(content)
    assert [alert["kind"] for alert in alerts(node.start())] == ["storage_damaged"]
    assert run(node, "dismiss", "storage_damaged").returncode == 0
    node.kill()
    assert alerts(node.start()) == []


@pytest.mark.parametrize("has_secret", [True, False])
def test_a_peer_accepts_a_dismissal_only_over_authenticated_links(cluster, has_secret):
    secret = ["--cluster-secret", "the secret of the cluster"] if has_secret else []
    first, second = pair(cluster, flags=[*SHORT_QUEUE, *secret])
    leave_session(second, "historian")
    send_numbers(second, "plant/a", range(3), 1)
    first.wait_for_log("alert began: Node n2 dropped 1 message")
    assert "cannot be dismissed" in run(first, "dismiss", "member_dead").stderr
    assert json.loads(run(first, "dismiss", "--subject", "other", "--json").stdout)["items"] == []
    done = run(first, "dismiss")
    assert (done.returncode, "directly to n2" in done.stderr) == ((0, False) if has_secret else (1, True))
    assert ("messages_dropped" in [alert["kind"] for alert in alerts(first)]) != has_secret
