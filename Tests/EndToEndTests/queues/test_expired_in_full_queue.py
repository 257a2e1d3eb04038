"""A full queue discards its expired messages before it drops or refuses a live one."""

import pytest

from support.dunlin import until
from support.durable import Flow
from support.node_status import status
from support.queue_commands import go_offline
from support.wire import PUBACK, publish, u32

LIMIT = 40
PADDING = b" " * 1000


def start(cluster, tmp_path, has_data, policy="drop-newest"):
    """With data, only the first few messages of the queue are in memory."""
    data = ["--data", str(tmp_path / "data"), "--queue-memory", "4096"] if has_data else []
    node = cluster.node(flags=["--max-queued-messages", str(LIMIT), "--queue-full", policy, *data])
    go_offline(node, "reader", "plant/#")
    return node


def send(publisher, payload, expiry=None):
    """Returns whether the message was accepted."""
    props = b"\x02" + u32(expiry) if expiry else b""
    publisher.send(publish("plant/x", payload.encode() + PADDING, 1, props=props))
    return publisher.answer(PUBACK)[1][2:3] in (b"", b"\x00")


def fill(node, live):
    """Queues `live` messages without an expiry, fills the queue with others, and waits until those have expired."""
    with Flow(node, "publisher", 5, clean=True) as publisher:
        for number in range(LIMIT):
            assert send(publisher, f"old {number}", expiry=None if number < live else 1)
        publisher.send(publish("clock", b"x", 1, props=b"\x02" + u32(1), retain=True))
        publisher.answer(PUBACK)
    until(lambda: not has_retained(node, "clock"), "the messages have expired")
    return [f"old {number}" for number in range(live)]


def has_retained(node, topic):
    with Flow(node, "observer", 5, clean=True, expiry=0) as observer:
        found = []
        observer.subscribe(topic, 0, on_message=found.append)
        observer.send(publish(topic, b"live"))
        return bool(found) or observer.message(*observer.packet()).payload != b"live"


def drain(node, last):
    with Flow(node, "reader") as reader:
        payloads = []
        while last not in payloads:
            message = reader.message(*reader.packet())
            reader.acknowledge(message)
            payloads.append(message.payload.decode().strip())
        return payloads


def wait_for_expired(node, count):
    until(lambda: status(node)["broker"]["publishes_expired"] == count, f"{count} messages are counted as expired")


@pytest.mark.parametrize(
    ("has_data", "live", "policy"),
    [(False, 0, "drop-newest"), (False, 20, "drop-oldest"), (True, 0, "drop-oldest"), (True, 20, "drop-newest")],
)
def test_expired_messages_make_room_wherever_they_are_in_the_queue(cluster, tmp_path, has_data, live, policy):
    node = start(cluster, tmp_path, has_data, policy)
    expected = fill(node, live) + [f"new {number}" for number in range(LIMIT - live)]
    with Flow(node, "publisher", 5, clean=True) as publisher:
        # One write, so that all of them arrive before the tail has been read.
        publisher.send(
            b"".join(publish("plant/x", text.encode(), 1, number) for number, text in enumerate(expected[live:], 1))
        )
        for _ in expected[live:]:
            publisher.answer(PUBACK)
    assert status(node)["broker"]["dropped"]["queue"] == 0
    assert drain(node, expected[-1]) == expected
    wait_for_expired(node, LIMIT - live)


def test_expired_messages_make_room_after_a_crash_and_the_limit_still_holds(cluster, tmp_path):
    node = start(cluster, tmp_path, has_data=True)
    expected = fill(node, 30) + [f"new {number}" for number in range(10)]
    node.kill()
    node.start()
    with Flow(node, "publisher", 5, clean=True) as publisher:
        send(publisher, expected[30])
        wait_for_expired(node, 10)
        for text in [*expected[31:], "too many"]:
            send(publisher, text)
    assert status(node)["broker"]["dropped"]["queue"] == 1
    node.kill()
    node.start()
    assert drain(node, expected[-1]) == expected


def test_a_rejecting_queue_accepts_messages_again_once_some_have_expired(cluster, tmp_path):
    node = start(cluster, tmp_path, has_data=True, policy="reject")
    with Flow(node, "publisher", 5, clean=True) as publisher:
        for number in range(LIMIT - 10):
            assert send(publisher, f"old {number}")
        until(lambda: not send(publisher, "expiring", expiry=2), "the full queue refuses a message")
        until(lambda: send(publisher, "new"), "the queue accepts a message")
    live = [text for text in drain(node, "new") if text != "expiring"]
    assert live == [f"old {number}" for number in range(LIMIT - 10)] + ["new"]
