"""The public surface of this build, from its sources and its binary."""

import re
from pathlib import Path

from json_answers import json_answers
from program import BINARY, ROOT, command_line, exits, settings
from running import running
from surface import Surface
from swift_library import library


def surface_of_this_build() -> Surface:
    """Every item of the surface, sorted by name."""
    commands = command_line()
    shown = running()
    declared = {
        name: promises for name, promises in json_answers(ROOT / "Sources").items() if _command(name) in commands
    }
    answers = merge({name: promises for name, promises in shown.items() if name.startswith("json ")}, declared)
    surface = products(ROOT / "Package.swift") | library(ROOT) | commands | settings() | exits()
    return dict(sorted((surface | shown | answers).items()))


def products(package: Path) -> Surface:
    """The products that other packages can depend on."""
    found = re.findall(r'\.(library|executable)\(name: "(\w+)", targets: \[(.*?)\]', package.read_text())
    return {
        f"product {name}": (kind, *(f"has {target}" for target in re.findall(r"\w+", targets)))
        for kind, name, targets in found
    }


def merge(printed: Surface, declared: Surface) -> Surface:
    """The fields that types declare, plus those that a node prints in objects with dynamic keys."""
    surface = dict(declared)
    for name, (kind, *_) in printed.items():
        if name in declared:
            # A floating-point number without a fraction is printed like an integer.
            is_right = kind == declared[name][0] or (kind, declared[name][0]) == ("whole number", "number")
        else:
            # A key can contain dots, as the gossip tag `data.id` does.
            is_right = any(f"{name[: dot.end()]}*" in declared for dot in re.finditer(r"\.", name))
            surface[name] = (kind,)
        if not is_right:
            raise ValueError(f"{name}, {kind}, is printed, but in no type: is {BINARY} built of these sources?")
    return surface


def _command(name: str) -> str:
    return f"command node {name.split()[1]}"
