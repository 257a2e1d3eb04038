"""A single node's bridges: transports, rules, retained messages, queues, reloading and monitoring."""

import functools
import json
import ssl
import time

import pytest

from support import mqtt5
from support.api import do, found, token_of
from support.bridges import (
    END,
    REMOTE_ADDRESS,
    Uplink,
    bridge,
    configure,
    remote_broker,
    send_numbers,
    wait_for_bridge,
    wait_for_subscription,
)
from support.certificates import make_authority
from support.console import ask, metrics
from support.dunlin import Client, until
from support.durable import Flow, Refused
from support.members import command
from support.openapi import validate_response
from support.scripted_remote import (
    STANDALONE,
    ScriptedRemote,
    encode_properties,
    reload,
    rule,
    send,
    settings,
    start_gateway,
)
from support.tiers import full_only
from support.wire import PINGREQ, PINGRESP, PUBACK, PUBLISH, UNSUBACK, UNSUBSCRIBE, packet, text

LOCAL_STATE = "$SYS/broker/connection/gateway-hq/state"


@pytest.fixture
def gateway(cluster, tmp_path):
    return functools.partial(start_gateway, cluster, tmp_path)


@pytest.fixture
def remote():
    with ScriptedRemote() as remote:
        yield remote


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    authority = make_authority(tmp_path_factory.mktemp("tls"), [REMOTE_ADDRESS])
    authority.sign("client", ["127.0.0.1"])
    return authority


def client_tls(authority):
    stem = authority.directory / "client"
    return {"tls-ca": authority.certificate, "tls-cert": f"{stem}.pem", "tls-key": f"{stem}.key"}


def secure_remote(cluster, authority):
    flags = [
        *authority.flags,
        "--tls-ca",
        authority.certificate,
        "--tls-client-certificates",
        "required",
        "--anonymous=private",
    ]
    return cluster.node(address=REMOTE_ADDRESS, flags=flags, ports=STANDALONE | {"mqtts": 0, "wss": 0})


def expect_forwarding(source, destination, topic, qos=1):
    """Small, empty and large messages arrive once and in order."""
    payloads = [b"first", b"", bytes(range(256)) * 1_000, b"last"]
    with Client(destination) as subscriber:
        subscriber.subscribe(topic, 2)
        send(source, topic, *payloads, qos=qos)
        for payload in payloads:
            message = subscriber.receive()
            assert (message.qos, message.payload) == (qos, payload)


def wait_for_retained(broker, topic, payload):
    def is_retained():
        with Client(broker) as client:
            client.subscribe(topic, 1)
            message = client.receive()
            return message.retain and message.payload == payload

    until(is_retained, f"{topic} retains {payload}")


def payloads_so_far(node, connection):
    """The payloads that the bridge sends before a new message. Returns when the queue is empty."""
    wait_for_bridge(node, state="connected")
    send(node, "plant/end", END)
    messages = connection.take_until(END)
    wait_for_bridge(node, queued_messages=0)
    return [message.payload for message in messages]


def test_uplink_flags_forward_in_both_directions(cluster, tmp_path):
    with remote_broker("mosquitto", tmp_path) as remote:
        flags = ["--data", str(tmp_path / "data"), "--uplink-to", f"mqtt://{remote.host}"]
        flags += ["--uplink-client-id", "gateway-7", "--uplink-out", "plant/#", "--uplink-in", "commands/#"]
        node = cluster.node(flags=flags)
        wait_for_subscription(remote, node, "commands/probe")
        expect_forwarding(node, remote, "plant/a")
        expect_forwarding(remote, node, "commands/a")
        item = wait_for_bridge(node, "uplink", state="connected", sent=4, queued_messages=0, error=None)
        assert remote.host in item["address"]
        assert node.terminate() == 0


