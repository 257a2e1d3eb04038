"""The HTTP API's history, client search and list of subscriptions."""

import signal
import time
from contextlib import ExitStack
from http import HTTPStatus

import pytest

from support.api import found, get
from support.console import FREE
from support.dunlin import Client, until
from support.listeners import Visitor
from support.node_clients import clients
from support.openapi import validate_response
from support.passwd import passwd


def start_pair(cluster, *flags):
    first = cluster.node(ports=FREE, flags=flags)
    nodes = [first, cluster.node(join=[first], ports=FREE, flags=flags)]
    until(lambda: all(len(found(node, "nodes")["items"]) == 2 for node in nodes), "both nodes respond")
    return nodes


@pytest.fixture(scope="module")
def pair(shared_cluster, tmp_path_factory):
    file = tmp_path_factory.mktemp("lists") / "passwords"
    passwd(file, "anna", typed="open\n")
    flags = ["--password-file", str(file), "--anonymous", "private", "--console-anonymous", "loopback"]
    return start_pair(shared_cluster, *flags)


def complete(asked, path, /, **parameters):
    """A response to which every node has contributed."""

    def attempt():
        status, answer = get(asked, path, **parameters)
        if status == HTTPStatus.GATEWAY_TIMEOUT:
            return None
        assert status == 200, answer
        validate_response("GET", f"/{path}", 200, answer)
        return not answer["nodes"] and answer

    return until(attempt, "every node responds")


def subscriptions(asked, /, **parameters):
    rows, after = [], ""
    while after is not None:
        page = complete(asked, "subscription-list", after=after, **parameters)
        rows += [(row["node"], row["client"], row["filter"]) for row in page["items"]]
        after = page.get("next")
    return rows


def test_clients_are_found_by_user_and_address(pair):
    def ids(**parameters):
        return {item["id"] for item in complete(pair[0], "clients", **parameters)["items"]}

    with Client(pair[0], "savanna"), Client(pair[1], "other"), Visitor(pair[1], user="anna", password="open"):
        (visitor,) = ids(search="visitor")
        address = complete(pair[0], "client", id="other")["client"]["address"]
        assert ids(user="nn") == ids(user="a*a", sort="queued") == ids(user="*") == {visitor}
        assert ids(search="anna") == {"savanna"}
        assert ids(any="anna") == {"savanna", visitor}
        assert ids(address=address, search="other") == ids(any=address, search="other") == {"other"}
        assert ids(address="127.0.0.1:*") >= {"savanna", "other", visitor}
        assert ids(address="127.0.0.2") == ids(user="anna", state="disconnected") == set()


@pytest.mark.parametrize(
    ("version", "clean", "expiry", "reported"), [(4, False, None, None), (4, True, None, 0), (5, True, 60, 60)]
)
def test_persistent_sessions_are_reported(pair, version, clean, expiry, reported):
    with Client(pair[1], version=version, clean=clean, expiry=expiry) as client:
        client.subscribe("session/#", 1)
        answer = complete(pair[0], "client", id=client.client_id)
        assert answer["details"].get("session_expiry_seconds") == reported
        for item in answer["client"], clients(pair[1], "--search", client.client_id)["items"][0]:
            assert (item["persistent"], item["subscriptions"]) == (reported != 0, 1)


def test_subscriptions_are_paged_and_searched(pair):
    expected = []
    with ExitStack() as stack:
        for number in range(4):
            node = pair[number % 2]
            client = stack.enter_context(Client(node, f"row-{number}", clean=False, expiry=600))
            for topic_filter in ["$share/g/line/+", f"line/{number}/#", "ü/<b>"]:
                client.subscribe(topic_filter, 1)
                expected.append((node.name, client.client_id, topic_filter))
        for limit in 1, 5, 6, 100:
            assert subscriptions(pair[0], search="row-", limit=limit) == sorted(expected)
        assert subscriptions(pair[0], search="e/3/#") == [(pair[1].name, "row-3", "line/3/#")]
        assert len(subscriptions(pair[0], search="$share/*", node=pair[1].name)) == 2
    offline = {"node": pair[1].name, "client": "row-3", "filter": "line/3/#", "qos": 1, "connected": False}
    until(lambda: found(pair[0], "subscription-list", search="e/3/#")["items"] == [offline], "the client is offline")


