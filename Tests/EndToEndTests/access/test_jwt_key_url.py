"""JWT keys from a URL: rotation, outages and restarts."""

import contextlib
import hmac
import http.server
import json
import ssl
import subprocess
import threading
import time

import pytest

from support.certificates import make_authority
from support.directory_support import ACCEPTED, BAD_CREDENTIALS, NOT_AUTHORIZED, SERVER_BUSY, admin, log_in, login_code
from support.dunlin import PATIENCE, until
from support.members import command
from support.tokens import encode

QUERY = "confidential-query"
LOADED = "loaded JWT keys"


def openssl(*arguments):
    return subprocess.run(["openssl", *arguments], check=True, capture_output=True).stdout


def unsigned(algorithm, kid, audience="mqtt"):
    parts = ({"alg": algorithm, "kid": kid}, {"sub": "alice", "aud": audience})
    return ".".join(encode(json.dumps(part).encode()) for part in parts)


class Signer:
    def __init__(self, folder, kid):
        self.kid, self.path = kid, folder / f"{kid}.pem"
        openssl("genpkey", "-algorithm", "ed25519", "-out", self.path)
        public = openssl("pkey", "-in", self.path, "-pubout", "-outform", "DER")[-32:]
        self.key = {"kty": "OKP", "crv": "Ed25519", "kid": kid, "x": encode(public)}
        self.token = self.sign("mqtt")

    def sign(self, audience):
        body, path = unsigned("EdDSA", self.kid, audience), self.path.with_suffix(".body")
        path.write_text(body)
        return f"{body}.{encode(openssl('pkeyutl', '-sign', '-rawin', '-inkey', self.path, '-in', path))}"


def key_set(*keys):
    return json.dumps({"keys": keys}).encode()


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        status, body = self.server.response
        self.server.paths.append(self.path)
        self.server.responsive.wait(PATIENCE)
        with contextlib.suppress(OSError):
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.send_header("Location", "/redirected")
            self.end_headers()
            self.wfile.write(body)

    def log_message(self, *_arguments):
        pass


class Provider(http.server.ThreadingHTTPServer):
    """An identity provider's key endpoint."""

    def __init__(self, *keys, context=None):
        super().__init__(("127.0.0.1", 0), Handler)
        if context:
            self.socket = context.wrap_socket(self.socket, server_side=True)
        self.serve(*keys)
        self.paths = []
        self.responsive = threading.Event()
        self.responsive.set()
        url = f"{'https' if context else 'http'}://127.0.0.1:{self.server_port}/keys?{QUERY}"
        self.flags = ["--jwt-key-url", url, "--jwt-audience", "mqtt", "--auth-timeout", "9"]
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def __exit__(self, *_exception):
        self.responsive.set()
        self.shutdown()
        self.server_close()

    def serve(self, *keys):
        self.response = (200, key_set(*keys))

    def wait_until_fetched(self):
        """Fetches are sequential: one may have the previous response, and the third shows that the second has ended."""
        count = len(self.paths) + 3
        until(lambda: len(self.paths) >= count, "the node fetches the keys again")


@pytest.fixture
def old(tmp_path):
    return Signer(tmp_path, "old")


@pytest.fixture
def new(tmp_path):
    return Signer(tmp_path, "new")


@pytest.fixture
def provider(old):
    with Provider(old.key) as server:
        yield server


def test_an_unknown_jwt_key_is_fetched_during_login_at_a_limited_rate(cluster, provider, old, new):
    node = cluster.node(flags=provider.flags)
    node.wait_for_log(LOADED)
    assert login_code(node, "alice", old.sign("another service")) == BAD_CREDENTIALS
    with log_in(node, "alice", old.token) as client:
        provider.serve(new.key)
        began, count = time.monotonic(), len(provider.paths)
        assert login_code(node, "alice", new.token) == ACCEPTED
        client.expect_disconnect(NOT_AUTHORIZED)
    for _ in range(5):
        assert login_code(node, "alice", old.token) == BAD_CREDENTIALS
    assert len(provider.paths) - count <= 1 + (time.monotonic() - began) / 10
    assert set(provider.paths) == {f"/keys?{QUERY}"}


