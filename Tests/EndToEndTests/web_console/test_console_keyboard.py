"""Six operator tasks in the web console, using only the keyboard, behind nginx under a path prefix."""

import re
import shutil
import socket
import subprocess

import pytest
from playwright.sync_api import expect

import support.page
from support.api import around
from support.console import FREE
from support.dunlin import BINARY, PATIENCE, ROOT, Client, Tool, require, unique, until
from support.page import MARKUP, NARROW, WIDE

browser, page = support.page.browser, support.page.page
NGINX = shutil.which("nginx") or shutil.which("/usr/sbin/nginx")


@pytest.fixture
def nodes(cluster, tmp_path):
    key = tmp_path / "cluster.key"
    key.write_bytes(subprocess.check_output([BINARY, "key", "generate"]))
    flags = ["--cluster-key-file", str(key), "--console-anonymous", "nobody"]
    first = cluster.node(ports=FREE, flags=flags)
    return first, cluster.node(join=[first], ports=FREE, flags=flags)


@pytest.fixture
def proxy(nodes, tmp_path):
    """The page's address at an nginx that is set up as the documentation says."""
    require(NGINX, "there is no nginx here")
    location = re.search(r"```nginx\n(.*?)```", (ROOT / "docs/guides/web-console.md").read_text(), re.DOTALL)[1]
    location = location.replace("127.0.0.1:7948", nodes[0].ready["console"])
    paths = "".join(f"{kind}_temp_path {kind};" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
    # The socket is bound but not listening, so nginx can use the port and no other program is assigned it.
    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        host = f"127.0.0.1:{reserved.getsockname()[1]}"
        (tmp_path / "nginx.conf").write_text(
            "daemon off; master_process off; pid nginx.pid; error_log stderr; events {}"
            f"http {{ access_log off; {paths} server {{ listen {host}; {location} }} }}"
        )
        with Tool([NGINX, "-p", tmp_path, "-c", "nginx.conf"]):
            until((tmp_path / "nginx.pid").exists, "nginx listens")
            yield f"http://{host}/broker/"


class Keys:
    """A user without a mouse."""

    def __init__(self, page):
        self.page = page
        self.press = page.keyboard.press

    def reach(self, role, name, key="Tab"):
        target = self.page.get_by_role(role, name=name).first
        expect(target).to_be_visible()
        for _ in range(100):
            # Check in one step, because live views recreate their elements.
            if target.and_(self.page.locator(":focus-visible")).count():
                return
            self.press(key)
        raise AssertionError(f"{key} does not lead to the {role} {name}")

    def use(self, role, name, key="Tab"):
        self.reach(role, name, key)
        self.press("Enter")

    def enter(self, text):
        self.page.keyboard.type(text)
        self.press("Enter")

    def see(self, text):
        expect(self.page.get_by_text(text).first).to_be_visible()


@pytest.fixture
def keys(nodes, proxy, page):
    """A keyboard user who is logged in and at the overview."""
    link = subprocess.check_output([BINARY, "console", "--node", nodes[0].name], text=True, env=around(nodes[0]))
    page.goto(f"{proxy}#{link.strip().split('#')[1]}")
    keys = Keys(page)
    keys.see("Healthy: 2 nodes")
    return keys


@pytest.mark.full
@NARROW
def test_a_keyboard_user_finds_a_dead_node(keys, nodes):
    nodes[1].kill()
    keys.use("link", "Node n2 is dead", "ArrowDown")
    keys.see("Node n2")
    keys.press("Escape")
    keys.see("attention")


@pytest.mark.full
@WIDE
def test_a_keyboard_user_finds_why_a_sensors_messages_do_not_arrive(keys, nodes):
    Client(nodes[1], "sensor", expiry=600).drop()
    with Client(nodes[0], MARKUP) as receiver:
        receiver.subscribe("plant/#")
        receiver.publish("plant/1", MARKUP, qos=1, retain=True)
        keys.press("/")
        keys.enter("plant/1")
        keys.see("the publisher may be offline")
        keys.see(f"The last retained value is {MARKUP}")
        keys.reach("textbox", "Publisher's client ID")
        keys.enter("sensor")
        keys.see(re.compile("sensor has been offline.*delivery stops here"))
        expect(keys.page.get_by_label("Publisher's client ID")).to_be_focused()


@pytest.mark.full
@WIDE
def test_a_keyboard_user_bans_a_flooding_client(keys, nodes):
    with Client(nodes[0], "calm"), Client(nodes[1], "flood") as flood:

        def is_first():
            flood.publish("noise", "x" * 10_000, qos=1)
            return keys.page.locator("td a").all_text_contents() == ["flood", "calm"]

        keys.use("link", "Top publishers")
        until(is_first, "it leads the list", 3 * PATIENCE)
        keys.use("link", "flood", "ArrowDown")
        keys.reach("combobox", "Ban duration")
        keys.press("ArrowDown")
        keys.use("button", "Disconnect")
        keys.see("Client disconnected.")
        assert flood.ended.wait(PATIENCE)
    with Client(nodes[0], "flood") as again:
        assert again.connack[0] >= 0x80
    # This text shows that the view has been redrawn.
    keys.see("This client has no connection or session on any node")
    expect(keys.page.get_by_role("button", name="Disconnect")).to_be_focused()


@pytest.mark.full
@NARROW
def test_a_keyboard_user_finds_why_a_device_disconnects(keys, nodes):
    name = f"forklift {MARKUP}"
    Client(nodes[1], name).drop()
    keys.press("/")
    keys.enter("fork")
    keys.use("link", "The client may have disconnected")
    keys.use("link", f"disconnected: {name[:8]}")
    expect(keys.page.get_by_role("heading", name=name)).to_be_visible()
    keys.see("connection lost without DISCONNECT")
    with Client(nodes[1], name) as device:
        keys.use("button", "Start")

        def traced():
            device.publish("position", MARKUP, qos=1)
            return MARKUP in keys.page.locator(".lines").inner_text()

        until(traced, "the trace shows what it sends")


@WIDE
@pytest.mark.full
def test_a_keyboard_user_drains_a_node(keys, nodes):
    keys.use("link", "n2")
    keys.see("Yes: this node has no clients.")
    keys.use("button", "Drain and stop")
    keys.see("The node is draining")
    keys.press("Escape")
    nodes[1].expect_exit()


@pytest.mark.full
@NARROW
def test_a_keyboard_user_watches_a_devices_messages_and_publishes_to_it(keys, nodes):
    with Client(nodes[0], unique("oven")) as device:
        device.publish("oven/door", "open", qos=1, retain=True)
        keys.use("link", "Topics")
        expect(keys.page.get_by_role("treeitem", name="door")).to_be_visible()
        keys.reach("tree", "Topics")
        keys.press("ArrowDown")
        keys.press("Enter")
        keys.use("button", "Republish")
        expect(keys.page.get_by_label("Payload")).to_be_focused()
        device.subscribe("oven/door")
        keys.press("Control+a")
        keys.page.keyboard.type("shut")
        keys.use("button", "Send")
        assert device.payloads(2) == ["open", "shut"]


@pytest.mark.full
@WIDE
def test_the_skip_link_and_forms_preserve_the_keyboard_position(keys):
    keys.page.keyboard.type("gc")
    keys.see("No clients yet")
    keys.use("link", "Skip to the content", "Shift+Tab")
    keys.press("Tab")
    expect(keys.page.get_by_label("Client ID")).to_be_focused()
    keys.reach("combobox", "Sort by")
    for order in ["received", "sent"]:
        keys.press("ArrowDown")
        expect(keys.page.locator(f"select:focus option[selected][value={order}]")).to_be_attached()
