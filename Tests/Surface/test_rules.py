"""Which changes the compatibility check reports as breaking."""

import pytest

from json_answers import Answers
from program import command_items
from surface import compare, documented, parse
from swift_library import public_names

LIBRARY = """
public struct Broker {
    public var port = 1883
    var shards = 1
    public func stop(after seconds: Int = 0) { let local = 1 }
    public enum Ending { case expired, abandoned }
}
"""


def test_only_public_declarations_are_names_of_the_library():
    names = [
        "Broker",
        "Broker.port",
        "Broker.stop",
        "Broker.Ending",
        "Broker.Ending.expired",
        "Broker.Ending.abandoned",
    ]
    assert list(public_names([LIBRARY])) == [f"swift {name}" for name in names]


def test_only_names_that_the_documentation_shows_are_recorded():
    shown = documented(public_names([LIBRARY]), "Call `Broker.stop()` when it has `expired`.")
    assert list(shown) == ["swift Broker", "swift Broker.stop"]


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
        (command(PORT, option("key", isOptional=False)), "new and required"),
    ],
)
def test_a_flag_that_is_gone_or_changed_is_named(today, words):
    problems = compare(command(PORT), today)
    assert len(problems) == 1
    assert words in problems[0]


def test_a_new_flag_is_not_reported_as_breaking():
    assert compare(command(PORT), command(PORT, option("zone"))) == []


CHANGELOG = """
### Upgrading from 2.0
| what changes | what to do |
| The port is new. | Set `--mqtt-port 1883`. |
#### Removed names
| name | replacement |
| `Broker.stop` | `Broker.port` |
### Added
`--zone`
### Upgrading from 1.0
#### Removed names
| `--zone` | |
"""


@pytest.mark.parametrize(
    ("released", "current", "is_accepted"),
    [
        ("swift Broker.stop", "", True),
        ("swift Broker.port", "", False),
        ("option node --mqtt-port | default 1883", "option node --mqtt-port | default 1884", True),
        ("option node --mqtt-port | takes port", "option node --mqtt-port", False),
        ("option node --mqtt-port", "", False),
        ("option node --zone | default a", "option node --zone | default b", False),
        ("option node --zone", "", False),
    ],
)
def test_a_break_is_accepted_only_if_the_newest_upgrade_steps_name_it(released, current, is_accepted):
    assert (compare(parse(released), parse(current), CHANGELOG) == []) == is_accepted
