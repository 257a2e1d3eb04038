"""With --failover-replay, a subscriber that loses its connection with its node gets the messages that it has missed."""

import contextlib
import itertools
import threading

import pytest

from support import wire
from support.absent_members import kill
from support.aging import disconnect, put, receive
from support.control_socket import query
from support.dunlin import Client, until
from support.durable import Flow
from support.failover import wait_for_copies
from support.initial_settings import pair_variables
from support.members import command
from support.node_status import status, wait_for_links, wait_for_routes
from support.tiers import full_only


@pytest.fixture
def start(cluster, tmp_path):
    def start(count, *flags):
        for number in range(count):
            own = ["--data", str(tmp_path / f"data{number}"), "--drain-time", "0", "--failover-replay", "plant/#"]
            cluster.node(join=cluster.nodes[:1], flags=[*own, *flags], environment=pair_variables())
        wait_for_links(*cluster.nodes)
        wait_for_copies(cluster.nodes)
        return cluster.nodes

    return start


def subscriber(node, client_id, *filters, qos=0, version=4, clean=True):
    flow = Flow(node, client_id, version=version, clean=clean, expiry=0 if clean else 3600)
    flow.early = []
    for topic_filter in filters:
        flow.subscribe(topic_filter, qos, flow.early.append)
    return flow


def payloads(flow, node):
    return [message.payload.decode() for message in flow.early] + [payload for _, payload in receive(flow, node)]


def crash(victim, *others):
    # These requests take longer than the victim needs to report its subscribers.
    wait_for_routes(victim, *others)
    assert command("check", "--node", victim.name, folder=victim.control).returncode in (0, 1)
    kill(victim, others[0])


def stop(victim, *_others):
    assert victim.terminate() == 0


def incomplete(node):
    return status(node)["broker"]["limits"]["failover_replay"]


@pytest.mark.parametrize("end", [crash, stop])
def test_a_failover_replay_reaches_only_the_subscribers_that_missed_the_messages(start, end):
    a, b = start(2)
    kinds = [(f"panel-{version}-{qos}", version, qos) for version in (4, 5) for qos in range(3)] + [("", 4, 0)]
    old = [subscriber(a, name, "plant/#", "commands", version=version, qos=qos) for name, version, qos in kinds]
    old += [subscriber(a, "random-1", "plant/+"), subscriber(a, "historian", "plant/#", qos=1, clean=False)]
    old += [subscriber(a, "worker", "$share/g/plant/#")]
    disconnect(subscriber(a, "departed", "plant/flow"))
    end(a, b)
    with Flow(b, "", clean=True) as sensor:
        sensor.send(wire.publish("plant/flow", b"0", version=4))
        for qos in (1, 2):
            sensor.publish("plant/flow", str(qos).encode(), qos)
        sensor.publish("commands", b"open")
    for name, version, qos in kinds:
        with subscriber(b, name, "plant/#", "commands", "plant/flow", version=version, qos=qos) as flow:
            assert not flow.session_present and payloads(flow, b) == ["0", "1", "2"], name
    assert payloads(subscriber(b, "random-2", "plant/+"), b) == ["0", "1", "2"]
    with subscriber(b, "historian", clean=False) as historian:
        found = []
        until(lambda: found.extend(payloads(historian, b)) or "0" in found, "the QoS 0 message arrives")
        assert sorted(found) == ["0", "1", "2"]
    others = {"newcomer": "plant/#", "departed": "plant/flow", "worker": "$share/g/plant/#", "panel-4-0": "plant/#"}
    for name, topic_filter in others.items():
        assert payloads(subscriber(b, name, topic_filter), b) == [], name
    assert incomplete(b) == 0


@contextlib.contextmanager
def counting(node, qos):
    """Publishes rising numbers. Yields the list of those that the node has accepted."""
    accepted, is_done = [], threading.Event()

    def publish():
        with Flow(node, "", clean=True) as flow:
            for number in itertools.takewhile(lambda _: not is_done.wait(0.002), itertools.count()):
                flow.send(wire.publish(f"plant/{node.name}", str(number).encode(), qos, version=4))
                if not qos:
                    flow.send(wire.packet(wire.PINGREQ))
                flow.packet()
                accepted.append(number)

    thread = threading.Thread(target=publish)
    thread.start()
    try:
        yield accepted
    finally:
        is_done.set()
        thread.join()