def test_uplink_flags_set_credentials_certificates_and_prefix(cluster, tmp_path, authority):
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.certificate)
    context.load_cert_chain(authority.directory / "server.pem", authority.directory / "server.key")
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    (tmp_path / "password").write_text("secret\n")
    with ScriptedRemote(wrap=functools.partial(context.wrap_socket, server_side=True)) as remote:
        values = {"to": remote.url, "client-id": "gateway-7", "out": "plant/#", "in": "commands/#", "prefix": "site7/"}
        values |= {"user": "seven", "password-file": tmp_path / "password"} | client_tls(authority)
        node = cluster.node(flags=[f"--uplink-{key}={value}" for key, value in values.items()])
        connection = remote.accept()
        assert (connection.client_id, connection.user, connection.password) == ("gateway-7", b"seven", b"secret")
        assert (connection.level, connection.clean, connection.keep_alive, connection.will) == (5, False, 60, None)
        assert connection.properties["SessionExpiryInterval"] == 604_800
        # Retain Handling 0, Retain As Published, No Local and QoS 1.
        assert connection.grant() == {"site7/commands/#": 0b00_1_1_01}
        send(node, "plant/a", b"1")
        assert connection.take().topic == "site7/plant/a"
        with Client(node) as client:
            client.subscribe("#")
            connection.deliver("site7/commands/a", b"2")
            assert client.receive().topic == "commands/a"


@pytest.mark.parametrize(
    ("scheme", "version"),
    [
        case if case in [("mqtts", "3.1.1"), ("wss", "5")] else full_only(*case)
        for case in [
            (scheme, version) for scheme in ["mqtt", "mqtts", "ws", "wss"] for version in ["5", "3.1.1", "3.1"]
        ]
    ],
)
def test_a_bridge_forwards_to_dunlin_over_each_transport_and_version(cluster, gateway, authority, scheme, version):
    remote = secure_remote(cluster, authority)
    tls = client_tls(authority) if scheme in ["mqtts", "wss"] else {}
    url = f"{scheme}://{REMOTE_ADDRESS}:{remote.ports[scheme]}"
    node = gateway(url, version=version, out=[rule("plant/#", qos=2)], in_=[rule("commands/#", qos=2)], **tls)
    wait_for_subscription(remote, node, "commands/probe")
    expect_forwarding(node, remote, "plant/a", qos=2)
    expect_forwarding(remote, node, "commands/a", qos=2)


@pytest.mark.parametrize("kind", ["mosquitto", full_only("dunlin")])
@pytest.mark.parametrize("version", ["5", "3.1.1", full_only("3.1")])
def test_a_bridge_rule_for_both_directions_causes_no_message_loop(gateway, tmp_path, kind, version):
    with remote_broker(kind, tmp_path) as remote:
        node = gateway(f"mqtt://{remote.host}", version=version, in_=["probe"], both=[rule("a/#", "site/a/#", qos=2)])
        wait_for_subscription(remote, node, "probe")
        with Client(node) as near, Client(remote) as far:
            near.subscribe("a/#", 2)
            far.subscribe("site/a/#", 2)
            for number, (source, topic) in enumerate([(node, "a/1"), (remote, "site/a/1")] * 3):
                send(source, topic, str(number).encode(), qos=2)
                assert near.payloads(1) == far.payloads(1) == [str(number)]
        wait_for_bridge(node, sent=3, queued_messages=0)


def test_an_mqtt_3_bridge_without_try_private_echoes_each_message_once_and_logs_a_warning(gateway, tmp_path):
    with remote_broker("mosquitto", tmp_path) as remote:
        node = gateway(f"mqtt://{remote.host}", version="3.1.1", try_private=False, both=["shadow/#"])
        wait_for_subscription(remote, node, "shadow/probe")
        with Client(node) as client:
            client.subscribe("shadow/a", 1)
            for payload in "123":
                client.publish("shadow/a", payload, 1)
                assert client.payloads(2) == [payload, payload]
        node.wait_for_log("warn.*try-private")


