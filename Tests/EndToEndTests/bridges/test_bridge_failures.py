"""A bridge reports failures in plain words, keeps its queue, and never lets one message block the others."""

import functools
import os
import shutil
import ssl
import subprocess

import pytest

from support.bridges import (
    END,
    REMOTE_ADDRESS,
    Inbox,
    expect_numbers,
    remote_broker,
    send_numbers,
    wait_for_bridge,
    wait_for_subscription,
)
from support.certificates import make_authority
from support.console import ask
from support.disk_reserve import RECOVERED, fill
from support.dunlin import Client, require
from support.durable import Flow
from support.full_disk import SmallDisk
from support.members import command
from support.scripted_remote import (
    BRIDGE_BIT,
    STANDALONE,
    ScriptedRemote,
    closed_port,
    reload,
    rule,
    send,
    settings,
    start_gateway,
    wait_for_error,
)
from support.tiers import full_only
from support.wire import CONNACK, PINGREQ, PUBACK, PUBCOMP, PUBREC, PUBREL, SUBSCRIBE, packet, publish


@pytest.fixture
def gateway(cluster, tmp_path):
    return functools.partial(start_gateway, cluster, tmp_path)


@pytest.fixture
def remote():
    with ScriptedRemote() as remote:
        yield remote


def expect_queueing(node, *words):
    """The bridge reports an error with these words, while the node stays ready and queues five numbers."""
    wait_for_error(node, *words)
    send_numbers(node, "plant/a", range(5), 1)
    wait_for_bridge(node, state="connecting", queued_messages=5, rejected=0, dropped=0)
    assert "\nhq: " in command("bridges", "--node", node.name, folder=node.control).stdout
    assert ask(node, "/readyz")[0] == 200


def expect_recovery(node, remote, inbox):
    assert inbox.collect(node, remote, 1) == list(range(5))
    wait_for_bridge(node, state="connected", queued_messages=0, error=None)


def test_a_bridge_delivers_its_queue_when_the_remote_broker_starts_late(gateway, tmp_path):
    with remote_broker("mosquitto", tmp_path) as remote:
        inbox = Inbox(remote, "plant/a")
        remote.terminate()
        node = gateway(f"mqtt://{remote.host}")
        expect_queueing(node, "refused", "address")
        expect_recovery(node, remote.start(), inbox)


@pytest.mark.parametrize("version", ["auto", full_only("3.1.1")])
def test_a_bridge_reports_a_wrong_password_and_connects_once_the_password_file_is_corrected(gateway, tmp_path, version):
    subprocess.run(["mosquitto_passwd", "-c", "-b", tmp_path / "users", "seven", "correct-horse"], check=True)
    password = tmp_path / "password"
    password.write_text("hunter2\n")
    with remote_broker("mosquitto", tmp_path, [f"password_file {tmp_path}/users"]) as remote:
        inbox = Inbox(remote, "plant/a")
        node = gateway(f"mqtt://{remote.host}", version=version, user="seven", password_file=str(password))
        expect_queueing(node, "refused", "password")
        password.write_text("correct-horse\n")
        expect_recovery(node, remote, inbox)
        assert "hunter2" not in node.log() and "correct-horse" not in node.log()


