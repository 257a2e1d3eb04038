"""`node retained list`, `export`, `import` and `delete`."""

import base64
import json
import os
import pty
import random
import re
import time

import pytest

from support.dunlin import require, unique
from support.importing import (
    PROPERTIES,
    comparable,
    counts,
    publish,
    report,
    retained,
    retained_topics,
    run,
    start_pair,
    succeed,
    wait_for_retained,
)
from support.released_data import EXPIRY, Message, Session
from support.tiers import full_only


@pytest.fixture(scope="module")
def pair(shared_cluster, tmp_path_factory):
    return start_pair(shared_cluster, tmp_path_factory.mktemp("pair"))


@pytest.fixture
def prefix():
    return unique("retained")


def value(topic, payload=b"x"):
    return Message(topic, payload, 1, True)


def lines(*records):
    return b"".join(json.dumps(record).encode() + b"\n" for record in records)


def export(node, topic_filter):
    return succeed(node, "retained", "export", topic_filter).encode()


@pytest.mark.parametrize(("source", "target"), [(0, 1), full_only(1, 0), full_only(0, 0)])
def test_importing_an_export_restores_deleted_retained_messages_with_their_properties(
    pair, tmp_path, prefix, source, target
):
    everything, began = f"{prefix}/#", time.time()
    messages = [
        Message(f"{prefix}/a binary", bytes(range(256)), 0, True),
        Message(f"{prefix}/b expiring", b"21.5", 1, True, ((EXPIRY, 3600),)),
        Message(f"{prefix}/c properties", b"text", 2, True, PROPERTIES),
        value(f"{prefix}/d byte order mark", b"\xef\xbb\xbf{}"),
        value(f'{prefix}/e "größe" \\', 'two\r\nlines\t"\\ \x7f \x85 \u2028 \u202e 🐦'.encode()),
        value(f"{prefix}/f/", b"\x00"),
        # Unicode considers these two topics equivalent, but MQTT does not.
        value(f"{prefix}/ge\u0301", b"decomposed"),
        value(f"{prefix}/g\u00e9", b"composed"),
    ]
    publish(pair[0], *messages, value(f"{prefix}-other"))
    wait_for_retained(pair, everything, len(messages))
    path = tmp_path / "retained.jsonl"
    path.write_bytes(export(pair[source], everything))

    assert report(pair[source], "retained", "delete", everything, "--yes") == {"deleted": len(messages)}
    wait_for_retained(pair, everything, 0)
    assert retained_topics(pair[source], f"{prefix}-other") == [f"{prefix}-other"]

    assert counts(report(pair[target], "retained", "import", path)) == {"retained": len(messages)}
    wait_for_retained(pair, everything, len(messages))
    for node in pair:
        restored = retained(node, everything, len(messages))
        assert list(map(comparable, restored)) == list(map(comparable, messages))
        # Each step rounds to whole seconds.
        assert 3600 - (time.time() - began) - 3 <= dict(restored[1].properties)[EXPIRY] <= 3600 + 3


def test_list_and_export_use_the_expected_formats(pair, prefix):
    assert succeed(pair[0], "retained", "list", f"{prefix}/#") == "No retained messages.\n"
    assert export(pair[0], f"{prefix}/#") == b""
    publish(pair[0], value(f"{prefix}/a", b"\xff\x00"), Message(f"{prefix}/b", b"text", 2, True, PROPERTIES))
    rows = [row.split() for row in succeed(pair[0], "retained", "list", f"{prefix}/+").splitlines()]
    assert [row[1:] for row in rows] == [
        ["qos", "bytes", "topic"],
        ["1", "2", f"{prefix}/a"],
        ["2", "4", f"{prefix}/b"],
    ]
    records = [json.loads(line) for line in export(pair[0], f"{prefix}/+").splitlines()]
    assert [record.pop("published") for record in records] == [row[0] for row in rows[1:]]
    assert records == [
        {"topic": f"{prefix}/a", "qos": 1, "payload_base64": "/wA="},
        {
            "topic": f"{prefix}/b",
            "qos": 2,
            "payload": "text",
            "payload_format_indicator": 1,
            "content_type": "text/plain",
            "response_topic": "reply/é",
            "correlation_data_base64": "AP8=",
            "user_properties": [["unit", "K"], ["site", ""], ["unit", "C"]],
        },
    ]


