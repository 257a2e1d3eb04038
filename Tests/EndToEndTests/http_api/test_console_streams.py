"""Event streams and WebSockets on the console port: their coverage, limit and revocation."""

import json
import signal
from contextlib import ExitStack

import pytest

from support.api import token_of
from support.console import FREE, TOKEN, Connection, ask
from support.dunlin import Client, until
from support.webframes import BINARY, frame, request
from support.wire import connect, subscribe

STREAMS_MAX = 32


def stream(path, token=None):
    login = f"Authorization: Bearer {token}\r\n" if token else ""
    return f"GET /api/v1/{path} HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n{login}\r\n".encode()


def test_a_stream_includes_a_node_that_joins_later(cluster):
    first = cluster.node(ports=FREE)
    with Connection(first) as events:
        assert events.status(stream("events?client=late")) == 200
        second = cluster.node(join=[first], ports=FREE)
        with Client(second, client_id="late"):
            # A colon starts a heartbeat, which is sent only if no event arrives.
            line = next(line for line in events.input if line.startswith((b"data: ", b":")))
    assert line.startswith(b"data: ") and json.loads(line[6:])["node"] == second.name


def test_streams_are_limited_and_leave_room_for_other_requests(cluster):
    node = cluster.node(ports=FREE)

    def another():
        with Connection(node) as connection:
            return connection.status(stream("events"))

    with ExitStack() as stack:
        for _ in range(STREAMS_MAX - 1):
            assert stack.enter_context(Connection(node)).status(stream("events")) == 200
        with Connection(node) as last:
            assert last.status(stream("events")) == 200
            for _ in range(70):
                stack.enter_context(Connection(node))
            assert [ask(node, path)[0] for path in ["/livez", "/readyz", "/metrics", "/api/v1/status"]] == [200] * 4
            assert another() == 429
        until(lambda: another() == 200, "the closed stream is no longer counted")


@pytest.mark.parametrize("revocation", ["removed", "downgraded", "logged out"])
@pytest.mark.matrix(every=3)
def test_revoking_a_token_ends_its_streams_and_websockets(cluster, tmp_path, revocation):
    tokens = tmp_path / "tokens"
    tokens.write_text(f"operate {TOKEN}\n")
    node = cluster.node(ports=FREE, flags=["--console-token-file", str(tokens)])
    token = token_of(node) if revocation == "logged out" else TOKEN
    login = {"Authorization": f"Bearer {token}"}
    with (
        Client(node, client_id="press") as press,
        Connection(node) as trace,
        Connection(node) as idle,
        Connection(node) as mqtt,
    ):
        assert trace.status(stream("trace?id=press", token)) == 200
        assert idle.status(stream("trace?id=absent", token)) == 200
        assert mqtt.status(request(Sec_WebSocket_Protocol=f"mqtt, dunlin.{token}")) == 101
        for packet in [connect("page"), subscribe("recipe")]:
            mqtt.socket.sendall(frame(BINARY, packet))
            assert mqtt.input.read(mqtt.input.read(2)[1])
        if revocation == "logged out":
            assert ask(node, "/api/v1/session", login, "DELETE")[0] == 200
        else:
            tokens.write_text(f"view {TOKEN}\n" if revocation == "downgraded" else "# none\n")
            node.process.send_signal(signal.SIGHUP)
        until(lambda: ask(node, "/api/v1/retained", login)[0] in (401, 403), "the token is revoked")
        press.publish("recipe", "secret", qos=1)
        for connection in [trace, idle, mqtt]:
            for line in connection.input:
                assert b"recipe" not in line and line != b":\n"