@pytest.mark.parametrize("kind", ["mosquitto", full_only("dunlin")])
@pytest.mark.parametrize(
    ("mistake", "words"),
    [
        ("authority", ["certificate", "tls-ca"]),
        ("client", ["tls-cert"]),
        full_only("no client", ["tls-cert"]),
        full_only("name", ["certificate", "tls-name"]),
        full_only("plain scheme", ["check", "port"]),
        full_only("plain port", ["tls", "port"]),
    ],
)
@pytest.mark.matrix(every=2)
def test_a_bridge_reports_a_tls_misconfiguration_and_connects_once_it_is_corrected(
    gateway, tmp_path, kind, mistake, words
):
    good, bad, used = (tmp_path / name for name in ["good", "bad", "used"])
    for directory in [good, bad]:
        directory.mkdir()
        make_authority(directory, [REMOTE_ADDRESS]).sign("client", ["127.0.0.1"])
    shutil.copytree(good, used)
    wrong_files = {"authority": ["ca.pem"], "client": ["client.pem", "client.key"]}.get(mistake, [])
    for name in wrong_files:
        shutil.copy(bad / name, used)
    with closed_port() as plain:
        port = plain.rsplit(":", 1)[1]
    if kind == "mosquitto":
        listener = [f"listener {port} {REMOTE_ADDRESS}", f"cafile {good}/ca.pem", "require_certificate true"]
        listener += [f"certfile {good}/server.pem", f"keyfile {good}/server.key"]
    else:
        listener = [f"--mqtts-port={port}", f"--tls-ca={good}/ca.pem", "--tls-client-certificates=required"]
        listener += [
            f"--tls-cert={good}/server.pem",
            f"--tls-key={good}/server.key",
            "--wss-port=off",
            "--anonymous=private",
        ]
    anonymous = {"to": f"mqtts://{REMOTE_ADDRESS}:{port}", "tls_ca": f"{used}/ca.pem"}
    correct = anonymous | {"tls_cert": f"{used}/client.pem", "tls_key": f"{used}/client.key"}
    with remote_broker(kind, tmp_path, listener) as remote:
        inbox = Inbox(remote, "plant/a")
        wrong_settings = {
            "no client": anonymous,
            "name": correct | {"tls_name": "other.invalid"},
            "plain scheme": {"to": plain},
            "plain port": correct | {"to": f"mqtts://{remote.host}"},
        }
        node = gateway(**wrong_settings.get(mistake, correct))
        expect_queueing(node, *words)
        if wrong_files:
            shutil.copytree(good, used, dirs_exist_ok=True)
        else:
            reload(node, hq=settings(**correct))
        expect_recovery(node, remote, inbox)


@pytest.mark.full
@pytest.mark.parametrize(
    ("url", "word"), [("mqtt://{console}", "port"), ("ws://{mqtt}", "websocket"), ("ws://{console}/none", "websocket")]
)
def test_a_bridge_reports_an_address_that_serves_a_different_protocol(cluster, gateway, url, word):
    remote = cluster.node(address=REMOTE_ADDRESS, ports=STANDALONE)
    expect_queueing(gateway(url.format(**remote.ready)), word)


def test_a_bridge_tries_its_addresses_in_order(gateway, remote):
    with closed_port() as closed, ScriptedRemote() as last:
        node = gateway([closed, remote.url, last.url])
        send(node, "plant/a", b"1")
        remote.attempt().refuse(0x88)
        with last.accept() as connection:
            assert connection.receive().payload == b"1"
            assert last.host in wait_for_bridge(node, state="connected", error=None)["address"]
        assert remote.accept().take().payload == b"1"


@pytest.mark.parametrize(
    "answer",
    [packet(CONNACK, b"\0\1"), full_only(packet(CONNACK, b"\0\x84\0")), full_only(b"")],
    ids=["1", "0x84", "close"],
)
def test_a_refused_bridge_falls_back_to_older_mqtt_versions_and_then_starts_again_with_mqtt_5(gateway, remote, answer):
    node = gateway(remote.url)
    # A remote that only closes may have objected to the offer of compression, so MQTT 5 is also tried without it.
    current = [5] if answer else [5, 5]
    for level in [*current, 4 | BRIDGE_BIT, 4, *current, 4 | BRIDGE_BIT]:
        with remote.attempt() as connection:
            assert connection.level == level
            connection.send(answer if level == 5 or not answer else packet(CONNACK, b"\0\1"))
    connection = remote.accept()
    send(node, "plant/a", b"1")
    assert (connection.level, connection.take().payload) == (4, b"1")


