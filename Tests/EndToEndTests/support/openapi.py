"""Reads the OpenAPI document and validates responses against it."""

import json
from pathlib import Path
from typing import Any

from jsonschema import Draft202012Validator

SOURCE: Path = Path(__file__).resolve().parents[3] / "Sources/Management/CDunlinConsoleAssets/openapi.json"
DOCUMENT: dict[str, Any] = json.loads(SOURCE.read_text())


def resolved(value: Any, followed: set[str]) -> Any:
    """Replaces each reference with its target and adds it to `followed`. A dangling reference raises KeyError."""
    if isinstance(value, list):
        return [resolved(element, followed) for element in value]
    if not isinstance(value, dict):
        return value
    if "$ref" not in value:
        return {key: resolved(element, followed) for key, element in value.items()}
    followed.add(value["$ref"])
    kind, name = value["$ref"].removeprefix("#/components/").split("/")
    return resolved(DOCUMENT["components"][kind][name], followed)


PATHS: dict[str, Any] = resolved(DOCUMENT["paths"], set())


def validate_response(method: str, path: str, status: int, body: Any) -> None:
    """Raises ValidationError unless the body matches the operation's schema for this status."""
    responses: dict[str, Any] = PATHS[path][method.lower()]["responses"]
    (content,) = responses.get(str(status), responses["default"])["content"].values()
    Draft202012Validator(content["schema"]).validate(body)
