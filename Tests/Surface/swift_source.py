"""Parses the declarations in Swift sources, with their scopes and access levels. Function bodies are ignored."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace

TYPES = ("struct", "class", "enum", "protocol", "actor")
ACCESS = {"open", "public", "package", "internal", "fileprivate", "private"}

HEAD = re.compile(
    r"(?P<modifiers>(?:(?:open|public|package|internal|fileprivate|private|final|static|class|indirect|mutating"
    r"|nonmutating|nonisolated|convenience|required|override|lazy|weak|unowned|consuming|borrowing|isolated|dynamic"
    r"|prefix|postfix|infix)(?:\(\w+\))?\s+)*?)"
    r"(?P<kind>struct|class|enum|protocol|actor|extension|func|var|let|init|case|typealias|associatedtype|subscript)\b"
    r"(?P<rest>.*)",
    re.DOTALL,
)
# An attribute, with at most one level of nested parentheses, or a compiler directive.
PREFIX = re.compile(r"@[\w.]+(?:\((?:[^()]|\([^()]*\))*\))?|#[^\n]*")
# A line that begins like this continues the previous one. A line that ends like this continues on the next.
GOES_ON_WITH = re.compile(r"\s*(?:where\b|throws\b|async\b|->|[{.?:]|&&|\|\||[+-] )")
GOES_ON_AFTER = ("=", ",", ":", "->", "&&", "||", "+", "-")
# The head of a type that is declared inside a function or an accessor.
LOCAL_TYPE: re.Pattern[str] = re.compile(r"\b(?:struct|class|enum) [A-Z]\w*[^{}]*\{")
# A placeholder for a string literal, so that its braces and commas are not parsed.
LITERAL = re.compile("\x01(\\d+)\x01")


@dataclass(frozen=True)
class Declaration:
    """One declaration. `case a, b` counts as two."""

    kind: str
    # The name, qualified by its enclosing types: `BrokerConfiguration.Rate.burst`.
    name: str
    # What follows the name, on one line and without the body.
    rest: str
    modifiers: frozenset[str]
    # In a protocol itself, not in an extension of it.
    is_requirement: bool
    # Usable by other modules, as far as the declaration itself and its surroundings say.
    is_public: bool
    # The text between its braces, if it is a property.
    accessors: str | None = None

    @property
    def scope(self) -> str:
        """The enclosing type, or an empty string."""
        return self.name.rpartition(".")[0]

    def inside(self, name: str, rest: str) -> "Declaration":
        """A copy whose name is nested in the current name."""
        return replace(self, name=".".join(filter(None, [self.name, name.strip("`")])), rest=rest.strip())


@dataclass
class _Scope:
    name: str = ""
    kind: str = ""
    is_public: bool = False

    @property
    def members_are_public(self) -> bool:
        """Whether its members are public by default."""
        return self.is_public and self.kind in ("protocol", "extension")


@dataclass
class _Source:
    """A file without comments, its string literals set aside."""

    text: str
    literals: list[str] = field(default_factory=list)

    def restore(self, text: str) -> str:
        return LITERAL.sub(lambda match: self.literals[int(match[1])], text)


def declarations(texts: Iterable[str], *, local_types: bool = False) -> list[Declaration]:
    """All declarations in the texts of some files, outside of functions; with `local_types`, also the types in them."""
    sources = [_strip(text) for text in texts]
    return [found for source in sources for found in _declarations(source, source.text, _Scope(), local_types)]


def split(text: str, separator: str = ",") -> list[str]:
    """Splits the text outside of brackets, and omits empty parts."""
    parts, depth, begin = [], 0, 0
    for index, character in enumerate(text):
        if character in "([{<":
            depth += 1
        elif character in ")]}" or (character == ">" and text[index - 1 : index] != "-"):
            depth -= 1
        elif character == separator and depth == 0:
            parts.append(text[begin:index])
            begin = index + 1
    return [part for part in (part.strip() for part in [*parts, text[begin:]]) if part]


def closing(text: str, opening: int) -> int:
    """The index of the bracket that closes the one at `opening`."""
    pairs = {"(": ")", "{": "}", "[": "]"}
    begin, end = text[opening], pairs[text[opening]]
    depth = 0
    for index in range(opening, len(text)):
        depth += (text[index] == begin) - (text[index] == end)
        if depth == 0:
            return index
    raise ValueError(f"a bracket is not closed: {text[opening : opening + 80]!r}")


def _strip(text: str) -> _Source:
    source = _Source("")
    parts: list[str] = []
    index = 0
    while index < len(text):
        if text.startswith("//", index):
            end = text.find("\n", index)
            index = len(text) if end < 0 else end
        elif text.startswith("/*", index):
            index = _after_comment(text, index)
        elif match := re.compile(r'(#*)("""|")').match(text, index):
            end = _after_string(text, match.end(), match[2], match[1])
            source.literals.append(re.sub(r"\s*\n\s*", " ", text[index:end]))
            parts.append(f"\x01{len(source.literals) - 1}\x01")
            index = end
        else:
            parts.append(text[index])
            index += 1
    source.text = "".join(parts)
    return source


