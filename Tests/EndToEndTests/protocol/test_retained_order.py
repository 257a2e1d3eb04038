"""A subscription's retained messages arrive before later live messages."""

import pytest

from support.wire import PUBACK, PUBCOMP, PUBLISH, PUBREC, SUBACK, Raw, packet, publish, subscribe, u16, u32

PUBREL = 0x62
# With a Receive Maximum of 4, the replay cannot finish until the test acknowledges messages.
WINDOW = b"\x21" + u16(4)
CLEAN = {"props": WINDOW}
PERSISTENT = {"flags": 0, "props": WINDOW + b"\x11" + u32(600)}


def numbered(prefix, count):
    return [(f"t/{prefix}{number:04}", b"x") for number in range(count)]


def send(node, messages, qos, retain=False):
    """Publishes the messages, and waits until the node has routed them."""
    with Raw(node.mqtt) as raw:
        raw.connect("", version=4)
        for number, (topic, payload) in enumerate(messages, 1):
            raw.send(publish(topic, payload, qos, number, retain=retain, version=4))
        for _ in messages if qos else ():
            assert raw.packet()[0] in (PUBACK, PUBREC)
        raw.expect_ping()


def receive(raw, count):
    """Receives and acknowledges messages. Returns the topic, payload and RETAIN flag of each."""
    messages = []
    while len(messages) < count:
        first, body = raw.packet()
        if first == PUBREL:
            raw.send(packet(PUBCOMP, body[:2]))
        elif first != PUBACK:
            assert first & 0xF0 == PUBLISH, f"{first:#x} {body.hex()}"
            end, qos = 2 + int.from_bytes(body[:2], "big"), first >> 1 & 3
            if qos:
                raw.send(packet(PUBACK if qos == 1 else PUBREC, body[end : end + 2]))
            messages.append((body[2:end].decode(), body[end + (3 if qos else 1) :], bool(first & 1)))
    return messages


def expect(raw, retained, live):
    expected = [(*message, True) for message in retained] + [(*message, False) for message in live]
    assert receive(raw, len(expected)) == expected


def start_replay(raw, session):
    raw.connect("subscriber", **session)
    raw.send(subscribe("t/#", options=2))
    assert raw.packet()[0] == SUBACK


@pytest.mark.parametrize("qos", [0, 1, 2])
@pytest.mark.parametrize("session", [CLEAN, PERSISTENT], ids=["clean", "persistent"])
@pytest.mark.matrix(every=4)
def test_live_messages_wait_until_a_slow_subscriber_has_received_the_retained_messages(cluster, session, qos):
    node, retained, live = cluster.node(), numbered("r", 200), numbered("live", 20)
    send(node, retained, max(qos, 1), retain=True)
    with Raw(node.mqtt) as raw:
        start_replay(raw, session)
        send(node, live, qos)
        expect(raw, retained, live)


@pytest.mark.parametrize("qos", [0, 1])
def test_a_live_message_waits_for_a_delayed_suback(cluster, tmp_path, qos):
    node, retained = cluster.node(flags=["--data", str(tmp_path / "data"), "--shards", "1"]), numbered("r", 1500)
    send(node, retained, 0, retain=True)
    with Raw(node.mqtt) as raw:
        raw.connect("subscriber", **PERSISTENT)
        raw.send(subscribe("t/#", options=1) + publish("t/live", b"x", qos))
        while (first := raw.packet()[0]) != SUBACK:
            assert first == PUBACK
        expect(raw, retained, [("t/live", b"x")])


@pytest.mark.parametrize("qos", [0, 1])
def test_the_first_retained_message_of_a_node_also_waits_for_a_delayed_suback(cluster, tmp_path, qos):
    node, message = cluster.node(flags=["--data", str(tmp_path / "data"), "--shards", "1"]), ("t/first", b"x")
    with Raw(node.mqtt) as raw:
        raw.connect("subscriber", **PERSISTENT)
        raw.send(subscribe("t/#", options=1) + publish(*message, qos, retain=True))
        while (first := raw.packet()[0]) != SUBACK:
            assert first == PUBACK
        expect(raw, [message], [message])


@pytest.mark.parametrize("event", ["reconnect", "restart", "migration"])
@pytest.mark.matrix(every=3)
def test_retained_messages_still_precede_live_ones_after_a_reconnect(cluster, tmp_path, event):
    node, retained, live = cluster.node(flags=["--data", str(tmp_path / "data")]), numbered("r", 200), numbered("l", 20)
    destination = cluster.node(join=[node]) if event == "migration" else node
    send(node, retained, 1, retain=True)
    with Raw(node.mqtt) as raw:
        start_replay(raw, PERSISTENT)
    send(node, live[:10], 1)
    if event == "restart":
        node.kill()
        node.start_anywhere()
    with Raw(destination.mqtt) as raw:
        assert raw.connect("subscriber", **PERSISTENT)[0] == 1
        send(destination, live[10:], 0)
        expect(raw, retained, live)


def test_a_topic_updated_during_retained_delivery_never_yields_an_older_value_after_a_newer_value(cluster):
    node, retained = cluster.node(flags=["--shards", "1"]), numbered("r", 200)
    updates = [(retained[-1][0], value) for value in (b"1", b"2", b"3")]
    send(node, retained, 1, retain=True)
    with Raw(node.mqtt) as raw:
        start_replay(raw, CLEAN)
        send(node, updates, 1, retain=True)
        expect(raw, retained[:-1] + updates[:1], updates)


@pytest.mark.parametrize("session", [CLEAN, PERSISTENT], ids=["clean", "persistent"])
def test_retained_and_live_messages_all_arrive_when_the_retained_messages_exceed_the_queue_limit(cluster, session):
    node, retained, live = cluster.node(flags=["--max-queued-messages", "100"]), numbered("r", 300), numbered("l", 70)
    send(node, retained, 1, retain=True)
    with Raw(node.mqtt) as raw:
        start_replay(raw, session)
        send(node, live, 1)
        messages = receive(raw, len(retained) + len(live))
    assert [message[:2] for message in messages if message[2]] == retained
    assert [message[:2] for message in messages if not message[2]] == live
