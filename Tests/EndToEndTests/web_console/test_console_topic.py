"""The web console's panel for one topic, and its payload formats."""

import json

import pytest
from playwright.sync_api import expect

import support.page
from support.dunlin import unique
from support.mqtt5 import Endpoint, Peer
from support.page import MARKUP, NARROW, WIDE, address, listen, press, see
from support.sparkplug_samples import ALL_TYPES, BIRTH, DATA, REBIRTH
from support.wire import varint

browser, page, pair = support.page.browser, support.page.page, support.page.pair


@pytest.fixture
def publish(pair):
    with Peer(Endpoint(pair[0])) as peer:

        def send(topic, *payloads, **options):
            for payload in payloads:
                peer.publish(topic, payload.encode() if isinstance(payload, str) else payload, qos=1, **options)

        yield send


def content(page):
    return page.get_by_role("tabpanel")


def open_tab(page, name):
    page.get_by_role("tab", name=name).click()


def expect_rows(page, *rows):
    expect(content(page).locator("td")).to_have_text([cell for row in rows for cell in row])


@NARROW
def test_the_topic_panel_formats_compares_and_plots_json_payloads(pair, page, publish):
    topic = f"{unique('oven')}/{MARKUP}"
    listen(page, pair[0], topic)
    last = {"id": 2**64 + 1, MARKUP: 0.3, "__proto__": [{}, MARKUP], "1": None}
    publish(topic, json.dumps(last | {MARKUP: 1}), json.dumps({"id": 2**64, MARKUP: 0.1, "1": None, "a.b": True}))
    publish(topic, json.dumps(last), UserProperty=[("site", MARKUP)])
    see(page, f"site={MARKUP}")
    assert content(page).locator("pre").text_content() == json.dumps(last, indent=2) + "\n"
    open_tab(page, "Difference")
    expect_rows(
        page,
        ["id", str(2**64), str(2**64 + 1), "+1"],
        [f"[{json.dumps(MARKUP)}]", "0.1", "0.3", "+0.2"],
        ["__proto__[0]", "–", "{}", "added"],
        ["__proto__[1]", "–", json.dumps(MARKUP), "added"],
        ['["a.b"]', "true", "–", "removed"],
    )
    open_tab(page, "History")
    press(page, "Compare")
    expect_rows(page, [f"[{json.dumps(MARKUP)}]", "1", "0.3", "−0.7"])
    expect(page.locator("figcaption")).to_contain_text(["<img"])
    press(page, "id")
    page.get_by_role("group", name="Fields to plot").get_by_role("button", name="<img").click()
    expect(page.get_by_role("figure")).to_have_count(1)
    expect(page.locator("svg[aria-label=id] .chart-line")).to_be_attached()


@WIDE
def test_a_binary_payload_is_shown_as_a_hex_dump_and_never_plotted(pair, page, publish):
    topic = unique("raw")
    listen(page, pair[0], topic)
    publish(topic, b"\xff\x01", b"12", b"\x00A", b"\x01A")
    expect(content(page)).to_have_text("0000 01 41 .A")
    expect(page.get_by_role("figure")).to_have_count(0)
    open_tab(page, "Difference")
    expect(content(page).locator("mark")).to_have_text(["00", "01"])
    with page.expect_download() as download:
        press(page, "Download")
    assert download.value.path().read_bytes() == b"\x01A"


@WIDE
def test_sparkplug_data_types_are_decoded(pair, page, publish):
    topic = f"spBv1.0/{unique('plant')}/NBIRTH/edge"
    listen(page, pair[0], topic)
    publish(topic, ALL_TYPES)
    values = {f"Int{bits}": str(-(2 ** (bits - 1))) for bits in [8, 16, 32, 64]}
    values |= {f"UInt{bits}": str(2**bits - 1) for bits in [8, 16, 32, 64]}
    values |= {"Float": "21.7", "Double": "-0.1", "Boolean": "true", "String": "ä"}
    values |= {"DateTime": "2024-05-06T07:08:09.000Z"}
    arrays = {f"{name}Array": f"[{value}, {value}]" for name, value in values.items()}
    arrays |= {"BooleanArray": json.dumps([True, *[False] * 7, True]), "StringArray": '["ä", "ä"]'}
    values |= {"Text": MARKUP, "UUID": "1-2", "Bytes": "0x00ff"}
    expect_rows(
        page,
        *([name, value, name] for name, value in values.items()),
        ["File a.bin", "0x3132", "File"],
        *([name, value, name] for name, value in arrays.items()),
        ["batches", "lot, offset", "DataSet"],
        ["batches[0].lot", "A", "String"],
        ["batches[0].offset", "-3", "Int8"],
        ["motor", "Motor", "Template"],
        ["motor(poles) parameter", "4", "Int32"],
        ["motor/on", "false", "Boolean"],
        ["__proto__ historical · set: {low: 1.5} · list: [{low: 1.5}]", "null", "Int32"],
    )
    publish(topic, ALL_TYPES[:-10])
    see(page, "not valid Sparkplug B")


def string_metric(name, value):
    """A Sparkplug B payload with one metric. Concatenated payloads form one payload."""

    def field(tag, content):
        return tag + varint(len(content)) + content

    return field(b"\x12", field(b"\x0a", name.encode()) + b"\x20\x0c" + field(b"\x7a", value.encode()))


