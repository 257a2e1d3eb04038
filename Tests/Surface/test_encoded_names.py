"""Renaming a Swift property or case does not change data: see "Compatibility" in CONTRIBUTING.md."""

import pytest

from encoded_names import RECORD, compare, format_record, in_sources, in_texts, parse
from program import ROOT

ADVICE = """
Stored records, other nodes and scripts rely on these spellings. Keep the old spelling in `CodingKeys` or in an explicit
raw value. If several types have the same spellings, any of them may be the one that has changed.
"""


def test_released_keys_and_raw_values_keep_their_spelling():
    released = parse(RECORD.read_text())
    assert released
    if problems := compare(released, in_sources(ROOT / "Sources")):
        pytest.fail("\n".join(["Released JSON keys or raw values have changed.", *problems, ADVICE]), pytrace=False)


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("private struct A: Codable { var a: Int, b = 1; static let c = 1; var d: Int { 1 } }", ["keys | a | b"]),
        ("final class A: Encodable { var a: Int { didSet {} }; lazy var b = 1 }", ["keys | a"]),
        ("protocol P: Codable {}; protocol Q: P {}; struct A: Q { let a: Int }", ["keys | a"]),
        ("typealias P = Sendable & Decodable; struct A: P { let a: Int }", ["keys | a"]),
        ("enum N { struct A { let a: Int } }; typealias B = N.A; extension B: Codable {}", ["keys | a"]),
        ("func f() { if true { struct A: Encodable { let a: Int } } }", ["keys | a"]),
        ('struct A: Codable { let a: Int; enum CodingKeys: String, CodingKey { case a = "b" } }', ["keys | b"]),
        ("enum A: Codable { case a, b(Int, c: [String: Int]) }", ["keys | a | b | b._0 | b.c"]),
        (
            'enum A: Codable { case a(b: Int); enum CodingKeys: String, CodingKey { case a = "x" }; '
            'enum ACodingKeys: String, CodingKey { case b = "y" } }',
            ["keys | x | x.y"],
        ),
        ('enum A: String { case `default`, b = "c d" }', ["values | c d | default"]),
        ("enum A: Int, Codable { case a }", []),
        ("struct A<T: Codable> { let a: T }", []),
        ("struct A: Encodable { let a: Int; func encode(to encoder: any Encoder) throws {} }", []),
    ],
)
def test_the_encoded_names_in_swift_source_are_extracted(source, expected):
    assert [one.line() for one in in_texts([source])] == expected


@pytest.mark.parametrize(
    ("changed", "passes"),
    [
        ("struct Renamed: Codable { let a: Int }", True),
        ("struct A: Codable { let a: Int; let added: Int? }", True),
        ('struct A: Codable { let c: Int; enum CodingKeys: String, CodingKey { case c = "a" } }', True),
        ("struct A: Codable { let c: Int }", False),
        ("struct A { let a: Int }", False),
    ],
)
def test_a_changed_encoded_key_is_reported_even_if_another_type_has_the_same_key(changed, passes):
    other = "struct B: Codable { let a: Int; let b: Int }"
    released = parse(format_record(in_texts(["struct A: Codable { let a: Int }", other])))
    assert (compare(released, in_texts([other, changed])) == []) == passes
