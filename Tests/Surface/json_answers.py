"""The fields that commands print with --json, from the types that are encoded.

A node prints only the fields that currently have a value, whereas the types declare all of them.
"""

import re
from pathlib import Path

from surface import Surface
from swift_source import TYPES, Declaration, declarations

KINDS = {"String": "text", "Bool": "true or false", "Double": "number", "Float": "number"}
WHOLE_NUMBER = re.compile(r"U?Int(\d+)?")
ALWAYS = "always there"
# Commands that print a result of their own instead of a node's response.
LOCAL_RESULTS: dict[str, str] = {
    "backup": "BackupCommand.Report",
    "ban": "NodeCommandOptions.ChangeResult",
    "demo": "DemoReport",
    "role": "NodeCommandOptions.ChangeResult",
    "switchover": "SwitchoverReport",
    "user": "NodeCommandOptions.ChangeResult",
    "user import": "ImportReport",
}
# Commands that print the generic LIST_RESULT, and the types of their items.
LIST_ITEMS: dict[str, str] = {"ban list": "ListedBan", "role list": "ListedRole", "user list": "ListedUser"}
LIST_RESULT: str = "NodeCommandOptions.ListResult"
# Requests whose responses no command prints.
UNPRINTED: set[str] = {"directory", "directory-change", "directory-list", "retained", "cluster-trace"}
UNPRINTED |= {"local-queue", "queue-size", "sessions", "history-sample"}
UNPRINTED |= {"address-update", "stale-connections", "switchover", "virtual-clients"}


class Answers:
    """The types of one program, by their names."""

    def __init__(self, texts: list[str]) -> None:
        found = declarations(texts)
        self.types = {one.name: one for one in found if one.kind in TYPES}
        self.members: dict[str, list[Declaration]] = {}
        for one in found:
            if one.kind in ("var", "let", "case", "func"):
                self.members.setdefault(one.scope, []).append(one)

    def surface(self) -> Surface:
        """The fields of all responses. Each request type names its command, and has a nested type `Response`."""
        surface: Surface = {}
        for scope, members in self.members.items():
            command = next((one for one in members if one.name == f"{scope}.command"), None)
            if command is not None and f"{scope}.Response" in self.types:
                name = command.rest.partition("=")[2].strip().strip('"')
                if name not in UNPRINTED:
                    self._add_fields(f"json {name} ", f"{scope}.Response", surface)
        for name, owner in LOCAL_RESULTS.items():
            if owner in self.types:
                self._add_fields(f"json {name} ", owner, surface)
        for name, item in LIST_ITEMS.items():
            if item in self.types:
                self._add_fields(f"json {name} ", LIST_RESULT, surface, item)
        return surface

    def _add_fields(self, path: str, owner: str, surface: Surface, item: str = "Item") -> None:
        keys = {
            one.name.rpartition(".")[2]: one.rest.partition("=")[2].strip().strip('"')
            for one in self.members.get(f"{owner}.CodingKeys", [])
        }
        for one in self.members.get(owner, []):
            field = one.name.rpartition(".")[2]
            is_stored = one.kind in ("var", "let") and one.accessors is None and "static" not in one.modifiers
            if is_stored and (not keys or field in keys):
                kind = one.rest.partition("=")[0].strip().removeprefix(":").strip()
                self._add(path + (keys.get(field) or field), kind.replace("[Item]", f"[{item}]"), owner, surface)

    def _add(self, path: str, kind: str, scope: str, surface: Surface) -> None:
        promises = [] if kind.endswith("?") else [ALWAYS]
        kind = kind.removesuffix("?")
        if match := re.fullmatch(r"\[String: (.+)\]", kind):
            surface[path] = ("object", *promises)
            # Only a running node shows which keys the dictionary has.
            self._add(f"{path}.*", f"{match[1]}?", scope, surface)
        elif match := re.fullmatch(r"\[(.+)\]", kind):
            surface[path] = ("list", *promises)
            if match[1].startswith("["):
                self._add(f"{path}[]", match[1], scope, surface)
            elif match[1] not in KINDS and not WHOLE_NUMBER.fullmatch(match[1]):
                self._add_fields(f"{path}[].", self._resolve(match[1], scope), surface)
        elif kind in KINDS or WHOLE_NUMBER.fullmatch(kind):
            surface[path] = (KINDS.get(kind, "whole number"), *promises)
        else:
            name = self._resolve(kind, scope)
            if self.types[name].kind == "enum":
                values = [one for one in self.members.get(name, []) if one.kind == "case"]
                words = [one.rest.strip(' ="') or one.name.rpartition(".")[2] for one in values]
                surface[path] = ("text", *promises, *(f"may be {word}" for word in words))
            else:
                surface[path] = ("object", *promises)
                self._add_fields(f"{path}.", name, surface)

    def _resolve(self, name: str, scope: str) -> str:
        """Resolves a type's name as it is written inside `scope`."""
        while True:
            candidate = f"{scope}.{name}" if scope else name
            if candidate in self.types:
                return candidate
            if not scope:
                raise ValueError(f"no type {name} is found: teach {Path(__file__).name} how it is encoded")
            scope = scope.rpartition(".")[0]


def json_answers(sources: Path) -> Surface:
    """The JSON fields of all commands, read from a `Sources` folder."""
    folders = (
        "node/AdminCommands",
        "Auth/Directory",
        "Cluster/Runtime/Outbox",
        "Management/Control",
        "LocalBroker/Operations/ClientAdmin",
        "node/Main",
    )
    files = [path for folder in folders for path in sorted((sources / folder).rglob("*.swift"))]
    return Answers([path.read_text() for path in files]).surface()
