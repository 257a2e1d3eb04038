"""The web console that every node serves, in a browser."""

import subprocess

import pytest
from playwright.sync_api import expect

import support.page
from support.api import around, found
from support.console import FREE, ask
from support.dunlin import BINARY, Client, unique, until
from support.mqtt5 import Endpoint, Peer
from support.page import FILES, MARKUP, NARROW, WIDE, address

pair, browser, page = support.page.pair, support.page.browser, support.page.page


def test_all_console_files_are_embedded_in_the_binary_and_small(pair):
    names = [file.name for file in FILES.iterdir()]
    for name in names:
        assert ask(pair[0], f"/{name}" if name != "index.html" else "/") == (200, (FILES / name).read_text())
    assert sum(file.stat().st_size for file in FILES.iterdir()) <= 500_000
    # These APIs could insert client-supplied text into the page as markup.
    for name in names:
        text = (FILES / name).read_text()
        assert not any(way in text for way in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write"]), name


def check_until(page, text):
    """The Find view does not refresh itself, and its result is incomplete if a peer responds late."""

    def is_shown():
        expect(page.locator(".find-steps, #view .note.bad")).to_be_visible()
        return page.get_by_text(text).is_visible() or page.get_by_role("button", name="Check").press("Enter")

    until(is_shown, text)


@pytest.mark.full
def test_the_find_view_explains_why_a_message_does_not_arrive(pair, page):
    sender, topic = unique("sensor"), f"{unique('plant')}/temperature"
    page.goto(address(pair[0]))
    expect(page.get_by_role("heading", name="Healthy: 2 nodes")).to_be_visible()
    page.keyboard.press("/")
    page.keyboard.type(topic)
    page.keyboard.press("Enter")
    check_until(page, "This topic has no subscribers. ← delivery stops here")
    with Client(pair[1], client_id=unique("db")) as receiver:
        receiver.subscribe(topic, qos=1)
        page.get_by_label("Publisher's client ID").fill(sender)
        page.keyboard.press("Enter")
        check_until(page, f"Client {sender} was not found on any node.")
        with Client(pair[1], client_id=sender):
            check_until(page, "No delivery problems found")


def test_a_client_can_be_found_traced_and_disconnected(pair, page):
    name = unique(f"press {MARKUP}")
    with Client(pair[1], client_id=name) as client:
        page.goto(address(pair[0], "clients"))
        page.get_by_role("main").get_by_label("Client ID").fill(name)
        # The unfiltered list has the link too, but is about to be replaced.
        with page.expect_response(lambda response: "=press" in response.url):
            page.keyboard.press("Enter")
        page.get_by_role("link", name=name).press("Enter")
        expect(page.get_by_text(f"Connected to {pair[1].name} for")).to_be_visible()
        page.get_by_role("button", name="Start").click()
        lines = page.locator(".lines")

        def traced():
            client.publish("press/1", MARKUP, qos=1)
            return "PUBLISH" in lines.inner_text()

        until(traced, "the trace shows what it sends")
        assert MARKUP in lines.inner_text()
        page.get_by_label("Ban duration").select_option("1 minute")
        page.get_by_role("button", name="Disconnect").click()
        expect(page.get_by_text("Client disconnected.")).to_be_visible()
        expect(page.get_by_text("by the broker").first).to_be_visible()


def test_a_message_published_in_the_console_is_received_there(pair, page):
    topic = f"{unique('lab')}/{MARKUP}"
    page.goto(address(pair[0], "publish"))
    page.get_by_label("Subscribe to").fill(f"{topic}/#")
    page.get_by_role("button", name="Subscribe").click()
    expect(page.get_by_text("Connected as console-")).to_be_visible()
    page.get_by_label("Topic", exact=True).fill(topic)
    page.get_by_label("Payload").fill('{"temp": 21.5, "text": "<b>hot</b>"}')
    page.get_by_label("Retain", exact=True).check()
    page.get_by_role("button", name="Send", exact=True).click()
    expect(page.get_by_role("cell", name="<b>hot</b>")).to_be_visible()
    # The topic is listed with its value, and the view is subscribed to it.
    page.goto(address(pair[1], "topics"))
    page.get_by_label("Filter topics").fill(topic)
    expect(page.get_by_role("treeitem", name="<b>hot</b>")).to_be_visible()
    page.goto(address(pair[1], f"retained?filter={topic.split('/')[0]}/%23"))
    page.get_by_role("checkbox", name=f"Select {topic}").check()
    page.get_by_role("button", name="Delete 1 selected").click()
    expect(page.get_by_text("No matching retained messages.")).to_be_visible()


def test_the_node_view_says_whether_a_node_can_be_restarted(pair, page):
    with Client(pair[1], client_id=unique("c")):
        page.goto(address(pair[0], f"node?name={pair[1].name}"))
        expect(page.get_by_text(f"Yes: {pair[0].name} can take over its 1 client.")).to_be_visible()
        expect(page.get_by_role("cell", name="command line").first).to_be_visible()


def test_a_console_link_logs_in_and_its_key_is_removed_from_the_url(cluster, page):
    node = cluster.node(ports=FREE, flags=["--console-anonymous", "nobody"])
    command = [BINARY, "console", "--node", node.name]
    link = subprocess.run(command, check=True, capture_output=True, text=True, env=around(node)).stdout.strip()
    page.goto(address(node))
    expect(page.get_by_role("heading", name="Log in")).to_be_visible()
    page.goto(link)
    expect(page.get_by_role("heading", name="Healthy:")).to_be_visible()
    assert "key" not in page.url
    # A background request can open the login dialog before the page reloads.
    with page.expect_event("load"):
        page.get_by_role("button", name="Log out").click()
    expect(page.get_by_role("heading", name="Log in")).to_be_visible()


@NARROW
@pytest.mark.full
def test_the_whole_menu_is_visible_on_a_phone_screen(pair, page):
    page.goto(address(pair[0]))
    for name in ["Overview", "Subscriptions", "Retained", "Topics", "Bridges", "Stations", "Access", "Log"]:
        expect(page.get_by_role("navigation").get_by_role("link", name=name)).to_be_in_viewport(ratio=0.9)


@pytest.mark.full
@WIDE
def test_an_unknown_client_is_not_shown_as_an_error(pair, page):
    page.goto(address(pair[0], "client?id=nobody"))
    expect(page.get_by_text("This client has no connection or session on any node")).to_be_visible()
    page.get_by_label("Topic", exact=True).fill("plant/1")
    page.get_by_role("button", name="Check").click()
    expect(page.get_by_text("Client 'nobody' is not connected")).to_be_visible()


@pytest.mark.full
@WIDE
def test_a_node_that_disappears_between_two_requests_is_not_shown_as_an_error(pair, page):
    nodes = found(pair[0], "nodes")
    nodes["items"][1]["node"]["name"] = "gone"
    page.route("**/api/v1/nodes", lambda route: route.fulfill(json=nodes))
    page.goto(address(pair[0], "node?name=gone"))
    expect(page.locator(".note")).to_contain_text("There is no node 'gone'")


@pytest.mark.full
def test_retained_messages_say_when_they_expire(pair, page):
    topic = unique("offers")
    with Peer(Endpoint(pair[0])) as peer:
        peer.publish(f"{topic}/brief", b"1", qos=1, retain=True, MessageExpiryInterval=9000)
        peer.publish(f"{topic}/lasting", b"2", qos=1, retain=True)
    page.goto(address(pair[0], f"retained?filter={topic}/%23"))
    expect(page.locator("td[data-label=Expires]")).to_have_text(["in 2 h", "never"])


@pytest.mark.parametrize(
    ("page", "subscription", "level"),
    [("wide", "valve/7/set", ""), ("narrow", "$share/valves/valve/+/set", "7")],
    indirect=["page"],
)
@pytest.mark.full
def test_a_message_sent_from_the_client_view_reaches_that_client(pair, page, subscription, level):
    with Client(pair[1]) as client:
        client.subscribe(subscription, qos=1)
        page.goto(address(pair[0], f"client?id={client.client_id}"))
        page.get_by_role("link", name="Send a message").click()
        expect(page.get_by_role("textbox", name="Topic" if level else "Payload", exact=True)).to_be_focused()
        page.keyboard.type(level)
        page.get_by_label("Payload").fill("open")
        page.get_by_role("button", name="Send", exact=True).click()
        message = client.receive()
        assert (message.topic, message.payload) == ("valve/7/set", b"open")
