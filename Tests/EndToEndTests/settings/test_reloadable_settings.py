"""Each reloadable setting changes the behavior of a running node.

A setting needs a check here as soon as it is declared reloadable. A check must fail if the node still uses the value
from before the reload.
"""

import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import pytest

from support.bridges import send_numbers
from support.cluster import Cluster
from support.dunlin import Client, Node, until
from support.queue_commands import go_offline, numbers, shown
from support.reloading import reload, reloadable_keys
from support.wire import CONNACK, PUBACK, PUBLISH, SUBACK, Raw, connect, publish, subscribe, u16, u32

SESSION_EXPIRY, SERVER_KEEP_ALIVE = b"\x11", b"\x13"

Check = Callable[[Node], None]


class Change(NamedTuple):
    value: object
    before: dict[str, object]
    check: Check


CHANGES: dict[str, Change] = {}


def after(key: str, value: object, before: dict[str, object] | None = None) -> Callable[[Check], Check]:
    """Registers a check for a node that starts with the settings `before`, and then reloads `key` with `value`."""

    def register(check: Check) -> Check:
        CHANGES[key] = Change(value, before or {}, check)
        return check

    return register


def connect_code(node: Node, client_id: str, version: int = 5) -> int:
    with Raw(node.mqtt) as client:
        client.send(connect(client_id, version=version))
        first, body = client.packet()
        assert first == CONNACK
        return body[1]


def publish_code(node: Node, topic: str, payload: bytes = b"on", retain: bool = False) -> int:
    with Raw(node.mqtt) as client:
        client.connect("publisher")
        client.send(publish(topic, payload, qos=1, retain=retain))
        first, body = client.packet()
        assert first == PUBACK
        return body[2] if len(body) > 2 else 0


def queued_of_ten(node: Node, size: int = 0) -> list[int]:
    go_offline(node, "historian", "plant/#")
    send_numbers(node, "plant/a", range(10), 1, size)
    return numbers(shown(node, "historian"))


@after("log-level", "debug", {"log-level": "warning"})
def logs_debug_lines(node: Node) -> None:
    assert connect_code(node, "sensor") == 0
    node.wait_for_log(r" debug .*sensor")


@after("log-format", "json")
def logs_json(node: Node) -> None:
    node.wait_for_log(r'\{.*"reloaded settings')


@after("log-file", "FOLDER/other.log")
def logs_to_the_file(node: Node) -> None:
    path = Path(node.control).parent / "other.log"
    until(lambda: path.exists() and "reloaded settings" in path.read_text(), "the log is in the new file")


@after("connect-timeout", 1, {"connect-timeout": 3600})
def closes_a_silent_connection(node: Node) -> None:
    with Raw(node.mqtt) as client:
        client.expect_end()


@after("max-connections", 1)
def refuses_a_second_connection(node: Node) -> None:
    with Client(node, "first"):
        assert connect_code(node, "second") == 0x89


@after("max-connections-per-address", 1)
def refuses_a_second_connection_from_one_address(node: Node) -> None:
    with Client(node, "first"):
        assert connect_code(node, "second") == 0x97


@after("memory-mark", "16M")
def refuses_clients_above_the_mark(node: Node) -> None:
    until(lambda: connect_code(node, "sensor") == 0x89, "clients are refused")


@after("connect-rate", 1)
def delays_connections(node: Node) -> None:
    until(lambda: connect_code(node, "sensor") == 0 and "--connect-rate" in node.log(), "connections are delayed")


@after("flap-connects", 1)
def bans_a_client_that_reconnects(node: Node) -> None:
    until(lambda: connect_code(node, "sensor") == 0x9F, "the client is banned")


@after("flap-within", 86_400, {"flap-connects": 1, "flap-within": 1})
def counts_connections_beyond_the_old_period(node: Node) -> None:
    assert connect_code(node, "sensor") == 0
    time.sleep(2)  # Nothing shows the end of the old period.
    assert connect_code(node, "sensor") == 0x9F


@after("flap-hold-off", 1, {"flap-connects": 1, "flap-within": 3600, "flap-hold-off": 86_400})
def ends_a_ban(node: Node) -> None:
    until(lambda: connect_code(node, "sensor") == 0x9F, "the client is banned")
    until(lambda: connect_code(node, "sensor") == 0, "the ban ends")


@after("client-message-rate", 2)
@after("client-byte-rate", "1K")
def throttles_a_client(node: Node) -> None:
    with Client(node, "sensor") as client:

        def is_throttled() -> bool:
            client.publish("plant/a", "x" * 500, 1)
            return "client rate limit reached" in node.log()

        until(is_throttled, "the client is throttled")