def _after_comment(text: str, index: int) -> int:
    """Block comments can be nested."""
    depth = 0
    for match in re.compile(r"/\*|\*/").finditer(text, index):
        depth += 1 if match[0] == "/*" else -1
        if depth == 0:
            return match.end()
    return len(text)


def _after_string(text: str, index: int, quotes: str, hashes: str) -> int:
    escape = "\\" + hashes
    while not text.startswith(quotes + hashes, index):
        if text.startswith(escape + "(", index):
            index += len(escape)
            depth = 0
            # An interpolation can itself contain strings.
            while True:
                if text[index] == '"':
                    index = _after_string(text, index + 1, '"', "")
                    continue
                depth += (text[index] == "(") - (text[index] == ")")
                index += 1
                if depth == 0:
                    break
        elif text.startswith(escape, index):
            index += len(escape) + 1
        else:
            index += 1
        if index >= len(text):
            raise ValueError("a string is not closed")
    return index + len(quotes + hashes)


def _statements(text: str) -> Iterator[tuple[str, str | None]]:
    """The statements directly inside a scope, each as its head and its body.

    Attributes are omitted, as are declarations that an attribute makes unavailable.
    """
    index = 0
    is_available = True
    while index < len(text):
        if text[index].isspace() or text[index] == ";":
            index += 1
            continue
        if prefix := PREFIX.match(text, index):
            index = prefix.end()
            is_available = is_available and not re.match(r"@available\(.*\bunavailable\b", prefix[0], re.DOTALL)
            continue
        end = _end_of_head(text, index)
        head, body = text[index:end], None
        if text[end : end + 1] == "{":
            close = closing(text, end)
            body, end = text[end + 1 : close], close + 1
        if is_available:
            yield " ".join(head.split()), body
        is_available = True
        index = max(end, index + 1)


def _end_of_head(text: str, index: int) -> int:
    depth = 0
    for end in range(index, len(text)):
        character = text[end]
        if character in "([":
            depth += 1
        elif character in ")]":
            depth -= 1
        elif depth == 0 and character == "{":
            return end
        elif depth == 0 and character in "\n;":
            is_over = not text[index:end].rstrip().endswith(GOES_ON_AFTER) and not GOES_ON_WITH.match(text, end)
            if is_over or character == ";":
                return end
    return len(text)


def _declarations(source: _Source, text: str, scope: _Scope, local_types: bool) -> Iterator[Declaration]:
    for head, body in _statements(text):
        match = HEAD.match(head)
        if match is None:
            continue
        kind, rest = match["kind"], match["rest"].strip()
        modifiers = frozenset(match["modifiers"].split())
        says = modifiers & ACCESS
        is_public = bool(says & {"open", "public"}) or (scope.members_are_public and not says)
        one = Declaration(
            kind=kind,
            name=scope.name,
            rest="",
            modifiers=modifiers,
            is_requirement=scope.kind == "protocol",
            # A case is as public as its enumeration.
            is_public=scope.is_public if kind == "case" else is_public,
        )
        if kind == "extension" or kind in TYPES:
            if name := re.match(r"[\w.]+", rest):
                inner = one.inside(name[0], source.restore(rest[name.end() :]))
                yield inner
                yield from _declarations(source, body or "", _Scope(inner.name, kind, is_public), local_types)
        elif kind == "case":
            for text_of_one in split(rest):
                if name := re.match(r"`?\w+`?", text_of_one):
                    yield one.inside(name[0], source.restore(text_of_one[name.end() :]))
        elif kind in ("init", "subscript"):
            yield one.inside(kind, source.restore(rest))
        elif name := re.match(r"`?\w+`?|[^\s\w(]+", rest):
            accessors = body if kind in ("var", "let") else None
            yield replace(one.inside(name[0], source.restore(rest[name.end() :])), accessors=accessors)
        if local_types and body and kind != "extension" and kind not in TYPES:
            end = 0
            while local := LOCAL_TYPE.search(body, end):
                end = closing(body, local.end() - 1) + 1
                yield from _declarations(source, body[local.start() : end], _Scope(scope.name), local_types)
