"""Takes screenshots of the web console with simulated factory traffic: light, dark and 360 px wide.

    .build/venv/bin/python Tests/EndToEndTests/screenshots.py overview 'press=client?id=press-1'

DUNLIN_NODE selects the binary. The exit status is 1 if a view logs an error or is wider than the screen.
"""

import argparse
import shutil
import sys
import tempfile
import time
from pathlib import Path

from playwright.sync_api import Page, sync_playwright

from support.directory_support import PASSWORD
from support.dunlin import ROOT
from support.plant import OPERATOR, running_plant

VIEWS = {
    "overview": "overview",
    "alerts": "alerts",
    "node": "node?name=plant-1",
    "bridges": "bridges",
    "stations": "stations",
    "clients": "clients",
    "client": "client?id=press-1",
    "subscriptions": "subscriptions",
    "find": "find?topic=plant/line2/output&client=robot-2",
    "topics": "topics?topic=plant/line1/press/telemetry",
    "binary": "topics?topic=plant/line1/press/vibration",
    "sparkplug": "topics?topic=spBv1.0/utilities/NDATA/compressor",
    "retained": "retained",
    "publish": "publish",
    "access": "access",
    "log": "log",
}
SIZES = {"light": (1360, 860), "dark": (1360, 860), "narrow": (360, 740)}
# How far the content extends beyond the screen, horizontally and vertically.
OVERFLOW = """["Width", "Height"].map((side) => Math.max(...[...document.querySelectorAll("html, main")]
  .map((part) => part[`scroll${side}`] - part[`client${side}`])))"""


def capture(page: Page, mode: str, path: Path, crop: bool) -> bool:
    """Saves a screenshot, and returns whether the view fits the screen's width."""
    width, height = SIZES[mode]
    page.emulate_media(color_scheme="dark" if mode == "dark" else "light")
    page.set_viewport_size({"width": width, "height": height})
    page.wait_for_timeout(300)
    wider, taller = page.evaluate(OVERFLOW)
    if taller and not crop:
        page.set_viewport_size({"width": width, "height": min(height + taller, 2000)})
    page.screenshot(path=path, animations="disabled")
    print(path, flush=True)
    return wider == 0


def log_in_to_topics(page: Page) -> None:
    """Enters the MQTT credentials, which the page then keeps for later views."""
    password = page.locator("main input[name=password]")
    password.or_(page.get_by_text("Subscribed to")).first.wait_for(state="attached")
    if password.count():
        page.locator("main input[name=user]").fill(OPERATOR)
        password.fill(PASSWORD)
        password.press("Enter")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("views", nargs="*", default=list(VIEWS), help=f"NAME=ADDRESS, or one of: {', '.join(VIEWS)}")
    parser.add_argument("--out", type=Path, default=ROOT / ".build/screenshots", help="output directory")
    parser.add_argument("--mode", action="append", choices=list(SIZES), help="repeatable; default: all")
    parser.add_argument("--warm-up", type=float, default=0, help="seconds of traffic before the browser starts")
    parser.add_argument("--wait", type=float, default=2, help="seconds to watch each view first")
    parser.add_argument("--click", action="append", default=[], help="Playwright selector to click where it exists")
    parser.add_argument("--outage", action="store_true", help="kill one node and the bridge's remote broker")
    parser.add_argument("--crop", action="store_true", help="capture only the first screen of each view")
    options = parser.parse_args()
    for view in options.views:
        if view not in VIEWS and "=" not in view:
            parser.error(f"unknown view: {view}")
    return options


def main() -> None:
    options = parse_arguments()
    problems: list[str] = []
    with tempfile.TemporaryDirectory() as folder, running_plant(Path(folder)) as nodes, sync_playwright() as playwright:
        if options.outage:
            for node in nodes[2:]:
                node.kill()
        time.sleep(options.warm_up)
        page = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--no-sandbox"]).new_page()
        page.on("console", lambda message: problems.append(f"{message.text} {message.location['url']}"))
        page.on("pageerror", lambda error: problems.append(str(error)))
        root = f"http://{nodes[0].ready['console']}/"
        login = page.request.post(f"{root}api/v1/session", data={"user": OPERATOR, "password": PASSWORD}).json()
        page.add_init_script(f"localStorage.setItem('dunlin-token', {login['token']!r})")
        for view in options.views:
            name, _, address = view.partition("=")
            page.set_viewport_size({"width": SIZES["light"][0], "height": SIZES["light"][1]})
            page.goto(f"{root}#{address or VIEWS[name]}")
            if "#topics" in page.url:
                log_in_to_topics(page)
            page.wait_for_timeout(options.wait * 1000)
            for selector in options.click:
                if page.locator(selector).count():
                    page.locator(selector).first.click()
            for mode in options.mode or SIZES:
                if not capture(page, mode, options.out / f"{name}-{mode}.png", options.crop):
                    problems.append(f"{name} is wider than the {mode} screen")
    sys.exit("\n".join(problems) or None)


if __name__ == "__main__":
    main()