def test_a_bridge_lowers_the_qos_and_retain_flag_of_a_will_that_the_remote_refuses(gateway, remote):
    gateway(remote.url, state_topic="state")
    for qos, retain, code in [(1, True, 0x9A), (1, False, 0x9B), (0, False, 0)]:
        connection = remote.attempt()
        assert (connection.level, connection.will) == (5, ("state", b"0", qos, retain))
        connection.connack(code)
    message = connection.take()
    assert (message.topic, message.payload, message.qos, message.retain) == ("state", b"1", 0, False)


@pytest.mark.parametrize(("code", "late"), [(0x9C, False), (0x9D, True), full_only(0x9D, False), full_only(0x9C, True)])
def test_a_redirected_bridge_verifies_the_certificate_against_the_original_host_name(gateway, tmp_path, code, late):
    authority = make_authority(tmp_path, [REMOTE_ADDRESS])
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    wrap = functools.partial(context.wrap_socket, server_side=True)
    with ScriptedRemote(wrap=wrap) as first, ScriptedRemote("127.0.0.92", wrap) as second:
        send(gateway(first.url, tls_ca=authority.certificate), "plant/a", b"1")
        if late:
            first.accept().disconnect(code, ServerReference=second.host)
        else:
            first.attempt().refuse(code, ServerReference=second.host)
        assert second.accept().take().payload == b"1"


@pytest.mark.parametrize("version", ["5", full_only("3.1.1")])
@pytest.mark.parametrize("qos", [full_only(1), 2])
def test_a_bridge_retransmits_with_the_same_packet_identifier_and_the_dup_flag(gateway, remote, version, qos):
    node = gateway(remote.url, version=version, out=[rule("plant/#", qos=qos)])
    send(node, "plant/a", b"1")
    with remote.accept() as connection:
        first = connection.receive()
    connection = remote.accept(present=True)
    second = connection.take()
    assert (first.dup, second.dup, second.identifier, second.payload) == (False, True, first.identifier, b"1")
    if qos == 2:
        connection.expect(PUBREL, first.identifier)
        node.kill()
        node.start()
        connection = remote.accept(present=True)
        connection.expect(PUBREL, first.identifier)
        connection.reply(PUBCOMP, first.identifier)
    assert not connection.clean
    wait_for_bridge(node, queued_messages=0)
    connection.expect_idle()


@pytest.mark.full
@pytest.mark.parametrize("kind", ["mosquitto", "dunlin"])
def test_unreleased_packet_identifiers_at_the_remote_broker_cause_no_message_loss(gateway, tmp_path, kind):
    with remote_broker(kind, tmp_path) as remote:
        inbox = Inbox(remote, "plant/a")
        with Flow(remote, "gateway-hq") as predecessor:
            for identifier in range(1, 6):
                predecessor.send(publish("plant/old", b"x", 2, identifier, version=4))
                predecessor.answer(PUBREC)
        node = gateway(f"mqtt://{remote.host}", out=[rule("plant/#", qos=2)])
        send_numbers(node, "plant/a", range(10), 2)
        expect_numbers(inbox.collect(node, remote, 2), range(10), 2)


@pytest.mark.parametrize("present", [True, False])
def test_a_repeated_incoming_packet_identifier_is_a_duplicate_only_if_the_remote_session_was_resumed(
    gateway, remote, present
):
    node = gateway(remote.url, in_=[rule("commands/#", qos=2)])
    with Client(node) as client:
        client.subscribe("commands/#", 1)
        with remote.accept() as connection:
            connection.grant()
            connection.deliver("commands/a", b"open", 2, 7)
            connection.expect(PUBREC, 7)
        connection = remote.accept(present)
        if not present:
            connection.grant()
        for identifier, payload in [(7, b"open"), (8, END)]:
            connection.deliver("commands/a", payload, 2, identifier, dup=present)
            connection.expect(PUBREC, identifier)
            connection.reply(PUBREL, identifier)
            connection.expect(PUBCOMP, identifier)
        expected = ["open", "end"] if present else ["open", "open", "end"]
        assert client.payloads(len(expected)) == expected


