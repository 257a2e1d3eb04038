"""The live tree in the console's Topics view."""

import re
from urllib.parse import urlencode

import pytest
from playwright.sync_api import expect

import support.page
from support.api import found
from support.console import FREE
from support.dunlin import PATIENCE, PUBLISH, RawSession, unique, until
from support.page import MARKUP, WIDE, address, press, see, write
from support.passwd import passwd

browser, page = support.page.browser, support.page.page

# The page's monotonic clock moves only when the test moves it, so sampling does not depend on the machine's speed.
MANUAL_CLOCK = "window.now = 0; performance.now = () => window.now"


@pytest.fixture
def node(cluster):
    return cluster.node(ports=FREE)


def open_tree(page, node, **parameters):
    page.goto(address(node, f"topics?{urlencode(parameters)}"))
    see(page, f"Subscribed to {parameters.get('filter', '#')}")


def row(page, topic, cell=None):
    found = page.locator(f"[role=treeitem][data-topic='{topic}']")
    return found.locator(f".topics-{cell}") if cell else found


def expect_names(page, *names):
    expect(page.locator("[role=treeitem] .topics-name")).to_have_text(list(names))


def publish(node, topics, payload="x", retain=False):
    with RawSession(node, unique("sender")) as sender:
        for topic in topics:
            sender.send(PUBLISH | retain, len(topic).to_bytes(2, "big") + (topic + payload).encode())
        sender.subscribe("all/is/processed", 0)


def wait_for_subscriptions(node, topic, count):
    until(lambda: len(found(node, "subscriptions", topic=topic)["items"]) == count, f"{count} subscriptions")


def test_the_topic_tree_counts_and_filters_live_and_retained_topics(node, page):
    publish(node, ["plant/line10"], "idle", retain=True)
    open_tree(page, node)
    publish(node, ["plant/line2/oven"] * 3, "21.5")
    publish(node, [f"__proto__/{MARKUP}"], MARKUP)
    expect_names(page, "__proto__", MARKUP, "plant", "line2", "line10")
    expect(row(page, f"__proto__/{MARKUP}", "value")).to_have_text(MARKUP)
    expect(row(page, "plant", "value")).to_have_text("2 topics")
    expect(row(page, "plant", "count")).to_have_text("4")
    expect(row(page, "plant/line2", "rate")).to_contain_text("/s")
    expect(row(page, "plant/line10", "rate")).to_have_text("retained")
    for text in ["OVEN plant", "plant/+/oven", "plant/line2/#"]:
        write(page, {"Filter topics": MARKUP + "?"})
        see(page, "No matching topics")
        write(page, {"Filter topics": text})
        expect_names(page, "plant", "line2", "oven")
    row(page, "plant/line2/oven").click()
    expect(page.locator(".topics-details")).to_contain_text("21.5")
    expect(page).to_have_url(re.compile("topic=plant%2Fline2%2Foven"))


@WIDE
def test_the_topic_tree_limits_its_memory_and_estimates_message_rates(node, page):
    page.goto(address(node, "publish"))
    result = page.evaluate("""async () => {
        const { TopicTree } = await import("./tree.js");
        const message = (topic, size = 1) => ({ topic, payload: new Uint8Array(size) });
        const [small, tree] = [new TopicTree({ nodes: 100, bytes: 100_000 }), new TopicTree()];
        for (let n = 0; n < 1000; n++) small.add(message(`t${n % 200}`, 10_000), 0);
        for (let n = 1; n <= 100; n++) tree.add(message("steady"), n / 20);
        const [steady, { last }] = [tree.find("steady"), small.find("t99")];
        return {
            full: [small.root.topics, small.isFull, small.bytes < 160_000],
            cut: [last.payload.length, last.size],
            recent: steady.recent.length,
            rates: [5, 100].map((seconds) => Math.round(steady.rate(seconds))),
            depth: tree.insert("/".repeat(60_000)).depth,
        };
    }""")
    assert result == {"full": [100, True, True], "cut": [256, 10_000], "recent": 5, "rates": [20, 0], "depth": 24}


@pytest.mark.full
def test_a_large_topic_tree_renders_few_rows_and_can_be_navigated_by_keyboard(node, page):
    publish(node, [f"a/b/{number}" for number in range(11_000)], retain=True)
    page.add_init_script(MANUAL_CLOCK)
    open_tree(page, node)
    see(page, "11,000 topics")
    expect(page.locator(".topics-notes")).to_be_empty()
    page.get_by_label("Filter topics").focus()
    for key in ["ArrowDown", "ArrowDown", "ArrowRight", "End", "ArrowUp", "Enter"]:
        page.keyboard.press(key)
    expect(page.get_by_role("heading", name="a/b/10998")).to_be_in_viewport()
    assert page.get_by_role("treeitem").count() < 60
    for key in ["ArrowLeft", "ArrowLeft"]:
        page.keyboard.press(key)
    expect_names(page, "a", "b")


