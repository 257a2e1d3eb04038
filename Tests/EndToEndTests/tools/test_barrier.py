"""The barrier of the fixtures."""

import pytest

from support import wire
from support.barrier import wait_until_quiet
from support.dunlin import Client
from support.node_status import status, wait_for_links, wait_for_routes
from support.wire import Raw

COUNT = 200


@pytest.mark.parametrize("resets", [False, True])
def test_a_closed_connection_and_its_messages_are_handled_before_the_barrier_ends(cluster, resets):
    first = cluster.node()
    second = cluster.node(join=[first])
    wait_for_links(first, second)
    with Client(second, clean=False, expiry=600) as subscriber:
        subscriber.subscribe("plant", 1)
    wait_for_routes(first, second)
    with Raw(first.mqtt) as publisher:
        publisher.connect("publisher")
        publisher.send(b"".join(wire.publish("plant", b"x", 1, number + 1) for number in range(COUNT)))
        assert all(publisher.packet()[0] == wire.PUBACK for _ in range(COUNT))
        if resets:
            publisher.reset()
    wait_until_quiet(first, second)
    assert [status(node)["broker"]["clients_connected"] for node in (first, second)] == [0, 0]
    assert status(first)["links"]["peers"][0]["queued_messages"] == 0