@pytest.mark.parametrize("qos", [1, 2])
def test_messages_that_the_remote_refuses_or_that_are_too_large_become_dead_letters(gateway, remote, qos):
    node = gateway(remote.url, out=[rule("plant/#", qos=qos)])
    send(node, "plant/large", b"x" * 5_000)
    send_numbers(node, "plant/refused", range(3), 1)
    send(node, "plant/a", END)
    connection = remote.accept(ReceiveMaximum=1, MaximumPacketSize=1_000)
    assert [connection.take(code).payload for code in [0x87, 0x90, 0x99]] == [b"0", b"1", b"2"]
    assert connection.take().payload == END
    assert [connection.take(code).payload for code in [0x87, 0x90, 0x99]] == [b"0", b"1", b"2"]
    wait_for_bridge(node, state="connected", queued_messages=0, sent=1, rejected=4, dead_letters=4)
    line = node.wait_for_log(".*plant/large.*")[0]
    assert "5019" in line and "too large" in line


@pytest.mark.parametrize("qos", [1, full_only(2)])
@pytest.mark.parametrize(
    ("kind", "limit", "version"),
    [
        ("mosquitto", "acl_file {acl}", "5"),
        full_only("mosquitto", "acl_file {acl}\nmax_queued_messages 1000", "5"),
        full_only("mosquitto", "message_size_limit 1000", "5"),
        full_only("mosquitto", "max_packet_size 1000", "5"),
        full_only("mosquitto", "acl_file {acl}", "3.1.1"),
        full_only("mosquitto", "message_size_limit 1000", "3.1.1"),
        full_only("mosquitto", "max_packet_size 1000", "3.1.1"),
        full_only("dunlin", "--acl-file={acl}", "5"),
        full_only("dunlin", "--acl-file={acl}", "3.1.1"),
        full_only("dunlin", "--max-packet-size=1000", "3.1.1"),
    ],
)
def test_message_that_a_real_broker_refuses_blocks_no_other(gateway, tmp_path, kind, limit, version, qos):
    (tmp_path / "acl").write_text("topic plant/a\n")
    values = {"version": version, "retry_max": 60, "out": [rule("plant/#", qos=qos)]}
    with remote_broker(kind, tmp_path, [limit.format(acl=tmp_path / "acl")]) as remote, closed_port() as closed:
        inbox = Inbox(remote, "plant/a")
        node = gateway(closed, **values)
        send_numbers(node, "plant/a", range(10), qos)
        send(node, "plant/refused", b"x" * 5_000)
        send_numbers(node, "plant/a", range(10, 60), qos)
        reload(node, hq=settings(f"mqtt://{remote.host}", **values))
        expect_numbers(inbox.collect(node, remote, qos), range(60), qos)
        item = wait_for_bridge(node, state="connected", queued_messages=0)
        # An MQTT 3 broker may acknowledge a message that it discards.
        assert item["rejected"] in ([1] if version == "5" else [0, 1])


@pytest.mark.parametrize(
    ("code", "disconnects"), [(0x97, False), full_only(0x93, True), full_only(0x96, True), full_only(0x97, True)]
)
def test_a_bridge_halves_its_in_flight_window_and_retries_when_it_exceeds_a_remote_limit(
    gateway, remote, code, disconnects
):
    node = gateway(remote.url)
    send_numbers(node, "plant/a", range(12), 1)
    connection = remote.accept(ReceiveMaximum=8)
    window = [connection.receive() for _ in range(8)]
    connection.expect_idle()
    if disconnects:
        connection.disconnect(code)
        connection = remote.accept(present=True, ReceiveMaximum=8)
    else:
        for message in window:
            connection.reply(PUBACK, message.identifier, code)
        assert connection.take().payload == b"0"
    for start in range(0 if disconnects else 1, 12, 4):
        numbers = list(range(start, min(start + 4, 12)))
        window = [connection.receive() for _ in numbers]
        assert [int(message.payload) for message in window] == numbers
        connection.expect_idle()
        for message in window:
            connection.reply(PUBACK, message.identifier, 0)
    wait_for_bridge(node, queued_messages=0, sent=12, rejected=0)


