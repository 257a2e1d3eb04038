"""The parts of a release that its user documentation shows, and whether another build still has them.

A surface is a list of items, each with its promises. In text form, an item is one line:

    option node --mqtt-port | takes port | default 1883

A released item must keep all its promises, unless the changelog names it.
"""

import re
from collections.abc import Iterable
from pathlib import Path

# Maps each item to its promises.
Surface = dict[str, tuple[str, ...]]

SEPARATOR = " | "
FOLDER = Path(__file__).resolve().parent
RELEASED = FOLDER / "released.txt"
REMOVALS = "#### Removed names"


def format_item(name: str, promises: Iterable[str]) -> str:
    return SEPARATOR.join([name, *promises])


def parse(text: str) -> Surface:
    """Parses a list of items. Lines that begin with # are comments."""
    lines = [line.split(SEPARATOR) for line in text.splitlines() if line and not line.startswith("#")]
    return {name: tuple(promises) for name, *promises in lines}


def documented(surface: Surface, documentation: str) -> Surface:
    """Omits the Swift names that the documentation does not show. The manual lists all other kinds of item."""
    words = set(re.findall(r"\w+", documentation))
    return {
        name: promises
        for name, promises in surface.items()
        if not name.startswith("swift ") or words.issuperset(_key(name).split("."))
    }


def compare(released: Surface, current: Surface, changelog: str = "") -> list[str]:
    """Describes each break that the newest release in the changelog does not name.

    A new default needs the name anywhere in the upgrade steps. Any other break needs it in the first column of the
    table of removed names.
    """
    steps = changelog.partition("### Upgrading from")[2].partition("\n### ")[0]
    mentioned = _names(steps)
    removed = _names(" ".join(re.findall(r"^\|([^|]*)", steps.partition(REMOVALS)[2], re.MULTILINE)))
    problems = []
    for name, promises in released.items():
        if _key(name) in removed:
            continue
        if name not in current:
            problems.append(f"gone: {format_item(name, promises)}")
            continue
        lost = set(promises) - set(current[name])
        if any(not promise.startswith("default ") or _key(name) not in mentioned for promise in lost):
            problems.append(f"changed: {format_item(name, promises)}\n    now: {format_item(name, current[name])}")
    for name in sorted(current.keys() - released.keys()):
        match = re.match(r"(option|argument|parameter) (.+) \S+$", name)
        is_required = "may be left out" not in current[name]
        if match and is_required and not {f"command {match[2]}", f"route {match[2]}"}.isdisjoint(released):
            problems.append(f"new and required, so existing calls fail: {format_item(name, current[name])}")
    return problems


def _key(name: str) -> str:
    """The last word of an item's name, without the prefix of a flag."""
    return re.sub(r"^--no-|^-+", "", name.split()[-1])


def _names(markdown: str) -> set[str]:
    return {_key(word) for span in re.findall(r"`([^`]+)`", markdown) for word in span.split()}
