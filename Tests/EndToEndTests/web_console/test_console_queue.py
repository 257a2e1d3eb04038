"""The web console's Queue view, in a browser."""

import re

import pytest
from playwright.sync_api import expect

import support.page
from support.alert_scenarios import gateway
from support.api import found
from support.bridges import send_numbers
from support.console import FREE
from support.directory_support import log_in
from support.dunlin import Client, unique, until
from support.page import MARKUP, WIDE, address, column, visit

browser, page, pair = support.page.browser, support.page.page, support.page.pair


def offline_session(node, topic_filter):
    with Client(node, unique(MARKUP), clean=False, expiry=600) as client:
        client.subscribe(topic_filter, 1)
    name = client.client_id
    until(lambda: found(node, "client", id=name)["client"]["state"] == "disconnected", "the client is offline")
    return name


def purge(page, result):
    page.get_by_role("button", name="Purge").click()
    expect(page.get_by_role("main").get_by_role("status")).to_contain_text(result)


def test_a_queue_is_listed_filtered_and_purged_from_another_node(pair, page):
    stem = unique("plant")
    name, topics = offline_session(pair[1], f"{stem}/#"), [f"{stem}/{MARKUP}", f"{stem}/binary"]
    with Client(pair[1]) as publisher:
        publisher.publish(topics[0], MARKUP, qos=1)
        publisher.publish(topics[1], b"\xff\x00", qos=1)
    visit(page, pair[0], "client", id=name)
    page.get_by_role("link", name="Show queue").click()
    expect(page.get_by_role("heading", level=1)).to_have_text(f"Queue of {name}")
    expect(page.get_by_role("heading", name="2 messages in the queue")).to_be_visible()
    expect(column(page, "Topic")).to_have_text(topics)
    expect(column(page, "Payload")).to_have_text([MARKUP, "ff 00 (binary, 2 B)"])
    expect(column(page, "State")).to_have_text(["queued"] * 2)
    expect(column(page, "QoS")).to_have_text(["1"] * 2)
    expect(column(page, "Age")).to_have_text([re.compile(r"^\d+ (s|min)$")] * 2)
    expect(page.locator("img")).to_have_count(0)
    page.get_by_label("Topic filter").fill("+/binary")
    purge(page, "Search first")
    page.get_by_label("Topic filter").press("Enter")
    expect(column(page, "Topic")).to_have_text(topics[1:])
    purge(page, "Deleted 1 message.")
    expect(page.get_by_text("No matching messages.")).to_be_visible()
    visit(page, pair[0], "queue", id=name)
    expect(column(page, "Topic")).to_have_text(topics[:1])
    page.get_by_label("Older than").fill("1d")
    page.keyboard.press("Enter")
    expect(page.get_by_text("No matching messages.")).to_be_visible()


@pytest.mark.full
@WIDE
def test_a_queue_is_paged_and_purged_only_after_confirmation(pair, page):
    topic = unique("paged")
    name = offline_session(pair[0], topic)
    send_numbers(pair[0], topic, range(130), 1)
    visit(page, pair[0], "queue", id=name, topic=topic)
    expect(column(page, "Payload")).to_have_text([str(number) for number in range(100)])
    page.get_by_role("link", name="Next page").click()
    expect(column(page, "Payload")).to_have_text([str(number) for number in range(100, 130)])
    page.evaluate("() => { window.confirm = (text) => (window.asked = text, window.answer); }")
    page.get_by_role("button", name="Purge").click()
    assert f"that match {topic} from the queue of {name}?" in page.evaluate("window.asked")
    assert found(pair[0], "queue", id=name)["count"] == 130
    page.evaluate("window.answer = true")
    purge(page, "Deleted 130 messages.")
    expect(page.get_by_role("heading", name="0 messages in the queue")).to_be_visible()