@pytest.mark.full
@pytest.mark.parametrize(("count", "size"), [(5_100, 4), (5, 800_000)])
def test_import_and_export_handle_more_than_one_page(pair, prefix, seed, count, size):
    generator = random.Random(seed)
    payloads = {
        f"{prefix}/{n:04}": base64.b64encode(b"\xff" + generator.randbytes(size)).decode() for n in range(count)
    }
    content = lines(*({"topic": topic, "payload_base64": payload} for topic, payload in payloads.items()))
    assert counts(report(pair[0], "retained", "import", stdin=content)) == {"retained": count}
    wait_for_retained(pair, f"{prefix}/#", count)
    records = map(json.loads, export(pair[1], f"{prefix}/#").splitlines())
    assert [(record["topic"], record["payload_base64"]) for record in records] == list(payloads.items())
    assert report(pair[1], "retained", "delete", f"{prefix}/#", "--yes") == {"deleted": count}
    wait_for_retained(pair, f"{prefix}/#", 0)


def test_retained_import_never_replaces_an_existing_value(pair, prefix):
    current = value(f"{prefix}/a", b"current")
    publish(pair[1], current)
    wait_for_retained(pair, current.topic, 1)
    content = lines(
        *({"topic": f"{prefix}/{name}", "payload": "file", "published": "2090-01-01T00:00:00Z"} for name in "ab")
    )
    assert counts(report(pair[0], "retained", "import", stdin=content)) == {"retained": 1, "existing_retained": 1}
    wait_for_retained(pair, f"{prefix}/#", 2)
    for node in pair:
        assert retained(node, f"{prefix}/#", 2) == [current, value(f"{prefix}/b", b"file")]
    # A publication time in the future must not make the imported value permanent.
    publish(pair[1], value(f"{prefix}/b", b""))
    wait_for_retained(pair, f"{prefix}/#", 1)


def test_import_right_after_a_delete_restores_the_value(pair, prefix):
    publish(pair[0], value(prefix))
    content = export(pair[0], prefix)
    for _ in range(2):
        assert report(pair[0], "retained", "delete", prefix, "--yes") == {"deleted": 1}
        assert counts(report(pair[0], "retained", "import", "-", stdin=content)) == {"retained": 1}
    wait_for_retained(pair, prefix, 1)
    assert [retained(node, prefix, 1) for node in pair] == [[value(prefix)]] * 2


def test_import_skips_expired_messages_other_topics_and_blank_lines(pair, prefix):
    content = b"\r\n" + lines(
        {"topic": f"{prefix}/in/live", "payload": "x"},
        {"topic": f"{prefix}/in/expired", "payload": "x", "expires": "2001-01-01T00:00:00Z"},
        {"topic": f"{prefix}/out", "payload": "x"},
    )
    for flags, topics in [(["--dry-run"], []), ([], [f"{prefix}/in/live"])]:
        result = report(pair[0], "retained", "import", "--topic", "+/in/#", *flags, stdin=content)
        assert (counts(result), result["notes"]) == ({"retained": 1}, ["Skipped 1 expired message."])
        assert retained_topics(pair[0], f"{prefix}/#") == topics


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ('{"topic": "t", "payl', "expected a JSON object"),
        ('{"payload": "x"}', "'topic' is missing"),
        ('{"topic": "t/#", "payload": "x"}', "'topic'"),
        ('{"topic": "t"}', "'payload'"),
        ('{"topic": "t", "payload": ""}', "must not be empty"),
        ('{"topic": "t", "payload": "x", "payload_base64": "eA=="}', "exactly one"),
        ('{"topic": "t", "payload_base64": "!"}', "not base64"),
        ('{"topic": "t", "payload": "x", "qos": 3}', "'qos'"),
        ('{"topic": "t", "payload": "x", "expires": "tomorrow"}', "'expires'"),
        ('{"topic": "t", "payload": "x", "user_properties": [["name"]]}', "'user_properties'"),
        ('{"topic": "t", "payload": "x", "response_topic": "#"}', "(?i:response)"),
        ('{"topic": "t", "payload": "x", "payload_format_indicator": 2}', "(?i:payload.?format)"),
        ('{"topic": "PREFIX", "payload": "again"}', "occurs twice"),
        pytest.param(json.dumps({"topic": "t", "payload": "x", "content_type": "c" * 70_000}), "", id="long property"),
    ],
)
@pytest.mark.matrix(every=4)
def test_a_bad_line_is_refused_with_its_number_and_changes_nothing(pair, prefix, line, cause):
    content = lines({"topic": prefix, "payload": "valid"}) + b"\n" + line.replace("PREFIX", prefix).encode()
    status, output, errors = run(pair[0], "retained", "import", stdin=content)
    assert (status, output) == (1, "")
    assert re.search(rf"line 3: .*{cause}.*; nothing was changed", errors), errors
    assert retained_topics(pair[0], prefix) == []


