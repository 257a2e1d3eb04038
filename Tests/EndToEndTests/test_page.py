"""The page that every node serves, as people use it: in a browser."""

import re
import shutil
import subprocess
import time

import pytest
from playwright.sync_api import expect, sync_playwright

from certificates import make_authority
from dunlin import BINARY, PATIENCE, ROOT, Client, unique, until
from mqtt5 import Endpoint, Peer
from test_api import found
from test_api_actions import around
from test_console import FREE, ask
from test_node_status import wait_for_links
from tiers import full_only

CHROMIUM = shutil.which("chromium")
FILES = ROOT / "Sources/CDunlinPage/page"
# What would run, or change the page, if it were taken for markup.
MARKUP = '<img src=x onerror="document.title=1">&amp;'

expect.set_options(timeout=PATIENCE * 1000)
pytestmark = pytest.mark.skipif(CHROMIUM is None, reason="there is no Chromium here")
# For what does not depend on the screen.
WIDE, NARROW = (pytest.mark.parametrize("page", [kind], indirect=True) for kind in ["wide", "narrow"])


@pytest.fixture(scope="module")
def pair(shared_cluster, tmp_path_factory):
    """They take orders from each other."""
    key = tmp_path_factory.mktemp("key") / "cluster.key"
    key.write_text(subprocess.run([BINARY, "key", "generate"], check=True, capture_output=True, text=True).stdout)
    first = shared_cluster.node(ports=FREE, flags=["--cluster-key-file", str(key)])
    second = shared_cluster.node(join=[first], ports=FREE, flags=["--cluster-key-file", str(key)])
    until(lambda: len(found(first, "nodes")["items"]) == 2, "both answer")
    return first, second


@pytest.fixture(scope="module")
def browser():
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        yield browser
        browser.close()


@pytest.fixture(params=["wide", full_only("narrow")])
def page(request, browser):
    """Light and wide, or dark and as narrow as a phone. Nothing may be said on the browser's console."""
    options = {"viewport": {"width": 1200, "height": 900}}
    if request.param == "narrow":
        options = {"viewport": {"width": 360, "height": 740}, "color_scheme": "dark"}
    context = browser.new_context(**options)
    page, said = context.new_page(), []
    page.on("console", lambda message: said.append(f"{message.text} {message.location['url']}"))
    page.on("pageerror", lambda error: said.append(str(error)))
    page.on("dialog", lambda dialog: dialog.accept())
    page.set_default_timeout(PATIENCE * 1000)
    yield page
    width = page.evaluate("Math.max(...[...document.querySelectorAll('html, main')].map(part => part.scrollWidth))")
    images = page.locator("img").count()
    context.close()
    assert said == []
    assert width <= options["viewport"]["width"], "the page is wider than the screen"
    assert images == 0, "text was taken for markup"


def address(node, view=""):
    return f"http://{node.ready['console']}/#{view}"


