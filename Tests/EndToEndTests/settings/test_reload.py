"""`node reload` and SIGHUP apply logging, limits, rates and queue policies to a running node."""

import json
import signal

import pytest

from support.bridges import send_numbers
from support.control_socket import query
from support.dunlin import Client, until
from support.queue_commands import go_offline, numbers, shown
from support.reloading import reload
from support.wire import CONNACK, Raw, connect


@pytest.fixture
def file(tmp_path):
    path = tmp_path / "dunlin.yaml"
    path.write_text("max-queued-messages: 5\n")
    return path


@pytest.fixture
def node(cluster, file):
    return cluster.node(flags=["--config", str(file)], ports={"gossip": "off", "link": "off"})


def connack(node, client_id):
    with Raw(node.mqtt) as client:
        client.send(connect(client_id))
        first, body = client.packet()
        assert first == CONNACK
        return body[1]


def test_queue_limits_and_policies_apply_to_existing_sessions(node, file):
    go_offline(node, "historian", "plant/#")
    send_numbers(node, "plant/a", range(10), 1)
    file.write_text("max-queued-messages: 8\nqueue-full: drop-oldest\nmax-packet-size: 1M\n")
    expected = {"applied": ["max-queued-messages", "queue-full"], "restart": ["max-packet-size"], "errors": []}
    assert reload(node) == expected
    send_numbers(node, "plant/a", range(10, 15), 1)
    assert numbers(shown(node, "historian")) == [2, 3, 4, 10, 11, 12, 13, 14]
    assert reload(node) == expected | {"applied": []}


def test_reloading_an_invalid_settings_file_changes_no_setting(node, file, tmp_path):
    go_offline(node, "historian", "plant/#")
    for mistake, cause in (("queue-ful: reject", "queue-ful"), (f"log-file: {tmp_path}/missing/log", "log file")):
        file.write_text(f"max-queued-messages: 50\nlog-level: debug\n{mistake}\n")
        answer = reload(node, status=1)
        assert answer["applied"] == [] and cause in answer["errors"][0]
    send_numbers(node, "plant/a", range(10), 1)
    assert shown(node, "historian")["count"] == 5
    assert " debug " not in node.log()


def test_sighup_changes_the_level_format_and_file_of_the_log(node, file, tmp_path):
    other = tmp_path / "other.log"
    file.write_text(f"log-level: debug\nlog-format: json\nlog-file: {other}\n")
    node.process.send_signal(signal.SIGHUP)
    until(lambda: other.exists() and "reloaded settings" in other.read_text(), "the log is in the new file")
    Client(node, "sensor").close()
    until(lambda: '"sensor"' in other.read_text(), "the client is logged")
    assert "debug" in {json.loads(line)["level"] for line in other.read_text().split("\n")[:-1]}
    start = node.log_length()
    file.write_text("log-level: info\n")
    assert reload(node)["applied"] == ["log-file", "log-format", "log-level"]
    node.wait_for_log(r"info .*reloaded settings", start)


@pytest.mark.full
@pytest.mark.parametrize(
    ("setting", "code"),
    [("max-connections: 1", 0x89), ("max-connections-per-address: 1", 0x97), ("memory-mark: 16M", 0x89)],
)
def test_admission_limits_can_be_added_and_removed_without_disconnecting_anyone(node, file, setting, code):
    file.write_text(setting + "\n")
    if "address" in setting:
        reload(node)
    with Client(node, "first") as first:
        reload(node)
        until(lambda: connack(node, "second") == code, "further clients are refused")
        file.write_text("{}\n")
        reload(node)
        until(lambda: connack(node, "second") == 0, "clients are accepted again")
        first.publish("plant/a", "still connected", 1)


@pytest.mark.full
def test_rates_apply_to_connected_clients_and_open_listeners(node, file):
    with Client(node, "sensor") as client:
        file.write_text("client-message-rate: 5\nconnect-rate: 2\nmax-retained-messages: 1\nmax-subscriptions: 1\n")
        reload(node)
        for number in range(8):
            client.publish("plant/a", str(number), 1)
        node.wait_for_log("setting.*client-message-rate")
        for number in range(4):
            assert connack(node, f"device-{number}") == 0
        node.wait_for_log(r"setting: --connect-rate")
        assert (client.subscribe("a"), client.subscribe("b")) == ([0], [0x97])
        for topic in ("state/a", "state/b"):
            client.publish(topic, "on", 1, retain=True)
        assert query(node, "status")["broker"]["retained_messages"] == 1
