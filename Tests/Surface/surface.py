"""The parts of a release that programs, scripts and people rely on, and whether another build still has them.

A surface is a list of items, each with its promises. In text form, an item is one line:

    option node --mqtt-port | takes port | default 1883

A released item must keep all its promises. New promises and items are allowed, except for the few that would break
existing users, which `compare` reports.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from swift_source import closing, split

# Maps each item to its promises.
Surface = dict[str, tuple[str, ...]]

SEPARATOR = " | "
FOLDER = Path(__file__).resolve().parent
RELEASED = FOLDER / "released.txt"
EXCEPTIONS = FOLDER / "exceptions.txt"


def format_item(name: str, promises: Iterable[str]) -> str:
    return SEPARATOR.join([name, *promises])


def parse(text: str) -> Surface:
    """Parses a list of items. Lines that begin with # are comments."""
    lines = [line.split(SEPARATOR) for line in text.splitlines() if line and not line.startswith("#")]
    return {name: tuple(promises) for name, *promises in lines}


def parse_exceptions(text: str) -> Surface:
    """Parses the items and promises that may be removed. Each must follow a comment that gives the reason."""
    has_reason = False
    for number, line in enumerate(text.splitlines(), 1):
        if line and not line.startswith("#") and not has_reason:
            raise ValueError(f"{EXCEPTIONS.name}, line {number}: say in a comment above why this may go")
        has_reason = bool(line)
    return parse(text)


def compare(released: Surface, current: Surface, exceptions: Surface | None = None) -> list[str]:
    """Describes each released item that was removed, changed, or broken by an addition."""
    problems = []
    for name, promises in released.items():
        excused = (exceptions or {}).get(name)
        if excused == ():
            continue
        found = current.get(name)
        if found is None:
            found = _compatible(name, current)
        if found is None:
            problems.append(f"gone: {format_item(name, promises)}{_similar(name, released, current)}")
            continue
        lost = [one for one in promises if one not in found and not any(fnmatchcase(one, may) for may in excused or ())]
        if lost:
            was, now = format_item(name, promises), format_item(name, found)
            problems.append(f"changed: {was}\n    now: {now}")
    added = {name: promises for name, promises in current.items() if name not in released}
    problems += [
        f"new, and breaks what works: {reason}" for reason in _harm(released, current, added, exceptions or {})
    ]
    return problems


@dataclass(frozen=True)
class Callable:
    """A function or initialiser, as its item names it: `func Broker.stop(…) async`."""

    stem: str
    parameters: tuple[str, ...]
    result: str

    @staticmethod
    def of(name: str) -> "Callable | None":
        opening = name.find("(")
        if not re.match(r"swift \w+ (static )?(func|init|subscript) ", name) or opening < 0:
            return None
        end = closing(name, opening)
        return Callable(name[:opening], tuple(split(name[opening + 1 : end])), name[end + 1 :])


def _compatible(name: str, current: Surface) -> tuple[str, ...] | None:
    """The promises of a function that accepts the same calls, because its additional parameters have defaults."""
    released = Callable.of(name)
    if released is None:
        return None
    for other, promises in current.items():
        now = Callable.of(other)
        if now is None or (now.stem, now.result) != (released.stem, released.result):
            continue
        defaults = {promise.partition(" = ")[0] for promise in promises}
        rest = list(released.parameters)
        for parameter in now.parameters:
            if rest and parameter == rest[0]:
                rest.pop(0)
            elif parameter.partition(":")[0] not in defaults:
                break
        else:
            if not rest:
                return promises
    return None


def _similar(name: str, released: Surface, current: Surface) -> str:
    """New items that may have replaced the old one: those with the same name and different types."""
    stem = re.split(r"[(:]", name)[0]
    new = [
        format_item(other, promises)
        for other, promises in current.items()
        if other not in released and re.split(r"[(:]", other)[0] == stem
    ]
    return "".join(f"\n    now: {item}" for item in new)


def _harm(released: Surface, current: Surface, added: Surface, exceptions: Surface) -> Iterable[str]:
    handed = _types_handed_out(current)
    for name, promises in added.items():
        if name in exceptions:
            continue
        item = format_item(name, promises)
        if match := re.match(r"swift (\w+) requirement (?:static )?(func|var|init|typealias) ([\w.]+)\.[^.(]+", name):
            protocol = rf"swift {match[1]} protocol {re.escape(match[3])}(:|$)"
            has_default = name.replace(" requirement ", " ") in current
            if not has_default and any(re.match(protocol, other) for other in released):
                yield f"{item}\n    types of others that conform lack it: give it a default in a public extension"
        elif match := re.match(r"swift (\w+) case ([\w.]+)\.\w+", name):
            enumeration = f"swift {match[1]} enum {match[2]}"
            if enumeration in released and enumeration in handed:
                yield f"{item}\n    programs are handed values of it, and a switch over all of them compiles no more"
        elif (
            (match := re.match(r"(?:option|argument) (.+) \S+$", name))
            and f"command {match[1]}" in released
            and "may be left out" not in promises
        ):
            yield f"{item}\n    a command line that worked lacks it: give it a default"
        elif (
            (match := re.match(r"parameter (.+) \S+$", name))
            and f"route {match[1]}" in released
            and "may be left out" not in promises
        ):
            yield f"{item}\n    existing requests do not send it: make it optional"


def _types_handed_out(surface: Surface) -> set[str]:
    """The types that programs receive by conforming to a protocol: parameter types, and the types
    that these contain.
    """
    types = {
        match[3]: name for name in surface if (match := re.match(r"swift (\w+) (struct|class|enum) ([\w.]+)", name))
    }
    members: dict[str, list[str]] = {}
    for name, promises in surface.items():
        if match := re.match(r"swift \w+ (?:case|var) ([\w.]+)\.\w+(.*)", name):
            members.setdefault(match[1], []).append(" ".join([match[2], *promises]))
    texts = [
        " ".join(function)
        for name in surface
        if (function := re.findall(r"requirement (?:static )?func [^(]+(\(.*?\))(?: async| throws| ->|$)", name))
    ]
    reached: set[str] = set()
    while texts:
        for word in re.findall(r"\b[A-Z][\w.]*", texts.pop()):
            for known in types:
                if known not in reached and (known == word or known.endswith(f".{word}")):
                    reached.add(known)
                    texts += members.get(known, [])
    return {types[known] for known in reached}
