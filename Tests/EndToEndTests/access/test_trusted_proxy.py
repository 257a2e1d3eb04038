"""WebSocket clients behind nginx, which is set up as the manual says, and `--ws-trusted-proxy`."""

import contextlib
import queue
import re
import shutil
import threading

import paho.mqtt.client as paho
import pytest

from support.api import token_of
from support.certificates import make_authority
from support.console import FREE
from support.directory_support import ACCEPTED, BANNED, NOT_AUTHORIZED, change, secured_cluster
from support.dunlin import PATIENCE, ROOT, Tool, require, unique, until
from support.listeners import start_and_check
from support.node_clients import clients
from support.ports import unused_port
from support.replicas import wait_for_backup

NGINX = shutil.which("nginx") or shutil.which("/usr/sbin/nginx")
# nginx connects from 127.0.0.1. A client at OUTER plays a second proxy in front of it.
OUTER = "127.0.9.1"
TRUST = ["--ws-trusted-proxy", "127.0.0.1", "--ws-trusted-proxy", "127.0.9.0/24"]
FIRST, SECOND, PUBLIC = "127.0.3.1", "127.0.3.2", "203.0.113.7"
QUOTA_EXCEEDED = 0x97


class Browser:
    """Paho over WebSocket from the address `source`, with the reason code of its CONNACK in `code`."""

    def __init__(self, server, source, headers=None, client_id=None, path="/mqtt", ca=None, keep_alive=60):
        self.id = client_id or unique("browser")
        self.paho = paho.Client(
            paho.CallbackAPIVersion.VERSION2,
            client_id=self.id,
            protocol=paho.MQTTv5,
            transport="websockets",
            reconnect_on_failure=False,
        )
        self.paho.ws_set_options(path, headers)
        if ca:
            self.paho.tls_set(ca_certs=ca)
        codes = queue.Queue()
        self.paho.on_connect = lambda _client, _data, _flags, reason, _properties: codes.put(reason.value)
        host, port = server.rsplit(":", 1)
        self.paho.connect(host, int(port), keep_alive, bind_address=source)
        self.paho.loop_start()
        self.code = codes.get(timeout=PATIENCE)

    def address_on(self, node):
        assert self.code == ACCEPTED
        (item,) = [item for item in clients(node)["items"] if item["id"] == self.id]
        return item["address"].rsplit(":", 1)[0]

    def close(self):
        self.paho.disconnect()
        self.paho.loop_stop()


@pytest.fixture
def browser():
    with contextlib.ExitStack() as stack:
        yield lambda *where, **options: stack.enter_context(contextlib.closing(Browser(*where, **options)))