@pytest.mark.sanitize
@pytest.mark.parametrize(("end", "qos"), [(stop, 0), (crash, 1), full_only(stop, 1), full_only(crash, 0)])
def test_replayed_messages_from_three_nodes_join_live_ones_without_gaps_or_duplicates(start, end, qos):
    a, b, c = start(3)

    def numbers(client, node):
        return [int(one.payload) for one in list(client.messages.queue) if one.topic == f"plant/{node.name}"]

    def advance():
        goals = {node: len(own) + 50 for node, own in accepted.items()}
        until(lambda: all(len(accepted[node]) > goal for node, goal in goals.items()), "more messages are accepted")

    with Client(a, "panel") as before, Client(b, "neighbor") as neighbor:
        for client in (before, neighbor):
            client.subscribe("plant/#", qos)
        with counting(b, qos) as at_b, counting(c, qos) as at_c:
            accepted = {b: at_b, c: at_c}
            advance()
            end(a, b, c)
            advance()
            after = Client(b, "panel")
            after.subscribe("plant/#", qos)
            advance()
    with after:
        for node, sent in accepted.items():
            until(lambda node=node, sent=sent: sent[-1] in numbers(after, node), "the last message arrives")
            first, second = numbers(before, node), numbers(after, node)
            assert first == sent[: len(first)] and second == sent[second[0] :]
            # A QoS 1 message is repeated if the node had not received its PUBACK.
            assert second[0] == len(first) if (end, qos) == (stop, 0) else second[0] <= len(first)


def read_identifiers(flow, found, is_done):
    """Adds each message's number to `found`, under each of its subscription identifiers."""
    while not is_done():
        kind, body = flow.packet()
        if kind & 0xF0 != wire.PUBLISH:
            continue
        message = flow.message(kind, body)
        flow.acknowledge(message)
        properties = body[2 + len(message.topic) + 2 * bool(message.qos) + 1 : -len(message.payload)]
        assert set(properties[::2]) == {0x0B}
        for identifier in properties[1::2]:
            found[identifier].append(int(message.payload))


@pytest.mark.parametrize("qos", [0, 1])
def test_each_subscription_identifier_gets_each_message_once_and_in_order(start, qos):
    a, b = start(2)
    with subscriber(a, "home", "plant/#", version=5):
        stop(a)
    found = {1: [], 2: [], 3: []}
    with counting(b, qos) as accepted:
        until(lambda: len(accepted) > 20, "messages are missed")
        home = subscriber(b, "home", version=5)
        for identifier, topic_filter in enumerate(["plant/#", f"plant/{b.name}", "plant/+"], 1):
            home.send(wire.subscribe(topic_filter, options=qos, props=bytes([0x0B, identifier])))
            if identifier == 1:
                read_identifiers(home, found, lambda: found[1])
        goal = len(accepted) + 50
        read_identifiers(home, found, lambda: all(goal in own for own in found.values()))
    with home:
        read_identifiers(home, found, lambda: all(accepted[-1] in own for own in found.values()))
    assert found == dict.fromkeys(found, accepted)


def stalled_replay(start, *flags, expiry=0):
    """Returns a node, a client that acknowledges no message of its long replay, and the replayed payloads."""
    a, b = start(2, *flags)
    with subscriber(a, "panel", "plant/#"):
        stop(a)
    missed = [f"old {number}" for number in range(200)]
    put(b, "plant/flow", *missed)
    panel = Flow(b, "panel", version=5, clean=True, expiry=expiry, receive_maximum=1)
    panel.early = []
    panel.subscribe("plant/#", 1)
    return b, panel, missed


def test_a_live_message_that_is_acknowledged_during_a_replay_survives_the_connection_of_a_persistent_session(start):
    node, panel, missed = stalled_replay(start, expiry=3600)
    with panel:
        put(node, "plant/flow", "live")
    with subscriber(node, "panel", version=5, clean=False) as resumed:
        assert payloads(resumed, node) == [*missed, "live"]


def test_a_replay_ends_early_when_too_many_live_messages_wait_for_it_and_none_of_them_is_lost(start):
    node, panel, missed = stalled_replay(start, "--max-queued-messages", "200")
    live = [f"live {number}" for number in range(60)]
    put(node, "plant/flow", *live)
    with panel:
        found = payloads(panel, node)
    assert 0 < len(found) - len(live) < len(missed) and found == missed[: len(found) - len(live)] + live
    until(lambda: incomplete(node) == 1, "the incomplete replay is counted")


def test_a_replay_stops_when_the_client_unsubscribes(start):
    node, panel, missed = stalled_replay(start)
    with panel:
        panel.send(wire.unsubscribe("plant/#"))
        panel.answer(wire.UNSUBACK, on_message=panel.early.append)
        found = payloads(panel, node)
    assert 0 < len(found) < len(missed) / 2 and found == missed[: len(found)]


def test_a_client_that_returns_to_its_restarted_node_gets_a_replay(start):
    a, b = start(2)
    large = "x" * 400_000
    with subscriber(a, "panel", "plant/#"):
        crash(a, b)
    put(b, "plant/flow", 1, large, 2)
    wait_for_links(a.start(), b)
    assert payloads(subscriber(a, "panel", "plant/#"), a) == ["1", large, "2"]