@pytest.mark.full
def test_very_long_filters_do_not_break_paging(pair):
    filters = {"x" * 65_000 + str(number) for number in range(20)}
    with Client(pair[1], "verbose") as client:
        for topic_filter in filters:
            client.subscribe(topic_filter)
        assert sorted(row[2] for row in subscriptions(pair[0], search="verbose")) == sorted(filters)


def test_a_queue_is_listed_page_by_page(pair):
    with Client(pair[1], clean=False, expiry=600, manual_ack=True) as client:
        client.subscribe("queued/#", 1)
        for payload in [b"text", b"\xff"]:
            client.publish("queued/a", payload, qos=1)
        first = complete(pair[0], "queue", id=client.client_id, limit=1)
        second = complete(pair[0], "queue", id=client.client_id, after=first["next"])
    assert (first["count"], [item["payload"] for item in first["items"]]) == (2, ["text"])
    assert [item["payload_base64"] for item in second["items"]] == ["/w=="]
    assert not {"count", "next"} & set(second)


def test_invalid_parameters_are_named(pair):
    for path, name, value in [
        ("history", "range", "week"),
        ("subscription-list", "limit", 1001),
        ("subscription-list", "after", "nonsense"),
        ("clients", "any", "x" * 1025),
    ]:
        status, problem = get(pair[0], path, **{name: value})
        assert status == 400 and f"'{name}'" in problem["detail"]
    assert get(pair[0], "history", node="unknown")[0] == 404


def test_totals_count_retained_messages_once(cluster):
    first, second = start_pair(cluster)
    with Client(second, clean=False, expiry=600) as offline:
        offline.subscribe("a", 1)
    with Client(first) as publisher, Client(second) as subscriber:
        subscriber.subscribe("$share/g/b")
        publisher.publish("a", "x", qos=1, retain=True)
        until(lambda: found(second, "status")["broker"]["retained_messages"] == 1, "both nodes retain the message")
        totals = {"connections": 2, "sessions": 1, "subscriptions": 2, "queued": 1, "retained": 1}
        until(lambda: found(first, "history")["totals"] == totals, "the totals are right")
    for name, seconds in ("hour", 3600), ("day", 86_400):
        history = complete(first, "history", range=name)
        for values in history["series"].values():
            assert len(values) * history["interval_seconds"] == seconds
            assert values[0] is None


@pytest.mark.full
@pytest.mark.parametrize("system_interval", ["0", "10"])
def test_history_counts_each_message_once_even_after_a_restart(cluster, system_interval):
    first, second = start_pair(cluster, "--sys-interval", system_interval)

    def count(name):
        return round(10 * sum(value or 0 for value in found(first, "history")["series"][name]))

    # The first point averages over only a part of its interval, so no message may count toward it. A peer's record
    # spreads a message over up to 30 s, if it joins two samples and misses a third.
    until(lambda: found(second, "history", node=second.name)["series"]["sent"][-4] is not None, "four points exist", 90)
    with Client(first) as publisher, Client(second) as subscriber:
        subscriber.subscribe("a", 1)
        for _ in range(50):
            publisher.publish("a", "x", qos=1)
        # A sample spreads the messages over 10 s, which can end in the next point. A peer has that point 20 s later.
        settled = time.time() + 41
        until(lambda: found(first, "history")["end"] > settled, "the points are complete", 120)
        until(lambda: (count("received"), count("sent")) == (50, 50), "all messages are counted")
    second.pause()
    history = found(first, "history")
    second.process.send_signal(signal.SIGCONT)
    assert [node["name"] for node in history["nodes"]] == [second.name]
    second.kill()
    second.start()
    complete(first, "history")
    assert (count("received"), count("sent")) == (50, 50)


@pytest.mark.full
def test_history_keeps_the_past_of_a_dead_node(cluster):
    first, second = start_pair(cluster)

    def connections():
        return found(first, "history")["series"]["connections"]

    with Client(second), Client(second), Client(second):
        until(lambda: connections().count(3) >= 3, "three points have the connections", 120)
        second.kill()
    until(lambda: connections()[-1] == 0, "the outage is visible", 90)
    history = found(first, "history")
    assert 3 in history["series"]["connections"]
    assert history["totals"]["connections"] == 0 and 359 in history["partial"]