@pytest.fixture
def nginx(tmp_path):
    """Starts nginx with the example of a page of the manual and other upstream addresses, and returns its address."""
    require(NGINX, "there is no nginx here")

    def start(page, upstreams):
        text = re.search(r"```nginx\n(.*?)```", (ROOT / "docs" / page).read_text(), re.DOTALL)[1]
        if "listen" not in text:
            text = f"server {{ listen 80; {text} }}"
        address = f"127.0.0.1:{unused_port()}"
        for old, new in (upstreams | {"listen 80": f"listen {address}"}).items():
            assert old in text
            text = text.replace(old, new)
        paths = "".join(f"{kind}_temp_path {kind};" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
        (tmp_path / "nginx.conf").write_text(
            "daemon off; master_process off; pid nginx.pid; error_log stderr; events {}"
            f"http {{ access_log off; {paths} {text} }}"
        )
        stack.enter_context(Tool([NGINX, "-p", tmp_path, "-c", "nginx.conf"]))
        until((tmp_path / "nginx.pid").exists, "nginx listens")
        return address

    with contextlib.ExitStack() as stack:
        yield start


def balance(nginx, first, second):
    upstreams = {"10.0.0.1:8083": first.ready["ws"], "10.0.0.2:8083": second.ready["ws"]}
    return nginx("operations/load-balancer.md", upstreams)


def forwarded(value):
    return {"X-Forwarded-For": value}


def test_lists_limits_logs_and_the_private_rule_use_the_address_from_nginx(cluster, nginx, browser):
    node = cluster.node(flags=[*TRUST, "--max-connections-per-address", "1"])
    proxy = balance(nginx, node, node)
    assert browser(proxy, FIRST).address_on(node) == FIRST
    assert browser(proxy, SECOND, forwarded("10.1.1.1")).address_on(node) == SECOND
    assert browser(proxy, FIRST).code == QUOTA_EXCEEDED
    assert browser(proxy, OUTER, forwarded("[fd00::7]:4711")).address_on(node) == "[fd00::7]"
    assert browser(proxy, OUTER, forwarded(f"10.1.1.1, {PUBLIC}")).code == NOT_AUTHORIZED
    node.wait_for_log(f"address={PUBLIC}:.*public addresses require authentication")


@pytest.mark.full
@pytest.mark.parametrize("page", ["operations/load-balancer.md", "guides/web-console.md"])
def test_an_idle_client_stays_connected_behind_each_sample(cluster, nginx, browser, page):
    if "console" in page:
        node = cluster.node(ports=FREE | {"ws": "off"}, flags=TRUST)
        proxy, path = nginx(page, {"127.0.0.1:7948": node.ready["console"]}), "/broker/mqtt"
        headers = {"Authorization": f"Bearer {token_of(node)}"}
    else:
        node = cluster.node(flags=TRUST)
        proxy, path, headers = balance(nginx, node, node), "/mqtt", None
    idle = browser(proxy, FIRST, headers, path=path, keep_alive=600)
    disconnected = threading.Event()
    idle.paho.on_disconnect = lambda *_: disconnected.set()
    # By default, nginx closes a connection that has been idle for 60 s.
    assert not disconnected.wait(65)
    assert idle.address_on(node) == FIRST


def test_a_proxy_that_names_no_client_does_not_make_it_private(cluster, browser):
    node = cluster.node(flags=TRUST)
    for headers in [None, forwarded("10.1.1.1, unknown"), forwarded(OUTER)]:
        assert browser(node.ready["ws"], "127.0.0.1", headers).code == NOT_AUTHORIZED
    node.wait_for_log("a trusted proxy sent no client address.*--ws-trusted-proxy")


@pytest.mark.parametrize("flags, source", [(TRUST, FIRST), ([], "127.0.0.1")])
def test_an_untrusted_peer_cannot_name_another_address(cluster, browser, flags, source):
    node = cluster.node(flags=[*flags, "--allow-public"])
    assert browser(node.ready["ws"], source, forwarded(PUBLIC)).address_on(node) == source


def test_the_secure_listener_uses_the_header(cluster, browser, tmp_path):
    ca = make_authority(tmp_path, ["127.0.0.1"])
    node = cluster.node(ports={"wss": 0, "mqtts": "off"}, flags=[*TRUST, *ca.flags])
    assert browser(node.ready["wss"], OUTER, forwarded("10.1.1.1"), ca=ca.certificate).address_on(node) == "10.1.1.1"


def test_the_console_uses_the_header_and_still_serves_direct_clients(cluster, nginx, browser):
    node = cluster.node(ports=FREE | {"ws": "off"}, flags=TRUST)
    console = node.ready["console"]
    proxy = nginx("guides/web-console.md", {"127.0.0.1:7948": console})
    login = {"Authorization": f"Bearer {token_of(node)}"}
    assert browser(proxy, FIRST, login, path="/broker/mqtt").address_on(node) == FIRST
    assert browser(console, SECOND, login | forwarded(PUBLIC)).address_on(node) == SECOND
    assert browser(console, "127.0.0.1").address_on(node) == "127.0.0.1"
    assert "a trusted proxy sent no client address" not in node.log()
    browser(console, "127.0.0.1", login | {"X-Forwarded-Proto": "https"})
    node.wait_for_log("a trusted proxy sent no client address")


def test_addresses_and_bans_hold_after_a_failover(cluster, nginx, browser, tmp_path):
    first, second = secured_cluster(cluster, tmp_path, 2, users=False, flags=[*TRUST, "--replicas", "1"])
    wait_for_backup(first, second)
    # nginx begins with the first server.
    proxy = balance(nginx, first, second)
    allowed = browser(proxy, FIRST)
    assert allowed.address_on(first) == FIRST
    banned = browser(proxy, SECOND)
    assert banned.code == ACCEPTED
    for address in (SECOND, "127.0.0.1"):
        change(first, "ban", "add", "address", address)
    until(lambda: not banned.paho.is_connected(), "the banned client is disconnected")
    assert allowed.address_on(first) == FIRST

    first.kill()
    until(lambda: not allowed.paho.is_connected(), "the failed node's client is disconnected")
    assert browser(proxy, SECOND, forwarded(FIRST)).code == BANNED
    assert browser(proxy, FIRST, client_id=allowed.id).address_on(second) == FIRST


@pytest.mark.parametrize("value", ["proxy.example", "10.0.0.0/33"])
def test_an_invalid_value_is_refused_with_an_example(value):
    for status, error in start_and_check("--ws-trusted-proxy", value):
        assert status == 64
        assert f"'{value}' is not valid; expected an IP address or a network, such as 10.0.0.5, 10.0.0.0/24" in error
