"""Authenticated callers of the HTTP API."""

import json
from urllib.parse import urlencode

from support.api import do
from support.directory_support import PASSWORD
from support.openapi import validate_response


class Caller:
    """Sends requests with a token, and validates each response against the OpenAPI document."""

    def __init__(self, token):
        self.headers = {"Authorization": f"Bearer {token}"}

    def __call__(self, node, method, path, body=None, /, **parameters):
        target = f"{path}?{urlencode(parameters)}" if parameters else path
        status, answer = do(node, method, target, self.headers, None if body is None else json.dumps(body))
        validate_response(method, f"/{path}", status, answer)
        assert PASSWORD not in json.dumps(answer)
        return status, answer

    def right(self, node):
        return self(node, "GET", "session")[1].get("right")

    def apply(self, node, method, path, body=None, /, **parameters):
        """A stalled peer can leave any change pending."""
        status, answer = self(node, method, path, body, **parameters)
        assert status == (202 if answer.get("pending") else 200), answer


def console_login(node, user):
    status, answer = do(node, "POST", "session", body=json.dumps({"user": user, "password": PASSWORD}))
    assert status == 200, answer
    return Caller(answer["token"])