@after("max-keep-alive", 77)
def assigns_the_keep_alive(node: Node) -> None:
    with Raw(node.mqtt) as client:
        assert SERVER_KEEP_ALIVE + u16(77) in client.connect("sensor")[1]


@after("max-keep-alive-mqtt3", True, {"max-keep-alive": 77})
def refuses_an_mqtt3_client_without_keep_alive(node: Node) -> None:
    assert connect_code(node, "sensor", version=4) == 2


@after("max-session-expiry", 77)
def shortens_the_session_expiry(node: Node) -> None:
    with Raw(node.mqtt) as client:
        assert SESSION_EXPIRY + u32(77) in client.connect("sensor", props=SESSION_EXPIRY + u32(3600))[1]


@after("max-sessions", 1)
def refuses_a_second_session(node: Node) -> None:
    go_offline(node, "historian", "plant/#")
    with Raw(node.mqtt) as client:
        client.send(connect("sensor", props=SESSION_EXPIRY + u32(3600)))
        assert client.packet()[1][1] == 0x97


@after("max-subscriptions", 1)
@after("max-subscription-bytes", "1K")
def refuses_a_second_subscription(node: Node) -> None:
    with Client(node) as client:
        assert (client.subscribe("a" * 600), client.subscribe("b" * 600)) == ([0], [0x97])


@after("max-topic-levels", 2)
@after("max-topic-length", 8)
def refuses_a_long_topic(node: Node) -> None:
    assert publish_code(node, "plant/hall/a") == 0x90


@after("strict-topics", True, {"strict-topics": False})
def refuses_a_control_character(node: Node) -> None:
    assert publish_code(node, "plant/\x01") == 0x90


@after("max-inflight", 1)
def sends_one_message_at_a_time(node: Node) -> None:
    with Raw(node.mqtt) as client:
        client.connect("historian")
        client.send(subscribe("plant/#", options=1))
        assert client.packet()[0] == SUBACK
        send_numbers(node, "plant/a", range(2), 1)
        assert client.packet()[0] == PUBLISH | 2
        client.expect_ping()


@after("max-queued-messages", 3)
def queues_three_messages(node: Node) -> None:
    assert queued_of_ten(node) == [0, 1, 2]


@after("max-queued-bytes", "1K")
def queues_only_what_fits(node: Node) -> None:
    assert 0 < len(queued_of_ten(node, size=300)) < 10


@after("queue-full", "drop-oldest", {"max-queued-messages": 3})
def keeps_the_newest_messages(node: Node) -> None:
    assert queued_of_ten(node) == [7, 8, 9]


@after("queue-qos0", True)
def queues_qos_0(node: Node) -> None:
    go_offline(node, "historian", "plant/#")
    with Client(node) as client:
        client.publish("plant/a", "0", 0)
        client.publish("plant/a", "1", 1)
    assert numbers(shown(node, "historian")) == [0, 1]


@after("share-strategy", "hash-topic")
def sends_one_topic_to_one_member(node: Node) -> None:
    with Client(node) as first, Client(node) as second:
        for member in (first, second):
            member.subscribe("$share/workers/plant/#", 1)
        send_numbers(node, "plant/a", range(10), 1)
        until(lambda: first.messages.qsize() + second.messages.qsize() == 10, "all messages arrive")
        assert first.messages.empty() or second.messages.empty()


@after("max-retained-messages", 1)
@after("max-retained-bytes", "4K")
def refuses_a_second_retained_message(node: Node) -> None:
    assert publish_code(node, "state/a", bytes(3000), retain=True) < 0x80
    assert publish_code(node, "state/b", bytes(3000), retain=True) == 0x97


def test_every_reloadable_setting_has_a_reload_test() -> None:
    assert set(CHANGES) == reloadable_keys()


@pytest.mark.parametrize("key", sorted(CHANGES))
def test_a_reloaded_setting_changes_the_running_node(cluster: Cluster, tmp_path: Path, key: str) -> None:
    value, before, check = CHANGES[key]
    file = tmp_path / "dunlin.yaml"
    file.write_text(json.dumps(before))
    node = cluster.node(flags=["--config", str(file)], ports={"gossip": "off", "link": "off"})
    file.write_text(json.dumps(before | {key: value}).replace("FOLDER", str(Path(node.control).parent)))
    assert reload(node) == {"applied": [key], "restart": [], "errors": []}
    check(node)
