"""The Swift names that are also data: the JSON keys of Codable types and the raw values of String enums.

The record has one line for each type. A line lists only the spellings, so types and files can be renamed and moved:

    keys | id | name
    values | critical | warning

Each line needs a type of its own that still has all of those spellings. Otherwise any large type with a key `name`
would hide the renaming of `name` in a small one. An enum that is encoded as an object has the keys `case` and
`case.label`. Keys that handwritten code takes from string literals are not recorded, since no rename changes them.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from surface import FOLDER, SEPARATOR, format_item
from swift_source import TYPES, Declaration, closing, declarations, split

RECORD: Path = FOLDER / "encoded_names.txt"
HEADING: str = "# The released JSON keys and raw values, one Swift type a line. Written by release.py."
NUMBER: re.Pattern[str] = re.compile(r"U?Int\d*|Double|Float")


@dataclass(frozen=True)
class Spellings:
    """The encoded names of one type."""

    # "keys" or "values".
    kind: str
    names: frozenset[str]
    # Only for failure messages; it is neither recorded nor compared.
    type_name: str = field(default="", compare=False)

    def line(self) -> str:
        return format_item(self.kind, sorted(self.names))


@dataclass
class _Type:
    """A type or type alias, together with its extensions."""

    declaration: Declaration
    file: int
    inherited: list[str]
    members: list[Declaration] = field(default_factory=list)


class _Program:
    """The types of all files. Modules are ignored: a name means the type in the same file, or else all of that name."""

    def __init__(self, texts: Iterable[str]) -> None:
        self.types: dict[str, list[_Type]] = {}
        extensions: list[_Type] = []
        for file, text in enumerate(texts):
            scopes: dict[str, _Type] = {}
            for one in declarations([text], local_types=True):
                if one.kind in (*TYPES, "typealias", "extension"):
                    scopes[one.name] = _Type(one, file, _inherited(one))
                    group = extensions if one.kind == "extension" else self.types.setdefault(one.name, [])
                    group.append(scopes[one.name])
                elif one.scope in scopes:
                    scopes[one.scope].members.append(one)
        for extension in extensions:
            for extended in self._resolve(extension.declaration.name, "", extension.file):
                extended.inherited += extension.inherited
                extended.members += extension.members

    def spellings(self) -> Iterator[Spellings]:
        for name, namesakes in self.types.items():
            for one in namesakes:
                kind, names = self._encoded(one)
                if names:
                    yield Spellings(kind, frozenset(names), name)

    def _encoded(self, one: _Type) -> tuple[str, list[str]]:
        kind = one.declaration.kind
        if kind in ("protocol", "typealias"):
            return "", []
        inherited = self._ancestors(one, set())
        if kind == "enum" and "CodingKey" in inherited:
            # The coding keys of an enum and of its cases are listed together, on the line of that enum.
            is_of_enum = one.declaration.name.endswith("CodingKeys") and any(
                outer.declaration.kind == "enum" for outer in self._resolve(one.declaration.scope, "", one.file)
            )
            return "keys", [] if is_of_enum else list(_raw_values(one).values())
        if kind == "enum" and "String" in inherited:
            return "values", list(_raw_values(one).values())
        if kind == "enum":
            has_keys = _is_synthesized(one, inherited) or self._coding_keys(one, "") is not None
            is_number = any(NUMBER.fullmatch(name) for name in inherited)
            return "keys", list(self._case_keys(one)) if has_keys and not is_number else []
        if _is_synthesized(one, inherited) and self._coding_keys(one, "") is None:
            return "keys", [name for member in one.members for name in _stored_properties(member)]
        return "", []

    def _case_keys(self, one: _Type) -> Iterator[str]:
        keys = self._coding_keys(one, "")
        cases = {_short(member): member.rest for member in one.members if member.kind == "case"}
        for name, key in ({name: name for name in cases} if keys is None else keys).items():
            yield key
            explicit = self._coding_keys(one, name[0].upper() + name[1:])
            labels = _labels(cases.get(name, "")) if explicit is None else explicit.values()
            yield from (f"{key}.{label}" for label in labels)

    def _coding_keys(self, one: _Type, prefix: str) -> dict[str, str] | None:
        name = f"{one.declaration.name}.{prefix}CodingKeys"
        has_namesakes = len(self.types[one.declaration.name]) > 1
        found = [keys for keys in self.types.get(name, []) if keys.file == one.file or not has_namesakes]
        return _raw_values(found[0]) if found else None

    def _ancestors(self, one: _Type, seen: set[int]) -> set[str]:
        """The names of all that a type inherits, through protocols, superclasses and type aliases."""
        seen.add(id(one))
        names = set(one.inherited)
        for name in one.inherited:
            for parent in self._lookup(name, one.declaration.scope, one.file):
                if id(parent) not in seen and parent.declaration.kind in ("protocol", "class", "typealias"):
                    names |= self._ancestors(parent, seen)
        return names

    def _lookup(self, name: str, scope: str, file: int) -> list[_Type]:
        while scope and f"{scope}.{name}" not in self.types:
            scope = scope.rpartition(".")[0]
        found = self.types.get(f"{scope}.{name}" if scope else name, [])
        return [one for one in found if one.file == file] or found

    def _resolve(self, name: str, scope: str, file: int) -> Iterator[_Type]:
        """Like `_lookup`, but follows type aliases."""
        for one in self._lookup(name, scope, file):
            if one.declaration.kind != "typealias":
                yield one
            elif one.inherited and one.inherited[0] != name:
                yield from self._resolve(one.inherited[0], one.declaration.scope, one.file)


def _short(one: Declaration) -> str:
    return one.name.rpartition(".")[2]


def _inherited(one: Declaration) -> list[str]:
    """The names after the colon of a type, or after the equals sign of a type alias."""
    text, count = one.rest, 1
    while count:
        text, count = re.subn(r"<[^<>]*>", "", text)
    text = re.sub(r"\bwhere Self ?:", ",", text) if one.kind == "protocol" else text.partition("where ")[0]
    return [name.removeprefix("Swift.") for name in re.findall(r"\b[A-Z_][\w.]*", text)]


def _is_synthesized(one: _Type, inherited: set[str]) -> bool:
    """Whether the compiler writes the encoding or the decoding."""
    encodes = any(_short(member) == "encode" and re.match(r"\(to\b.*Encoder\)", member.rest) for member in one.members)
    decodes = any(member.kind == "init" and re.match(r"\(from\b.*Decoder\)", member.rest) for member in one.members)
    return bool(
        (inherited & {"Codable", "Encodable"} and not encodes) or (inherited & {"Codable", "Decodable"} and not decodes)
    )


def _raw_values(one: _Type) -> dict[str, str]:
    """The spelling of each case."""
    values: dict[str, str] = {}
    for member in one.members:
        if member.kind == "case":
            literal = re.fullmatch(r'= ?#*"(.*)"#*', member.rest)
            values[_short(member)] = literal[1] if literal else _short(member)
    return values


def _labels(parameters: str) -> list[str]:
    """The keys of associated values; one without a label is named after its position."""
    values = split(parameters[1 : closing(parameters, 0)]) if parameters.startswith("(") else []
    labels = [re.match(r"`?(?!_\b)(\w+)`?(?: \w+)? ?:", value) for value in values]
    return [label[1] if label else f"_{index}" for index, label in enumerate(labels)]


def _stored_properties(one: Declaration) -> list[str]:
    """There are two in `var a: Int, b: Int`, and none in a computed property."""
    if one.kind not in ("var", "let") or one.modifiers & {"static", "class", "lazy"}:
        return []
    if one.accessors is not None and "=" not in one.rest and not re.match(r"\s*(?:willSet|didSet)\b", one.accessors):
        return []
    bindings = split(_short(one) + re.sub(r'"(?:\\.|[^"\\])*"', "", one.rest))
    return [name[1] for binding in bindings if (name := re.match(r"`?(\w+)", binding))]


def in_texts(texts: Iterable[str]) -> list[Spellings]:
    return list(_Program(texts).spellings())


def in_sources(sources: Path) -> list[Spellings]:
    return in_texts(path.read_text() for path in sorted(sources.rglob("*.swift")))


def format_record(types: Iterable[Spellings]) -> str:
    return "\n".join([HEADING, *sorted(one.line() for one in types)]) + "\n"


def parse(text: str) -> list[Spellings]:
    lines = [line.split(SEPARATOR) for line in text.splitlines() if line and not line.startswith("#")]
    return [Spellings(kind, frozenset(names)) for kind, *names in lines]


def compare(released: list[Spellings], current: list[Spellings]) -> list[str]:
    """Pairs each released type with a different current one, and describes those that are left over."""
    pairs: dict[int, Spellings] = {}

    def pair(old: Spellings, tried: set[int]) -> bool:
        candidates = [index for index, new in enumerate(current) if new.kind == old.kind and old.names <= new.names]
        for index in sorted(candidates, key=lambda index: (index in pairs, len(current[index].names))):
            if index not in tried:
                tried.add(index)
                if index not in pairs or pair(pairs[index], tried):
                    pairs[index] = old
                    return True
        return False

    # Large types go first, so that a small type that has changed cannot displace one that has not.
    lost = [old for old in sorted(released, key=lambda old: -len(old.names)) if not pair(old, set())]
    unpaired = [new for index, new in enumerate(current) if index not in pairs]
    return [_describe(old, [new for new in unpaired if new.kind == old.kind]) for old in lost]


def _describe(old: Spellings, unpaired: list[Spellings]) -> str:
    closest = sorted(unpaired, key=lambda new: len(old.names ^ new.names))[:3]
    return "\n".join([f"gone: {old.line()}", *(f"    perhaps now {new.type_name}: {new.line()}" for new in closest)])
