"""The web console's Overview, Alerts, Bridges and node views and its charts, in a browser."""

import re
import signal
import time
from urllib.parse import quote

import pytest
from playwright.sync_api import expect

import support.page
from support.api import found
from support.certificates import make_authority
from support.console import FREE
from support.dunlin import PATIENCE, Client, until
from support.page import MARKUP, NARROW, WIDE, address

browser, page = support.page.browser, support.page.page

SERIES = ["received", "sent", "dropped", "connections", "subscriptions", "queued", "retained"]


@pytest.fixture(scope="module")
def node(shared_cluster):
    return shared_cluster.node(ports=FREE)


def mock(page, path, **body):
    page.route(re.compile(f"/api/v1/{path}$"), lambda route: route.fulfill(json={"nodes": []} | body))


def alert(kind, name, subject="", severity="warning", text="A problem."):
    return {"kind": kind, "severity": severity, "node": name, "subject": subject, "message": text, "advice": text}


def column(page, table, heading):
    return page.get_by_role("table", name=table).locator(f"td[data-label='{heading}']")


def test_the_overview_shows_totals_replicas_and_a_failed_node(cluster, page, tmp_path):
    first = cluster.node(ports=FREE, flags=["--data", str(tmp_path / "1")])
    second = cluster.node(join=[first], ports=FREE, flags=["--data", str(tmp_path / "2")])
    with Client(second, "offline", expiry=600) as offline:
        offline.subscribe("plant/#", qos=1)
        offline.subscribe("other")
    with Client(second) as client:
        for number in range(4):
            client.publish(f"plant/{number}", "1", qos=1, retain=number > 0)
        page.goto(address(first))
        expect(page.get_by_role("heading", name="Healthy: 2 nodes, 1 client")).to_be_visible()
        for name in ["Connections 1 1 offline", "Subscriptions 2 ", "Queued messages 4 ", "Retained messages 3 "]:
            expect(page.get_by_role("link", name=name)).to_be_visible()
    expect(column(page, "Nodes", "Replicated to")).to_have_text(["n2 in sync", "n1 in sync"])
    second.kill()
    expect(page.get_by_role("heading", name="attention")).to_be_visible()
    expect(page.locator(".failover")).to_have_text(
        re.compile(r"^Failover succeeded. n1 recovered 1 session from n2 at \d\d:\d\d \(\d+ s ago\).$")
    )
    expect(column(page, "Nodes", "Offline")).to_have_text(["–", "1"])
    for name in ["Connections 0 1 offline", "Subscriptions 2 ", "Queued messages 4 ", "Retained messages 3 "]:
        expect(page.get_by_role("link", name=name)).to_be_visible()
    expect(page.get_by_role("heading", name="Connect a client")).to_be_hidden()
    expect(page.get_by_text("The totals and the latest chart values do not include n2.")).to_be_visible()
    # New alerts move the table, so a click could miss.
    column(page, "Nodes", "Node").get_by_role("link", name="n2").press("Enter")
    expect(page.get_by_text("No data from this node")).to_be_visible()
    expect(page.locator("[data-alert^=member_]")).to_contain_text("n2")


def test_an_empty_broker_shows_where_to_connect_until_a_client_does(node, page):
    page.goto(address(node))
    host, port = node.ready["mqtt"].split(":")
    card = page.locator(".connect")
    expect(card).to_contain_text(f"mqtt://{host}:{port}")
    expect(card).to_contain_text(f"dunlin pub -h {host} -p {port} -t hello -m world")
    expect(page.locator(".card h2:visible")).to_have_text(["Connect a client", "Nodes", "Activity", "Recent events"])
    with Client(node):
        expect(card).to_be_hidden()


@pytest.mark.full
@WIDE
def test_wildcard_listeners_are_shown_with_the_virtual_address_and_each_nodes_host(node, page):
    status = found(node, "status") | {"virtual_address": {"address": "127.0.0.9", "holders": []}}
    hosts = {"a": "127.0.0.7", "b": "[::1]"}
    listeners = {name: {"mqtt": "0.0.0.0:1883", "gossip": f"{host}:7946"} for name, host in hosts.items()}
    items = [status | {"node": status["node"] | {"name": name, "listeners": listeners[name]}} for name in hosts]
    mock(page, "nodes", items=items)
    page.goto(address(node))
    urls = [f"mqtt://{host}:1883" for host in ["127.0.0.9", *hosts.values()]]
    expect(page.locator(".connect-addresses")).to_have_text(urls)


