"""Which changes to the metrics and the HTTP API count as incompatible."""

import json

import pytest

from http_interface import api, metrics
from surface import compare

METRICS = """\
# HELP sent_total Messages sent.
# TYPE sent_total counter
sent_total{peer="a",qos="1"} 5
"""

DOCUMENT = """{
  "paths": {"/clients": {"get": {
    "summary": "Lists clients.",
    "parameters": [{"name": "limit", "required": false, "schema": {"type": "integer", "default": 50}}],
    "responses": {"200": {"content": {"application/json": {"schema": {
      "properties": {"clients": {"type": "array", "items": {"$ref": "#/components/Client"}}}
    }}}}}
  }}},
  "components": {"Client": {"required": ["state"], "properties": {"state": {"type": "string", "enum": ["online"]}}}}
}"""


@pytest.mark.parametrize(
    "old, new, breaks",
    [
        ("sent_total", "out_total", True),
        ("counter", "gauge", True),
        ("peer=", "node=", True),
        ('"1"', '"one"', True),
        ('"a"', '"b"', False),
        ("Messages sent", "Other words", False),
    ],
)
def test_only_incompatible_changes_to_metrics_are_reported(old, new, breaks):
    assert old in METRICS
    assert bool(compare(metrics(METRICS), metrics(METRICS.replace(old, new)))) == breaks


@pytest.mark.parametrize(
    "old, new, breaks",
    [
        ("/clients", "/sessions", True),
        ('"get"', '"post"', True),
        ("limit", "count", True),
        ("false", "true", True),
        ("50", "20", True),
        ('["state"]', "[]", True),
        ("string", "integer", True),
        ("online", "connected", True),
        ('"parameters": [', '"parameters": [{"name": "node", "required": true, "schema": {}}, ', True),
        ('"parameters": [', '"parameters": [{"name": "node", "schema": {}}, ', False),
        ("Client", "Session", False),
        ("Lists clients", "Other words", False),
    ],
)
def test_only_incompatible_changes_to_the_api_are_reported(old, new, breaks):
    assert old in DOCUMENT
    assert bool(compare(api(json.loads(DOCUMENT)), api(json.loads(DOCUMENT.replace(old, new))))) == breaks


def test_moving_parameters_and_responses_into_components_changes_nothing():
    document = json.loads(DOCUMENT)
    operation = document["paths"]["/clients"]["get"]
    document["components"] |= {"Limit": operation["parameters"][0], "Page": operation["responses"]["200"]}
    operation["parameters"][0] = {"$ref": "#/components/Limit"}
    operation["responses"]["200"] = {"$ref": "#/components/Page"}
    assert api(document) == api(json.loads(DOCUMENT))
