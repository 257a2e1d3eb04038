"""What all views of the web console share (stale data, the alert indicator, tables), and the Log view."""

import re
import signal

import pytest
from playwright.sync_api import expect

import support.page
from support.console import FREE
from support.dunlin import PATIENCE, Client, unique, until
from support.page import FILES, MARKUP, WIDE, address

browser, page = support.page.browser, support.page.page

SET_HIDDEN = """(hidden) => {
  Object.defineProperty(document, "hidden", { value: hidden, configurable: true });
  document.dispatchEvent(new Event("visibilitychange"));
  return document.getElementById("health").textContent;
}"""
RECORD_RESPONSES = """
const parse = Response.prototype.json;
Response.prototype.json = function () {
  return parse.call(this).finally(() => (window.lastResponse = Date.now()));
};"""
STALE_STATE = """() => document.getElementById("stale").innerText.includes("not responding") && {
  silence: Date.now() - lastResponse,
  health: document.getElementById("health").textContent,
  text: document.body.innerText,
}"""
SHOW_TABLE = """async () => {
  const [{ dataTable }, { h }] = await Promise.all([import("./table.js"), import("./dom.js")]);
  window.table = dataTable("Example", [
    { heading: "Name", cell: (row) => row[0], value: (row) => row[0] },
    { heading: "Size", cell: (row) => row[1], value: (row) => row[1], class: "number" },
    { heading: "", cell: () => h("button", {}, "Delete") },
  ]);
  document.getElementById("view").replaceChildren(table.element);
  table.update([["n10", 9], ["n2", null], ["n1", 10]]);
}"""


@pytest.fixture(scope="module")
def node(shared_cluster):
    return shared_cluster.node(ports=FREE)


@pytest.fixture
def tolerant_page(browser):
    """A page on which failed requests, which the browser logs, are expected."""
    with browser.new_context() as context:
        context.set_default_timeout(PATIENCE * 1000)
        yield context.new_page()


def expect_current(page):
    expect(page.locator("#health")).to_have_text(re.compile("alert"))
    expect(page.locator("#stale")).to_be_hidden()


@WIDE
@pytest.mark.parametrize(
    "view", ["overview", *(pytest.param(view, marks=pytest.mark.full) for view in ["clients", "topics", "log"])]
)
@pytest.mark.full
def test_the_console_marks_its_data_stale_within_ten_seconds_of_a_node_hang_and_recovers(node, page, view):
    page.clock.install()
    page.add_init_script(RECORD_RESPONSES)
    page.goto(address(node, view))
    expect(page.locator("h1")).to_be_visible()
    page.clock.pause_at(page.evaluate("Date.now()") / 1000 + 10 * PATIENCE)
    page.evaluate(SET_HIDDEN, False)

    def advance_until(condition, what):
        return until(lambda: page.clock.run_for(250) or condition(), what)

    advance_until(lambda: "alert" in page.locator("#health").inner_text(), "the page is current")
    node.pause()
    try:
        # A response that was already in flight can arrive late, so read the page in one step.
        state = advance_until(lambda: page.evaluate(STALE_STATE), "the page is stale")
        assert state["silence"] <= 10_000
        assert state["health"] == "Unknown"
        assert "Data is out of date" in state["text"]
        assert "Healthy:" not in state["text"]
    finally:
        node.process.send_signal(signal.SIGCONT)
    page.clock.resume()
    expect_current(page)


@pytest.mark.full
def test_view_opened_while_the_node_is_down_loads_after_a_restart(cluster, tolerant_page):
    node, page = cluster.node(ports=FREE), tolerant_page
    page.goto(address(node, "log"))
    expect_current(page)
    node.kill()
    expect(page.locator("#stale")).to_contain_text("The node is not responding")
    page.get_by_role("link", name="Clients", exact=True).click()
    expect(page.get_by_role("button", name="Try again")).to_be_visible()
    node.start()
    expect(page.get_by_role("heading", name="Clients", level=1)).to_be_visible()
    expect_current(page)