@pytest.mark.full
def test_the_overview_labels_failovers_in_progress_or_from_stale_replicas_and_hides_old_or_empty_ones(node, page):
    def failover(owner, **changes):
        return {"owner": owner, "sessions": 2, "may_be_stale": False, "age_seconds": 120} | changes

    completed = [
        failover("old", age_seconds=90_000),
        failover("drained", sessions=0),
        failover(MARKUP, may_be_stale=True),
    ]
    replicas = {"backups": [], "stand_ins": [{"owner": "n7", "sessions": 3}], "failovers": completed}
    mock(page, "nodes", items=[found(node, "status") | {"replicas": replicas}])
    page.goto(address(node))
    texts = ["^Failover in progress.* 3 sessions from n7", r"^Failover finished.*\(2 min ago\).* may have lacked"]
    expect(page.locator(".failover")).to_have_text([re.compile(text) for text in texts])


def test_the_lists_agree_with_the_totals_on_a_node_with_a_bridge(cluster, page):
    remote = cluster.node(ports=FREE)
    flags = ["--uplink-to", f"mqtt://{remote.host}", "--uplink-client-id", "gateway", "--uplink-out", "plant/#"]
    gateway = cluster.node(ports=FREE, flags=flags)
    with Client(gateway, "offline", expiry=600) as offline:
        offline.subscribe("other", qos=1)
    with Client(gateway, "online") as client:
        client.subscribe("$share/workers/jobs")
        for topic in ["plant/1", "$aws/things/1"]:
            client.publish(topic, "1", qos=1, retain=True)
        until(lambda: found(gateway, "status")["broker"]["retained_messages"] == 3, "the bridge's state is retained")
        lists = {
            "Connections 1 1 offline": "2 clients (1 connected, 1 offline)",
            "Subscriptions 2 ": "2 subscriptions",
            "Retained messages 3 ": "3 messages",
        }
        for total, summary in lists.items():
            page.goto(address(gateway))
            page.get_by_role("link", name=total).press("Enter")
            expect(page.get_by_text(summary, exact=True)).to_be_visible()
        # The bridge's state cannot be deleted.
        expect(page.get_by_role("checkbox")).to_have_count(2)
        page.goto(address(gateway, "clients?sort=queued"))
        expect(page.get_by_text("2 clients (1 connected, 1 offline) and 1 bridge session")).to_be_visible()
    assert [item["topic"] for item in found(gateway, "retained")["items"]] == ["plant/1"]


@WIDE
def test_the_page_stays_live_after_an_action_that_needs_a_login(node, page):
    page.goto(address(node, f"node?name={node.name}"))
    page.get_by_role("button", name="Drain and stop").press("Enter")
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("Log in to stop a node, or run 'dunlin drain'")
    expect(dialog).to_contain_text("dunlin console")
    dialog.get_by_label("User name").fill("nobody")
    dialog.get_by_role("button", name="Log in").click()
    expect(dialog.get_by_role("alert")).to_contain_text("Incorrect")
    dialog.get_by_role("button", name="Cancel").click()
    with page.expect_response(re.compile("/api/v1/alerts")):
        page.get_by_role("link", name="Overview").first.click()
    expect(page.get_by_role("heading", name="Healthy")).to_be_visible()
    expect(page.locator("#stale")).to_be_empty()


@pytest.mark.full
@WIDE
def test_an_expired_login_falls_back_to_anonymous_access(node, page):
    page.add_init_script("localStorage.setItem('dunlin-token', 'expired')")
    page.goto(address(node))
    expect(page.get_by_role("heading", name="Healthy")).to_be_visible()
    expect(page.get_by_role("dialog")).to_have_count(0)
    expect(page.get_by_role("button", name="Log out")).to_be_hidden()


@pytest.mark.full
@WIDE
@pytest.mark.parametrize(("view", "text"), [("overview", "healthy"), ("alerts", "No alerts"), ("node?name=n1", "Yes:")])
def test_a_frozen_node_is_not_described_as_healthy(cluster, page, view, text):
    node = cluster.node(ports=FREE)
    cluster.node(join=[node], ports=FREE)
    page.goto(address(node, view))
    claims = page.locator("main").get_by_text(text).locator("visible=true")
    expect(claims.first).to_be_visible()
    node.pause()
    expect(claims).to_have_count(0)
    node.process.send_signal(signal.SIGCONT)
    expect(claims.first).to_be_visible()


@pytest.mark.full
@WIDE
def test_health_is_unknown_if_a_node_cannot_report_alerts(node, page):
    mock(page, "alerts", items=[], nodes=[{"name": node.name, "answer": "old"}])
    page.goto(address(node))
    expect(column(page, "Nodes", "State")).to_have_text(["unknown"])
    expect(page.get_by_role("heading", name="Status unknown")).to_be_visible()


