"""Swift identifiers and file names use the words of the manual, not the project's retired vocabulary."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]

# Each retired word is a pattern for whole words of an identifier, followed by what to write instead.
RETIRED = {
    "absentees?": "departed member",
    "acquaintances?": "remembered member",
    "answer(s|ed|ing)?": "response, or acknowledgement",
    "ask(s|ed|ing)?": "request, send or query",
    "backups|backup (set|shell|choice|writer)": "replica node",
    "crossings?": "cutover",
    "damaged?": "corrupt, corruption",
    "doubled": "duplicated",
    "farewell|goodbye": "disconnect, close or leave",
    "figures": "metrics or statistics",
    "has copies|copy (link|feed|gate|page|position)": "replica, replication",
    "in step": "in sync",
    "is away": "is offline",
    "judge(s|d|ment)?|judging": "authenticate, authorize, validate or check",
    "newcomers?": "requester",
    "(old|new) owner": "source, destination",
    "opener": "initiator",
    "patience": "timeout or grace period",
    "questions?": "request",
    "remnants?": "residual queue",
    "rights": "permissions",
    "stands? ins?": "promoted replica",
    "steady clock": "monotonic clock",
    "story": "trace",
    "straggl(ers?|ings?)": "lagging peer",
    "strangers?": "unauthenticated client or peer",
    "succession": "promotion",
    "takeover (core|shell|message)": "migration",
    "unit(es?|ed|ing)": "merge",
    "weather": "fault profile",
}
# Public declarations keep their released names.
RELEASED = {"answer", "Damage", "damage", "goodbye", "isInStep"}

TEXT = re.compile(r'//[^\n]*|(#*)""".*?"""\1|(#+)".*?"\2|"(?:\\\((?:[^()]|\([^()]*\))*\)|\\.|[^"\\\n])*"', re.DOTALL)
PATTERN = re.compile(rf"\b(?:{'|'.join(RETIRED)})\b")


def retired_names(source: str) -> dict[str, str]:
    """Maps each identifier with a retired word to the advice. Comments and string literals are ignored."""
    found = {}
    for name in set(re.findall(r"[A-Za-z]\w*", TEXT.sub(" ", source))) - RELEASED:
        words = " ".join(re.findall(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+", name)).lower()
        if match := PATTERN.search(words):
            found[name] = next(advice for word, advice in RETIRED.items() if re.fullmatch(word, match[0]))
    return found


def test_no_swift_identifier_or_file_name_has_a_retired_word():
    files = [path for folder in ("Sources", "Tests") for path in sorted((ROOT / folder).rglob("*.swift"))]
    assert files
    problems = [
        f"{path.relative_to(ROOT)}: {name}: write '{advice}'"
        for path in files
        for name, advice in retired_names(f"{path.stem}\n{path.read_text()}").items()
    ]
    assert not problems, "\n".join(problems)


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("struct StandInMaker { var peerQuestions: Int }", {"StandInMaker", "peerQuestions"}),
        ("let history = task.mask.unit", set()),
        ('case unresponsive = "stranger" // a straggler', set()),
    ],
)
def test_retired_words_are_reported_only_as_whole_words_of_identifiers(source, expected):
    assert set(retired_names(source)) == expected
