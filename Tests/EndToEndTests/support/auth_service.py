"""A scripted HTTP authentication service on the loopback interface."""

import contextlib
import json
import ssl
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace
from urllib.parse import parse_qsl

import pytest

from support.certificates import Authority

Response = tuple[int, str] | bytes | None

ALLOW = (200, '{"result": "allow"}')
DENY = (200, '{"result": "deny"}')
# Responses that mean "unavailable". The connection stays open after bytes.
FAILURES = {
    "server error": (500, ALLOW[1]),
    "overload": (429, ""),
    "redirect": b"HTTP/1.1 307 Moved\r\nLocation: /moved\r\nContent-Length: 0\r\n\r\n",
    "malformed": (200, "<html>"),
    "oversized": (200, ALLOW[1] + " " * 65536),
    "oversized chunk": b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n20000\r\n" + b" " * 70000,
    "not HTTP": b"allow\r\n\r\n",
    "closed": None,
}
STALLS = {"silent": b"", "unfinished body": b"HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n" + ALLOW[1].encode()}


class AuthService(ThreadingHTTPServer):
    """`respond(request)` returns a status and a body, raw bytes, or None to close the connection."""

    request_queue_size = 512

    def __init__(self, authority: Authority | None = None) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.requests: list[SimpleNamespace] = []
        self.respond: Callable[[SimpleNamespace], Response] = lambda _request: ALLOW
        self.url = f"{'https' if authority else 'http'}://127.0.0.1:{self.server_port}"
        if authority:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(f"{authority.directory}/server.pem", f"{authority.directory}/server.key")
            self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def __exit__(self, *_exception: object) -> None:
        self.shutdown()
        self.server_close()

    def always(self, response: Response, path: str | None = None) -> None:
        """Gives this response at one path or at all, and allows everything else."""
        self.respond = lambda request: response if path in (None, request.path) else ALLOW

    def fields(self, path: str) -> list[dict[str, object]]:
        return [request.fields for request in self.requests if request.path == path]


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: AuthService

    def handle(self) -> None:
        # The node resets connections on which it has given up.
        with contextlib.suppress(OSError):
            super().handle()

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        fields = json.loads(body) if self.headers["Content-Type"] == "application/json" else dict(parse_qsl(body))
        request = SimpleNamespace(path=self.path, headers=self.headers, fields=fields)
        self.server.requests.append(request)
        response = self.server.respond(request)
        if response is None:
            self.close_connection = True
        elif isinstance(response, bytes):
            self.wfile.write(response)
        else:
            content = response[1].encode()
            self.wfile.write(
                b"HTTP/1.1 %d Status\r\nContent-Length: %d\r\n\r\n" % (response[0], len(content)) + content
            )


@pytest.fixture
def service():
    with AuthService() as running:
        yield running


def flags(service, topics=True, timeout=9):
    acl = ["--auth-acl-url", f"{service.url}/acl"] if topics else []
    return ["--auth-url", f"{service.url}/login", "--auth-timeout", str(timeout), *acl]
