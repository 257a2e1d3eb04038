#!/usr/bin/env python3
"""Measures the web console of a busy node: each view's load time, memory leaks, and the effect on MQTT latency.

Requires a release build of node, a C compiler for mqload, Chromium and the tests' Python for playwright, and takes
about 15 minutes.

    .build/venv/bin/python Benchmarks/page.py
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import pathlib
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import Any

from playwright.sync_api import CDPSession, Page, sync_playwright

from cluster import MQLOAD, ROOT, Client, Node, Report, until
from harness.process_use import load

CLIENTS, RATE, RETAINED = 10_000, 2000, 1000
MESSAGES = ["pair", "-p", "20", "-q", "1", "-r", str(RATE)]
# Each view's address, and an element that appears only once the node's data has arrived.
VIEWS = {
    "Overview": ("#overview", "td"),
    "Find": ("#find?topic=plant/1&client=sensor", ".find-steps"),
    "Clients": ("#clients?sort=received", "td"),
    "a client": ("#client?id=sensor", "td"),
    "Subscriptions": ("#subscriptions?topic=plant/1", "td"),
    # This view subscribes to all messages of the load.
    "Topics": ("#topics?filter=bench/%23", "[role=treeitem]"),
    "Retained": ("#retained", "td"),
    "Topics of one sender": ("#topics?filter=bench/pr/1/%23", "[role=treeitem]"),
    "Log": ("#log", ".lines a"),
    "a node": ("#node?name=n1", "dl"),
    "Publish": ("#publish", "textarea"),
}
# Seconds from a change of the address until the frame that shows the content is drawn, by the browser's clock.
OPEN = """async ([address, content]) => {
    const old = new Set(document.querySelectorAll(content)), began = performance.now();
    location.hash = address;
    do {
        if (performance.now() - began > 30000) throw new Error(`${address} does not show ${content}`);
        await new Promise(requestAnimationFrame);
    } while ([...document.querySelectorAll(content)].every(element => old.has(element)));
    await new Promise(drawn => setTimeout(drawn));
    return (performance.now() - began) / 1000;
}"""


def beside(node: Any, command: list[str]) -> list[str]:
    """Pins the command to the node's cores."""
    return ["taskset", "-c", ",".join(map(str, os.sched_getaffinity(node.process.pid))), *command]


@contextlib.contextmanager
def running(command: list[str]) -> Iterator[None]:
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            yield
            if process.poll() is not None:
                sys.exit(f"the load has ended before its time: {' '.join(command)}")
        finally:
            process.kill()


@contextlib.contextmanager
def browser(cores: list[int], directory: pathlib.Path) -> Iterator[Page]:
    """A browser tab that simulates another machine: it runs on other cores, at idle priority."""
    starter = directory / "chromium"
    starter.write_text(f'#!/bin/sh\nexec chrt --idle 0 taskset -c {",".join(map(str, cores))} chromium "$@"\n')
    starter.chmod(0o700)
    # playwright's driver and this script are notified of every WebSocket frame, so they run on those cores too.
    os.sched_setaffinity(0, cores)
    with (
        sync_playwright() as playwright,
        contextlib.closing(playwright.chromium.launch(executable_path=starter)) as chromium,
    ):
        yield chromium.new_page()


def show(page: Page, view: str) -> float:
    address, content = VIEWS[view]
    return float(page.evaluate(OPEN, [address, f"main {content}"]))


def memory(tools: CDPSession) -> tuple[float, float, float]:
    """The heap in KiB, the DOM nodes and the listeners that survive a garbage collection."""
    for _ in range(2):
        tools.send("HeapProfiler.collectGarbage")
    counters = tools.send("Memory.getDOMCounters")
    return tools.send("Runtime.getHeapUsage")["usedSize"] / 1024, counters["nodes"], counters["jsEventListeners"]


def measure_views(page: Page, minutes: float, report: Report) -> None:
    """Cycles through the views in one tab. Memory is always sampled in the last view."""
    tools = page.context.new_cdp_session(page)
    times: dict[str, list[float]] = {view: [] for view in VIEWS}
    samples: list[tuple[float, float, float]] = []
    end = time.monotonic() + 60 * minutes
    while time.monotonic() < end or len(samples) < 3:
        for view in VIEWS:
            times[view].append(show(page, view))
            page.wait_for_timeout(min(3000, 1000 * minutes))
        samples.append(memory(tools))
    for view, seconds in times.items():
        report.add_times(f"{view} with {CLIENTS:,} clients and {RATE:,} messages a second", 300, seconds, 0.9)
    # The first third is the warm-up, in which code is compiled and charts fill.
    third = len(samples) // 3
    for column, what in enumerate(["heap in KiB", "DOM nodes", "listeners"]):
        values = [sample[column] for sample in samples]
        middle, last = statistics.median(values[third:-third]), statistics.median(values[-third:])
        shown = f"{values[0]:,.0f} at first, {middle:,.0f} in the middle third, {last:,.0f} in the last"
        report.add(f"{what} over {minutes:g} min", shown, "≤ 5 % from middle to last", last <= 1.05 * middle)


