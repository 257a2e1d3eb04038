"""A SUBSCRIBE that races a retained message."""

import pytest

from support import wire
from support.dunlin import scaled
from support.wire import Raw


@pytest.mark.parametrize("shards", [1, 2])
def test_a_subscription_that_races_a_retained_message_gets_it_retained_or_live_or_both(cluster, shards):
    """MQTT allows both copies, because it does not order the packets of two connections. It allows no loss."""
    host, port = cluster.node(flags=["--shards", str(shards)]).host.split(":")
    with Raw((host, int(port))) as publisher, Raw((host, int(port))) as subscriber:
        publisher.connect("publisher")
        subscriber.connect("subscriber")
        for number in range(scaled(100, 2000)):
            topic = f"race/{number}"
            steps = [(publisher, wire.publish(topic, b"value", retain=True)), (subscriber, wire.subscribe(topic))]
            for client, packet in steps if number % 2 else reversed(steps):
                client.send(packet)
            retain_flags = []
            while True:
                kind, body = subscriber.packet()
                if kind == wire.SUBACK:
                    publisher.send(wire.publish(topic, b"end"))
                elif body.endswith(b"end"):
                    break
                else:
                    retain_flags.append(kind & 1)
            assert retain_flags in ([0], [1], [1, 0]), topic
