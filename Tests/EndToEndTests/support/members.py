"""Runs admin commands, and waits for states in `node members`."""

import subprocess

from support.control_socket import query
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, until


def command(*arguments, folder=None, text=None, environment=None):
    """Runs a command as on a host that has only the nodes in the folder."""
    environment = {"DUNLIN_CONTROL_SOCKET": f"{folder}/"} if folder else environment or {}
    return subprocess.run(
        [BINARY, *arguments],
        capture_output=True,
        text=True,
        timeout=PATIENCE,
        input=text or "",
        env=ENVIRONMENT | environment,
    )


def by_name(node):
    return {member["name"]: member for member in query(node, "members")["members"]}


def wait_for_state(node, name, state):
    until(lambda: by_name(node).get(name, {}).get("state") == state, f"{node.name} takes {name} for {state}")