@pytest.mark.full
@WIDE
@pytest.mark.parametrize("fails", [False, True])
def test_the_queue_view_follows_the_pagination_cursor_when_it_lists_and_purges(pair, page, fails):
    empty = {"queue": "x", "items": [], "deleted": 0, "kept": 0, "nodes": []}
    item = {"node": "n1", "client": "x", "state": "in_flight", "qos": 1, "retain": False}

    def respond(route):
        is_first = "after=cursor" not in route.request.url
        if route.request.method == "GET":
            return route.fulfill(json=empty | ({"count": 9, "next": "cursor"} if is_first else {"items": [item]}))
        if is_first:
            missing = [{"name": MARKUP, "answer": "silent"}]
            return route.fulfill(json=empty | {"deleted": 5, "next": "cursor", "nodes": missing})
        if fails:
            return route.fulfill(json={"detail": MARKUP}, headers={"Dunlin-Status": "409"})
        return route.fulfill(json=empty | {"deleted": 3})

    page.route(re.compile("/api/v1/queue"), respond)
    visit(page, pair[0], "queue", id="x")
    expect(column(page, "Topic")).to_have_text(["not stored for a clean session"])
    purge(page, f"Deleted {5 if fails else 8} messages. Messages on {MARKUP} were not deleted")
    expect(page.get_by_text(f"The purge did not finish: {MARKUP}")).to_have_count(int(fails))


@pytest.mark.full
@WIDE
def test_a_purge_keeps_messages_in_flight_to_a_connected_client(pair, page):
    topic = unique("stuck")
    with log_in(pair[0], persistent=True) as client:
        client.subscribe(topic, 1)
        send_numbers(pair[0], topic, range(2), 1)
        client.packet(), client.packet()
        visit(page, pair[0], "queue", id=client.client_id)
        expect(column(page, "State")).to_have_text(["in flight"] * 2)
        purge(page, "Deleted 0 messages. 2 messages in flight to a connected client could not be deleted.")


@pytest.mark.full
def test_a_share_group_links_to_its_queue(cluster, page):
    node = cluster.node(ports=FREE)
    offline_session(node, f"$share/{MARKUP}/jobs/#")
    send_numbers(node, "jobs/a", range(3), 1)
    page.goto(address(node, "subscriptions"))
    page.get_by_role("table", name="Share groups").get_by_role("link", name="3", exact=True).press("Enter")
    expect(page.get_by_role("heading", level=1)).to_have_text(f"Queue of $share/{MARKUP}/jobs/#")
    expect(column(page, "Payload")).to_have_text(["0", "1", "2"])
    purge(page, "Deleted 3 messages.")
    expect(page.get_by_text("The queue is empty.")).to_be_visible()


@pytest.mark.full
@WIDE
def test_a_bridge_links_to_its_backlog(cluster, page, tmp_path):
    with gateway(cluster, tmp_path) as (node, uplink):
        uplink.fail()
        page.goto(address(node, "bridges"))
        expect(column(page, "State")).to_have_text(["connecting"])
        send_numbers(node, "plant/a", range(3), 1)
        column(page, "Backlog").get_by_role("link").press("Enter")
        expect(column(page, "Payload")).to_have_text(["0", "1", "2"])
        purge(page, "Deleted 3 messages.")


@pytest.mark.full
@WIDE
@pytest.mark.parametrize(
    ("parameters", "text"),
    [({"id": MARKUP}, "no session for"), ({"id": "x", "topic": "a/#/b"}, "'topic'"), ({}, "'id'")],
)
def test_an_invalid_queue_request_shows_an_error_and_keeps_the_form_visible(pair, page, parameters, text):
    visit(page, pair[0], "queue", **parameters)
    expect(page.locator("#view .note.bad")).to_contain_text(text)
    expect(page.locator("#view form")).to_be_visible()
    expect(page.get_by_role("button", name="Purge")).to_have_count(0)


@pytest.mark.full
@WIDE
def test_a_viewer_is_told_the_required_permission(cluster, page, tmp_path):
    (tmp_path / "tokens").write_text(f"view {'t' * 32}\n")
    flags = ["--console-token-file", str(tmp_path / "tokens"), "--console-anonymous", "nobody"]
    page.add_init_script(f"localStorage.setItem('dunlin-token', '{'t' * 32}')")
    visit(page, cluster.node(ports=FREE, flags=flags), "queue", id="x")
    expect(page.get_by_text("requires the operate permission")).to_be_visible()