def test_bridge_rules_remap_topics_in_both_directions(gateway, remote):
    cases = [
        (rule("line/+/temp", "site/temp/+"), "line/ü/temp", "site/temp/ü"),
        (rule("a/+/b/+/#", "+/+/c/#"), "a/1/b//2/3", "1//c/2/3"),
        (rule("parent/#", "other/#"), "parent", "other"),
        (rule("shadow/#", "$aws/things/#"), "shadow/get", "$aws/things/get"),
        (rule("one topic", "another topic"), "one topic", "another topic"),
    ]
    node = gateway(remote.url, both=[case[0] for case in cases])
    connection = remote.accept()
    assert set(connection.grant()) == {case[0]["as"] for case in cases}
    send(node, "line/1/pressure", b"matches no rule")
    for _, local, mapped in cases:
        send(node, local, b"out")
        assert connection.take().topic == mapped
    with Client(node) as client:
        client.subscribe("#")
        for _, local, mapped in cases:
            connection.deliver(mapped, b"in")
            connection.expect(PUBACK, 1)
            assert client.receive().topic == local


def test_overlapping_rules_send_one_copy_with_the_first_topic_and_highest_qos(gateway, remote):
    node = gateway(remote.url, out=[rule("plant/+/temp", "first/+", qos=0), rule("plant/#", "second/#", qos=2)])
    send(node, "plant/1/temp", b"1", END)
    assert [(message.topic, message.qos) for message in remote.accept().take_until(END)] == [("first/1", 2)]


@pytest.mark.parametrize("upgrades", [True, False])
def test_the_qos_of_a_bridge_rule_is_exact_with_upgrade_qos_and_a_maximum_without_it(gateway, remote, upgrades):
    node = gateway(remote.url, upgrade_qos=upgrades, out=[rule(f"plant/{qos}", qos=qos) for qos in range(3)])
    send(node, "plant/0", b"never queued")
    send(node, "plant/1", b"queued if upgraded", qos=0)
    wait_for_bridge(node, queued_messages=int(upgrades))
    send(node, "plant/1", END)
    connection = remote.accept()
    assert [message.payload for message in connection.take_until(END)] == [b"queued if upgraded"] * upgrades
    for limit in range(3):
        for qos in range(3):
            send(node, f"plant/{limit}", b"x", qos=qos)
            assert connection.take().qos == (limit if upgrades else min(limit, qos))


def test_qos_0_messages_that_a_bridge_upgraded_to_qos_1_survive_a_restart(gateway, remote):
    node = gateway(remote.url)
    send(node, "plant/a", b"1", qos=0)
    wait_for_bridge(node, queued_messages=1)
    assert node.terminate() == 0
    send(node.start(), "plant/a", b"2", qos=0)
    wait_for_bridge(node, queued_messages=2)
    assert payloads_so_far(node, remote.accept()) == [b"1", b"2"]


def test_properties_are_forwarded_without_aliases_and_subscription_identifiers(gateway, remote):
    values = {"PayloadFormatIndicator": 1, "ContentType": "text/plain", "ResponseTopic": "reply"}
    values |= {"CorrelationData": b"\0\1", "UserProperty": [("b", "1"), ("a", "2"), ("b", "3")]}
    node = gateway(remote.url, in_=["commands/#"])
    connection = remote.accept(TopicAliasMaximum=10)
    with mqtt5.Peer(mqtt5.Endpoint(node)) as client:
        client.subscribe("commands/#", 1)
        client.publish("plant/a", b"x", 1, MessageExpiryInterval=1_000, TopicAlias=1, **values)
        outgoing = connection.take().properties
        encoded = encode_properties(PUBLISH, MessageExpiryInterval=1_000, SubscriptionIdentifier=7, **values)
        connection.deliver("commands/a", b"x", props=encoded[1:])
        for properties in [outgoing, client.receive().properties.json()]:
            assert 0 < properties.pop("MessageExpiryInterval") <= 1_000
            assert properties == values | {"CorrelationData": "0001"}


def test_a_bridge_sends_retained_messages_after_a_rule_is_added_or_the_remote_session_is_lost(gateway, remote):
    node = gateway(remote.url, out=["other"])
    send(node, "plant/mode", b"auto", qos=0, retain=True)
    reload(node, hq=settings(remote.url))
    wait_for_bridge(node, queued_messages=1)
    for present, is_sent in [(False, True), (True, False), (False, True)]:
        with remote.accept(present) as connection:
            if is_sent:
                message = connection.take()
                assert (message.topic, message.payload, message.qos, message.retain) == ("plant/mode", b"auto", 1, True)
            assert payloads_so_far(node, connection) == []


