"""The API, `node check`, the metrics and the web console show the same alerts."""

import contextlib
import json
import re

import pytest
from playwright.sync_api import expect

import support.page
from support.alert_scenarios import CLIENT, QUICK, SHORT_QUEUE, SLOW, alerts, full_queue, leave_session, pair
from support.api import found
from support.bridges import send_numbers
from support.console import FREE, ask, metrics
from support.documentation import names, section
from support.dunlin import until
from support.members import command
from support.mqtt5 import Endpoint, Peer
from support.tiers import full_only

browser, page = support.page.browser, support.page.page


@pytest.fixture
def expected(request, cluster, tmp_path):
    with contextlib.closing(request.param(cluster, tmp_path)) as scenario:
        yield next(scenario)


def check(node, *flags):
    return command("check", *flags, "--node", node.name, folder=node.control)


def matching(items, expected):
    wanted = (expected.kind, expected.severity, expected.subject)
    return [
        item
        for item in items
        if (item["kind"], item["severity"], item["subject"]) == wanted and expected.words in item["message"]
    ]


@pytest.mark.parametrize("expected", [*QUICK, *map(full_only, SLOW)], indirect=True)
def test_an_alert_appears_in_the_api_check_and_metrics_and_clears_after_the_repair(expected):
    node = expected.node
    (alert,) = until(lambda: matching(alerts(node), expected), "the API has the alert")
    assert alert["advice"]
    done = check(node, "--strict", "--json")
    assert done.returncode == 1
    assert matching(json.loads(done.stdout)["alerts"], expected)
    series = f'dunlin_alerts{{kind="{expected.kind}",severity="{expected.severity}"}}'
    if expected.is_in_metrics:
        until(lambda: metrics(node)[series], "the metrics have the alert")
    if expected.repair:
        expected.repair()
        until(lambda: not alerts(node) and not metrics(node).get(series), "all alerts have cleared")


@support.page.WIDE
@pytest.mark.parametrize(
    "expected", [case if case is full_queue else full_only(case) for case in QUICK + SLOW], indirect=True
)
@pytest.mark.full
def test_the_overview_shows_an_alert(expected, page):
    page.goto(support.page.address(expected.node))
    expect(page.locator(f"[data-alert={expected.kind}]", has_text=expected.words)).to_be_visible()
    expect(page.get_by_role("heading", name="Healthy")).to_have_count(0)
    if expected.kind == "member_stopped":
        expect(page.get_by_role("row").filter(has=page.get_by_role("link", name="n2"))).to_contain_text("stopped")


@pytest.mark.parametrize("ports", [{}, {"gossip": "off", "link": "off"}], ids=["clustering", "standalone"])
def test_a_healthy_node_has_no_alert_and_every_kind_is_documented(cluster, tmp_path, ports):
    node = cluster.node(ports=FREE | ports, flags=["--data", str(tmp_path / "data")])
    until(lambda: found(node, "alerts") == {"items": [], "nodes": []}, "the node is healthy")
    assert check(node, "--strict").returncode == 0
    series = re.findall(r'^dunlin_alerts\{kind="(\w+)".* (\d+)$', ask(node, "/metrics")[1], re.MULTILINE)
    assert set(series) == {(kind, "0") for kind in names(section("reference/metrics.md", "Alerts"), "kind")}


def test_a_peers_alert_is_shown_but_fails_only_a_strict_check(cluster):
    first, second = pair(cluster, flags=SHORT_QUEUE)
    leave_session(second)
    send_numbers(second, "plant/a", range(3), 1)
    (alert,) = until(lambda: [item for item in alerts(first) if item["kind"] == "messages_dropped"], "an alert arrives")
    assert (alert["node"], alert["subject"]) == (second.name, CLIENT)
    text = f"critical: {alert['message']}\n  {alert['advice']}\n"
    until(lambda: (done := check(first)).returncode == 0 and text in done.stdout, "the check passes with the alert")
    assert "<img" not in ask(second, "/metrics")[1]


def test_dropped_qos_0_messages_raise_no_alert(cluster):
    node = cluster.node(ports=FREE, flags=["--shards", "1"])
    with contextlib.ExitStack() as stack:
        for qos in [0, 1]:
            stack.enter_context(Peer(Endpoint(node), f"qos{qos}", MaximumPacketSize=200)).subscribe("plant/a", qos)
            send_numbers(node, "plant/a", range(1), 1, 500)
        assert [item["subject"] for item in until(lambda: alerts(node), "there is an alert")] == ["qos1"]


@support.page.WIDE
def test_the_console_dismisses_an_alert(cluster, tmp_path, page):
    expected = next(full_queue(cluster, tmp_path))
    node = expected.node
    until(lambda: matching(alerts(node), expected), "all drops are counted")
    page.on("dialog", lambda dialog: dialog.accept())
    page.goto(support.page.address(node, "alerts"))
    page.get_by_role("button", name="Dismiss").click()
    expect(page.locator("[data-alert=messages_dropped]")).to_have_count(0)
    assert [item["kind"] for item in alerts(node)] == ["queue_filling"]
