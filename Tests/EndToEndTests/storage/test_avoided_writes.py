"""A node avoids writes that no acknowledgement needs, and still stores everything."""

import contextlib
import random
import time

import pytest

from support import wire
from support.bridges import configure, remote_broker, wait_for_bridge
from support.dunlin import until
from support.durable import Flow
from support.failover import wait_for_copies
from support.node_status import status
from support.power import CHANGE_LOG_SYNCS, STALLED, SYNC_DELAY, Disk


@pytest.fixture
def disk(tmp_path):
    return Disk(tmp_path / "card")


@pytest.fixture
def node(cluster, disk):
    return cluster.node(flags=["--data", disk.data, "--shards", "1"], environment=disk.environment)


def publish_state(client, value):
    """Returns when the node has processed a retained QoS 0 message."""
    client.send(wire.publish("state", value, 0, retain=True, version=4) + wire.packet(wire.PINGREQ))
    client.answer(wire.PINGRESP)


def retained_state(node):
    with Flow(node, "reader", clean=True) as reader:
        reader.subscribe("state", 0)
        return reader.message(*reader.packet()).payload


def test_retained_qos_0_messages_are_batched_into_few_disk_writes(node, disk):
    with Flow(node, "sensor", clean=True) as sensor:
        before, began = disk.control[CHANGE_LOG_SYNCS], time.monotonic()
        for number in range(200):
            publish_state(sensor, b"%d" % number)
        # A slow machine may rightly write more often.
        assert disk.control[CHANGE_LOG_SYNCS] - before <= 2 + 2 * (time.monotonic() - began)


def test_an_idle_node_writes_a_retained_qos_0_message(node, disk):
    with Flow(node, "sensor", clean=True) as sensor:
        sensor.publish("state", b"first", retain=True)
        before = disk.control[CHANGE_LOG_SYNCS]
        publish_state(sensor, b"second")
        until(lambda: disk.control[CHANGE_LOG_SYNCS] > before, "a write without further traffic")
        node.kill()
    assert retained_state(node.start()) == b"second"


def test_an_acknowledged_write_includes_earlier_qos_0_messages(node, disk, seed):
    with Flow(node, "sensor", clean=True) as sensor:
        publish_state(sensor, b"value")
        sensor.publish("other", b"x", retain=True)
        node.kill()
    disk.cut(seed, 0)
    assert retained_state(node.start()) == b"value"


def test_a_repeated_subscription_is_not_written_but_a_changed_one_is(node, disk, seed):
    with Flow(node, "sensor") as sensor:
        sensor.publish("state", b"value", retain=True)
        sensor.subscribe("commands/#", 0)

        def is_repeated_without_a_write():
            before = disk.control[CHANGE_LOG_SYNCS]
            for _ in range(10):
                sensor.subscribe("commands/#", 0)
            return disk.control[CHANGE_LOG_SYNCS] == before

        until(is_repeated_without_a_write, "subscriptions without a write")
        sensor.subscribe("commands/#", 1)
        node.kill()
    disk.cut(seed, 0)
    with Flow(node.start(), "controller", clean=True) as controller:
        controller.publish("commands/reboot", b"now")
    with Flow(node, "sensor") as sensor:
        assert sensor.message(*sensor.packet()).payload == b"now"


def test_a_repeated_subscription_receives_retained_messages_again(node):
    with Flow(node, "controller", clean=True) as controller, Flow(node, "sensor") as sensor:
        controller.publish("state", b"value", retain=True)
        for _ in range(2):
            sensor.subscribe("state", 0)
            assert sensor.message(*sensor.packet()).payload == b"value"


@pytest.mark.parametrize("event", ["kill", "terminate"])
def test_adopted_sessions_share_a_stored_broadcast(cluster, tmp_path, seed, event):
    image, devices = random.Random(seed).randbytes(200_000), [f"device-{number}" for number in range(60)]
    first = cluster.node(flags=["--shards", "1", "--data", str(tmp_path / "first")])
    second = cluster.node(join=[first], flags=["--shards", "1", "--data", str(tmp_path / "second")])
    wait_for_copies([first, second], 1)
    for name in devices:
        with Flow(first, name) as device:
            device.subscribe("firmware", 1)
    with Flow(first, "updater", clean=True) as updater:
        updater.publish("firmware", b"announcement")
        updater.publish("firmware", image)
    getattr(first, event)()
    until(lambda: status(second)["broker"]["clients_disconnected"] == len(devices), "all sessions are adopted")

    def expect_broadcast(names):
        for name in names:
            with Flow(second, name) as device:
                for payload in (b"announcement", image):
                    message = device.message(*device.packet())
                    assert message.payload == payload
                    device.acknowledge(message)

    # The messages must survive both the acknowledgements of other sessions and a restart.
    expect_broadcast(devices[:30])
    second.terminate()
    assert (tmp_path / "second" / "dunlin.db").stat().st_size < len(image) * len(devices) / 3
    second.start()
    expect_broadcast(devices[30:])


def test_a_prompt_subscriber_on_another_shard_needs_no_write(cluster, disk, seed):
    node = cluster.node(flags=["--data", disk.data, "--shards", "2"], environment=disk.environment)
    with Flow(node, "historian") as reader, contextlib.ExitStack() as stack:
        reader.subscribe("data", 1)
        sensors = [stack.enter_context(Flow(node, "", clean=True)) for _ in range(6)]

        def is_delivered_without_a_write():
            before = disk.control[CHANGE_LOG_SYNCS]
            for sensor in sensors:
                sensor.send(wire.publish("data", b"prompt", 1, version=4))
                reader.acknowledge(reader.message(*reader.packet()))
                sensor.answer(wire.PUBACK)
            return disk.control[CHANGE_LOG_SYNCS] == before

        until(is_delivered_without_a_write, "a round without a write")
        disk.set(SYNC_DELAY, STALLED)
        for sensor in sensors:
            sensor.send(wire.publish("data", b"ignored", 1, version=4))
            reader.packet()
        for sensor in sensors:
            sensor.send(wire.packet(wire.PINGREQ))
            assert sensor.packet()[0] == wire.PINGRESP
        disk.set(SYNC_DELAY, 0)
        for sensor in sensors:
            sensor.answer(wire.PUBACK)
        node.kill()
    disk.cut(seed, 0)
    with Flow(node.start(), "historian") as reader:
        assert [reader.message(*reader.packet()).payload for _ in sensors] == [b"ignored"] * len(sensors)


def test_qos_0_messages_for_a_bridge_share_writes_and_are_stored(cluster, disk, tmp_path, seed):
    with remote_broker("mosquitto", tmp_path) as remote:
        address = f"mqtt://{remote.mqtt[0]}:{remote.mqtt[1]}"
    flags = configure(tmp_path / "dunlin.yaml", hq={"to": address, "out": ["data"]})
    node = cluster.node(flags=["--data", disk.data, "--shards", "1", *flags], environment=disk.environment)
    with Flow(node, "sensor", clean=True) as sensor:
        before, began = disk.control[CHANGE_LOG_SYNCS], time.monotonic()
        for _ in range(200):
            sensor.send(wire.publish("data", b"x", 0, version=4) + wire.packet(wire.PINGREQ))
            sensor.answer(wire.PINGRESP)
        assert disk.control[CHANGE_LOG_SYNCS] - before <= 3 + 2 * (time.monotonic() - began)
        until(lambda: status(node)["storage"]["changes"] >= 400, "the messages are written without further traffic")
        sensor.publish("data", b"last")
        node.kill()
    disk.cut(seed, 0)
    wait_for_bridge(node.start(), queued_messages=201)