@pytest.mark.parametrize(
    "values",
    [{"out": [rule("plant/#", qos=0)]}, full_only({"upgrade_qos": False})],
    ids=["qos", "upgrade-qos"],
)
def test_retained_message_at_qos_0_is_resent_until_a_ping_confirms_it(gateway, remote, values):
    node = gateway(remote.url, **values)
    send(node, "plant/mode", b"auto", qos=0, retain=True)
    with remote.accept() as connection:
        assert connection.decode(*connection.packet()).payload == b"auto"
    with remote.accept(present=True) as connection:
        assert connection.decode(*connection.packet()).payload == b"auto"
        assert connection.packet()[0] == PINGREQ
        connection.send(packet(PINGRESP))
        connection.expect_idle()
    assert payloads_so_far(node, remote.accept(present=True)) == []


@pytest.mark.parametrize("retain", [True, False])
def test_retained_updates_and_deletions_are_queued(gateway, remote, retain):
    node = gateway(remote.url, retain=retain, in_=["commands/#"])
    send(node, "plant/mode", b"auto", b"", retain=True)
    send(node, "plant/end", END)
    connection = remote.accept()
    messages = connection.take_until(END)
    assert [(message.payload, message.retain) for message in messages] == [(b"auto", retain), (b"", retain)]
    connection.deliver("commands/mode", b"manual", retain=True)
    wait_for_retained(node, "commands/mode", b"manual")


@pytest.mark.parametrize("version", ["5", full_only("3.1.1")])
def test_bridge_state_topics_show_whether_the_bridge_is_connected(gateway, tmp_path, version):
    with remote_broker("mosquitto", tmp_path) as remote, Uplink(remote) as uplink:
        node = gateway(uplink.url, version=version, state_topic="site/state", local_state_topic="uplink/state")

        def expect_state(state):
            for broker, topic in [(remote, "site/state"), (node, "uplink/state"), (node, LOCAL_STATE)]:
                wait_for_retained(broker, topic, state)

        expect_state(b"1")
        uplink.fail()
        expect_state(b"0")
        uplink.restore()
        expect_state(b"1")
        assert node.terminate() == 0
        wait_for_retained(remote, "site/state", b"0")


def test_the_local_bridge_state_topics_show_disconnected_after_a_crash(gateway, remote):
    node = gateway(remote.url, local_state_topic="uplink/state")
    remote.accept()
    wait_for_retained(node, "uplink/state", b"1")
    node.kill()
    node.start()
    for topic in ["uplink/state", LOCAL_STATE]:
        wait_for_retained(node, topic, b"0")


@pytest.mark.parametrize("policy", ["drop-oldest", "drop-newest"])
def test_a_full_bridge_queue_drops_messages_according_to_its_queue_full_policy(gateway, remote, policy):
    flags = ["--max-queued-messages", "10", "--max-queued-bytes", "65536"]
    node = gateway(remote.url, flags, queue_size="256K", queue_full=policy)
    numbers = range(600)
    send_numbers(node, "plant/a", numbers, 1, 1_000)

    def settled():
        item = bridge(node)
        is_counted = item["queued_messages"] + item["dropped"] == len(numbers)
        return is_counted and item["queued_bytes"] <= 256 * 1_024 and item

    kept = until(settled, "the queue fits its limit, and all other messages count as dropped")["queued_messages"]
    assert 200 <= kept <= 262
    assert node.terminate() == 0
    node.start()
    connection = remote.accept()
    expected = numbers[-kept:] if policy == "drop-oldest" else numbers[:kept]
    assert [int(connection.take().payload) for _ in expected] == list(expected)
    assert payloads_so_far(node, connection) == []


