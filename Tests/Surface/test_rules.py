"""Which changes the compatibility check reports as breaking."""

import pytest

from json_answers import Answers
from program import command_items
from surface import compare, parse, parse_exceptions
from swift_library import public_surface

LIBRARY = """
import NIOCore

/// A comment with a { brace.
public struct Settings: Sendable, Hashable {
    public var port = 1883  // "not a string
    public var greeting: String = "hello { \\(name("}")) }"
    public private(set) var count: Int { get { 1 } }
    var hidden = 0
    public init(port: Int, name: String? = nil) {}
    public func start(at host: String) async throws -> Int { 1 }
}

public enum Question: Sendable { case one(Int), two }
public enum Policy: String { case strict, lax }

public protocol Store: Sendable {
    func read(_ question: Question) async throws -> [UInt8]
}

struct Inner {
    public var unseen = 1
}
"""


def changes(old, new, text=LIBRARY):
    """The problems that are reported when `old` is replaced by `new` in the library's source."""
    assert text.count(old) == 1, old
    return compare(public_surface("Broker", [text]), public_surface("Broker", [text.replace(old, new)]))


def test_a_librarys_public_declarations_are_parsed():
    assert public_surface("Broker", [LIBRARY]) == parse(
        """
swift Broker struct Settings | Sendable | Hashable | Equatable
swift Broker var Settings.port | : Int | = 1883 | may be set
swift Broker var Settings.greeting | : String | = "hello { \\(name("}")) }" | may be set
swift Broker var Settings.count | : Int
swift Broker init Settings(port: Int, name: String?) | name = nil
swift Broker func Settings.start(at: String) async throws -> Int
swift Broker enum Question | Sendable
swift Broker case Question.one(Int)
swift Broker case Question.two
swift Broker enum Policy | String
swift Broker case Policy.strict
swift Broker case Policy.lax
swift Broker protocol Store: Sendable
swift Broker requirement func Store.read(_: Question) async throws -> [UInt8]
"""
    )


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ("    public var port = 1883", "    var port = 1883", "gone: swift Broker var Settings.port"),
        ("port = 1883", "port: UInt16 = 1883", "now: swift Broker var Settings.port | : UInt16"),
        ("port = 1883", "port = 1884", "now: swift Broker var Settings.port | : Int | = 1884"),
        ("public var port", "public let port", "changed: swift Broker var Settings.port"),
        (
            "    public var port",
            "    @available(*, unavailable)\n    public var port",
            "gone: swift Broker var Settings.port",
        ),
        ("-> Int { 1 }", "-> Int64 { 1 }", "now: swift Broker func Settings.start(at: String) async throws -> Int64"),
        ("at host: String", "on host: String", "gone: swift Broker func Settings.start(at: String)"),
        ("name: String? = nil", "name: String?", "changed: swift Broker init Settings"),
        ("name: String? = nil", "name: String? = nil, size: Int", "gone: swift Broker init Settings"),
        ("Sendable, Hashable", "Sendable", "changed: swift Broker struct Settings"),
        ("case strict, lax", "case strict", "gone: swift Broker case Policy.lax"),
        ("one(Int), two", "one(Int), two, three", "a switch over all of them"),
        ("[UInt8]\n", "[UInt8]\n    func close() async\n", "types of others that conform lack it"),
        ("[UInt8]\n", "[UInt8]?\n", "gone: swift Broker requirement func Store.read"),
        ("public protocol Store: Sendable", "public protocol Store: Sendable, Hashable", "gone: swift Broker protocol"),
    ],
)
def test_a_removed_or_changed_declaration_is_reported_as_breaking(old, new, words):
    problems = changes(old, new)
    assert problems
    assert words in "\n".join(problems)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("port = 1883", "port: Int = 1883"),
        ("    public var port", "    @available(*, deprecated)\n    public var port"),
        ("at host: String", "at address: String"),
        ("name: String? = nil", "name: String? = nil, size: Int = 1"),
        ("name: String? = nil", "size: Int = 1, name: String? = nil"),
        ("Sendable, Hashable", "Hashable, Codable, Sendable"),
        ("case strict, lax", "case strict, lax, none"),
        ("var hidden = 0", "public var hidden = 0"),
        ("count: Int { get { 1 } }", "count = 1"),
        ("struct Inner {\n    public var unseen = 1", "struct Inner {"),
        (
            "[UInt8]\n}",
            "[UInt8]\n    func close() async\n}\nextension Store {\n    public func close() async {}\n}",
        ),
    ],
)
def test_a_compatible_declaration_change_is_not_reported_as_breaking(old, new):
    assert changes(old, new) == []