@pytest.mark.parametrize(("values", "size"), [({"version": "3.1.1"}, 20), full_only({"max_inflight": 3}, 3)])
def test_a_bridge_limits_messages_in_flight_when_the_remote_announces_no_receive_maximum(gateway, remote, values, size):
    send_numbers(gateway(remote.url, **values), "plant/a", range(30), 1)
    connection = remote.accept()
    assert [int(connection.receive().payload) for _ in range(size)] == list(range(size))
    connection.expect_idle()


@pytest.mark.parametrize("qos", [1, full_only(2)])
def test_a_bridge_rejects_a_message_after_three_unspecified_errors_from_the_remote(gateway, remote, qos):
    node = gateway(remote.url, max_inflight=1, out=[rule("plant/#", qos=qos)])
    send(node, "plant/a", b"bad", b"good")
    connection = remote.accept()
    assert [connection.take(code).payload for code in [0x80, 0x80, 0, 0x80]] == [b"bad", b"bad", b"good", b"bad"]
    wait_for_bridge(node, sent=1, rejected=1)


@pytest.mark.full
def test_messages_on_a_forbidden_topic_become_dead_letters_after_few_reconnects_and_can_be_retried(gateway, remote):
    node = gateway(remote.url, version="3.1.1")
    for number in range(10, 40):
        for topic in ("plant/forbidden", "plant/a"):
            send(node, topic, f"{topic} {number}".encode())
    for attempt in range(20):
        with remote.accept(present=attempt > 0) as connection:
            while not (message := connection.receive()).payload.startswith(b"plant/forbidden"):
                connection.acknowledge(message)
                if message.payload == b"plant/a 39":
                    wait_for_bridge(node, queued_messages=0, rejected=30)
                    assert command("dead-letters", "retry", "hq", folder=node.control).returncode == 0
                    assert len({connection.take().payload for _ in range(30)}) == 30
                    return
    pytest.fail("each forbidden message closes further connections")


@pytest.mark.full
def test_a_message_that_makes_the_remote_close_the_connection_is_sent_alone_and_then_rejected(gateway, remote):
    node = gateway(remote.url, version="3.1.1")
    send(node, "plant/a", b"before", b"poison", b"after")
    for attempt in range(3):
        with remote.accept(present=attempt > 0) as connection:
            assert [connection.receive().payload for _ in range(3)] == [b"before", b"poison", b"after"]
    for attempt in range(3):
        with remote.accept(present=True) as connection:
            if attempt == 0:
                assert connection.take().payload == b"before"
            if attempt == 2:
                assert connection.take().payload == b"after"
            pings = connection.pings
            assert connection.receive().payload == b"poison"
            assert connection.pings > pings
            connection.expect_idle()
    remote.accept(present=True)
    wait_for_bridge(node, queued_messages=0, sent=2, rejected=1)


@pytest.mark.full
@pytest.mark.parametrize(
    ("kind", "limit"), [("mosquitto", "max_packet_size 1000"), ("dunlin", "--max-packet-size=1000")]
)
def test_retained_qos_0_message_that_closes_every_connection_is_rejected(gateway, tmp_path, kind, limit):
    with remote_broker(kind, tmp_path, [limit]) as remote, Client(remote) as client:
        client.subscribe("plant/live")
        node = gateway(f"mqtt://{remote.host}", version="3.1.1", retry_max=60, out=[rule("plant/#", qos=0)])
        for number in range(9):
            send(node, f"plant/{number}", bytes(5_000 if number == 4 else 10), retain=True)
        wait_for_bridge(node, state="connected", rejected=1)
        wait_for_error(node, "plant/4")
        send(node, "plant/live", END, qos=0)
        assert client.receive().payload == END
        client.subscribe("plant/+")
        assert {client.receive().topic for _ in range(8)} == {f"plant/{number}" for number in range(9) if number != 4}


