"""Every way to restrict a node holds at every way into it."""

import json
import ssl

import pytest

from support import wire
from support.api import do
from support.command_line import NO_PORTS, run
from support.console import Connection, ask
from support.directory_support import ACCEPTED, CHEAP, KEY, NOT_AUTHORIZED, PASSWORD, Login, log_in, login_code
from support.dunlin import until
from support.installation import succeed
from support.node_status import wait_for_links
from support.passwd import passwd
from support.pki import CA, PKI
from support.tokens import SECRET
from support.webframes import WebRaw, request

# Removes the settings with which the fixtures open a node.
DEFAULTS = {"DUNLIN_CONSOLE_ANONYMOUS": None, "DUNLIN_UNPROTECTED_CLUSTER": None}
LISTENERS = ["mqtt", "mqtts", "ws", "wss"]
CLUSTER_PORTS = ["gossip", "link"]
# Nothing listens at these URLs. A client without credentials causes no request.
RESTRICTIONS = {
    "password-file": ["--password-file", "{}/empty"],
    "acl-file": ["--acl-file", "{}/empty"],
    "users": ["--users"],
    "jwt-secret-file": ["--jwt-secret-file", "{}/secret"],
    "jwt-key-file": ["--jwt-key-file", "{}/public.pem"],
    "jwt-key-url": ["--jwt-key-url", "http://127.0.0.1:1/keys", "--jwt-audience", "mqtt"],
    "auth-url": ["--auth-url", "http://127.0.0.1:1/login"],
    "tls-client-certificates": ["--tls-ca", "{}/root.pem", "--tls-client-certificates", "required"],
}
# The settings that only adjust one of the restrictions, or TLS.
ADJUSTMENTS = """
    check-retain-source scram anonymous allow-public jwt-key-refresh jwt-user-claim jwt-audience jwt-issuer
    auth-acl-url auth-superuser-url auth-format auth-header-file auth-tls-ca auth-timeout auth-cache auth-login-cache
    tls-cert tls-key tls-ca tls-user-name tls-whole-subject tls-crl tls-min-version tls-record-size
"""


@pytest.fixture(scope="module")
def pki(tmp_path_factory):
    made = PKI(tmp_path_factory.mktemp("files"))
    made.issue("root", None, CA)
    made.issue("server", "root")
    succeed("openssl", "pkey", "-in", made.folder / "server.key", "-pubout", "-out", made.folder / "public.pem")
    for name, text in {"empty": "", "secret": SECRET, "keys": f"{KEY}\n"}.items():
        (made.folder / name).write_text(text)
        (made.folder / name).chmod(0o600)
    return made


@pytest.fixture
def start(cluster, pki, tmp_path):
    def start(name, flags=(), join=(), has_key=False):
        own = ["--data", str(tmp_path / name), "--drain-time", "0"]
        own += ["--tls-cert", "{}/server.pem", "--tls-key", "{}/server.key"]
        own += ["--cluster-key-file", "{}/keys"] * has_key
        ports = {"mqtts": 0, "wss": 0, "console": 0}
        return cluster.node(
            name, join, [flag.format(pki.folder) for flag in [*own, *flags]], ports=ports, environment=DEFAULTS
        )

    return start


def can_publish(node, listener, pki):
    """Whether a client without credentials has a message accepted."""
    kind = WebRaw if listener.startswith("ws") else wire.Raw
    wrap = pki.client().wrap_socket if listener in ("mqtts", "wss") else None
    try:
        with kind((node.address, node.ports[listener]), wrap) as raw:
            raw.send(wire.connect())
            first, body = raw.packet()
            if first != wire.CONNACK or body[1] != ACCEPTED:
                return False
            raw.send(wire.publish("plant/press", qos=1))
            return NOT_AUTHORIZED not in raw.packet()[1][2:3]
    except (ssl.SSLError, ConnectionError):
        return False
    except AssertionError:
        # A refused TLS handshake can also end the WebSocket's opening request without a response.
        assert listener == "wss"
        return False


def open_entrances(node, pki):
    found = [listener for listener in LISTENERS if can_publish(node, listener, pki)]
    with Connection(node) as console:
        statuses = {console.status(request(Host=node.ready["console"]))}
    statuses |= {do(node, "GET", "retained")[0], ask(node, "/metrics")[0]}
    return found + ["console"] * (statuses != {401})


