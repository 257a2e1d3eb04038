"""The web console's views that use MQTT: Topics and Publish."""

import pytest
from playwright.sync_api import expect

import support.page
from support.dunlin import Client, unique
from support.mqtt5 import Endpoint, Peer
from support.page import MARKUP, NARROW, WIDE, address, listen, press, see, write

browser, page, pair = support.page.browser, support.page.page, support.page.pair


def subscribe(page, topic):
    write(page, {"Subscribe to": topic})
    press(page, "Subscribe")
    see(page, f"{topic} ✕")


@WIDE
@pytest.mark.full
def test_a_message_is_sent_with_properties(pair, page):
    topic = unique("order")
    with Peer(Endpoint(pair[0])) as peer:
        peer.subscribe(topic)
        page.goto(address(pair[0], f"publish?topic={topic}"))
        page.get_by_text("Properties", exact=True).click()
        write(page, {"Content type": "text/plain", "Response topic": "answer", "Correlation data": "ä"})
        write(page, {"Message expiry": "70000s", "User properties": "a=1\na=b=c"})
        page.get_by_label("UTF-8 indicator").check()
        press(page, "Send")
        came = peer.receive().properties
    assert (came.ContentType, came.ResponseTopic, came.CorrelationData) == ("text/plain", "answer", "ä".encode())
    assert (came.UserProperty, came.PayloadFormatIndicator) == ([("a", "1"), ("a", "b=c")], 1)
    assert 69_900 < came.MessageExpiryInterval <= 70_000


@pytest.mark.full
@WIDE
def test_the_publish_view_explains_why_a_message_is_invalid(pair, page):
    page.goto(address(pair[0], "publish"))
    page.get_by_text("Properties", exact=True).click()
    page.locator("[name=format]").select_option("JSON")
    for fields, reason in [
        ({"Topic": "a", "Payload": "{"}, "is not valid JSON"),
        ({"User properties": "a"}, "as name=value on its own line"),
        ({"Topic": "a/#"}, "allowed only in subscriptions"),
    ]:
        write(page, fields)
        press(page, "Send")
        see(page, reason)


@pytest.mark.full
@NARROW
def test_a_received_message_is_republished_unchanged(pair, page):
    topic, payload = unique("raw"), bytes(range(256))
    page.goto(address(pair[0], "publish"))
    subscribe(page, topic)
    with Peer(Endpoint(pair[0])) as peer:
        peer.subscribe(topic, qos=2)
        peer.publish(topic, payload, qos=2, CorrelationData=b"\0\xff", UserProperty=[("a", MARKUP), ("a", "")])
        properties = peer.receive().properties.json()
        see(page, f"a={MARKUP}")
        for rows, buttons in enumerate([["Resend"], ["Edit", "Send"]], 2):
            for name in buttons:
                press(page, name)
            came = peer.receive()
            assert (came.payload, came.qos, came.properties.json()) == (payload, 2, properties)
            expect(page.locator("tbody tr")).to_have_count(rows)


@pytest.mark.full
@NARROW
def test_a_will_is_published_only_if_asked_for(pair, page):
    topic = unique("will")
    with Peer(Endpoint(pair[0])) as peer:
        peer.subscribe(topic, qos=2, as_published=True)
        page.goto(address(pair[0], "publish"))
        page.get_by_text("Session and will").click()
        page.get_by_label("Will QoS").select_option("1")
        page.get_by_label("Retain the will").check()
        for way in ["Disconnect", "Disconnect with will"]:
            write(page, {"Client identifier": unique("c"), "Will topic": topic, "Will message": way})
            write(page, {"Will delay": "0"})
            press(page, "Connect")
            press(page, way)
        will = peer.receive()
    assert (will.payload, will.qos, will.retain) == (b"Disconnect with will", 1, True)


@pytest.mark.full
@WIDE
def test_a_session_is_resumed_without_clean_start(pair, page):
    topic = unique("kept")
    page.goto(address(pair[0], "publish"))
    page.get_by_text("Session and will").click()
    write(page, {"Session expiry": "10m"})
    subscribe(page, topic)
    press(page, "Disconnect")
    with Client(pair[0]) as client:
        client.publish(topic, "meanwhile", qos=1)
    page.get_by_label("Clean start").uncheck()
    press(page, "Connect")
    see(page, "session resumed")
    see(page, "meanwhile")


@pytest.mark.full
@WIDE
def test_the_retained_message_of_a_topic_is_deleted(pair, page):
    topic = unique("old")
    with Client(pair[0]) as client:
        client.publish(topic, "stale", qos=1, retain=True)
    listen(page, pair[0], topic)
    for answer in ["Retained message deleted.", "This topic has no retained message."]:
        press(page, "Delete retained message")
        see(page, answer)