@pytest.mark.full
@pytest.mark.parametrize("values", [{"state_topic": "denied"}, {"in_": ["denied"]}], ids=["state", "subscription"])
def test_a_bridge_still_sends_messages_when_the_remote_disconnects_it_for_a_forbidden_request(gateway, remote, values):
    node = gateway(remote.url, version="3.1.1", retry_max=60, **values)
    send(node, "plant/a", b"1")
    for _ in range(10):
        connection = remote.accept()
        kind, body = connection.read()
        if b"denied" not in body:
            break
        connection.close()
    message = connection.decode(kind, body)
    assert message.payload == b"1"
    connection.acknowledge(message)
    wait_for_bridge(node, state="connected", queued_messages=0, sent=1)
    wait_for_error(node, "acl")


@pytest.mark.parametrize(("cause", "count"), [("timeout", 1), full_only("timeout", 7), full_only("takeover", 7)])
def test_a_bridge_resends_a_message_after_timeouts_and_takeovers_and_never_rejects_it(gateway, remote, cause, count):
    node = gateway(remote.url, ack_timeout=1 if cause == "timeout" else 60)
    send(node, "plant/a", b"1")
    for attempt in range(count):
        connection = remote.accept(present=attempt > 0)
        assert connection.receive().payload == b"1"
        if cause == "timeout":
            connection.remaining()
        else:
            connection.disconnect(0x8E)
    wait_for_error(node, "ack-timeout" if cause == "timeout" else "client-id")
    assert remote.accept(present=True).receive().payload == b"1"
    wait_for_bridge(node, queued_messages=1, rejected=0)


@pytest.mark.full
@pytest.mark.parametrize(("keep_alive", "announced"), [(1, {}), (600, {"ServerKeepAlive": 1})])
def test_a_bridge_reconnects_when_a_ping_is_not_answered(gateway, remote, keep_alive, announced):
    node = gateway(remote.url, keep_alive=keep_alive)
    assert PINGREQ in remote.accept(**announced).remaining()
    wait_for_error(node, "keep-alive")
    remote.attempt()


@pytest.mark.full
def test_a_bridge_tries_the_next_address_when_connect_is_not_answered(gateway, remote):
    with ScriptedRemote() as silent:
        send(gateway([silent.url, remote.url]), "plant/a", b"1")
        connection = remote.accept()
        assert (connection.level, connection.take().payload) == (5, b"1")


@pytest.mark.parametrize("answers", [True, full_only(False)])
def test_failed_subscription_is_retried_while_sending_continues(gateway, remote, answers):
    node = gateway(remote.url, in_=["commands/#"])
    send(node, "plant/a", b"1", b"2")
    connection = remote.accept(ReceiveMaximum=1)
    packets = dict(connection.read() for _ in range(2))
    request = packets.pop(SUBSCRIBE)
    first = connection.decode(*packets.popitem())
    assert 30_000 < abs(int.from_bytes(request[:2], "big") - first.identifier) < 35_000
    if answers:
        connection.grant(request, 0x87)
        wait_for_error(node, "commands/#", "not authorized")
    kind, request = connection.read()
    assert kind == SUBSCRIBE
    connection.acknowledge(first)
    assert connection.take().payload == b"2"
    assert list(connection.grant(request)) == ["commands/#"]
    wait_for_bridge(node, state="connected", sent=2, error=None)


@pytest.mark.parametrize("version", ["5", full_only("3.1.1"), full_only("3.1")])
def test_remote_that_lost_its_session_is_subscribed_again(gateway, tmp_path, version):
    with remote_broker("mosquitto", tmp_path) as remote:
        node = gateway(f"mqtt://{remote.host}", version=version, in_=["commands/#"])
        wait_for_subscription(remote, node, "commands/before")
        remote.stop()
        wait_for_subscription(remote.start(), node, "commands/after")


