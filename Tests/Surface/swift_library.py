"""The public declarations of the modules that programs import, as items of the surface."""

import re
from pathlib import Path

from surface import Surface
from swift_source import TYPES, Declaration, closing, declarations, reexports, split

MODULES: tuple[str, ...] = ("Protocol", "LocalBroker", "Dunlin", "DunlinClient", "DunlinConsole")
# The modules that share a folder with others. Any other is in a folder of its name, without the prefix "Dunlin".
FOLDERS: dict[str, str] = {
    "Cluster": "Cluster/Runtime",
    "DunlinBridge": "Bridge/Runtime",
    "DunlinBridgeCore": "Bridge/Core",
    "DunlinClusterCore": "Cluster/Core",
    "DunlinClusterTypes": "Cluster/Types",
    "DunlinConsole": "Management/Console",
    "DunlinControl": "Management/Control",
    "DunlinFiles": "Support/Files",
    "DunlinStorage": "Storage/Engine",
    "Support": "Support/Base",
}

# Conforming to each key implies conforming to its values, whether or not that is declared.
IMPLIED = {
    "Hashable": ("Equatable",),
    "Comparable": ("Equatable",),
    "Error": ("Sendable",),
    "Codable": ("Decodable", "Encodable"),
}


def library(sources: Path) -> Surface:
    """The surface of all modules below a folder `Sources`."""
    surface: Surface = {}
    for module in MODULES:
        surface |= public_surface(module, _exported_texts(sources, module))
    return surface


def _exported_texts(sources: Path, module: str) -> list[str]:
    """The files of a module and of the modules that it re-exports, except those listed under their own names."""
    folder: Path = sources / FOLDERS.get(module, module.removeprefix("Dunlin") or module)
    texts: list[str] = [path.read_text() for path in sorted(folder.rglob("*.swift"))]
    for other in sorted(reexports(texts).difference(MODULES)):
        texts += _exported_texts(sources, other)
    return texts


def public_surface(module: str, texts: list[str]) -> Surface:
    """The surface of the module that consists of these files."""
    found = declarations(texts)
    types = {one.name: one for one in found if one.kind in TYPES}
    surface: Surface = {}
    for one in found:
        # A public member of a non-public type is not visible to other modules.
        if one.kind == "extension" or not one.is_public or not _is_visible(one.scope, types):
            continue
        name, promises = _item(one)
        surface[f"swift {module} {name}"] = tuple(dict.fromkeys(promises))
    for one in found:
        owner = types.get(one.name)
        if one.kind == "extension" and owner is not None:
            name = f"swift {module} {_item(owner)[0]}"
            if name in surface:
                surface[name] = tuple(dict.fromkeys([*surface[name], *_conformances(one.rest)]))
    return surface


def _is_visible(scope: str, types: dict[str, Declaration]) -> bool:
    while scope:
        if scope in types and not types[scope].is_public:
            return False
        scope = scope.rpartition(".")[0]
    return True


def _item(one: Declaration) -> tuple[str, list[str]]:
    prefix = "requirement " if one.is_requirement else ""
    prefix += "static " if one.modifiers & {"static", "class"} else ""
    if one.kind == "protocol":
        # Adding a requirement breaks conforming types, and removing one breaks its callers.
        return f"protocol {one.name}{one.rest}", []
    if one.kind in TYPES:
        is_open = ["may be inherited from"] if "open" in one.modifiers else []
        return f"{one.kind} {one.name}{_generics(one.rest)}", [*is_open, *_conformances(one.rest)]
    if one.kind in ("var", "let"):
        return f"{prefix}var {one.name}", _property(one)
    if one.kind == "case":
        payload, _, value = one.rest.partition("=")
        return f"case {one.name}{_spaceless(payload)}", [f"= {value.strip()}"] if value else []
    if "(" in one.rest and one.kind in ("func", "init", "subscript"):
        mutating = "mutating " if "mutating" in one.modifiers else ""
        signature, defaults = _signature(one.rest)
        name = one.scope if one.kind == "init" else one.name
        return f"{prefix}{mutating}{one.kind} {name}{signature}", defaults
    return f"{prefix}{one.kind} {one.name} {one.rest}".strip(), []


def _generics(rest: str) -> str:
    return rest[: rest.index(">") + 1] if rest.startswith("<") else ""


def _conformances(rest: str) -> list[str]:
    _, _, names = rest[len(_generics(rest)) :].partition(":")
    direct = split(re.split(r"\bwhere\b", names)[0])
    return [name for one in direct for name in (one, *IMPLIED.get(one, ()))]


def _property(one: Declaration) -> list[str]:
    """A property's type, its initial value, and whether it can be set."""
    declared, _, value = (part.strip() for part in one.rest.partition("="))
    kind = declared.removeprefix(":").strip() or _type_of(value)
    observed = re.match(r"\s*(willSet|didSet)\b", one.accessors or "")
    is_computed = one.accessors is not None and not value and not observed
    may_be_set = one.kind == "var" and (not is_computed or re.search(r"\bset\b", one.accessors or "") is not None)
    may_be_set = may_be_set and not any(modifier.endswith("(set)") for modifier in one.modifiers)
    promises = [f": {kind}"] if kind else []
    promises += [f"= {value}"] if value else []
    return promises + (["may be set"] if may_be_set else [])


def _type_of(value: str) -> str:
    """Infers a property's type from its initial value. Returns an empty string if that is not possible."""
    if re.fullmatch(r"[\d_]+(?: [*+-] [\d_]+)*", value):
        return "Int"
    if re.fullmatch(r"[\d_]+\.\.\.[\d_]+", value):
        return "ClosedRange<Int>"
    if value in ("true", "false"):
        return "Bool"
    if value.startswith('"'):
        return "String"
    made = re.match(r"(\[?)([A-Z]\w*(?:\.[A-Z]\w*)*)(?:\(|\.[a-z])", value)
    return made[2].join(("[", "]") if made[1] else ("", "")) if made else ""


def _signature(rest: str) -> tuple[str, list[str]]:
    """A function's signature as callers see it, and the default values of its parameters."""
    opening = rest.index("(")
    end = closing(rest, opening)
    parameters, defaults = [], []
    for parameter in split(rest[opening + 1 : end]):
        names, _, kind = parameter.partition(":")
        kind, _, default = (part.strip() for part in kind.partition(" = "))
        # The second name is internal to the function.
        label = names.split()[0]
        parameters.append(f"{label}: {kind}")
        if default:
            defaults.append(f"{label} = {default}")
    after = " ".join(rest[end + 1 :].split())
    return f"{rest[:opening].strip()}({', '.join(parameters)}){' ' if after else ''}{after}", defaults


def _spaceless(text: str) -> str:
    return re.sub(r"\(\s+", "(", re.sub(r"\s+\)", ")", text.strip()))
