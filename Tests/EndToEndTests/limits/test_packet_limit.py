"""The default packet limit of 4 MiB."""

import random

from support.node_status import wait_for_routes
from support.wire import PUBACK, SUBACK, Raw, publish, subscribe

LIMIT = 4 * 1024 * 1024


def test_the_largest_packet_reaches_another_node_and_is_retained_there(cluster):
    first, second = cluster.grow(2)
    payload = random.Random(1).randbytes(LIMIT - 17)
    message = publish("devices", payload, qos=1, retain=True)
    assert len(message) == LIMIT
    with Raw(first.mqtt) as publisher:
        publisher.connect("publisher")
        for name in ["live", "retained"]:
            with Raw(second.mqtt) as reader:
                reader.connect(name)
                reader.send(subscribe("devices"))
                assert reader.packet()[0] == SUBACK
                if name == "live":
                    wait_for_routes(first, second)
                    publisher.send(message)
                    assert publisher.packet()[0] == PUBACK
                is_intact = reader.packet()[1].endswith(payload)
                assert is_intact