@pytest.mark.full
@WIDE
def test_a_node_without_history_can_be_drained(node, page):
    page.route(re.compile("/api/v1/history"), lambda route: route.fulfill(json={}, headers={"Dunlin-Status": "502"}))
    page.goto(address(node, f"node?name={node.name}"))
    expect(page.get_by_text(f"No history is available from {node.name}.")).to_be_visible()
    expect(page.get_by_role("button", name="Drain and stop")).to_be_visible()


@pytest.mark.full
def test_charts_show_values_for_the_selected_time_range_and_cursor_position(node, page):
    real = found(node, "history")
    for name, interval, values in [("hour", 10, [7] * 200 + [None] * 60 + [38] * 100), ("day", 300, [900] * 288)]:
        changes = {"series": dict.fromkeys(SERIES, values), "interval_seconds": interval, "partial": [3]}
        mock(page, rf"history\?range={name}", **real | changes)
    page.goto(address(node))
    chart = page.locator(".chart", has_text="Connections")
    value = chart.locator(".chart-legend")
    expect(chart.locator(".chart-y")).to_have_text(["0", "10", "20", "30", "40"])
    expect(chart.locator(".chart-x").first).to_have_text(re.compile(r"^\d\d:\d\d$"))
    expect(chart.locator(".chart-line")).to_have_count(2)
    expect(page.get_by_text("do not include every node")).to_be_visible()
    expect(value).to_have_text("38")
    # Content that loads later can move the chart away from the pointer.
    hover = chart.get_by_role("img").hover
    until(lambda: hover(position={"x": 50, "y": 30}) or value.text_content().strip() == "7", "the cursor is shown")
    page.mouse.move(0, 0)
    expect(value).to_have_text("38")
    chart.get_by_role("img").press("Home")
    expect(value).to_have_text("7")
    page.get_by_role("button", name="Last day").press("Enter")
    expect(value).to_have_text("900")
    page.reload()
    expect(value).to_have_text("900")


@pytest.mark.full
@WIDE
def test_charts_show_the_history_recorded_by_the_node(node, page):
    with Client(node):
        until(lambda: found(node, "history")["series"]["connections"][-1] == 1, "a sample exists", PATIENCE + 20)
        for view in ["overview", f"node?name={node.name}"]:
            page.goto("about:blank")
            page.goto(address(node, view))
            expect(page.locator(".chart", has_text="Connections").locator(".chart-legend")).to_have_text("1")


@pytest.mark.full
@WIDE
def test_charts_scale_extreme_values(node, page):
    page.goto(address(node, "alerts"))
    draw = """async (values) => {
      const { element, draw } = (await import("./chart.js")).chart("test", { fromZero: false });
      draw([{ points: values.map((value, time) => ({ time, value })) }]);
      const labels = [...element.querySelectorAll(".chart-y")].map((label) => label.textContent);
      return [labels, element.querySelector(".chart-line").getAttribute("d")];
    }"""
    ordinary = [[0], [5, 5], [-3, -1], [100000.1, 100000.6], [0.3, 0.1 + 0.2]]
    for values in [*ordinary, [-1.7e308, 1.7e308], [1.79e308], [5e-324], [0, 5e-324], [1e18, 1e18 + 128]]:
        labels, path = page.evaluate(draw, values)
        assert 2 <= len(set(labels)) == len(labels) <= 7, values
        assert all(0 <= float(y) <= 170 for y in re.findall(r",([^L]+)", path)), values


def test_markup_in_alerts_nodes_and_bridges_stays_text(node, page):
    bridge = {"name": "__proto__", "node": MARKUP, "state": "connecting", "address": MARKUP, "error": MARKUP}
    bridge |= {"queued_messages": 7200, "queued_bytes": 50_000, "sent": 1, "received": 2, "rejected": 3, "dropped": 4}
    status = found(node, "status")
    status["node"]["name"] = MARKUP
    mock(page, "nodes", items=[status | {"bridges": [bridge]}])
    mock(page, "bridges", items=[bridge])
    kinds = ["bridge_down", "messages_dropped"]
    mock(page, "alerts", items=[alert(kind, MARKUP, MARKUP, text=MARKUP) for kind in kinds])
    cells = ["__proto__", "connecting", MARKUP, 2 * MARKUP, "7,200 (50 KB)", "1", "2", "3", "4", "–"]
    views = {"overview": "Overview", "bridges": "Bridges", f"node?name={quote(MARKUP)}": MARKUP, "alerts": "Alerts"}
    for view, title in views.items():
        page.goto(address(node, view))
        expect(page.get_by_role("heading", level=1)).to_contain_text(title)
        expect(page.locator("[data-alert=bridge_down]")).to_have_text(f"warning{MARKUP}{MARKUP}")
        if view in ["overview", "bridges"]:
            expect(page.get_by_role("table", name="Bridges").get_by_role("cell")).to_have_text(cells)
        expect(page.locator("img")).to_have_count(0)
    page.locator("[data-alert=messages_dropped] a").click()
    expect(page.get_by_role("heading", level=1)).to_contain_text(MARKUP)


