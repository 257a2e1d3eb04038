"""The settings that are declared reloadable, and the command that reloads them."""

import json
import re
from typing import Any

from support.dunlin import ROOT, Node
from support.members import command


def reloadable_keys() -> set[str]:
    """The keys in the `traits` of all option groups."""
    source = "".join(path.read_text() for path in (ROOT / "Sources/node/Main").rglob("*.swift"))
    names = re.findall(r"\.(\w+)", ",".join(re.findall(r"reloadable: \[(\s*\..*?)\]", source, re.DOTALL)))
    return {re.sub(r"([A-Z])", r"-\1", name).lower() for name in names}


def reload(node: Node, status: int = 0) -> dict[str, Any]:
    done = command("reload", "--json", "--node", node.name, folder=node.control)
    assert done.returncode == status, done.stdout + done.stderr
    response: dict[str, Any] = json.loads(done.stdout)
    return response
