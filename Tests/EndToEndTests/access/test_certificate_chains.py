"""Intermediate CAs, revocation lists and the names in client certificates."""

import signal
import ssl

import pytest

from support.dunlin import CHECK
from support.installation import run, succeed
from support.pki import CA, P256, PKI, dial
from support.wire import CONNACK, PUBACK, connect, publish

PSS = ("-sigopt", "rsa_padding_mode:pss", "-sigopt")
EXPIRED = ("-crl_lastupdate", "20200101000000Z", "-crl_nextupdate", "20200102000000Z")


@pytest.fixture
def pki(tmp_path):
    pki = PKI(tmp_path)
    pki.issue("root", None, CA)
    pki.issue("server", "root")
    pki.issue("mid", "root", CA)
    pki.issue("alice", "mid")
    return pki


def start(cluster, *flags):
    return cluster.node(flags=flags, ports={"mqtts": 0, "wss": "off", "console": 0})


def check(*flags):
    ports = [word for name in ("mqtt", "ws", "wss", "gossip", "console") for word in (f"--{name}-port", "off")]
    return run(*CHECK, "--bind", "127.0.0.1", "--mqtts-port", 0, *ports, *flags)


def is_accepted(node, context, session=None):
    try:
        with dial(node, context, session=session) as client:
            client.send(connect("probe"))
            kind, body = client.packet()
            return kind == CONNACK and body[1] == 0
    except (ssl.SSLError, ConnectionError):
        return False


def reload(node, expected):
    seen = node.log_length()
    node.process.send_signal(signal.SIGHUP)
    node.wait_for_log(expected, start=seen)


@pytest.mark.parametrize("clients", ["none", "optional"])
def test_the_server_chain_is_completed_from_the_ca_file(cluster, pki, clients):
    pki.issue("low", "mid", CA)
    pki.issue("namesake", "root", CA, subject="/CN=low")
    pki.issue("server", "low")
    node = start(cluster, *pki.flags("namesake", "mid", "low", clients=clients))
    assert is_accepted(node, pki.client())
    with dial(node, pki.client(), "console") as browser:
        assert browser.socket.getpeercert()["subject"] == ((("commonName", "server"),),)


@pytest.mark.parametrize("configured", [True, False])
def test_a_revoked_intermediate_excludes_its_clients_but_not_those_of_its_replacement(cluster, pki, configured):
    pki.issue("new", "root", CA, subject="/CN=mid")
    pki.issue("bob", "new")
    node = start(cluster, *pki.flags("root", *(["mid", "new"] if configured else [])), *pki.revoke("root"))
    alice = pki.client("alice") if configured else pki.client("alice", "mid")
    bob = pki.client("bob", "new")
    with dial(node, alice) as first, dial(node, bob) as unaffected:
        first.connect("first")
        unaffected.connect("unaffected")
        session = first.socket.session
        with dial(node, alice, session=session) as resumed:
            resumed.connect("resumed")
            assert resumed.socket.session_reused
            pki.revoke("root", "mid")
            reload(node, "reloaded certificate of listener")
            first.expect_disconnect(0x87)
            resumed.expect_disconnect(0x87)
        unaffected.expect_ping()
    assert not is_accepted(node, alice)
    assert not is_accepted(node, alice, session)
    node.wait_for_log("intermediate CA 'CN=mid' is revoked")
    assert is_accepted(node, bob)


def test_invalid_client_certificate_chains_are_still_refused_when_a_revocation_list_is_set(cluster, pki):
    policy = "certificatePolicies=1.2.3.4"
    pki.issue("strict", "root", CA, policy, "policyConstraints=requireExplicitPolicy:0")
    pki.issue("conforming", "strict", policy)
    pki.issue("different", "strict", "certificatePolicies=1.2.3.5")
    pki.issue("lacking", "strict")
    pki.issue("untrusted")
    node = start(cluster, *pki.flags("root"), *pki.revoke("root"))
    for chain in ([], ["untrusted"], ["alice"], ["different", "strict"], ["lacking", "strict"]):
        assert not is_accepted(node, pki.client(*chain)), chain
    assert is_accepted(node, pki.client("conforming", "strict"))


