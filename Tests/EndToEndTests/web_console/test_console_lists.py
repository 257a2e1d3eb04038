"""The web console's Clients, client, Subscriptions and Find views, in a browser."""

import subprocess
import sys

import pytest
from playwright.sync_api import expect

import support.page
from support import wire
from support.console import FREE
from support.directory_support import add_user, log_in, secured_node
from support.dunlin import PATIENCE, ROOT, Client, unique
from support.page import MARKUP, WIDE, address, column, visit
from support.tiers import full_only

browser, page, pair = support.page.browser, support.page.page, support.page.pair


def header(page, heading):
    return page.get_by_role("button", name=heading, exact=True)


def fact(page, term):
    return page.locator(f'dt:text-is("{term}") + dd')


def search(page, text):
    box = page.get_by_role("main").get_by_role("searchbox")
    box.fill(text)
    box.press("Enter")


@pytest.mark.full
def test_clients_are_found_by_id_user_and_address(cluster, tmp_path, page):
    flags = ["--anonymous", "private", "--console-anonymous", "loopback"]
    node, name = secured_node(cluster, tmp_path, ports=FREE, flags=flags), unique(MARKUP)
    add_user(node, name)
    with log_in(node, client_id=name) as by_id, log_in(node, name) as by_user:
        visit(page, node, "clients", search=name)
        expect(column(page, "Client")).to_have_text([name, by_user.client_id])
        page.get_by_label("Search in").select_option("user")
        expect(column(page, "User")).to_have_text([name])
        page.get_by_label("Search in").select_option("address")
        expect(page.get_by_text("No matching clients.")).to_be_visible()
        search(page, "{}:{}".format(*by_id.socket.getsockname()))
        expect(column(page, "Client")).to_have_text([name])


@pytest.mark.full
@WIDE
def test_client_order_and_focus_survive_refreshes(pair, page):
    stem = unique("sorted") + "-"
    with Client(pair[1], f"{stem}2", expiry=600) as offline:
        offline.subscribe(stem, qos=1)
    with Client(pair[0], f"{stem}10"):
        visit(page, pair[0], "clients", search=stem)
        header(page, "Client").press("Enter")
        expect(column(page, "State")).to_have_text(["offline", "connected"])
        with Client(pair[1], f"{stem}1") as publisher:
            expect(column(page, "Client")).to_have_text([f"{stem}1", f"{stem}2", f"{stem}10"])
            expect(header(page, "Client")).to_be_focused()
            publisher.publish(stem, qos=1)
            header(page, "Queued").press("Enter")
            expect(page.get_by_label("Sort by")).to_have_value("queued")
            expect(column(page, "Queued").first).to_have_text("1")
            expect(header(page, "Queued")).to_be_focused()


@WIDE
@pytest.mark.parametrize(
    "case",
    [
        ({"version": 4, "clean": False}, "persistent", "never"),
        full_only(({"version": 4}, "clean", "on disconnect")),
        full_only(({"clean": False}, "clean", "on disconnect")),
        full_only(({"expiry": 5400}, "persistent", "1 h 30 min after disconnect")),
    ],
)
@pytest.mark.full
def test_a_session_is_described_as_clean_or_persistent(pair, page, case):
    options, session, expiry = case
    with Client(pair[1], unique(MARKUP) + ".", will={"topic": MARKUP}, **options) as client:
        client.subscribe(MARKUP)
        visit(page, pair[0], "clients", search=client.client_id)
        expect(column(page, "Session")).to_have_text([session])
        page.get_by_role("link", name=client.client_id).press("Enter")
        expect(fact(page, "Session")).to_have_text(session)
        expect(fact(page, "Session expiry")).to_have_text(expiry)
        expect(fact(page, "Will topic")).to_have_text(MARKUP)
        expect(column(page, "Filter")).to_have_text([MARKUP])


@pytest.mark.full
def test_subscriptions_are_listed_and_matched_against_a_topic(pair, page):
    stem = unique(MARKUP) + "/"
    filters = [f"{stem}+", f"$share/__proto__/{stem}#"]
    with Client(pair[0], unique(MARKUP)) as first, Client(pair[1]) as second:
        first.subscribe(filters[0], qos=2)
        second.subscribe(filters[1])
        visit(page, pair[0], "subscriptions", search=stem)
        expect(column(page, "Filter")).to_have_text(filters)
        expect(column(page, "QoS")).to_have_text(["2", "0"])
        expect(column(page, "Shared group")).to_have_text(["", "__proto__"])
        page.get_by_role("link", name=filters[1]).press("Enter")
        expect(column(page, "Client")).to_have_text([second.client_id])
        page.get_by_role("main").get_by_role("searchbox").fill(f"{stem}a")
        page.get_by_label("Match").select_option("topic")
        expect(column(page, "Client")).to_have_text([first.client_id, second.client_id])


@pytest.mark.full
@WIDE
def test_subscriptions_are_paged(pair, page):
    stem = unique("paged") + "/"
    filters = [f"{stem}{number:03}" for number in range(130)]
    with log_in(pair[1]) as client:
        client.send(wire.subscribe(*filters))
        assert client.packet()[0] == wire.SUBACK
        visit(page, pair[0], "subscriptions", search=stem)
        expect(column(page, "Filter")).to_have_text(filters[:100])
        expect(page.get_by_text("sort only this page")).to_be_visible()
        page.get_by_role("link", name="Next page").click()
        expect(column(page, "Filter")).to_have_text(filters[100:])
        page.get_by_role("combobox", name="Node").select_option(pair[0].name)
        expect(page.get_by_text("No matching subscriptions.")).to_be_visible()


@pytest.mark.full
@WIDE
@pytest.mark.parametrize("view", ["clients?node=nowhere", "subscriptions?topic=a/%23", "find?topic=a/%23"])
def test_an_invalid_search_shows_an_error_and_keeps_the_form_visible(pair, page, view):
    page.goto(address(pair[0], view))
    expect(page.locator("#view .note.bad")).to_be_visible()
    expect(page.locator("#view form")).to_be_visible()
    expect(page.locator("#stale")).to_be_hidden()


@WIDE
@pytest.mark.full
def test_find_and_the_client_view_show_the_alert_about_a_subscriber(pair, page):
    topic = unique("dropped")
    with Client(pair[0]) as client:
        client.subscribe(topic)
        alert = {"kind": "messages_dropped", "severity": "critical", "node": pair[0].name, "advice": ""}
        items = [alert | {"subject": "x", "message": "x"}, alert | {"subject": client.client_id, "message": MARKUP}]
        page.route("**/api/v1/alerts", lambda route: route.fulfill(json={"items": items, "nodes": []}))
        visit(page, pair[0], "find", topic=topic, client=client.client_id)
        expect(page.locator(".find-steps")).to_contain_text(MARKUP)
        expect(page.get_by_text("No delivery problems found")).to_have_count(0)
        page.get_by_role("link", name="Details").click()
        expect(page.locator("#view .note.bad")).to_have_text([MARKUP])


@pytest.mark.full
def test_every_view_fits_the_screen_with_plant_traffic(tmp_path):
    command = [sys.executable, ROOT / "Tests/EndToEndTests/screenshots.py", "--out", tmp_path, "--mode", "narrow"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=5 * PATIENCE)
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "overview-narrow.png").exists()