def test_a_failover_replay_delivers_retained_values_in_publication_order(start):
    a, b = start(2)
    for topic in ("changed", "earlier", "cleared", "quiet"):
        put(b, f"plant/{topic}", "old", retain=True)
    with subscriber(a, "panel", "plant/#"):
        stop(a)
    put(b, "plant/changed", 1, 2, retain=True)
    put(b, "plant/earlier", 1)
    put(b, "plant/cleared", "", retain=True)
    with Client(b, "panel") as panel:
        panel.subscribe("plant/#", 1)
        put(b, "plant/end", "")
        found = {}
        while (message := panel.receive()).topic != "plant/end":
            found.setdefault(message.topic[6:], []).append((message.payload.decode(), bool(message.retain)))
    assert found == {
        "changed": [("1", False), ("2", True)],
        "earlier": [("old", True), ("1", False)],
        "cleared": [("", False)],
        "quiet": [("old", True)],
    }


def test_a_replay_respects_permissions_expiry_and_no_local(start, tmp_path):
    acl = tmp_path / "acl"
    acl.write_text("topic write #\ntopic read plant/open/#\ntopic read marker/#\n")
    a, b = start(2, "--acl-file", str(acl))
    with subscriber(a, "panel", "plant/#"):
        stop(a)
    with Flow(b, "", version=5, clean=True, expiry=0) as sensor:
        sensor.send(wire.publish("plant/open/a", b"expired", 1, props=b"\x02" + wire.u32(1), retain=True))
        sensor.answer(wire.PUBACK)
    until(lambda: not payloads(subscriber(b, "probe", "plant/open/a"), b), "the message has expired")
    put(b, "plant/secret", "denied")
    put(b, "plant/open/b", "allowed")
    with subscriber(b, "panel", version=5) as panel:
        panel.publish("plant/open/b", b"own")
        panel.send(wire.subscribe("plant/#", options=4))
        panel.answer(wire.SUBACK)
        assert payloads(panel, b) == ["allowed"]


def test_an_overflow_keeps_the_newest_messages_and_is_reported(start):
    a, b = start(2, "--failover-replay-bytes", "65536")
    with subscriber(a, "panel", "plant/#"):
        stop(a)
    sent = [f"{number:2000}" for number in range(100)]
    put(b, "plant/flow", *sent)
    found = payloads(subscriber(b, "panel", "plant/#"), b)
    assert 20 < len(found) < 33 and found == sent[-len(found) :]
    b.wait_for_log("the replay after a failover is incomplete")
    until(lambda: incomplete(b) == 1, "the overflow is counted")


def test_a_client_that_returns_after_the_replay_time_gets_no_replay(start):
    a, b = start(2, "--failover-replay-time", "1")
    with subscriber(a, "panel", "plant/#"):
        stop(a)
    put(b, "plant/flow", 1)
    uptime = status(b)["node"]["uptime_seconds"]
    until(lambda: status(b)["node"]["uptime_seconds"] > uptime + 1, "the time is over")
    assert payloads(subscriber(b, "panel", "plant/#"), b) == []
    until(lambda: incomplete(b) == 1, "the late return is counted")


def test_each_client_is_told_what_a_failover_would_cost_it(start):
    a, _ = start(2)
    flows = [
        subscriber(a, "advised", "office", qos=1, clean=False),
        subscriber(a, "clean", "office", qos=1),
        subscriber(a, "covered", "plant/flow"),
        subscriber(a, "qos0", "office", clean=False),
        subscriber(a, "sensor"),
        Flow(a, "no-expiry", version=5, expiry=0),
    ]
    flows[-1].subscribe("office", 1)
    items = query(a, "clients")["items"]
    assert {item["id"]: (item["failover"]["cost"], *item["failover"]["reasons"]) for item in items} == {
        "advised": ("none",),
        "clean": ("messages", "clean_session"),
        "covered": ("replayed", "clean_session", "qos_0"),
        "qos0": ("messages", "qos_0"),
        "sensor": ("none",),
        "no-expiry": ("messages", "no_session_expiry"),
    }
    _, *rows = command("clients", "--unprotected", "--node", a.name, folder=a.control).stdout.splitlines()
    assert [row.split()[0] for row in rows] == ["clean", "no-expiry", "qos0"]
    assert rows[0].endswith("misses messages: clean session")


@pytest.mark.parametrize("topic_filter", ["a/#/b", "$SYS/#", "$share/g/a"])
def test_an_invalid_failover_replay_filter_is_refused(topic_filter):
    done = command("--failover-replay", topic_filter)
    assert done.returncode == 64 and "such as plant/#" in done.stderr