def test_every_port_and_login_method_is_covered():
    arguments = json.loads(run("--experimental-dump-help").stdout)["command"]["arguments"]
    sections = {item["preferredName"]["name"]: item.get("sectionTitle", "") for item in arguments}
    ports = {name.removesuffix("-port") for name in sections if name.endswith("-port")}
    assert ports == {*LISTENERS, *CLUSTER_PORTS, "console"}
    access = {name.removeprefix("no-") for name, title in sections.items() if title.startswith(("Authent", "TLS"))}
    assert access == {*RESTRICTIONS, *ADJUSTMENTS.split()}


def test_an_unrestricted_node_is_open_except_for_its_console(start, pki):
    node = start("plain")
    assert open_entrances(node, pki) == LISTENERS
    assert "off" not in [node.ready[port] for port in CLUSTER_PORTS]
    assert [ask(node, path)[0] for path in ("/livez", "/readyz")] == [200, 200]


@pytest.mark.matrix(every=4)
@pytest.mark.parametrize("name", RESTRICTIONS)
def test_a_restriction_holds_at_every_entrance(start, pki, name):
    for flags in (RESTRICTIONS[name], []):
        lone = start("lone", flags)
        assert open_entrances(lone, pki) == []
        assert [lone.ready[port] for port in CLUSTER_PORTS] == ["off", "off"]
        assert lone.terminate() == 0

    first = start("first", RESTRICTIONS[name], has_key=True)
    second = start("second", join=[first], has_key=True)
    assert open_entrances(first, pki) == open_entrances(second, pki) == []
    first.kill()
    third = start("third", join=[second], has_key=True)
    assert open_entrances(third, pki) == []
    second.kill()
    third.kill()
    assert open_entrances(second.start(), pki) == []


def test_an_open_member_disconnects_its_clients_when_a_restricted_one_joins(start):
    first = start("first", ["--console-anonymous", "loopback"], has_key=True)
    with Login(first) as client:
        assert client.code == ACCEPTED
        start("second", RESTRICTIONS["password-file"], join=[first], has_key=True)
        client.expect_disconnect(NOT_AUTHORIZED)
    first.wait_for_log("refusing clients: .* set --anonymous")
    until(
        lambda: (
            ("restrictions_missing", "first")
            in [(alert["kind"], alert["node"]) for alert in do(first, "GET", "alerts")[1]["items"]]
        ),
        "the alert",
    )


def test_a_node_with_logins_refuses_its_users_while_it_lacks_the_acl(start, tmp_path):
    assert passwd(tmp_path / "passwords", "ann", *CHEAP, typed=f"{PASSWORD}\n").returncode == 0
    logins = ["--password-file", str(tmp_path / "passwords")]
    first = start("first", logins, has_key=True)
    with log_in(first, "ann") as client:
        second = start("second", logins + RESTRICTIONS["acl-file"], join=[first], has_key=True)
        client.expect_disconnect(NOT_AUTHORIZED)
    assert [login_code(node, "ann") for node in (first, second)] == [NOT_AUTHORIZED, ACCEPTED]
    second.kill()
    assert login_code(start("second", logins, has_key=True), "ann") == NOT_AUTHORIZED


def test_an_anonymous_policy_lifts_stored_restrictions(start):
    assert start("lone", RESTRICTIONS["password-file"]).terminate() == 0
    for flags in (["--anonymous", "private"], []):
        node = start("lone", flags)
        assert login_code(node) == ACCEPTED and node.ready["link"] != "off"
        assert node.terminate() == 0


def test_a_restricted_member_without_a_key_exits_unless_it_is_unprotected_on_purpose(start, pki, tmp_path):
    flags = [flag.format(pki.folder) for flag in RESTRICTIONS["password-file"]]
    first = start("first", [*flags, "--unprotected-cluster"])
    second = start("second", [*flags, "--unprotected-cluster"], join=[first])
    wait_for_links(first, second)
    assert first.terminate() == 0
    common = [*NO_PORTS, *flags, "--console-port", "off", "--control-socket", "off"]
    for words in (
        ["--data", str(tmp_path / "first"), *common],
        ["--data", "off", "--join", second.gossip, *common],
        ["config", "--check", "--data", "off", "--join", second.gossip, *common],
    ):
        done = run(*words)
        assert done.returncode == 1 and "--cluster-secret" in done.stderr and "--unprotected-cluster" in done.stderr