@pytest.mark.parametrize("maximum", [0, 1])
def test_a_bridge_lowers_qos_and_clears_the_retain_flag_if_the_remote_does_not_support_them(gateway, remote, maximum):
    node = gateway(remote.url, out=[rule("plant/#", qos=2)])
    send(node, "plant/a", b"1", b"2", b"3", qos=2, retain=True)
    connection = remote.accept(MaximumQoS=maximum, RetainAvailable=0, ReceiveMaximum=1)
    for payload in [b"1", b"2", b"3"]:
        message = connection.decode(*connection.read())
        assert (message.payload, message.qos, message.retain) == (payload, maximum, False)
        connection.acknowledge(message)
    wait_for_bridge(node, queued_messages=0, sent=3)
    wait_for_error(node, f"supports only qos {maximum}")


@pytest.mark.parametrize("version", ["5", full_only("3.1.1")])
def test_a_bridge_stays_connected_after_unexpected_packets_from_the_remote(gateway, remote, version):
    node = gateway(remote.url, version=version, in_=["commands/#"])
    connection = remote.accept()
    connection.grant()
    for kind in [PUBACK, PUBCOMP, PUBREC]:
        connection.reply(kind, 500)
    connection.expect(PUBREL, 500)
    connection.reply(PUBREL, 501)
    connection.expect(PUBCOMP, 501)
    with Client(node) as client:
        client.subscribe("#")
        connection.deliver("no/rule", b"dropped", 2, 502)
        connection.expect(PUBREC, 502)
        # More than any receive maximum of the local broker.
        identifiers = range(1_000, 3_000)
        connection.send(b"".join(publish("commands/a", b"kept", 1, i, version=connection.version) for i in identifiers))
        for identifier in identifiers:
            connection.expect(PUBACK, identifier)
        assert client.payloads(1) == ["kept"]
    wait_for_bridge(node, received=len(identifiers))


@pytest.mark.parametrize("topic", ["commands/+", full_only("commands/#")])
def test_wildcard_in_an_incoming_topic_ends_the_connection(gateway, remote, topic):
    node = gateway(remote.url, in_=["commands/#"])
    connection = remote.accept()
    connection.grant()
    connection.deliver(topic, b"x")
    assert PUBACK not in connection.remaining()
    wait_for_error(node, "invalid")
    wait_for_bridge(node, received=0)


def test_an_incoming_bridge_message_that_the_node_refuses_does_not_block_later_messages(gateway, remote):
    node = gateway(remote.url, ["--max-packet-size", "1000"], in_=[rule("site/#", "#")])
    connection = remote.accept()
    connection.grant()
    refused = [("site/a", b"x" * 2_000), ("site/a", b"x" * 500_000), ("site", b"no topic"), ("site/$SYS/a", b"x")]
    with Client(node) as client:
        client.subscribe("#")
        for identifier, (topic, payload) in enumerate([*refused, ("site/a", END)], 1):
            connection.deliver(topic, payload, 1, identifier)
            connection.expect(PUBACK, identifier)
        assert client.receive().payload == END
    wait_for_bridge(node, received=1, rejected=len(refused))


@pytest.mark.full
def test_backlog_that_fills_the_disk_drains_while_incoming_messages_wait(gateway, remote, tmp_path, request):
    require(os.geteuid() == 0, "mounts need root")
    disk = SmallDisk(tmp_path / "gateway")
    request.addfinalizer(disk.unmount)
    node = gateway(remote.url, out=["queue/#"], in_=["commands/#"], queue_size="1G")
    topics = fill(node, size=200_000)
    command_payload = bytes(400_000)
    connection = remote.accept(ReceiveMaximum=1)
    oldest = connection.receive()
    connection.deliver("commands/a", command_payload, retain=True)
    connection.expect_idle()
    connection.acknowledge(oldest)
    assert [connection.take().topic for _ in topics[1:]] == topics[1:]
    assert PUBACK not in connection.remaining()
    wait_for_error(node, "no room")
    node.wait_for_log(RECOVERED)
    remote.accept(present=True).deliver("commands/a", command_payload, retain=True)
    wait_for_bridge(node, received=1, rejected=0)
