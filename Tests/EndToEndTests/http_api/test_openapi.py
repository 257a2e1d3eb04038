"""The OpenAPI document is consistent and describes the actions. test_api.py validates the responses to queries."""

from jsonschema import Draft202012Validator

from support.api import do, token_of
from support.console import FREE, ask
from support.dunlin import Client
from support.openapi import DOCUMENT, PATHS, SOURCE, resolved, validate_response


def test_a_node_serves_the_openapi_document_unchanged(cluster):
    assert ask(cluster.node(ports=FREE), "/api/v1/openapi.json") == (200, SOURCE.read_text())


def test_every_operation_has_a_unique_id():
    ids = [operation["operationId"] for operations in PATHS.values() for operation in operations.values()]
    assert sorted(ids) == sorted(set(ids))


def test_every_reference_resolves_and_every_component_is_used():
    used = {f"#/components/securitySchemes/{name}" for requirement in DOCUMENT["security"] for name in requirement}
    resolved(DOCUMENT["paths"], used)
    assert used == {f"#/components/{kind}/{name}" for kind, names in DOCUMENT["components"].items() for name in names}


def test_schemas_are_valid_and_define_their_required_properties():
    for name, schema in DOCUMENT["components"]["schemas"].items():
        Draft202012Validator.check_schema(schema)
        assert set(schema.get("required", [])) <= set(schema.get("properties", {})), name


def test_responses_to_actions_match_their_schemas(cluster):
    node = cluster.node(ports=FREE)
    with Client(node, client_id="known") as client:
        client.publish("known", "x", qos=1, retain=True)
        for method, target in [
            ("DELETE", "message?topic=known"),
            ("DELETE", "queue?id=known&topic=%23&older-than=1"),
            ("DELETE", "client?id=known"),
            ("DELETE", "session"),
            ("POST", "drain"),
        ]:
            status, body = do(node, method, target, {"Authorization": f"Bearer {token_of(node)}"})
            assert status == 200, body
            validate_response(method, "/" + target.partition("?")[0], status, body)
    node.expect_exit()