@pytest.mark.full
def test_sparkplug_names_wrap_between_words(pair, page, publish):
    topic = f"spBv1.0/{unique('plant')}/NBIRTH/edge"
    name, overlong = "Packaging/Conveyor/Gearbox/Bearing/Outboard Temperature/Threshold/Maximum", "x" * 300
    listen(page, pair[0], topic)
    publish(topic, string_metric(name, "long value " * 60) + string_metric(overlong, "1"))
    names = content(page).locator("td[data-label=Metric]")
    expect(names).to_have_text([name, overlong])
    lines = names.first.evaluate("""(cell) => {
      const [walker, range, lines] = [document.createTreeWalker(cell, NodeFilter.SHOW_TEXT), new Range(), new Map()];
      while (walker.nextNode()) [...walker.currentNode.data].forEach((character, index) => {
        range.setStart(walker.currentNode, index);
        range.setEnd(walker.currentNode, index + 1);
        const top = [...range.getClientRects()].at(-1)?.top;
        if (character !== " ") lines.set(top, (lines.get(top) ?? "") + character);
      });
      return [...lines.values()];
    }""")
    assert len(lines) > 1 and all(line.endswith(("/", "Outboard")) for line in lines[:-1]), lines
    assert content(page).locator(".scroll").evaluate("(box) => box.scrollWidth <= box.clientWidth")


@pytest.mark.full
@NARROW
def test_sparkplug_aliases_are_resolved_by_the_preceding_birth(pair, page, publish):
    group = f"spBv1.0/{unique('plant')}"
    data, birth = f"{group}/DDATA/edge/oven", f"{group}/DBIRTH/edge/oven"
    page.goto(address(pair[0], f"topics?filter={group}/%23&topic={data}"))
    see(page, "Subscribed to")
    publish(data, DATA)
    expect_rows(page, ["alias 0", "65529", "–", "0"])
    see(page, "next birth message")
    publish(birth, BIRTH)
    publish(data, DATA)
    expect_rows(page, [MARKUP, "-7 °C", "Int16", "0"])
    expect(page.locator("figcaption")).to_contain_text([MARKUP])
    expect(page.get_by_role("figure")).to_have_count(1)
    publish(birth, REBIRTH)
    publish(data, DATA)
    expect_rows(page, ["speed", "65529", "UInt16", "0"])
    open_tab(page, "History")
    expect(content(page).get_by_text("speed")).to_have_count(1)


@pytest.mark.full
@WIDE
def test_the_topic_panel_keeps_showing_a_held_message_and_limits_its_history(pair, page, publish):
    topic = unique("counter")
    listen(page, pair[0], topic)
    publish(topic, "0")
    press(page, "Hold")
    publish(topic, *map(str, range(1, 611)))
    see(page, "Held, 610 newer")
    expect(content(page)).to_have_text("0")
    press(page, "Show latest")
    expect(content(page)).to_have_text("610")
    open_tab(page, "History")
    for name in ["Show more", "Show more", "Open"]:
        press(page, name)
    expect(content(page)).to_have_text("11")


@pytest.mark.full
@NARROW
def test_the_topic_panel_shows_empty_huge_and_deeply_nested_payloads(pair, page, publish):
    topic = unique("extreme")
    listen(page, pair[0], topic)
    for payload, text in [
        ('{"a": 1e308, "b": 1e999}', "1e999"),
        ('{"a": -1e308, "b": 5e-324}', "5e-324"),
        ("[" * 50_000 + "]" * 50_000, "too large to show in full"),
        ("", "The payload is empty."),
        (json.dumps(list(range(30_000))), "1990,"),
        (json.dumps({"k" * 400: 1, "quotes": '"' * 20_000}), "quotes"),
        ("€" * 100_000, "€€€"),
        (bytes(500_000), "Showing the first 4,096 of 500,000 bytes."),
    ]:
        publish(topic, payload)
        expect(content(page)).to_contain_text(text)
        for name in ["Difference", "History", "Hex", "Value"]:
            open_tab(page, name)


@pytest.mark.full
@WIDE
def test_retained_messages_stay_selected_when_sorted(pair, page, publish):
    root = unique("stored")
    publish(f"{root}/{MARKUP}", MARKUP, retain=True)
    publish(f"{root}/raw", bytes(300), retain=True)
    publish(f"{root}/text", "€" * 200, retain=True)
    page.goto(address(pair[0], f"retained?filter={root}/%23"))
    press(page, "Select all")
    page.get_by_label(f"Select {root}/raw").uncheck()
    page.get_by_role("button", name="Size").click()
    values = page.locator("td[data-label=Value]")
    expect(values).to_contain_text(["€€…", "(binary, 300 B)", MARKUP])
    press(page, "Delete 2 selected")
    expect(values).to_have_count(1)
    page.get_by_role("link", name=f"{root}/raw").click()
    expect(content(page)).to_contain_text("0000 00 00")


@pytest.mark.full
@WIDE
def test_a_truncated_payload_cannot_be_republished(pair, page):
    page.goto(address(pair[0], "publish"))
    see(page, "Received messages")
    # The tree truncates only after tens of megabytes, so the panel gets the message directly.
    page.evaluate("""async () => {
        const panel = (await import("./topic.js")).topicPanel("large", {});
        document.querySelector("main").append(panel.element);
        const payload = new TextEncoder().encode("€€€").slice(0, 7);
        for (const time of [1, 2]) panel.add({ topic: "large", payload, size: 9, time });
        panel.draw();
    }""")
    see(page, "Only the start of this message was kept")
    expect(content(page).locator("pre")).to_have_text("€€")
    expect(page.get_by_role("button", name="Republish")).to_be_disabled()
    open_tab(page, "Difference")
    see(page, "cannot be compared")
