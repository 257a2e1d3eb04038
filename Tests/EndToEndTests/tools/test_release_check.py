"""The fixtures' check that a PUBREL follows a PUBLISH."""

import pytest

from support.dunlin import until
from support.durable import Flow
from support.node_status import status
from support.wire import PUBREL, u16


def test_a_pubrel_is_excused_only_for_a_message_that_was_sent_on_an_abandoned_connection(cluster):
    node = cluster.node()
    with Flow(node, "meter") as old:
        old.subscribe("plant", 2)
        with Flow(node, "publisher", clean=True) as publisher:
            publisher.publish("plant", b"unread", 2)
        until(lambda: status(node)["broker"]["publishes_sent"] == 1, "the message is sent")
        old.abandon()
        (identifier,) = old.unread_identifiers()
    with Flow(node, "meter") as new:
        with pytest.raises(AssertionError, match="unsolicited"):
            new.releases.check(PUBREL, u16(identifier))
        new.releases.left_unread = lambda: {identifier}
        new.releases.check(PUBREL, u16(identifier))
        with pytest.raises(AssertionError, match="unsolicited"):
            new.releases.check(PUBREL, u16(identifier + 1))
        assert new.message(*new.packet()).identifier == identifier