@pytest.mark.full
def test_bridges_show_their_state_and_backlog(cluster, page):
    remote = cluster.node(ports=FREE)
    flags = ["--uplink-to", f"mqtt://{remote.host}", "--uplink-client-id", "gateway", "--uplink-out", "plant/#"]
    gateway = cluster.node(ports=FREE, flags=flags)
    page.goto(address(remote, "bridges"))
    expect(page.get_by_text("A bridge forwards topics")).to_be_visible()
    page.goto(address(gateway, "bridges"))
    expect(column(page, "Bridges", "State")).to_have_text(["connected"])
    remote.kill()
    with Client(gateway) as client:
        for _ in range(3):
            client.publish("plant/1", "1", qos=1)
    expect(column(page, "Bridges", "State")).to_have_text(["connecting"])
    expect(column(page, "Bridges", "Backlog")).to_have_text([re.compile(r"^3 \(")])
    expect(page.locator("[data-alert=bridge_down]")).to_be_visible()


@pytest.mark.full
@pytest.mark.parametrize("kind", ["link_behind", "link_congested"])
def test_a_cluster_link_alert_opens_the_view_of_its_node(node, page, kind):
    mock(page, "alerts", items=[alert(kind, node.name, "n2")])
    page.goto(address(node))
    expect(column(page, "Nodes", "State")).to_have_text(["1 alert"])
    expect(page.get_by_role("heading", name="Healthy")).to_have_count(0)
    page.locator(f"[data-alert={kind}] a").press("Enter")
    expect(page.get_by_role("heading", level=1)).to_have_text(f"Node {node.name}")
    expect(page.locator(f"[data-alert={kind}]")).to_contain_text("warning")


@pytest.mark.full
def test_nodes_with_alerts_are_listed_first(node, page):
    status, names = found(node, "status"), [f"n{number}" for number in range(1, 9)]
    states = dict.fromkeys([*names, "serf-agent"], "alive") | {"n9": "dead", "n10": "left"}
    mock(page, "nodes", items=[status | {"node": status["node"] | {"name": name}} for name in names])
    mock(page, "members", members=[{"name": name, "state": state} for name, state in states.items()])
    mock(page, "alerts", items=[alert("clock_skew", "n5", name) for name in names])
    page.goto(address(node))
    expect(column(page, "Nodes", "Node")).to_have_text(["n9", "n5", "n10", "n1", "n2", "n3", "n4", "n6", "n7", "n8"])
    expect(column(page, "Nodes", "State")).to_have_text(["dead", "8 alerts", "left"] + 7 * ["healthy"])
    expect(page.locator("[data-alert]")).to_have_count(5)
    page.get_by_role("link", name="Show all 8 alerts").click()
    expect(page.locator("[data-alert]")).to_have_count(8)


@pytest.mark.full
@WIDE
def test_a_node_shows_its_expiring_certificate_and_its_settings(cluster, page, tmp_path):
    # The certificate is valid for two days.
    authority = make_authority(tmp_path, ["127.0.0.1"])
    first = cluster.node(ports=FREE, address="127.0.0.2")
    node = cluster.node(join=[first], address="127.0.0.1", ports=FREE | {"mqtts": 0, "wss": 0}, flags=authority.flags)
    page.goto(address(first, f"node?name={node.name}"))
    expect(page.locator("dl div", has_text="mqtts").locator(".warn")).to_contain_text("1 day left")
    sources = column(page, "Settings", "Source")
    expect(sources.filter(has_text="command line").first).to_be_visible()
    expect(sources.filter(has_text="default")).to_have_count(0)
    page.get_by_label("Show defaults").check()
    expect(sources.filter(has_text="default").first).to_be_visible()


@pytest.mark.full
@NARROW
def test_certificates_show_their_remaining_time(node, page):
    status, days = found(node, "status"), {"mqtts": 61.5, "wss": 0.5, "link": -0.5}
    status["node"]["certificate_expiry"] = {name: int(time.time() + 86400 * left) for name, left in days.items()}
    mock(page, "nodes", items=[status])
    page.goto(address(node, f"node?name={node.name}"))
    for text in ["^61 days left", "^less than a day left", "^expired on"]:
        expect(page.get_by_text(re.compile(text))).to_be_visible()
