#!/usr/bin/env python3
"""Measures the console's topic tree with 10,000 topics and 2,000 messages per second: response times and memory.

It needs a release build of node, Chromium, the tests' Python for playwright, and about eleven minutes.

    .build/venv/bin/python Benchmarks/topic_tree.py
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import pathlib
import random
import shutil
import statistics
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from playwright.sync_api import CDPSession, Page, sync_playwright

from cluster import ROOT, Client, Node, Report
from harness.process_use import resident

RATE, BATCH = 2000, 40
TOPICS = [f"plant/line{a}/machine{b}/sensor{c}" for a in range(10) for b in range(20) for c in range(50)]
# Seconds until every topic has its full history.
WARM_UP = 30
# Resolves after the first frame that contains the element has been painted.
PAINTED = """async ([selector, text]) => {
    const began = performance.now();
    do {
        if (performance.now() - began > 30000) throw new Error(`${selector} does not appear`);
        await new Promise(requestAnimationFrame);
    } while (!document.querySelector(selector)?.textContent.includes(text));
    await new Promise(painted => setTimeout(painted));
}"""


def publish(node: Any, stop: threading.Event) -> int:
    """Publishes to the topics in turn until stopped, and returns the number of messages."""
    values, topics, began, sent = random.Random(1), itertools.cycle(TOPICS), time.monotonic(), 0
    with contextlib.closing(Client(node)) as client:
        while not stop.wait(began + sent / RATE - time.monotonic()):
            payload = b'{"value": %.2f, "unit": "bar", "sequence": %d}' % (values.uniform(1, 9), sent)
            client.publish_all(itertools.islice(topics, BATCH), payload)
            sent += BATCH
    return sent


def row(topic: str) -> str:
    return f'[data-topic="{topic}"]'


def use_tree(page: Page, topic: str, times: dict[str, list[float]]) -> None:
    """Times real input events from outside the browser, which includes any wait for a busy page."""

    @contextlib.contextmanager
    def timed(action: str, result: str, text: str = "") -> Iterator[None]:
        began = time.perf_counter()
        yield
        page.evaluate(PAINTED, [result, text])
        times[action].append(time.perf_counter() - began)

    def click(action: str, target: str, result: str, text: str = "") -> None:
        page.locator(target).hover()
        with timed(action, result, text):
            page.mouse.down()
            page.mouse.up()

    click("collapse all", "text=Collapse all", row("plant") + "[aria-expanded=false]")
    click("expand a branch", row("plant"), row("plant/line0"))
    click("expand all", "text=Expand all", row(TOPICS[0]))
    page.get_by_role("tree").focus()
    with timed("scroll to the end", row(TOPICS[-1])):
        page.keyboard.press("End")
    search = page.get_by_label("Filter topics")
    search.focus()
    with timed("filter", row(topic)):
        page.keyboard.insert_text(topic)
    click("select a topic", row(topic), ".topics-details h2", topic)
    search.select_text()
    with timed("clear the filter", row(TOPICS[0])):
        page.keyboard.press("Backspace")


def memory(tools: CDPSession, node: Any) -> dict[str, float]:
    for _ in range(2):
        tools.send("HeapProfiler.collectGarbage")
    heap, counters = tools.send("Runtime.getHeapUsage"), tools.send("Memory.getDOMCounters")
    return {
        "JavaScript heap and buffers in KiB": (heap["usedSize"] + heap.get("backingStorageSize", 0)) / 1024,
        "DOM nodes": counters["nodes"],
        "listeners": counters["jsEventListeners"],
        "the node's resident memory in KiB": resident(node) / 1024,
    }


def measure_tree(page: Page, node: Any, minutes: float, report: Report) -> None:
    page.locator(".topics-foot", has_text=f"{len(TOPICS):,} topics").wait_for()
    page.wait_for_timeout(1000 * min(WARM_UP, 60 * minutes))
    tools, choices = page.context.new_cdp_session(page), random.Random(2)
    times: dict[str, list[float]] = defaultdict(list)
    samples: list[dict[str, float]] = []
    end = time.monotonic() + 60 * minutes
    while time.monotonic() < end or len(samples) < 3:
        use_tree(page, choices.choice(TOPICS), times)
        samples.append(memory(tools, node))
        # Chromium's undo history keeps the text node of each cleared input, even on a page without scripts.
        samples[-1]["DOM nodes"] -= len(samples)
        page.wait_for_timeout(min(4000, 1000 * minutes))
    for action, seconds in times.items():
        report.add_times(action, 300, seconds)
    third = len(samples) // 3
    for what in samples[0]:
        values = [sample[what] for sample in samples]
        first, last = statistics.median(values[:third]), statistics.median(values[-third:])
        shown = f"{first:,.0f} in the first third, {last:,.0f} in the last"
        report.add(f"{what} over {minutes:g} min", shown, "≤ 5 % more", last <= 1.05 * first)


def measure(page: Page, node: Any, minutes: float, report: Report) -> None:
    page.goto(f"http://{node.ready['console']}/#topics")
    page.get_by_text("Subscribed to #").wait_for()
    stop, began = threading.Event(), time.monotonic()
    with ThreadPoolExecutor() as pool:
        load = pool.submit(publish, node, stop)
        try:
            measure_tree(page, node, minutes, report)
        finally:
            stop.set()
    sent = load.result()
    rate = sent / (time.monotonic() - began)
    report.add("messages per second", f"{rate:,.0f}", f"{RATE:,}", rate >= 0.99 * RATE)
    page.wait_for_timeout(2000)
    counted = page.locator(f"{row('plant')} .topics-count").inner_text()
    report.add("messages counted by the tree", counted, f"all {sent:,}", counted == f"{sent:,}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the binary to measure")
    parser.add_argument("--minutes", type=float, default=10, help="how long to use the tree (10)")
    parser.add_argument("--directory", help="where the node keeps its files while it runs")
    options = parser.parse_args()
    chromium = shutil.which("chromium") or sys.exit("this needs chromium")
    report = Report()
    with tempfile.TemporaryDirectory(dir=options.directory) as directory, sync_playwright() as playwright:
        node = Node(options, pathlib.Path(directory), flags=["--console-port", "0", "--console-anonymous", "loopback"])
        try:
            with contextlib.closing(playwright.chromium.launch(executable_path=chromium)) as browser:
                measure(browser.new_page(viewport={"width": 1440, "height": 900}), node, options.minutes, report)
        finally:
            node.stop()
    report.print()


if __name__ == "__main__":
    main()