@WIDE
@pytest.mark.full
def test_a_hidden_tab_shows_unknown_health_until_it_has_refreshed(node, page):
    page.clock.install()
    page.goto(address(node, "find"))
    expect_current(page)
    page.evaluate(SET_HIDDEN, True)

    def is_stale():
        page.clock.fast_forward(60_000)
        return page.locator("#health").inner_text() == "Unknown"

    until(is_stale, "the hidden page is stale")
    assert page.evaluate(SET_HIDDEN, False) == "Unknown"
    expect_current(page)


@pytest.mark.full
@WIDE
def test_a_failed_refresh_marks_only_the_affected_view_as_stale(node, page):
    failure = {"headers": {"Dunlin-Status": "500"}, "json": {"detail": MARKUP}}
    page.route("**/api/v1/nodes", lambda route: route.fulfill(**failure))
    page.goto(address(node))
    expect(page.locator("#stale")).to_contain_text(MARKUP)
    page.keyboard.type("gl")
    expect_current(page)


@pytest.mark.full
def test_the_health_indicator_shows_the_most_severe_alert(node, page):
    alert = {"kind": "disk_pressure", "node": node.name, "subject": "", "message": "Full.", "advice": "Free space."}
    answer = {"items": [], "nodes": []}
    page.route("**/api/v1/alerts", lambda route: route.fulfill(json=answer))
    page.goto(address(node, "log"))
    expect(page.locator("#health.good")).to_have_text("No alerts")
    answer["nodes"].append({"name": "other", "answer": "old"})
    expect(page.locator("#health.warn")).to_have_text("Incomplete")
    answer["items"] += [alert | {"severity": "critical"}, alert | {"severity": "warning"}]
    expect(page.locator("#health.bad")).to_have_text("2 alerts")
    page.locator("#health").click()
    expect(page.locator("[data-alert]")).to_have_count(2)


@pytest.mark.full
def test_table_keeps_order_and_focus_when_refreshed(node, page):
    page.goto(address(node, "log"))
    expect(page.get_by_role("log")).to_be_visible()
    page.evaluate(SHOW_TABLE)
    names = page.locator("td[data-label=Name]")
    for heading, order in [("Name", "n1 n2 n10"), ("Size", "n1 n10 n2"), ("Size", "n10 n1 n2")]:
        page.get_by_role("button", name=heading).press("Enter")
        expect(names).to_have_text(order.split())
    delete = page.get_by_role("row", name="n10").get_by_role("button")
    delete.focus()
    page.evaluate("table.update([['n10', 30], ['n2', 20]])")
    expect(names).to_have_text(["n2", "n10"])
    expect(delete).to_be_focused()
    page.evaluate("table.update([['n2', 20]])")
    expect(page.get_by_role("button", name="Delete")).not_to_be_focused()


def test_the_log_view_streams_without_async_iteration_and_shows_markup_as_text(node, page):
    # Safari lacks these.
    page.add_init_script("for (const key of [Symbol.asyncIterator, 'values']) delete ReadableStream.prototype[key]")
    page.goto(address(node, "log"))
    name = unique(f"Grüße {MARKUP}")
    with Client(node, name):
        expect(page.get_by_role("log")).to_contain_text("Grüße <img src=x")
    with page.expect_download() as download:
        page.get_by_role("button", name="Download").click()
    assert "Grüße <img src=x" in download.value.path().read_text()
    page.get_by_label("Show").select_option("log")
    expect(page.locator(".log-level").first).to_be_visible()


def test_page_avoids_features_that_safari_16_lacks():
    missing = r"light-dark\([^)]|color-mix\(|for await|\(\?<[=!]|\.groupBy\(|AbortSignal\.any|requestIdleCallback"
    assert [file.name for file in FILES.iterdir() if re.search(missing, file.read_text())] == []


@pytest.mark.full
@WIDE
def test_refused_log_stream_can_be_retried(node, page):
    failure = {"headers": {"Dunlin-Status": "429"}, "json": {"detail": "Too many streams."}}
    page.route("**/api/v1/log?*", lambda route: route.fulfill(**failure), times=1)
    page.goto(address(node, "log?show=log"))
    page.get_by_role("button", name="Try again").click()
    expect(page.locator(".log-level").first).to_be_visible()
