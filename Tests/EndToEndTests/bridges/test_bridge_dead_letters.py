"""A backlog survives a remote broker that refuses everything, and refused messages wait in a dead-letter queue."""

import json
import shutil

import pytest

from support.bridges import Inbox, Uplink, bridge, configure, remote_broker, roles, send_numbers, wait_for_bridge
from support.console import ask, metrics
from support.dunlin import Client, until
from support.failover import wait_for_copies
from support.members import command
from support.mqtt5 import properties
from support.openapi import validate_response
from support.scripted_remote import (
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
from support.wire import PUBLISH


def dead_letters(node, *words, status=0):
    done = command("dead-letters", *words, "--node", node.name, folder=node.control)
    assert done.returncode == status, done.stderr
    return done.stdout + done.stderr


def request(node, method):
    answer = json.loads(ask(node, "/api/v1/dead-letters?bridge=hq", method=method)[1])
    validate_response(method, "/dead-letters", 200, answer)
    return answer


def listed(node, *words):
    return json.loads(dead_letters(node, "list", "hq", "--json", *words))


@pytest.mark.parametrize("qos", [1, full_only(2)])
def test_a_wrong_remote_acl_loses_no_outgoing_message_and_does_not_block_incoming_messages(cluster, tmp_path, qos):
    acl = tmp_path / "acl"
    acl.write_text("topic read plant/#\ntopic commands/#\n")
    # Without a queue limit, mosquitto 2.0.11 closes the connection after each refusal.
    with remote_broker("mosquitto", tmp_path, [f"acl_file {acl}", "max_queued_messages 10000"]) as remote:
        inbox = Inbox(remote, "plant/a")
        node = start_gateway(
            cluster, tmp_path, f"mqtt://{remote.host}", out=[rule("plant/#", qos=qos)], in_=["commands/#"]
        )
        send_numbers(node, "plant/a", range(1_500), qos)
        wait_for_error(node, "not authorized", "stay queued")
        assert "bridge_failing" in ask(node, "/api/v1/alerts")[1]
        with Client(node) as client:
            client.subscribe("commands/a")
            send(remote, "commands/a", b"open")
            assert client.payloads(1) == ["open"]
        acl.write_text("topic #\n")
        remote.reload()
        # A later message may be on trial at this moment, and then overtakes those that were refused.
        assert sorted(inbox.collect(node, remote, qos)) == list(range(1_500))
        wait_for_bridge(node, queued_messages=0, rejected=0, error=None)
        assert "bridge disconnected" not in node.log()


@pytest.mark.full
def test_no_message_is_lost_when_a_remote_service_over_its_quota_keeps_closing_the_connection(cluster, tmp_path):
    with ScriptedRemote() as remote:
        node = start_gateway(cluster, tmp_path, remote.url, service="iot-hub")
        send_numbers(node, "plant/a", range(50), 1)
        for _ in range(12):
            with remote.accept(present=True) as connection:
                connection.receive()
        wait_for_error(node, "closes the connection", "quota")
        connection = remote.accept(present=True)
        assert sorted(int(connection.take().payload) for _ in range(50)) == list(range(50))
        wait_for_bridge(node, queued_messages=0, rejected=0, error=None)


def test_a_message_that_exceeds_a_remote_quota_becomes_a_dead_letter_and_does_not_block_the_queue(cluster, tmp_path):
    with remote_broker("dunlin", tmp_path, ["--max-retained-messages", "1"]) as remote, Uplink(remote) as uplink:
        send(remote, "other", b"x", retain=True)
        inbox = Inbox(remote, "plant/a")
        uplink.fail()
        # A fallback to MQTT 3.1.1 during the outage would hide the refusal.
        node = start_gateway(cluster, tmp_path, uplink.url, version=5)
        send(node, "plant/config", b"abc", retain=True)
        send_numbers(node, "plant/a", range(3_000), 1)
        uplink.restore()
        assert inbox.collect(node, remote, 1) == list(range(3_000))
        wait_for_bridge(node, queued_messages=0, rejected=1, dead_letters=1, error=None)
        (item,) = listed(node)["items"]
        assert (item["topic"], item["bytes"], item["qos"]) == ("plant/config", 3, 1)
        assert "quota exceeded" in item["reason"]


@pytest.mark.parametrize(("qos", "count"), [(2, 300), full_only(1, 70_000)])
def test_messages_of_a_mistyped_rule_survive_a_crash_and_are_retried(cluster, tmp_path, qos, count):
    with remote_broker("dunlin", tmp_path) as remote, closed_port() as closed:
        inbox = Inbox(remote, "plant/a")
        node = start_gateway(cluster, tmp_path, closed, out=[rule("plant/#", qos=qos)])
        send_numbers(node, "plant/a", range(count), qos, 100)
        reload(node, hq=settings(f"mqtt://{remote.host}", out=[rule("plnat/#", qos=qos)]))
        until(lambda: bridge(node)["dead_letters"] > 0, "the first dead letter")
        node.kill()
        node.start()
        wait_for_bridge(node, queued_messages=0, dead_letters=count, dropped=0)
        assert len(listed(node, "--limit", "250")["items"]) == 250
        assert "no longer matches" in dead_letters(node, "list", "hq")
        assert metrics(node)['dunlin_bridge_dead_letters{bridge="hq"}'] == count

        reload(node, hq=settings(f"mqtt://{remote.host}", out=[rule("plant/#", qos=qos)]))
        assert f"{count} dead letters" in dead_letters(node, "retry", "hq")
        wait_for_bridge(node, queued_messages=0, dead_letters=0)
        assert inbox.collect(node, remote, qos) == list(range(count))


def test_a_retried_dead_letter_keeps_its_properties_and_does_not_restore_an_old_retained_value(cluster, tmp_path):
    with ScriptedRemote() as remote:
        node = start_gateway(cluster, tmp_path, remote.url, max_packet_size=100)
        with Client(node) as client:
            client.publish("plant/a", "x" * 200, 1, True, properties(PUBLISH >> 4, {"UserProperty": [("a", "b")]}))
        send(node, "plant/b", b"y" * 200, retain=True)
        send(node, "plant/a", b"new", retain=True)
        assert remote.accept().take().payload == b"new"
        wait_for_bridge(node, queued_messages=0, dead_letters=2)
        dead_letters(node, "retry", "hq")
        wait_for_bridge(node, queued_messages=0, dead_letters=2, rejected=4)
        reload(node, hq=settings(remote.url))
        connection = remote.accept(present=True)
        assert request(node, "GET")["count"] == 2
        assert request(node, "POST")["count"] == 2
        old, current = connection.take(), connection.take()
        assert (old.topic, old.retain, old.properties) == ("plant/a", False, {"UserProperty": [("a", "b")]})
        assert (current.topic, current.retain, current.properties) == ("plant/b", True, {})


def test_dead_letters_are_bounded_and_purged_only_on_confirmation(cluster, tmp_path):
    with ScriptedRemote() as remote:
        node = start_gateway(cluster, tmp_path, remote.url, max_packet_size=100, queue_size="10K")
        remote.accept()
        for number in range(30):
            send(node, f"plant/{number}", bytes(1_000))
            wait_for_bridge(node, rejected=number + 1, queued_messages=0)
        wait_for_bridge(node, dead_letters=9, dropped=21)
        assert listed(node)["items"][0]["topic"] == "plant/21"
        assert "--yes" in dead_letters(node, "purge", "hq", status=1)
        assert "no bridge 'qh'" in dead_letters(node, "list", "qh", status=1)
        assert "between 1 and 500" in dead_letters(node, "list", "hq", "--limit", "0", status=1)
        assert dead_letters(node, "purge", "hq", "--yes") == "Deleted 9 dead letters.\n"
        node.wait_for_log(".*deleting the bridge's dead letters")
        send(node, "plant/again", bytes(1_000))
        wait_for_bridge(node, dead_letters=1)
        assert request(node, "DELETE")["count"] == 1
        assert listed(node)["count"] == 0


def test_dead_letters_survive_their_node_and_are_managed_from_any_other(cluster, tmp_path):
    with remote_broker("dunlin", tmp_path) as remote:
        inbox = Inbox(remote, "plant/a")
        flags = configure(tmp_path / "dunlin.yaml", hq=settings(f"mqtt://{remote.host}", max_packet_size=100))
        flags += ["--cluster-secret", "a long secret for the test", "--gossip-profile", "wan"]
        nodes = []
        for name in ["n1", "n2", "n3"]:
            nodes.append(cluster.node(name, join=nodes[:], flags=["--data", str(tmp_path / name), *flags]))
        wait_for_copies(nodes)
        active, *others = roles(nodes)
        send_numbers(active, "plant/a", range(20), 1, 200)
        wait_for_bridge(others[0], queued_messages=0, dead_letters=20)
        assert len(listed(others[0])["items"]) == 20
        # The replica confirms changes in order.
        send_numbers(active, "plant/a", range(20, 21), 1)
        wait_for_bridge(active, queued_messages=0)
        active.stop()
        shutil.rmtree(tmp_path / active.name)
        for node in others:
            reload(node, hq=settings(f"mqtt://{remote.host}"))
        active, standby = roles(others)
        wait_for_bridge(standby, dead_letters=20)
        dead_letters(standby, "retry", "hq")
        wait_for_bridge(standby, queued_messages=0, dead_letters=0)
        assert set(inbox.collect(active, remote, 1)) == set(range(21))