def test_a_refresh_disconnects_only_the_clients_of_a_removed_key(cluster, provider, old, new):
    provider.serve(old.key, new.key)
    node = cluster.node(flags=[*provider.flags, "--jwt-key-refresh", "1"])
    node.wait_for_log(LOADED)
    with log_in(node, "alice", old.token) as removed, log_in(node, "alice", new.token) as kept:
        provider.serve(new.key)
        removed.expect_disconnect(NOT_AUTHORIZED)
        kept.expect_ping()


def test_jwt_logins_are_refused_until_keys_are_fetched_and_work_from_the_cache_after_a_restart(
    cluster, tmp_path, provider, old
):
    provider.response = (503, b"")
    node = cluster.node(flags=[*provider.flags, "--jwt-key-refresh", "1", "--data", str(tmp_path / "data")])
    assert login_code(node, "alice", old.token) == SERVER_BUSY
    assert login_code(node, "alice", old.token, version=4) == 3
    node.wait_for_log("cannot fetch JWT keys.*503")
    provider.serve(old.key)
    until((tmp_path / "data/jwks.cache").exists, "the keys are stored")
    provider.response = (503, b"")
    node.kill()
    node.start_anywhere()
    assert login_code(node, "alice", old.token) == ACCEPTED
    assert QUERY not in node.log()
    assert admin(node, "backup", str(tmp_path / "backup")).returncode == 0
    assert not (tmp_path / "backup/jwks.cache").exists()


def test_a_published_symmetric_key_is_ignored(cluster, provider, old):
    secret = b"0123456789abcdef" * 2
    provider.serve(old.key, {"kty": "oct", "alg": "HS256", "kid": "shared", "k": encode(secret)})
    node = cluster.node(flags=provider.flags)
    node.wait_for_log(LOADED)
    body = unsigned("HS256", "shared")
    token = f"{body}.{encode(hmac.digest(secret, body.encode(), 'sha256'))}"
    assert login_code(node, "alice", token) == BAD_CREDENTIALS
    assert encode(secret) not in node.log()


def test_a_node_starts_and_stops_while_the_jwt_key_server_hangs(cluster, provider):
    provider.responsive.clear()
    node = cluster.node(flags=provider.flags)
    until(lambda: provider.paths, "the node requests the keys")
    assert node.terminate() == 0


def test_a_jwt_key_url_is_refused_without_an_audience_or_without_https():
    for url, flags, word in [("https://localhost", [], "audience"), ("http://10.0.0.1", ["--jwt-audience=a"], "https")]:
        done = command("config", "--jwt-key-url", f"{url}/keys?{QUERY}", *flags)
        assert done.returncode == 64 and word in done.stderr, done
        assert QUERY not in done.stdout + done.stderr


@pytest.mark.full
def test_an_unusable_response_from_the_jwt_key_url_keeps_the_previous_keys(cluster, provider, old, new):
    node = cluster.node(flags=[*provider.flags, "--jwt-key-refresh", "1"])
    node.wait_for_log(LOADED)
    other = key_set(new.key)
    with log_in(node, "alice", old.token) as client:
        for response in [(500, other), (302, other), (200, key_set()), (200, other[:-5]), (200, other + b" " * 2**20)]:
            provider.response = response
            provider.wait_until_fetched()
            client.expect_ping()
            assert login_code(node, "alice", old.token) == ACCEPTED
    assert "/redirected" not in provider.paths


@pytest.mark.full
def test_jwt_keys_are_fetched_over_https_only_from_a_server_with_a_trusted_certificate(cluster, tmp_path, old):
    authority = make_authority(tmp_path, ["127.0.0.1"])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    with Provider(old.key, context=context) as provider:
        assert login_code(cluster.node(flags=provider.flags), "alice", old.token) == SERVER_BUSY
        assert provider.paths == []
        node = cluster.node(flags=[*provider.flags, "--auth-tls-ca", authority.certificate])
        node.wait_for_log(LOADED)
        assert login_code(node, "alice", old.token) == ACCEPTED
