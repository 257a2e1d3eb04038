"""The web console's Stations view, in a browser."""

import pytest
from playwright.sync_api import expect

import support.page
from support.api import found
from support.console import FREE
from support.directory_support import add_user, log_in, secured_node, set_role
from support.openapi import validate_response
from support.page import MARKUP, address, column
from support.stations import health

browser, page = support.page.browser, support.page.page


@pytest.fixture
def node(cluster, tmp_path):
    return secured_node(cluster, tmp_path, flags=["--console-anonymous", "loopback"], ports=FREE)


def test_the_unwell_stations_come_first_and_their_text_stays_text(node, page):
    page.goto(address(node, "stations"))
    expect(page.get_by_text("A station is a gateway")).to_be_visible()
    set_role(node, "station", write=["%u/#"])
    for name in ("ps01", "ps02", "ps03", "ps04"):
        add_user(node, name, roles=["station"])
    with log_in(node, "ps03", persistent=True) as gone:
        gone.publish("ps03/health", health("ok"), retain=True)
    with log_in(node, "ps01") as well, log_in(node, "ps04") as unwell:
        well.publish("ps01/health", health("ok"), retain=True)
        unwell.publish("ps04/health", health("critical", MARKUP), retain=True)
        validate_response("GET", "/stations", 200, found(node, "stations"))
        page.goto(address(node, "alerts"))
        page.locator("[data-alert=stations_unwell] a").click()
        expect(column(page, "Name")).to_have_text(["ps04", "ps03", "ps02", "ps01"])
        expect(column(page, "State")).to_have_text(["critical", "offline", "unseen", "ok"])
        expect(column(page, "Alerts").first).to_have_text(MARKUP)


def test_the_menu_takes_two_rows_on_a_phone(node, page):
    page.set_viewport_size({"width": 360, "height": 640})
    page.goto(address(node, "stations"))
    expect(page.get_by_text("A station is a gateway")).to_be_visible()
    boxes = [link.bounding_box() for link in page.locator("#menu a").all()]
    assert len({box["y"] for box in boxes}) == 2
    assert max(box["x"] + box["width"] for box in boxes) <= 360