@pytest.mark.full
@WIDE
def test_the_topic_tree_samples_heavy_traffic_except_on_the_selected_topic(node, page):
    page.add_init_script(MANUAL_CLOCK)
    publish(node, ["kept"], retain=True)
    open_tree(page, node, topic="chosen")

    def is_sampling():
        publish(node, ["flood"] * 1000)
        return page.get_by_text("The selected topic is not sampled").is_visible()

    until(is_sampling, "the view samples", 3 * PATIENCE)
    wait_for_subscriptions(node, "flood", 0)
    wait_for_subscriptions(node, "spBv1.0/group/NBIRTH/edge", 1)
    publish(node, ["skipped", "chosen"] * 20)
    expect(row(page, "chosen", "count")).to_have_text("20")
    page.evaluate("window.now += 60_000")
    wait_for_subscriptions(node, "flood", 1)
    publish(node, ["chosen", "later"])
    expect_names(page, "chosen", "flood", "kept", "later")
    expect(row(page, "chosen", "count")).to_have_text("21")
    expect(row(page, "kept", "count")).to_have_text("1")
    page.evaluate("window.now += 60_000")
    see(page, "Traffic was sampled earlier")


@pytest.mark.full
@WIDE
def test_the_topic_tree_unsubscribes_while_paused_and_updates_retained_values_on_resume(node, page):
    publish(node, ["changed", "same"], retain=True)
    open_tree(page, node)
    expect_names(page, "changed", "same")
    press(page, "Pause")
    wait_for_subscriptions(node, "a", 0)
    publish(node, ["changed"], "new", retain=True)
    press(page, "Resume")
    expect(row(page, "changed", "value")).to_have_text("new")
    expect(row(page, "same", "count")).to_have_text("1")
    page.get_by_label("Include $SYS").check()
    expect(row(page, "$SYS/broker")).to_be_visible()
    page.goto(address(node, "topics?filter=$share/group/a"))
    see(page, "would take messages away")
    wait_for_subscriptions(node, "a", 0)


@pytest.mark.full
@WIDE
def test_the_topic_tree_reports_stopped_updates_until_it_has_reconnected(node, page):
    page.add_init_script("""window.WebSocket = class extends WebSocket {
        send(bytes) { window.socket = this; window.isCut ? this.close() : super.send(bytes); }
    }""")
    open_tree(page, node)
    publish(node, ["before"])
    expect_names(page, "before")
    page.evaluate("window.isCut = true; window.socket.close()")
    see(page, "Live updates have stopped")
    page.evaluate("window.isCut = false")
    see(page, "Subscribed to #")
    publish(node, ["after"])
    expect_names(page, "after", "before")
    expect(page.get_by_text("Live updates have stopped")).to_be_hidden()


@pytest.mark.full
def test_the_topic_tree_obeys_the_acl_and_asks_once_for_a_password_that_it_never_stores(cluster, page, tmp_path):
    passwd(tmp_path / "passwords", "anna", typed="sesame\n")
    rules = ["topic write #", "topic read all/is/processed", "user anna", "topic read open", "topic write b"]
    (tmp_path / "acl").write_text("\n".join(rules))
    flags = ["--password-file", str(tmp_path / "passwords"), "--acl-file", str(tmp_path / "acl")]
    node = cluster.node(ports=FREE, flags=[*flags, "--anonymous", "private", "--console-anonymous", "loopback"])
    publish(node, ["open", "secret"], "value", retain=True)
    page.goto(address(node, "topics?filter=%2B"))
    expect(row(page, "secret")).to_be_visible()
    write(page, {"User": "anna", "Password": "sesame"})
    press(page, "Connect")
    expect(row(page, "open", "value")).to_have_text("value")
    expect_names(page, "open")
    open_tree(page, node, filter="open")
    page.goto(address(node, "publish?topic=b"))
    press(page, "Send")
    see(page, "Sent to b.")
    assert "sesame" not in page.evaluate("JSON.stringify([localStorage, sessionStorage, location])")


@pytest.mark.full
@WIDE
def test_a_viewer_browses_the_names_of_retained_topics(cluster, page, tmp_path):
    (tmp_path / "tokens").write_text(f"view {'t' * 32}\n")
    flags = ["--console-token-file", str(tmp_path / "tokens"), "--console-anonymous", "nobody"]
    node = cluster.node(ports=FREE, flags=flags)
    publish(node, [f"a/{number:04}" for number in range(1001)], retain=True)
    page.add_init_script(f"localStorage.setItem('dunlin-token', '{'t' * 32}')")
    page.goto(address(node, "topics"))
    see(page, "Live values need the operate permission")
    row(page, "a").click()
    write(page, {"Filter topics": "1000"})
    expect_names(page, "a", "1000")


@pytest.mark.full
@WIDE
def test_a_silent_websocket_is_marked_stale_although_the_api_responds(node, page):
    open_tree(page, node)
    page.evaluate("() => { window.send = WebSocket.prototype.send; WebSocket.prototype.send = () => {}; }")
    expect(page.locator(".topics-status")).to_contain_text("Stale")
    page.evaluate("() => { WebSocket.prototype.send = window.send; }")
    expect(page.locator(".topics-status")).to_contain_text("Live")