def test_queue_age_caps_the_message_expiry(gateway, remote):
    node = gateway(remote.url, queue_age=1_000)
    connection = remote.accept()
    with mqtt5.Peer(mqtt5.Endpoint(node)) as client:
        for expiry, limit in [(None, 1_000), (5_000, 1_000), (500, 500)]:
            client.publish("plant/a", b"x", 1, **({"MessageExpiryInterval": expiry} if expiry else {}))
            assert limit - 200 < connection.take().properties["MessageExpiryInterval"] <= limit


@pytest.mark.full
@pytest.mark.parametrize("restarts", [False, True])
def test_messages_older_than_queue_age_are_dropped(gateway, remote, restarts):
    node = gateway(remote.url, queue_age=2)
    send_numbers(node, "plant/a", range(300), 1, 1_000)
    expired = time.monotonic() + 4
    if restarts:
        node.kill()
        node.start()
    until(lambda: time.monotonic() > expired, "the messages are too old")
    connection = remote.accept()
    wait_for_bridge(node, state="connected", queued_messages=0, sent=0)
    connection.expect_idle()


@pytest.mark.parametrize("version", ["5", full_only("3.1.1")])
@pytest.mark.parametrize(
    ("expiry", "size"),
    [(0, None), full_only(0, 0), full_only(0, "1M"), full_only(600, None), (600, 0), full_only(600, "1M")],
)
def test_a_bridges_queue_size_and_remote_session_expiry_take_effect_independently(
    gateway, tmp_path, version, expiry, size
):
    values = {"version": version, "session_expiry": expiry} | ({} if size is None else {"queue_size": size})
    with remote_broker("mosquitto", tmp_path) as remote, Uplink(remote) as uplink:
        node = gateway(uplink.url, in_=["commands/#"], **values)
        wait_for_subscription(remote, node, "commands/probe")
        with Client(node) as near, Client(remote) as far:
            near.subscribe("commands/a", 1)
            far.subscribe("plant/a", 1)
            uplink.fail()
            wait_for_bridge(node, state="connecting")
            send(node, "plant/a", b"offline")
            send(remote, "commands/a", b"offline")
            uplink.restore()
            wait_for_subscription(remote, node, "commands/second-probe")
            send(node, "plant/a", b"online")
            send(remote, "commands/a", b"online")
            for client, is_queued in [(far, size != 0), (near, expiry != 0)]:
                assert client.payloads(1 + is_queued) == ["offline"] * is_queued + ["online"]


def test_reload_reconnects_only_changed_bridges_and_keeps_their_queues(gateway, remote):
    node = gateway(remote.url)
    steady = remote.accept()
    with ScriptedRemote() as old, ScriptedRemote() as new:
        reload(node, hq=settings(remote.url), alarms=settings(old.url, out=["alarms/#"]))
        send(node, "alarms/a", b"fire")
        connection = old.accept()
        assert connection.receive().payload == b"fire"
        changed = settings(new.url, out=["alarms/#"], user="seven", password="hunter2", bind="127.0.0.77")
        reload(node, hq=settings(remote.url), alarms=changed)
        connection.remaining()
        connection = new.accept()
        assert (connection.source, connection.password) == ("127.0.0.77", b"hunter2")
        assert connection.take().payload == b"fire"

        reload(node, r"they are unchanged.*line \d+.*keep-alive", hq=settings(new.url, keepalive=5))
        connection.expect_idle()
        assert payloads_so_far(node, steady) == []
        shown = {item["setting"]: item.get("value") for item in found(node, "settings")["settings"]}
        assert (shown["bridges.alarms.to"], shown["bridges.alarms.password"]) == (new.url, "***")
        assert "hunter2" not in json.dumps(shown) + node.log()


def test_a_bridge_unsubscribes_from_rules_that_were_removed_while_the_node_was_stopped(gateway, remote):
    node = gateway(remote.url, out=["plant/#", "old/#"], in_=["kept/#", "removed/#"])
    remote.accept().grant()
    node.kill()
    configure(node.log_path.with_name("dunlin.yaml"), hq=settings(remote.url, in_=["kept/#", "added/#"]))
    send(node.start(), "old/a", b"x")
    assert bridge(node)["queued_messages"] == 0
    connection = remote.accept(present=True)
    assert set(connection.grant()) == {"kept/#", "added/#"}
    kind, body = connection.read()
    assert (kind, body[3:]) == (UNSUBSCRIBE, text("removed/#"))
    connection.send(packet(UNSUBACK, body[:2] + b"\0\0"))
    assert payloads_so_far(node, connection) == []
    connection.close()
    remote.accept(present=True).expect_idle()