def latency(node: Any, page: Page) -> float:
    """The 99th percentile of the latency from one client to another, in milliseconds."""
    command = beside(node, load(node, *MESSAGES, "-d", "3", "--warmup", "20", "--json"))
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        # The browser's events accumulate unless this loop waits inside playwright.
        while process.poll() is None:
            page.wait_for_timeout(500)
        output, errors = process.communicate()
    if process.returncode != 0:
        sys.exit(f"mqload: {errors}")
    return float(json.loads(output)["lat_us_p99"]) / 1000


def measure_latency(node: Any, page: Page, rounds: int, report: Report) -> None:
    """Uses short rounds in changing order, so that background load affects all cases equally."""
    cases = ["closed", "Overview", "Clients", "Topics of one sender", "Topics"]
    results: dict[str, list[float]] = {case: [] for case in cases}
    for number in range(rounds):
        first = number % len(cases)
        for case in cases[first:] + cases[:first]:
            page.goto("about:blank")
            if case != "closed":
                page.goto(f"http://{node.ready['console']}/{VIEWS[case][0]}")
                # Topics has no rows before the load begins.
                page.locator(f"main {VIEWS[case][1]}, main .topics-status .good").first.wait_for()
            results[case].append(latency(node, page))
    quiet = statistics.median(results.pop("closed"))
    for view, values in results.items():
        busy = statistics.median(values)
        shown = f"{busy:.3f} ms against {quiet:.3f} ms ({rounds})"
        report.add(f"p99 of messages while {view} is open", shown, "at most a tenth more", busy <= 1.1 * quiet)


def measure(options: argparse.Namespace, directory: pathlib.Path, report: Report) -> None:
    cores = sorted(os.sched_getaffinity(0))
    half = len(cores) // 2
    # The node and the load generator inherit this affinity.
    os.sched_setaffinity(0, cores[:half])
    # The load generator stops by itself if this script is killed.
    longest = str(int(60 * options.minutes + 60 * options.rounds + 300))
    node = Node(options, directory, flags=["--console-port", "0", "--console-anonymous", "loopback"])
    try:
        sensor = Client(node, "sensor")
        sensor.subscribe("plant/#")
        sensor.publish_all((f"kept/{number // 50}/{number}" for number in range(RETAINED)), b"21.5", retain=True)
        storm = load(node, "storm", "--sub-each", "--conn-window", "200", "-c", str(CLIENTS), "--hold", longest)
        with running([*storm, "--prefix", "held"]), browser(cores[half:], directory) as page:
            until(lambda: node.status()["broker"]["clients_connected"] > CLIENTS, "all clients are connected", 120)
            with running(beside(node, load(node, *MESSAGES, "-d", longest))):
                page.goto(f"http://{node.ready['console']}/{VIEWS['Publish'][0]}")
                page.locator(f"main {VIEWS['Publish'][1]}").first.wait_for()
                measure_views(page, options.minutes, report)
            if options.rounds > 0:
                measure_latency(node, page, options.rounds, report)
    finally:
        node.stop()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the binary to measure")
    parser.add_argument("--minutes", type=float, default=10, help="how long one tab goes through the views (10)")
    parser.add_argument("--rounds", type=int, default=20, help="how often p99 is taken with and without the page (20)")
    parser.add_argument("--directory", help="where the node keeps its files while it runs")
    options = parser.parse_args()
    if not shutil.which("chromium") or len(os.sched_getaffinity(0)) < 2:
        sys.exit("this needs chromium and two cores")
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    MQLOAD.parent.mkdir(exist_ok=True)
    subprocess.run(["cc", "-O2", "-o", MQLOAD, ROOT / "Benchmarks/mqload/mqload.c", "-lpthread", "-lm"], check=True)
    report = Report()
    with tempfile.TemporaryDirectory(dir=options.directory) as directory:
        measure(options, pathlib.Path(directory), report)
    report.print()


if __name__ == "__main__":
    main()
