#!/usr/bin/env python3
"""Rewrites the tables of settings in docs/reference/configuration.md from the flags of a built node.

A table lies between `<!-- settings: TITLE; TITLE -->` and `<!-- end -->`, and lists the flags of the option
groups with those titles, as `dunlin --help-hidden` shows them. Flags outside any group have the title `General`.
The binary is that of `scripts/test build`, unless DUNLIN_NODE names another.
"""

import argparse
import difflib
import json
import os
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT: Path = Path(__file__).resolve().parents[1]
PAGE: Path = ROOT / "docs/reference/configuration.md"
TABLE: re.Pattern[str] = re.compile(r"(<!-- settings: ([^\n]*) -->\n).*?(<!-- end -->)", re.DOTALL)
# The parser knows no default for an option that is optional or has a transform, so its help text ends with one.
DEFAULT_IN_HELP: re.Pattern[str] = re.compile(r"(.*) \(default: (.*)\)")
# Flags, variables, topics that start with $, absolute paths and URLs.
LITERAL: re.Pattern[str] = re.compile(r"--[a-z0-9-]+|DUNLIN_\w+|\$[\w/]+|(?<= )/\w+|\w+://[\w.]*\w")


@dataclass(frozen=True)
class Setting:
    group: str
    usage: str
    default: str
    description: str


def declared_settings(binary: str) -> list[Setting]:
    """The node's flags in the order of declaration, without the `--no-` form of each boolean."""
    dump = subprocess.run([binary, "--experimental-dump-help"], check=True, stdout=subprocess.PIPE).stdout
    arguments = json.loads(dump)["command"]["arguments"]
    names = {argument["preferredName"]["name"] for argument in arguments}
    negations = {f"no-{name}" for name in names}
    return [
        setting(argument, is_boolean=f"no-{argument['preferredName']['name']}" in names)
        for argument in arguments
        if argument["preferredName"]["name"] not in negations
    ]


def setting(argument: dict[str, Any], is_boolean: bool) -> Setting:
    usage = f"--{argument['preferredName']['name']}"
    description = argument["abstract"]
    default = argument.get("defaultValue", "")
    if is_boolean:
        default = "true" if default == usage else "false"
    elif argument["kind"] == "option":
        usage += f" {argument['valueName'].upper()}"
        default = default or "none"
    if described := DEFAULT_IN_HELP.fullmatch(description):
        description, default = described.groups()
    description = markdown(description)
    if values := argument.get("allValues"):
        description += f" Values: {', '.join(f'`{value}`' for value in values)}."
    return Setting(argument.get("sectionTitle", "General"), f"`{usage}`", markdown(default), description)


def markdown(text: str) -> str:
    return LITERAL.sub(r"`\g<0>`", text)


def table(settings: list[Setting]) -> str:
    lines = ["| flag | default | description |", "|---|---|---|"]
    for one in settings:
        cells = [cell.replace("|", r"\|") for cell in (one.usage, one.default, one.description)]
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines) + "\n"


def rewritten(page: str, settings: list[Setting]) -> str:
    """The page with new tables. Exits unless the markers name each option group exactly once."""
    named = sorted(title for match in TABLE.finditer(page) for title in match[2].split("; "))
    groups = sorted({one.group for one in settings})
    if named != groups:
        sys.exit(f"The `settings` markers must name each option group once.\nMarkers: {named}\nGroups:  {groups}")

    def replacement(match: re.Match[str]) -> str:
        rows = [one for title in match[2].split("; ") for one in settings if one.group == title]
        return f"{match[1]}\n{table(rows)}\n{match[3]}"

    return TABLE.sub(replacement, page)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--check", action="store_true", help="change nothing, and fail if the page is out of date")
    parser.add_argument("page", nargs="?", type=Path, default=PAGE, help="another page with the same markers")
    options = parser.parse_args()
    binary = os.environ.get("DUNLIN_NODE", str(ROOT / ".build/test/release/node"))
    if not os.access(binary, os.X_OK):
        sys.exit(f"There is no node at {binary}. Run `scripts/test build`, or set DUNLIN_NODE.")
    old = options.page.read_text()
    new = rewritten(old, declared_settings(binary))
    if not options.check:
        options.page.write_text(new)
    elif new != old:
        changes = difflib.unified_diff(old.splitlines(), new.splitlines(), "page", "flags", n=0, lineterm="")
        sys.exit("\n".join([f"{options.page.name} is out of date. Run `scripts/settings_tables.py`.", *changes]))


if __name__ == "__main__":
    main()