def test_a_removed_bridge_keeps_its_queue_until_it_is_configured_again(gateway, remote):
    node = gateway(remote.url, ["--max-queued-messages", "10"])
    send_numbers(node, "plant/a", range(200), 1, 1_000)
    reload(node)
    send(node, "plant/a", b"not accepted")
    wait_for_bridge(node, state="orphaned", queued_messages=200)
    node.kill()
    send(node.start(), "plant/a", b"not accepted")
    wait_for_bridge(node, state="orphaned", queued_messages=200)
    reload(node, hq=settings(remote.url))
    assert [int(payload) for payload in payloads_so_far(node, remote.accept())] == list(range(200))


@pytest.mark.parametrize("is_orphan", [True, False])
def test_ending_a_bridges_session_through_the_api_discards_its_queue(gateway, remote, is_orphan):
    node = gateway(remote.url)
    send(node, "plant/a", b"discarded")
    if is_orphan:
        reload(node)
    headers = {"Authorization": f"Bearer {token_of(node)}"}
    status, answer = do(node, "DELETE", "client?id=$bridge/hq&session=end", headers)
    assert status == 200, answer
    if is_orphan:
        until(lambda: not bridge(node), "the orphan is gone")
    else:
        wait_for_bridge(node, queued_messages=0)
        assert payloads_so_far(node, remote.accept()) == []


def test_local_access_rules_apply_to_clients_but_not_to_bridges(gateway, remote, tmp_path):
    (tmp_path / "acl").write_text("topic write plant/#\ntopic read commands/#\n")
    node = gateway(remote.url, ["--acl-file", str(tmp_path / "acl")], in_=["commands/#"])
    send(node, "plant/a", b"out")
    with pytest.raises(Refused, match="0x85"):
        Flow(node, "$bridge/hq", version=5, clean=True)
    connection = remote.accept()
    assert connection.take().payload == b"out"
    with Client(node) as client:
        client.subscribe("commands/#")
        connection.deliver("commands/a", b"in")
        assert client.payloads(1) == ["in"]


def test_commands_api_and_metrics_report_the_same_bridge_state_and_counts(gateway, remote):
    node = gateway(remote.url, in_=["commands/#"])

    def expect(connected, queued, **counts):
        state = "connected" if connected else "connecting"
        item = wait_for_bridge(node, node=node.name, state=state, queued_messages=queued, **counts)
        assert bool(item["queued_bytes"]) == bool(queued)
        answer = found(node, "bridges")
        validate_response("GET", "/bridges", 200, answer)
        assert [other | {"error": None} for other in answer["items"]] == [item | {"error": None}]
        series = {f'dunlin_bridge_messages_total{{bridge="hq",result="{key}"}}': value for key, value in counts.items()}
        series['dunlin_bridge_connected{bridge="hq"}'] = connected
        series['dunlin_bridge_queued_messages{bridge="hq"}'] = queued
        until(lambda: series.items() <= metrics(node).items(), f"the metrics include {series}")
        for name in ["bridges", "status"]:
            lines = command(name, folder=node.control).stdout.splitlines()
            assert any("hq" in line and state in line for line in lines), lines
        assert ask(node, "/readyz")[0] == 200

    send_numbers(node, "plant/a", range(4), 1)
    expect(0, 4, sent=0, received=0, rejected=0, dropped=0)
    connection = remote.accept()
    for code in [0, 0x10, 0x87, 0]:
        connection.take(code)
    assert connection.take(0x87).payload == b"2"
    for qos in [0, 1]:
        connection.deliver("commands/a", b"x", qos)
    expect(1, 0, sent=3, received=2, rejected=1, dropped=0)