def test_delete_requires_yes_without_a_terminal_and_is_logged(pair, prefix):
    node, start = pair[0], pair[0].log_length()
    publish(node, value(prefix))
    status, _, errors = run(node, "retained", "delete", prefix, stdin=b"yes\n")
    assert status == 1 and "--yes" in errors
    with Session(node, unique("subscriber"), clean=True, expiry=0) as subscriber:
        subscriber.subscribe(prefix, 1)
        assert subscriber.take_one() == value(prefix)
        assert succeed(node, "retained", "delete", prefix, "--yes") == "Deleted 1 retained message.\n"
        assert subscriber.take_one() == Message(prefix, b"")
    node.wait_for_log(rf"(?m)^(?=.*retained messages deleted by an operator)(?=.*{prefix})(?=.*messages=1\b)", start)


@pytest.mark.parametrize(("answer", "deletes"), [(b"\n", False), full_only(b"y\n", True)])
def test_delete_asks_on_a_terminal(pair, prefix, answer, deletes):
    publish(pair[0], value(prefix))
    keyboard, terminal = pty.openpty()
    try:
        os.write(keyboard, answer)
        status, _, errors = run(pair[0], "retained", "delete", prefix, stdin=terminal)
    finally:
        os.close(keyboard)
        os.close(terminal)
    assert "Delete 1 retained message? [y/N]" in errors
    assert (status, retained_topics(pair[0], prefix)) == ((0, []) if deletes else (1, [prefix]))


@pytest.mark.parametrize("command", [["delete", "--yes"], full_only(["list"]), full_only(["export"])])
def test_an_invalid_filter_is_refused(pair, command):
    status, _, errors = run(pair[0], "retained", *command, "a/#/b")
    assert status != 0 and "not a topic filter" in errors


def test_export_to_a_full_disk_fails(pair, prefix):
    require(os.path.exists("/dev/full"), "this system has no /dev/full")
    publish(pair[0], value(prefix))
    with open("/dev/full", "wb") as full:
        status, _, errors = run(pair[0], "retained", "export", prefix, stdout=full)
    assert status == 1 and "the export is incomplete: No space left on device" in errors


def test_retained_import_names_an_invalid_field_and_accepts_a_timestamp_with_a_space(cluster):
    node = cluster.node()
    for fields, problem in [({"qos": "1"}, "'qos' must be"), ({"payload": 5}, "'payload' must be"), ({}, "'topic' is")]:
        assert f"line 1: {problem}" in run(node, "retained", "import", stdin=json.dumps(fields).encode())[2]
    line = b'{"topic": "a", "payload": "b", "published": "2026-01-31 12:00:00z"}'
    succeed(node, "retained", "import", stdin=line)
    assert "2026-01-31T12:00:00" in succeed(node, "retained", "export", "a")
