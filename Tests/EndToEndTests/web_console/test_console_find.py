"""The web console's Find view names the reason why a subscriber receives no messages."""

import re

import pytest
from playwright.sync_api import expect

import support.page
from support.api import found
from support.bridges import send_numbers
from support.console import FREE
from support.directory_support import NOT_AUTHORIZED, log_in
from support.dunlin import PATIENCE, Client, unique, until
from support.mqtt5 import Endpoint, Peer
from support.page import MARKUP, WIDE, column, visit

browser, page = support.page.browser, support.page.page

FINE = "No delivery problems found"


def start(cluster, directory):
    (directory / "acl").write_text("topic readwrite plant/#\ntopic write secret/#\n")
    flags = ["--acl-file", str(directory / "acl"), "--console-anonymous", "loopback", "--no-strict-topics"]
    return cluster.node(ports=FREE, flags=flags)


@pytest.fixture(scope="module")
def node(shared_cluster, tmp_path_factory):
    return start(shared_cluster, tmp_path_factory.mktemp("find"))


@pytest.fixture
def topic():
    return f"plant/{unique(MARKUP)}"


def step(page, name):
    return page.locator(".find-steps li").filter(has=page.get_by_text(name, exact=True))


def expect_reason(page, node, topic, subscriber, reason):
    visit(page, node, "find", topic=topic, subscriber=subscriber)
    expect(step(page, "Subscriber")).to_contain_text(reason)
    expect(step(page, "Subscriber")).to_contain_text("delivery stops here")
    expect(page.locator("img")).to_have_count(0)


def test_the_find_view_reports_a_subscribers_missing_permissions(node, page):
    with log_in(node, client_id=unique(MARKUP)) as client:
        name = client.client_id
        assert client.subscribe("secret/a") == NOT_AUTHORIZED
        visit(page, node, "find", topic="secret/a")
        expect(step(page, "Subscribers")).to_contain_text("may also have been refused. Enter the subscriber's")
        page.get_by_label("Subscriber's client ID").fill(name)
        page.keyboard.press("Enter")
        expect(step(page, "Subscriber")).to_contain_text(f"{name} is not allowed to subscribe")
        assert client.subscribe("#") == 0
        reason = f"{name} is subscribed, but lacks read permission"
        visit(page, node, "find", topic="secret/a", client=name)
        expect(step(page, "Subscribers")).to_contain_text(reason)
        expect(page.get_by_text("no subscribers")).to_have_count(0)
        expect_reason(page, node, "secret/a", name, reason)


def test_a_retained_topic_with_a_control_character_is_named_and_can_be_deleted(node, page):
    with Client(node) as script:
        for topic in ("plant/oven\r", "plant/oven"):
            script.publish(topic, "180", 1, retain=True)
    visit(page, node, "find", topic="plant/line")
    expect(step(page, "Retained message")).to_contain_text(r"again and again: plant/oven\u{d}.")
    page.get_by_role("link", name="Show these messages").click()
    expect(page.locator(".retained-topic")).to_have_text([r"plant/oven\u{d}"])
    page.on("dialog", lambda dialog: dialog.accept())
    page.get_by_role("button", name="Select all").click()
    page.get_by_role("button", name="Delete 1 selected").click()
    expect(page.get_by_text("No matching retained messages.")).to_be_visible()
    assert [item["topic"] for item in found(node, "retained")["items"]] == ["plant/oven"]


@pytest.mark.full
@WIDE
def test_a_stuck_subscriber_is_named_with_its_queue(node, page, topic):
    with log_in(node, client_id=unique(MARKUP), persistent=True) as stuck, Client(node) as sensor:
        stuck.subscribe(topic, 1)
        send_numbers(node, topic, range(1500), 1)

        def delay():
            return found(node, "subscriptions", topic=topic)["items"][0]["delay_seconds"]

        until(lambda: delay() >= 10, "the subscriber counts as stuck", PATIENCE + 10)
        reason = f"{stuck.client_id} is connected, but is not acknowledging messages or is too slow."
        reason += " Its queue holds 1,500 messages"
        expect_reason(page, node, topic, stuck.client_id, reason)
        for publisher in [sensor.client_id, stuck.client_id]:
            visit(page, node, "find", topic=topic, client=publisher)
            expect(step(page, "Publisher")).to_contain_text(publisher)
            expect(step(page, "Subscribers")).to_contain_text(reason)
            expect(page.get_by_text(FINE)).to_have_count(0)
        expect(step(page, "Publisher")).to_contain_text("also a subscriber")
        page.get_by_role("link", name="Show queue").click()
        expect(column(page, "State").first).to_have_text("in flight")


@pytest.mark.full
@WIDE
@pytest.mark.parametrize(
    ("qos", "reason"), [(0, " and subscribed with QoS 0"), (1, ". QoS 1 and 2 messages are queued until it reconnects")]
)
def test_the_find_view_says_whether_messages_for_an_offline_subscriber_are_queued_or_lost(
    node, page, topic, qos, reason
):
    with Client(node, unique(MARKUP), expiry=600) as client:
        client.subscribe(topic, qos)
    name = client.client_id
    until(lambda: found(node, "client", id=name)["client"]["state"] == "disconnected", "the client is offline")
    expect_reason(page, node, topic, name, f"{name} is offline{reason}")


@pytest.mark.full
@WIDE
def test_the_find_view_distinguishes_unknown_mismatched_and_matching_subscribers(node, page, topic):
    name = unique(MARKUP)
    expect_reason(page, node, topic, name, f"Client {name} was not found on any node.")
    with Client(node, name) as client, Client(node) as other:
        client.subscribe(f"{topic}/typo")
        page.goto("about:blank")
        expect_reason(page, node, topic, name, f"{name} has no subscription that matches")
        expect(step(page, "Subscriber")).to_contain_text(f"Its filters: {topic}/typo")
        for member in client, other:
            member.subscribe(f"$share/g/{topic}")
        page.reload()
        expect(step(page, "Subscriber")).to_contain_text("only one member of the group")
        client.subscribe(topic)
        visit(page, node, "find", topic=topic, client=other.client_id, subscriber=name)
        expect(page.get_by_text(FINE)).to_be_visible()


@pytest.mark.full
@WIDE
def test_the_find_view_explains_why_a_subscribers_messages_were_dropped(cluster, page, topic, tmp_path):
    node = start(cluster, tmp_path)
    with Peer(Endpoint(node), "small", MaximumPacketSize=200) as client:
        client.subscribe(topic, 1)
        send_numbers(node, topic, range(1), 1, 500)
        until(lambda: found(node, "alerts")["items"], "there is an alert")
        expect_reason(page, node, topic, "small", "maximum packet size")


def mock_subscribers(page, **body):
    page.route(re.compile(r"/api/v1/subscriptions\?"), lambda route: route.fulfill(json={"nodes": []} | body))


def subscriber(name, state, **fields):
    return {"node": "n1", "client": {"id": name, "state": state, "queued_messages": 7}, "filters": ["#"]} | fields


@pytest.mark.full
def test_the_entered_client_is_named_among_many_stuck_subscribers(node, page):
    names = [*(f"other-{number}" for number in range(9)), MARKUP]
    mock_subscribers(page, items=[subscriber(name, "connected", delay_seconds=10) for name in names])
    visit(page, node, "find", topic="plant/a", client=MARKUP)
    expect(step(page, "Subscribers")).to_contain_text(f"{MARKUP} is connected, but")
    expect(step(page, "Subscribers")).to_contain_text("5 more subscribers")
