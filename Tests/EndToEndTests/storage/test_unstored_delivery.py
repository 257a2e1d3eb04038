"""A full disk does not keep QoS 1 messages from connected subscribers."""

import pytest

import support.room
from support.aging import expect_numbers, leave_session
from support.dunlin import until
from support.durable import Flow
from support.node_status import status
from support.room import alert_subjects, crowd_out, fill_and_wait, offer, queue_lengths
from support.wire import PINGREQ, PINGRESP, PUBACK, packet, publish, u16

disks = support.room.disks


def start(cluster, disks, *flags):
    disk = disks(8)
    node = cluster.node(flags=["--data", disk.data, *flags])
    leave_session(node, "logger", "meters")
    return node, disk


def fill(node, disk):
    accepted = crowd_out(node, disk, "meters")
    with Flow(node, "", clean=True) as flow:
        # This value waits for disk space for the rest of the test.
        flow.send(publish("state", bytes(20_000), 0, retain=True, version=4))
        ping(flow)
    return accepted


def ping(flow):
    flow.send(packet(PINGREQ))
    assert flow.packet()[0] == PINGRESP


@pytest.mark.parametrize("version", [4, 5])
@pytest.mark.parametrize("topic_filter", ["alarms", "$share/controllers/alarms"])
def test_the_publisher_is_acknowledged_after_the_connected_subscribers(cluster, disks, version, topic_filter):
    node, disk = start(cluster, disks, "--refusal-delay", "2")
    # Successive connections use different shards.
    with Flow(node, "controller") as controller, Flow(node, "panel") as panel:
        controller.subscribe(topic_filter, 1)
        panel.subscribe("alarms", 1)
        accepted = fill(node, disk)
        with Flow(node, "", version=version, clean=True, expiry=0) as sensor:
            for number in range(1, 30):
                sensor.send(publish("alarms", str(number).encode(), 1, number, version=version))
                messages = [flow.message(*flow.packet()) for flow in (controller, panel)]
                assert [int(message.payload) for message in messages] == [number, number]
                controller.acknowledge(messages[0])
                ping(controller)
                ping(sensor)
                panel.acknowledge(messages[1])
                kind, body = sensor.packet()
                assert (kind, body[:2]) == (PUBACK, u16(number)) and body[2:3] < b"\x80"
    disk.free()
    expect_numbers(node, "logger", accepted)
    assert not alert_subjects(node, "messages_dropped")


def test_a_message_that_its_subscriber_does_not_acknowledge_is_refused(cluster, disks):
    node, disk = start(cluster, disks, "--refusal-delay", "2")
    with Flow(node, "controller") as controller:
        controller.subscribe("alarms", 1)
        fill(node, disk)
        assert offer(node, "alarms", [1]) == []


@pytest.mark.parametrize("qos", [0, 1])
def test_an_offline_session_loses_a_message_only_if_a_connected_subscriber_depends_on_it(cluster, disks, qos):
    node, disk = start(cluster, disks, "--refusal-delay", "2")
    leave_session(node, "tool", "alarms")
    with Flow(node, "controller", clean=True) as controller:
        controller.subscribe("alarms", qos)
        fill(node, disk)
        assert offer(node, "alarms", [1]) == [1] * qos
        if qos:
            assert controller.message(*controller.packet()).payload == b"1"
            until(lambda: alert_subjects(node, "messages_dropped") == {"tool"}, "the loss is reported")
        ping(controller)
    assert queue_lengths(node)["tool"] == 0 and status(node)["broker"]["discarded"]["queue_full"] == qos


def test_a_brief_fault_costs_an_offline_session_nothing(cluster, disks):
    node, disk = start(cluster, disks, "--refusal-delay", "3600")
    leave_session(node, "tool", "alarms")
    with Flow(node, "controller") as controller, Flow(node, "", clean=True) as sensor:
        controller.subscribe("alarms", 1)
        fill_and_wait(node, disk)
        sensor.send(publish("alarms", b"1".ljust(100_000), 1, 1, version=4))
        ping(sensor)
        ping(controller)
        disk.free()
        assert sensor.packet() == (PUBACK, u16(1))
    expect_numbers(node, "tool", [1])
