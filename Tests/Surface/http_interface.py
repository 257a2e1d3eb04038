"""The HTTP interface of a running node: its probes, its metrics and the API that its OpenAPI document describes."""

import http.client
import json
import re
from collections.abc import Iterator
from contextlib import closing
from typing import Any

from program import PATIENCE
from surface import Surface

API: str = "/api/v1"
OTHER_ROUTES: tuple[str, ...] = ("/", "/metrics", "/startupz", "/livez", "/readyz", "/readyz?strict")
# The values of these labels differ between runs or releases. All other labels have enumerated values.
VARIABLE_LABELS: set[str] = {"peer", "node", "name", "owner", "backup", "shard", "version", "release", "bridge"}

Item = tuple[str, tuple[str, ...]]


def fetch(address: str, path: str) -> tuple[int, str]:
    """The status and body of the response to a GET request."""
    with closing(http.client.HTTPConnection(address, timeout=PATIENCE)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()


def http_interface(address: str) -> Surface:
    routes: Surface = {f"route GET {path}": (f"status {fetch(address, path)[0]}",) for path in OTHER_ROUTES}
    return routes | metrics(fetch(address, "/metrics")[1]) | api(json.loads(fetch(address, f"{API}/openapi.json")[1]))


def metrics(exposition: str) -> Surface:
    """Each metric with its type, its labels and their enumerated values."""
    surface: Surface = {}
    for name, kind in re.findall(r"^# TYPE (\w+) (\w+)$", exposition, re.MULTILINE):
        labels = {
            f"label {label}" if label in VARIABLE_LABELS else f"label {label}={value}"
            for series in re.findall(rf"^{name}(?:_bucket)?\{{(.*)\}} ", exposition, re.MULTILINE)
            for label, value in re.findall(r'(\w+)="([^"]*)"', series)
        }
        surface[f"metric {name}"] = (kind, *sorted(labels))
    return surface


def api(document: dict[str, Any]) -> Surface:
    """Each operation with its inputs and response fields. References are resolved, so components may be renamed."""
    surface: Surface = {}
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            surface.update(_operation(f"{method.upper()} {API}{path}", _resolved(operation, document)))
    return surface


def _resolved(value: Any, document: dict[str, Any]) -> Any:
    if isinstance(value, list):
        return [_resolved(element, document) for element in value]
    if not isinstance(value, dict):
        return value
    if "$ref" not in value:
        return {key: _resolved(element, document) for key, element in value.items()}
    target = document
    for key in value["$ref"].split("/")[1:]:
        target = target[key]
    return _resolved(target, document)


def _operation(route: str, operation: dict[str, Any]) -> Iterator[Item]:
    responses = []
    for status, response in operation["responses"].items():
        responses.append(f"status {status}")
        for media_type, content in response.get("content", {}).items():
            responses.append(f"returns {media_type}")
            yield from _fields(f"response {route} {status} ", content.get("schema", {}))
    yield f"route {route}", tuple(responses)
    for parameter in operation.get("parameters", []):
        yield _input(route, parameter["name"], parameter["schema"], parameter.get("required", False))
    for content in operation.get("requestBody", {}).get("content", {}).values():
        for name, schema in content["schema"].get("properties", {}).items():
            yield _input(route, f"body.{name}", schema, name in content["schema"].get("required", []))


def _input(route: str, name: str, schema: dict[str, Any], is_required: bool) -> Item:
    return f"parameter {route} {name}", (*_constraints(schema), *([] if is_required else ["may be left out"]))


def _fields(prefix: str, schema: dict[str, Any]) -> Iterator[Item]:
    for name, field in schema.get("properties", {}).items():
        yield prefix + name, (*_constraints(field), *(["always there"] if name in schema.get("required", []) else []))
        yield from _fields(f"{prefix}{name}.", field)
        yield from _fields(f"{prefix}{name}[].", field.get("items", {}))


def _constraints(schema: dict[str, Any]) -> Iterator[str]:
    if kind := schema.get("type"):
        yield kind if isinstance(kind, str) else " or ".join(kind)
    yield from (f"may be {value}" for value in schema.get("enum", []))
    yield from (f"{key} {schema[key]}" for key in ("default", "minimum", "maximum") if key in schema)