@pytest.mark.parametrize(
    ("key", "options"),
    [
        (P256, ()),
        (("ec", "-pkeyopt", "ec_paramgen_curve:P-384"), ("-md", "sha512")),
        (("ed25519",), ()),
        (("rsa:2048",), ()),
        (("rsa:2048",), (*PSS, "rsa_pss_saltlen:digest")),
    ],
    ids=["p256", "p384", "ed25519", "rsa", "pss"],
)
@pytest.mark.matrix(every=5)
def test_a_revocation_list_is_accepted_only_if_its_signature_matches_the_ca(pki, key, options):
    pki.issue("signer", None, CA, key=key)
    pki.issue("namesake", None, CA, key=key, subject="/CN=SIGNER", mask="MASK:0x800")
    crl = pki.revoke("signer", options=options)
    done = check(*pki.flags("namesake", "signer"), *crl)
    assert done.returncode == 0 and "revocation list" not in done.stderr, done.stderr
    done = check(*pki.flags("namesake"), *crl)
    assert done.returncode == 1 and "does not match that CA's key" in done.stderr, done.stderr


def test_reloading_a_revocation_list_with_a_wrong_signature_keeps_the_previous_list(cluster, pki):
    node = start(cluster, *pki.flags("root", "mid"), *pki.revoke("mid", "alice"))
    pki.issue("namesake", None, CA, subject="/CN=mid")
    pki.revoke("namesake")
    reload(node, "keeping the previous version.*signature")
    assert not is_accepted(node, pki.client("alice"))


@pytest.mark.parametrize(
    ("authorities", "options", "warning"),
    [
        (["root", "mid"], EXPIRED, "has expired"),
        (["root"], (), "matches no configured CA"),
        (["root", "mid"], ("-md", "sha224"), "unsupported signature algorithm"),
    ],
)
@pytest.mark.matrix(every=3)
def test_a_questionable_revocation_list_is_enforced_with_a_warning(cluster, pki, authorities, options, warning):
    pki.issue("bob", "mid")
    flags = [*pki.flags(*authorities), *pki.revoke("mid", "alice", options=options)]
    node = start(cluster, *flags)
    assert not is_accepted(node, pki.client("alice", "mid"))
    assert is_accepted(node, pki.client("bob", "mid"))
    done = check(*flags)
    assert done.returncode == 0 and warning in done.stderr, done.stderr
    node.wait_for_log(warning)
    reload(node, warning)


@pytest.mark.parametrize("whole_subject", [False, True])
@pytest.mark.parametrize(
    ("mask", "utf8", "name"),
    [("MASK:0x4", True, "zähler_1"), ("MASK:0x4", False, "zähler_2"), ("MASK:0x800", True, "счётчик 3")],
    ids=["teletex", "utf8-in-teletex", "bmp"],
)
@pytest.mark.matrix(every=3)
def test_user_names_are_read_from_older_asn1_string_types(cluster, pki, tmp_path, mask, utf8, name, whole_subject):
    pki.issue("meter", "root", subject=f"/C=DE/O=Müller, Inc./dnQualifier=a/CN={name}", mask=mask, utf8=utf8)
    flags = ["--tls-user-name", "--acl-file", str(tmp_path / "acl")]
    if whole_subject:
        flags.append("--tls-whole-subject")
        printed = succeed("openssl", "x509", "-in", tmp_path / "meter.pem", "-noout", "-subject", "-nameopt", "RFC2253")
        name = printed.strip().removeprefix("subject=")
    (tmp_path / "acl").write_text(f"user {name}\ntopic a\n")
    with dial(start(cluster, *pki.flags("root"), *flags), pki.client("meter")) as client:
        client.connect("meter")
        client.send(publish("a", qos=1))
        kind, body = client.packet()
        assert kind == PUBACK and body[2:3] < b"\x80"
