"""Drives the web console in a browser."""

import shutil
import subprocess
from urllib.parse import quote, urlencode

import pytest
from playwright.sync_api import expect, sync_playwright

from support.api import found
from support.console import FREE
from support.dunlin import BINARY, PATIENCE, ROOT, require, until
from support.tiers import full_only

expect.set_options(timeout=PATIENCE * 1000)

CHROMIUM = shutil.which("chromium")
FILES = ROOT / "Sources/Management/CDunlinConsoleAssets/web"
# Text that would run a script or change the page if it were interpreted as HTML.
MARKUP = '<img src=x onerror="document.title=1">&amp;'

# Marks for tests that need only one screen size.
WIDE, NARROW = (pytest.mark.parametrize("page", [kind], indirect=True) for kind in ["wide", "narrow"])


@pytest.fixture(scope="module")
def pair(shared_cluster, tmp_path_factory):
    """Two nodes that accept commands from each other."""
    key = tmp_path_factory.mktemp("key") / "cluster.key"
    key.write_text(subprocess.run([BINARY, "key", "generate"], check=True, capture_output=True, text=True).stdout)
    first = shared_cluster.node(ports=FREE, flags=["--cluster-key-file", str(key)])
    second = shared_cluster.node(join=[first], ports=FREE, flags=["--cluster-key-file", str(key)])
    until(lambda: len(found(first, "nodes")["items"]) == 2, "both answer")
    return first, second


@pytest.fixture(scope="module")
def browser():
    require(CHROMIUM, "Chromium is not installed")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        yield browser
        browser.close()


@pytest.fixture(params=["wide", full_only("narrow")])
def page(request, browser):
    """A wide light page, or a dark one as narrow as a phone. Any message on the browser's console fails the test."""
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


def visit(page, at, view, **parameters):
    page.goto(address(at, f"{view}?{urlencode(parameters)}"))


def column(page, heading):
    return page.locator(f'td[data-label="{heading}"]')


def write(page, fields):
    for label, text in fields.items():
        page.get_by_label(label, exact=True).fill(text)


def press(page, name):
    page.get_by_role("button", name=name, exact=True).last.click()


def see(page, text):
    expect(page.get_by_text(text).first).to_be_visible()


def listen(page, node, topic):
    page.goto(address(node, f"topics?filter={quote(topic)}"))
    see(page, f"Subscribed to {topic}")