ANSWER = """
struct StatusRequest: ControlRequest {
    static let command = "status"
    struct Response: Codable {
        var node: String
        var peers: [Peer]
        var text: String { "" }
    }
    struct Peer: Codable {
        enum State: String, Codable { case open, closed }
        var state: State
        var roundTrip: Double?
        var counters: [String: UInt64]
        enum CodingKeys: String, CodingKey {
            case state, counters
            case roundTrip = "round_trip_ms"
        }
    }
}
"""


def test_the_fields_of_a_response_are_parsed():
    assert Answers([ANSWER]).surface() == parse(
        """
json status node | text | always there
json status peers | list | always there
json status peers[].state | text | always there | may be open | may be closed
json status peers[].round_trip_ms | number
json status peers[].counters | object | always there
json status peers[].counters.* | whole number
"""
    )


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ('"round_trip_ms"', '"round_trip"', "gone: json status peers[].round_trip_ms"),
        ("var node: String", "var node: Int", "now: json status node | whole number"),
        ("var node: String", "var node: String?", "changed: json status node | text | always there"),
        ("case open, closed", 'case open, closed = "shut"', "may be shut"),
    ],
)
def test_a_field_that_is_renamed_or_changed_is_named(old, new, words):
    problems = compare(Answers([ANSWER]).surface(), Answers([ANSWER.replace(old, new)]).surface())
    assert len(problems) == 1
    assert words in problems[0]


def test_a_new_response_field_is_not_reported_as_breaking():
    new = ANSWER.replace("var node: String", "var node: String\n        var zone: String?")
    assert compare(Answers([ANSWER]).surface(), Answers([new]).surface()) == []


def option(name, **others):
    names = [{"kind": "long", "name": name}]
    return {"kind": "option", "isOptional": True, "isRepeating": False, "names": names, "valueName": "port"} | others


def command(*arguments):
    return dict(command_items({"commandName": "node", "arguments": arguments}, ""))


PORT = option("mqtt-port", defaultValue="1883")


@pytest.mark.parametrize(
    ("today", "words"),
    [
        (command(), "gone: option node --mqtt-port"),
        (command(option("port", defaultValue="1883")), "gone: option node --mqtt-port"),
        (
            command(option("mqtt-port", defaultValue="1884")),
            "now: option node --mqtt-port | takes port | may be left out",
        ),
        (command(PORT | {"kind": "flag"}), "changed: option node --mqtt-port"),
        (command(PORT, option("key", isOptional=False)), "a command line that worked lacks it"),
    ],
)
def test_a_flag_that_is_gone_or_changed_is_named(today, words):
    problems = compare(command(PORT), today)
    assert len(problems) == 1
    assert words in problems[0]


def test_a_new_flag_is_not_reported_as_breaking():
    assert compare(command(PORT), command(PORT, option("zone"))) == []


def test_only_items_listed_as_exceptions_may_be_removed():
    released = parse("topic a | whole number\ntopic b | whole number\ntopic c | whole number | = 1")
    exceptions = parse_exceptions("# It was never published.\ntopic a\n\n# It changes.\ntopic c | = *")
    assert compare(released, parse("topic b | whole number\ntopic c | whole number | = 2"), exceptions) == []
    problems = compare(released, parse("topic c | text"), exceptions)
    assert [problem.splitlines()[0] for problem in problems] == [
        "gone: topic b | whole number",
        "changed: topic c | whole number | = 1",
    ]


def test_an_exception_without_a_reason_is_refused():
    with pytest.raises(ValueError, match="line 3: say in a comment above why"):
        parse_exceptions("# Of a.\n\ntopic a")
