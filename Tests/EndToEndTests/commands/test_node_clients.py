"""`node clients` lists the connected clients and the offline sessions of a running node."""

import datetime
import re
import threading

import pytest

from support.documentation import names, section
from support.dunlin import Client, scaled, until
from support.listeners import Visitor
from support.members import command
from support.node_clients import clients, ids
from support.passwd import passwd
from support.wire import Raw, connect

FIELDS = [
    "id", "user", "address", "listener", "version", "state", "connected_since", "disconnected_since", "queued_messages",
    "subscriptions", "persistent", "keep_alive_seconds", "failover",
]  # fmt: skip


def pages(node, limit, *flags):
    """All clients, read page by page."""
    found, after = [], []
    while True:
        page = clients(node, "--limit", str(limit), *after, *flags)
        assert len(page["items"]) <= limit
        found += page["items"]
        if "next" not in page:
            return found
        after = ["--after", page["next"]]


def keep(node, client_id):
    """Leaves an offline client with a persistent session."""
    Client(node, client_id, clean=False, expiry=1000).close()
    until(lambda: client_id in ids(node, "--state", "disconnected"), f"{client_id} is away")


def time_of(text):
    assert text.endswith("Z")
    return datetime.datetime.fromisoformat(text.replace("Z", "+00:00"))


def test_connected_and_offline_clients_are_listed_as_json(cluster, tmp_path):
    file = tmp_path / "passwords"
    passwd(file, "anna", typed="open\n")
    start = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0)
    node = cluster.node(flags=["--password-file", str(file), "--anonymous", "private"])
    with Client(node, "away", clean=False, expiry=1000) as away:
        away.subscribe("q/#", 1)
    until(lambda: ids(node, "--state", "disconnected") == ["away"], "its session is kept")
    with Client(node, "old", version=3) as old, Visitor(node, "ws", user="anna", password="open"):
        old.publish("q/1", "x", qos=1)
        until(lambda: clients(node)["items"][0]["queued_messages"] == 1, "a message waits")
        answer = clients(node)
        assert list(answer) == ["items"]
        kept, plain, web = answer["items"]
        for client in answer["items"]:
            assert sorted(client) == sorted(FIELDS)
        assert (kept["id"], kept["state"], kept["user"]) == ("away", "disconnected", None)
        assert [kept[field] for field in ("address", "listener", "version", "connected_since")] == [None] * 4
        port = old._client.socket().getsockname()[1]
        assert (plain["id"], plain["user"], plain["address"]) == ("old", None, f"127.0.0.1:{port}")
        assert (plain["listener"], plain["version"], plain["state"]) == ("mqtt", "3.1", "connected")
        assert (web["user"], web["listener"], web["version"]) == ("anna", "ws", "5.0")
        end = datetime.datetime.now(datetime.timezone.utc)
        for time in (kept["disconnected_since"], plain["connected_since"], web["connected_since"]):
            assert start <= time_of(time) <= end
        assert plain["disconnected_since"] is None


def test_the_json_fields_of_the_clients_command_match_the_documentation():
    documented = names(section("reference/admin-commands.md", "Clients"), "field")
    assert documented == {"items", "next"} | {f"items[].{field}" for field in FIELDS}


def test_clients_are_listed_as_a_table(cluster):
    node = cluster.node()
    keep(node, "kept")
    with Client(node, "here\u202e", version=4):
        done = command("clients", folder=node.control)
        assert (done.returncode, done.stderr) == (0, "")
        heading, *rows = [re.split(r"  +", line) for line in done.stdout.splitlines()]
        assert heading[:8] == ["id", "user", "address", "listener", "version", "state", "since", "queued"]
        assert heading[8:] == ["keep alive", "failover"]
        # Control characters in a client ID are escaped, so that they cannot affect the terminal.
        assert rows[0][0] == "here\\u{202e}" and rows[0][3:6] == ["mqtt", "3.1.1", "connected"]
        assert rows[1][:6] == ["kept", "-", "-", "-", "-", "disconnected"]
        short = command("clients", "--limit", "1", folder=node.control)
        assert len(short.stdout.splitlines()) == 2
        # The notice about further pages goes to standard error, so that it is visible when the table is piped.
        cursor = re.search(r"--after (\S+) ", short.stderr)[1]
        rest = command("clients", "--after", cursor, folder=node.control)
        assert rest.stdout.splitlines()[1].startswith("kept ") and rest.stderr == ""


def test_filters_select_the_matching_clients(cluster):
    node = cluster.node()
    for name in ("press-1", "press-2", "my-press-3"):
        keep(node, name)
    with Client(node, "press-2", clean=False, expiry=1000):
        assert ids(node) == ["my-press-3", "press-1", "press-2"]
        assert ids(node, "--search", "press") == ["my-press-3", "press-1", "press-2"]
        assert ids(node, "--search", "press-*") == ["press-1", "press-2"]
        assert ids(node, "--search", "*-?", "--state", "connected") == ["press-2"]
        assert ids(node, "--state", "away") == ["my-press-3", "press-1"]
        assert ids(node, "--search", "PRESS") == []


@pytest.mark.full
def test_pages_list_each_client_once_while_others_connect_and_disconnect(cluster):
    node = cluster.node(flags=["--shards", "3"])
    kept = [f"c{number}" for number in range(10, 30)]
    for name in kept:
        Client(node, name, clean=False, expiry=1000).close()
    until(lambda: ids(node, "--state", "disconnected") == kept, "all are away")
    is_over = threading.Event()

    def move(name):
        while not is_over.wait(scaled(0.05, 0)):
            Client(node, name, clean=False, expiry=1000).close()

    def visit():
        while not is_over.wait(scaled(0.05, 0)):
            Client(node, "c15-new").close()

    threads = [threading.Thread(target=move, args=[name]) for name in kept[3:6]] + [threading.Thread(target=visit)]
    for thread in threads:
        thread.start()
    try:
        for limit in scaled((3, 100), (1, 3, 7, 100)):
            found = [client["id"] for client in pages(node, limit)]
            assert [name for name in found if name != "c15-new"] == kept
    finally:
        is_over.set()
        for thread in threads:
            thread.join()


@pytest.mark.full
def test_maximum_length_client_ids_break_neither_pagination_nor_the_table(cluster):
    node = cluster.node()
    names = [f"{letter}{'é' * 32_767}" for letter in "abc"]
    raws = [Raw(node.mqtt) for _ in names]
    for raw, name in zip(raws, names, strict=True):
        raw.send(connect(name))
    until(lambda: len(ids(node)) == 3, "all are connected")
    assert [client["id"] for client in pages(node, 1)] == names
    table = command("clients", folder=node.control).stdout
    assert len(table) < 2000
    for raw in raws:
        raw.socket.close()


@pytest.mark.parametrize(
    "flags, culprit",
    [
        (["--limit", "0"], "'--limit' must be from 1 to 10000"),
        (["--limit", "10001"], "'--limit' must be from 1 to 10000"),
        (["--state", "gone"], "connected"),
        (["--after", "?"], "'--after' must be the 'next' value"),
        (["--search", "x" * 2000], "'--search' must be at most"),
    ],
)
def test_invalid_arguments_are_refused(flags, culprit):
    done = command("clients", *flags)
    assert (done.returncode, done.stdout) == (64, "")
    assert culprit in done.stderr


def test_the_clients_command_fails_when_no_node_is_running(tmp_path):
    done = command("clients", folder=tmp_path)
    assert (done.returncode, done.stdout) == (1, "")
    assert "no running node found for this user" in done.stderr
