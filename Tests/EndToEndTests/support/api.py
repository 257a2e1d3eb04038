"""Queries and actions of the HTTP API."""

import json
import subprocess
import urllib.parse

from support.console import ask
from support.dunlin import BINARY, ENVIRONMENT


def get(asked, path, /, **parameters):
    query = f"?{urllib.parse.urlencode(parameters)}" if parameters else ""
    status, text = ask(asked, f"/api/v1/{path}{query}")
    return status, json.loads(text)


def found(asked, path, /, **parameters):
    status, answer = get(asked, path, **parameters)
    assert status == 200, answer
    return answer


def do(node, method, path, headers=(), body=None):
    status, text = ask(node, f"/api/v1/{path}", headers, method, body)
    return status, json.loads(text)


def around(node):
    """The environment in which commands find a node."""
    return ENVIRONMENT | {"DUNLIN_CONTROL_SOCKET": f"{node.control}/"}


def token_of(node):
    command = [BINARY, "token", "--node", node.name]
    return subprocess.run(command, check=True, capture_output=True, text=True, env=around(node)).stdout.strip()
