"""The audience and the `crit` header of JSON Web Tokens."""

import hmac
import json

import pytest

from support.tokens import encode
from support.wire import Raw, connect, text

SECRET = b"0123456789abcdef" * 2


@pytest.fixture
def flags(tmp_path):
    (tmp_path / "secret").write_bytes(SECRET)
    return ["--jwt-secret-file", str(tmp_path / "secret")]


def log_in(node, claims=(), **header):
    claims = dict(claims, sub="alice")
    body = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "HS256", **header}, claims))
    token = f"{body}.{encode(hmac.digest(SECRET, body.encode(), 'sha256'))}"
    with Raw(node.mqtt) as client:
        client.send(connect("a", flags=0xC2, rest=text("alice") + text(token)))
        return client.packet()[1][1]


def test_a_token_with_a_crit_header_is_refused(cluster, flags):
    node = cluster.node(flags=flags)
    assert log_in(node, extension=1) == 0
    for crit in (["extension"], [], "extension", None):
        assert log_in(node, extension=1, crit=crit) == 0x86
    node.wait_for_log("'crit' header")


def test_a_token_without_an_audience_is_accepted_if_its_client_id_claim_matches_the_audience_setting(cluster, flags):
    node = cluster.node(flags=[*flags, "--jwt-audience", "broker"])
    assert log_in(node, {"client_id": "broker"}) == 0
    for claims in ({}, {"client_id": "other"}, {"client_id": "broker", "aud": "other"}):
        assert log_in(node, claims) == 0x86


def test_a_token_can_carry_a_list_of_rules(cluster, flags):
    node = cluster.node(flags=flags)
    assert log_in(node, {"acl": [{"permission": "allow", "action": "all", "topic": "a"}]}) == 0
    assert log_in(node, {"acl": [{"permission": "allow"}]}) == 0x86


def test_a_trailing_space_in_a_cluster_secret_causes_a_warning(cluster, flags):
    node = cluster.node(flags=flags, environment={"DUNLIN_CLUSTER_SECRET": "0123456789abcdef \n"})
    node.wait_for_log("warning .*cluster secret has leading or trailing whitespace")
