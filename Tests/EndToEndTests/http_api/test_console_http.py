"""HTTP on the console port, as proxies and HTTP libraries use it."""

import email.utils
import ssl
import time

import pytest

from support.certificates import make_authority
from support.console import FREE, TOKEN, Connection, ask
from support.dunlin import unique
from support.webframes import BINARY, frame, request
from support.wire import connect

LIVE = b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n"
POST = b"POST /api/v1/session HTTP/1.1\r\nHost: localhost\r\n"


@pytest.fixture(scope="module")
def node(shared_cluster, tmp_path_factory):
    directory = tmp_path_factory.mktemp("console")
    (directory / "tokens").write_text(f"operate {TOKEN}\n")
    flags = make_authority(directory, ["127.0.0.1"]).flags
    flags += ["--tls-min-version", "1.3", "--console-token-file", str(directory / "tokens")]
    return shared_cluster.node(ports=FREE | {"mqtts": 0, "wss": 0}, flags=flags)


@pytest.fixture
def connection(node):
    with Connection(node) as connection:
        yield connection


def secure(connection, version):
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode, context.maximum_version = False, ssl.CERT_NONE, version
    connection.input.close()
    connection.socket = context.wrap_socket(connection.socket)
    connection.input = connection.socket.makefile("rb")


def test_https_follows_the_minimum_tls_version(connection):
    with pytest.raises(ssl.SSLError):
        secure(connection, ssl.TLSVersion.TLSv1_2)


@pytest.mark.parametrize("tls", [False, True])
@pytest.mark.parametrize("waits", [False, True])
def test_a_reused_connection_is_upgraded_to_websocket(connection, tls, waits):
    if tls:
        secure(connection, ssl.TLSVersion.TLSv1_3)
    hello = frame(BINARY, connect(unique("web")))
    assert connection.status(LIVE) == 200
    assert connection.status(request(Host="localhost") + (b"" if waits else hello)) == 101
    if waits:
        connection.socket.sendall(hello)
    opcode, _, packet_type = connection.input.read(3)
    assert (opcode, packet_type) == (0x82, 0x20)


def test_pipelined_requests_are_answered_in_order(connection):
    connection.socket.sendall(LIVE + LIVE.replace(b"livez", b"other") + LIVE + b"nonsense\r\n\r\n")
    assert [connection.status() for _ in range(4)] == [200, 404, 200, 400]


LAST_REQUESTS = {
    "large body": (POST + b"Content-Length: 700000\r\n\r\n" + bytes(700_000), 413),
    "large announced body": (POST + b"Content-Length: 70000\r\nExpect: 100-continue\r\n\r\n", 413),
    "large chunk": (POST + b"Transfer-Encoding: chunked\r\n\r\n20000\r\n" + bytes(0x20000), 413),
    "invalid chunk": (POST + b"Transfer-Encoding: chunked\r\n\r\nxyz\r\n", 400),
    "large headers": (POST + b"Cookie: " + b"c" * 90_000 + b"\r\n\r\n", 431),
    "two hosts": (LIVE[:-2] + b"Host: other\r\n\r\n", 400),
    "declined upgrade": (LIVE[:-2] + b"Connection: Upgrade\r\nUpgrade: h2c\r\n\r\n", 200),
    "WebSocket path without upgrade": (LIVE.replace(b"livez", b"mqtt") + LIVE, 426),
    "malformed WebSocket request": (request(Host="localhost").replace(b"Host:", b"junk\r\nHost:"), 400),
    "WebSocket from another site": (request(Host="localhost", Origin="http://other.example"), 403),
    "HEAD of a stream": (b"HEAD /api/v1/log HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n", 200),
}


@pytest.mark.parametrize("name", LAST_REQUESTS)
def test_a_connection_that_cannot_be_reused_is_closed_after_the_response(connection, name):
    data, status = LAST_REQUESTS[name]
    assert connection.status(data) == status
    assert "close" in connection.headers["Connection"]
    assert connection.input.read() == b""


def test_a_request_with_expect_100_continue_gets_an_interim_response(connection):
    assert connection.status(POST + b"Content-Length: 11\r\nExpect: 100-continue\r\n\r\n") == 100
    assert connection.status(b'{"key":"x"}') == 401
    assert connection.status(LIVE) == 200


def test_http_1_0_keep_alive_is_confirmed(connection):
    for _ in range(2):
        assert connection.status(b"GET /livez HTTP/1.0\r\nConnection: keep-alive\r\n\r\n") == 200
        assert connection.headers["Connection"] == "keep-alive"


def test_an_absolute_url_overrides_the_host_header(node):
    assert ask(node, "http://localhost:7948/api/v1/clients?limit=1", {"Host": "other.example"})[0] == 200
    assert ask(node, "http://other.example/api/v1/clients", {"Host": "localhost"})[0] == 421


def test_http_responses_have_a_current_date_header(connection):
    before = int(time.time())
    assert connection.status(LIVE) == 200
    seconds = range(before, int(time.time()) + 1)
    assert connection.headers["Date"] in [email.utils.formatdate(second, usegmt=True) for second in seconds]


def test_entity_tags_are_compared_weakly(node, connection):
    assert connection.status(LIVE.replace(b"livez", b"app.js")) == 200
    tag = connection.headers["ETag"]
    for value, status in [(tag, 304), (f"W/{tag}", 304), (f'"old", {tag}', 304), ("*", 304), ('"old"', 200)]:
        assert ask(node, "/app.js", {"If-None-Match": value})[0] == status, value


@pytest.mark.parametrize("name", ["X-Real-IP", "x-forwarded-proto", "X-Forwarded-Host", "True-Client-IP"])
def test_a_request_forwarded_by_a_proxy_gets_no_anonymous_access(node, connection, name):
    assert ask(node, "/metrics", {name: "x"})[0] == 401
    assert connection.status(request(Host="localhost", **{name: "x"})) == 401
    assert ask(node, "/metrics", {name: "x", "Authorization": f"Bearer {TOKEN}"})[0] == 200


@pytest.mark.parametrize(
    ("origin", "headers", "status"),
    [
        ("https://a.example:8443", {"Host": "a.example"}, 200),
        ("https://[fd00::1]:8443", {"Host": "[fd00::1]"}, 200),
        ("https://a.example", {"Host": "a.example:443"}, 200),
        ("https://a.example:8443", {"X-Forwarded-Host": "a.example:8443"}, 200),
        ("https://a.example:8443", {"Forwarded": 'for=_x;host="a.example:8443";proto=https'}, 200),
        ("https://a.example:8443", {"Host": "a.example", "Sec-Fetch-Site": "same-site"}, 403),
        ("https://a.example:8443", {"Host": "a.example:7948"}, 403),
        ("https://b.example:8443", {"Host": "a.example"}, 403),
    ],
)
def test_the_origin_is_compared_with_the_host_that_a_proxy_forwards(node, origin, headers, status):
    headers = headers | {"Origin": origin, "Authorization": f"Bearer {TOKEN}"}
    assert ask(node, "/api/v1/session", headers, "DELETE")[0] == status