def test_all_files_are_in_the_program_and_small(pair):
    names = [file.name for file in FILES.iterdir()]
    for name in names:
        assert ask(pair[0], f"/{name}" if name != "index.html" else "/") == (200, (FILES / name).read_text())
    assert sum(file.stat().st_size for file in FILES.iterdir()) <= 500_000
    # By these, what a client has chosen could get into the page as markup.
    for name in names:
        text = (FILES / name).read_text()
        assert not any(way in text for way in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write"]), name


def test_the_overview_says_whether_all_is_well(cluster, page):
    first = cluster.node(ports=FREE)
    second = cluster.node(join=[first], ports=FREE)
    page.goto(address(first))
    expect(page.get_by_role("heading", name="Healthy: 2 nodes")).to_be_visible()
    second.process.kill()
    expect(page.get_by_role("heading", name="attention")).to_be_visible()
    page.get_by_role("link", name=f"{second.name} ").first.click()
    expect(page.get_by_role("heading", name=f"Node {second.name}")).to_be_visible()


def test_why_a_message_does_not_arrive(pair, page):
    sender, topic = unique("sensor"), f"{unique('plant')}/temperature"
    page.goto(address(pair[0]))
    page.keyboard.press("/")
    page.keyboard.type(topic)
    page.keyboard.press("Enter")
    expect(page.get_by_text("This topic has no subscribers. ← delivery stops here")).to_be_visible()
    with Client(pair[1], client_id=unique("db")) as receiver:
        receiver.subscribe(topic, qos=1)
        page.get_by_label("Publisher's client ID").fill(sender)
        page.keyboard.press("Enter")
        expect(page.get_by_text(f"Client {sender} was not found on any node.")).to_be_visible()
        with Client(pair[1], client_id=sender):
            page.get_by_role("button", name="Check").click()
            expect(page.get_by_text("No delivery problems found")).to_be_visible()


def test_a_client_is_found_seen_at_work_and_thrown_out(pair, page):
    name = unique(f"press {MARKUP}")
    with Client(pair[1], client_id=name) as client:
        page.goto(address(pair[0], "clients"))
        page.get_by_label("Client ID").fill(name)
        page.keyboard.press("Enter")
        page.get_by_role("link", name=name).click()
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


def test_a_message_goes_out_and_comes_back(pair, page):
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
    # It is listed with its value, and listened to.
    page.goto(address(pair[1], "topics"))
    page.get_by_role("link", name=topic.split("/")[0]).click()
    expect(page.get_by_role("cell", name="<b>hot</b>")).to_be_visible()
    page.goto(address(pair[1], f"retained?filter={topic.split('/')[0]}/%23"))
    page.get_by_label("Select").check()
    page.get_by_role("button", name="Delete 1 selected").click()
    expect(page.get_by_text("No matching retained messages.")).to_be_visible()


def test_whether_a_node_may_be_restarted(pair, page):
    with Client(pair[1], client_id=unique("c")):
        page.goto(address(pair[0], f"node?name={pair[1].name}"))
        expect(page.get_by_text(f"Yes: {pair[0].name} can take over its 1 client.")).to_be_visible()
        expect(page.get_by_role("cell", name="command line").first).to_be_visible()


def test_a_link_logs_in_once(cluster, page):
    node = cluster.node(ports=FREE, flags=["--console-anonymous", "nobody"])
    command = [BINARY, "console", "--node", node.name]
    link = subprocess.run(command, check=True, capture_output=True, text=True, env=around(node)).stdout.strip()
    page.goto(link)
    expect(page.get_by_role("heading", name="Healthy:")).to_be_visible()
    assert "key" not in page.url
    page.get_by_role("button", name="Log out").click()
    expect(page.get_by_role("heading", name="Log in")).to_be_visible()


@pytest.mark.full
@WIDE
def test_a_node_shows_the_days_left_of_its_certificate(cluster, page, tmp_path):
    # It is good for two days, and some time has passed.
    authority = make_authority(tmp_path, ["127.0.0.1"])
    first = cluster.node(ports=FREE, address="127.0.0.2")
    node = cluster.node(join=[first], address="127.0.0.1", ports=FREE | {"mqtts": 0, "wss": 0}, flags=authority.flags)
    page.goto(address(first, f"node?name={node.name}"))
    expect(page.locator("dl div", has_text="mqtts").get_by_text("! 1 day left")).to_be_visible()


@pytest.mark.full
@NARROW
def test_certificates_are_marked_when_they_end_soon_or_have_ended(pair, page):
    nodes, days = found(pair[0], "nodes"), {"mqtts": 61.5, "wss": 0.5, "link": -0.5}
    for item in nodes["items"]:
        item["node"]["certificate_expiry"] = {name: int(time.time() + 86400 * left) for name, left in days.items()}
    page.route("**/api/v1/nodes", lambda route: route.fulfill(json=nodes))
    page.goto(address(pair[0], f"node?name={pair[0].name}"))
    for text in ["^61 days left", "^! less than a day left", "^! expired on"]:
        expect(page.get_by_text(re.compile(text))).to_be_visible()


@NARROW
def test_a_phone_shows_the_whole_menu(pair, page):
    page.goto(address(pair[0]))
    for name in ["Overview", "Subscriptions", "Retained", "Topics", "Access", "Log"]:
        expect(page.get_by_role("navigation").get_by_role("link", name=name)).to_be_in_viewport(ratio=0.9)


@pytest.mark.full
@WIDE
def test_a_client_that_is_not_there_is_no_error(pair, page):
    page.goto(address(pair[0], "client?id=nobody"))
    expect(page.get_by_text("This client has no connection or session on any node")).to_be_visible()
    page.get_by_label("Topic", exact=True).fill("plant/1")
    page.get_by_role("button", name="Check").click()
    expect(page.get_by_text("Client 'nobody' is not connected")).to_be_visible()


@pytest.mark.full
@WIDE
def test_a_node_that_goes_between_two_questions_is_no_error(pair, page):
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
def test_a_client_is_sent_a_message(pair, page, subscription, level):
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


@pytest.mark.full
def test_of_many_nodes_those_come_first_that_want_attention(pair, page):
    real, names = found(pair[0], "status"), [f"n{number}" for number in range(1, 10)]
    members = [{"name": name, "state": "dead" if name == "n9" else "alive"} for name in names]
    items = [
        real | {"node": real["node"] | {"name": name, "accepts_clients": name != "n5"}, "links": None}
        for name in names[:-1]
    ]
    page.route("**/api/v1/nodes", lambda route: route.fulfill(json={"items": items, "nodes": []}))
    page.route("**/api/v1/members", lambda route: route.fulfill(json={"members": members}))
    page.goto(address(pair[0]))
    expect(page.locator("td a")).to_have_text(["n9", "n5", "n1", "n2", "n3", "n4", "n6", "n7", "n8"])
    expect(page.locator("td[data-label=State]")).to_have_text(2 * ["! needs attention"] + 7 * ["healthy"])


@WIDE
def test_the_overview_lists_bridges_and_shows_remote_text_literally(pair, page):
    bridge = {"name": "hq", "node": pair[0].name, "state": "connecting", "address": MARKUP, "error": MARKUP}
    bridge |= {"queued_messages": 7200, "queued_bytes": 50_000, "sent": 1, "received": 2, "rejected": 3, "dropped": 4}
    nodes = found(pair[0], "nodes")
    nodes["items"][0]["bridges"] = [bridge]
    page.route("**/api/v1/nodes", lambda route: route.fulfill(json=nodes))
    page.route("**/api/v1/bridges", lambda route: route.fulfill(json={"items": [bridge], "nodes": []}))
    page.goto(address(pair[0]))
    cells = ["hq", pair[0].name, f"connecting{MARKUP}", MARKUP, "7,200 (50 KB)", "1", "2", "3", "4"]
    expect(page.get_by_role("table", name="Bridges").get_by_role("cell")).to_have_text(cells)
    expect(page.get_by_role("link", name="Bridge hq is not connected")).to_be_visible()


@WIDE
@pytest.mark.parametrize(("skew_ms", "warns"), [(59_999, False), (60_000, False), (60_001, True), (-60_001, True)])
def test_the_overview_warns_about_clock_skew_above_60_seconds(pair, page, skew_ms, warns):
    wait_for_links(*pair)
    nodes = found(pair[0], "nodes")
    first, second = sorted(node.name for node in pair)
    for item in nodes["items"]:
        (peer,) = item["links"]["peers"]
        peer["clock_ahead_ms"] = skew_ms if peer["name"] == second else -skew_ms
    page.route("**/api/v1/nodes", lambda route: route.fulfill(json=nodes))
    page.goto(address(pair[0]))
    expect(page.get_by_role("heading", name="1 issue needs attention" if warns else "Healthy: 2 nodes")).to_be_visible()
    warning = page.get_by_role("link", name=f"The clocks of {first} and {second} differ by more than a minute")
    expect(warning).to_have_count(1 if warns else 0)


# A language without Latin letters.
TRANSLATION = """
function translate(value) {
  if (typeof value === "string") return "ж";
  if (typeof value === "function") return (...parts) => `ж ${parts}`;
  for (const key in value) if (key !== "language") value[key] = translate(value[key]);
  return value;
}
translate(words);
"""
# Without events, which the nodes put into words.
ALL_TEXT = """[...document.querySelectorAll("body :not(noscript, .plain *)")]
  .flatMap((part) => [part.placeholder, part.ariaLabel, part.title, ...[...part.childNodes].map((node) => node.data)])
  .join(" ")"""


@pytest.mark.full
@WIDE
def test_one_file_has_the_words(cluster, page):
    node, words = cluster.node(ports=FREE), (FILES / "words.js").read_text() + TRANSLATION
    page.route("**/words.js", lambda route: route.fulfill(body=words, content_type="text/javascript"))
    views = dict.fromkeys(["clients?sort=sent", "client?id=7", "retained", "find?topic=1", "topics?filter=1"], "td")
    with Client(node, client_id="7") as client:
        client.subscribe("1")
        client.publish("1", "2", qos=1, retain=True)
        for view, content in (views | {"overview": "dd", "subscriptions": "form", "publish": "form"}).items():
            page.goto("about:blank")
            page.goto(address(node, view))
            expect(page.locator(f"main {content}").first).to_be_visible()
            left = set(re.findall(r"[A-Za-z]\w*", page.evaluate(ALL_TEXT)))
            assert left <= {"Dunlin", node.name, "mqtt", "console"}, view
