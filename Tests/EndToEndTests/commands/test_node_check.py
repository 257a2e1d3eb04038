"""`node check`: what the members of a cluster hold of what they share is compared, and what differs is said."""

import json
import re
import signal
import threading

import pytest

from support.documentation import fields, names, section
from support.dunlin import ROOT, Client, settle, unique, until
from support.members import command
from support.node_check import asked, check, tally
from support.node_status import status as node_status
from support.node_status import wait_for_links
from support.serf import SerfAgent


def wait_for_retained(nodes, counts):
    """PUBACK does not wait for a third node that has stalled."""
    until(
        lambda: [node_status(node)["broker"]["retained_messages"] for node in nodes] == counts,
        "the retained messages have reached all nodes",
    )


def test_three_equal_nodes_are_equal_from_each(cluster):
    nodes = cluster.grow(3)
    wait_for_links(*nodes)
    topic = unique("shared")
    with Client(nodes[1]) as client:
        client.subscribe(f"{topic}/+", 1)
        client.publish(f"{topic}/kept", "1", qos=1, retain=True)
        settle(client, f"{topic}/now", [nodes[0]])
        wait_for_retained(nodes, [1, 1, 1])
        for node in nodes:
            answer = check(node)
            assert answer["node"] == node.name
            assert (answer["members"], answer["links"], answer["tables"]) == (tally(3), tally(6), tally(6))
            assert (answer["retained"], answer["retained_messages"]) == (tally(3), 1)
            assert answer["differences"] == []
    done = command("check", "--node", nodes[0].name, folder=nodes[0].control)
    assert done.returncode == 0
    assert done.stdout.startswith("members   3 of 3 responded\n") and done.stdout.endswith("\nNo differences found.\n")


@pytest.mark.full
@pytest.mark.alone
def test_what_is_on_its_way_is_no_difference(cluster):
    nodes = cluster.grow(3)
    wait_for_links(*nodes)
    over = threading.Event()
    counts = [0] * 6

    def trouble(node, number):
        with Client(node) as client:
            while not over.is_set():
                client.subscribe(f"busy/{number}/{counts[number]}/#", 1)
                client.publish(f"busy/{number}/{counts[number] % 50}", str(counts[number]), qos=1, retain=True)
                counts[number] += 1

    threads = [threading.Thread(daemon=True, target=trouble, args=pair) for pair in zip(nodes * 2, range(6))]
    for thread in threads:
        thread.start()
    try:
        while min(counts) < 200 and all(thread.is_alive() for thread in threads):
            for node in nodes:
                check(node)
    finally:
        over.set()
        for thread in threads:
            thread.join()
    assert min(counts) >= 200


@pytest.mark.full
def test_a_lower_retained_limit_on_one_node_causes_no_difference(cluster):
    first, second = cluster.grow(2)
    full = cluster.node(join=[first], flags=["--max-retained-messages", "5"])
    wait_for_links(first, second, full)
    with Client(first) as client:
        for number in range(20):
            client.publish(f"many/{number}", "1", qos=1, retain=True)
    wait_for_retained([second, full], [20, 20])
    assert check(second)["retained"] == tally(3)


@pytest.mark.full
def test_a_member_that_hangs_or_is_out_of_reach_is_said(cluster, tmp_path):
    # It stays a member for longer than the check takes.
    nodes = [cluster.node(flags=["--gossip-profile", "wan"])]
    nodes += [cluster.node(join=nodes[:1], flags=["--gossip-profile", "wan"]) for _ in range(2)]
    first, _, third = nodes
    wait_for_links(*nodes)
    third.pause()
    try:
        answer = check(first, status=1)
    finally:
        third.process.send_signal(signal.SIGCONT)
    assert answer["members"] == tally(2, 3)
    # If the check begins late, the links to it have been given up before it ends.
    kinds = {difference["kind"] for difference in answer["differences"] if difference["node"] == third.name}
    assert "silent" in kinds or "unlinked" in kinds
    wait_for_links(*nodes)
    check(first)
    # A member as far as gossip knows, where nobody takes links.
    tags = ["-tag=role=dunlin", "-tag=epoch=1764266400123", "-tag=link=9"]
    agent = SerfAgent("127.0.0.101", tmp_path / "serf.log", join=first.gossip, flags=tags)
    try:
        answer = until(
            lambda: (answer := json.loads(asked(first).stdout))["members"] == tally(3, 4) and answer,
            "the agent is a member",
        )
        kinds = {(difference["kind"], difference["node"]) for difference in answer["differences"]}
        assert ("unlinked", agent.name) in kinds and ("link", first.name) in kinds
        assert "connection refused" in asked(first).stdout
    finally:
        agent.kill()


def test_a_single_node_is_consistent_with_or_without_clustering(cluster):
    assert check(cluster.node())["members"] == tally(1)
    assert asked(cluster.node(ports={"gossip": "off", "link": "off"})).returncode == 0


def test_without_a_node_there_is_an_error_and_no_answer(tmp_path):
    done = command("check", folder=tmp_path)
    assert (done.returncode, done.stdout) == (2, "")
    assert "no running node" in done.stderr


def test_every_field_and_kind_is_documented(cluster):
    first = cluster.node("first")
    second = cluster.node("second", [first], ["--queue-full", "reject"])
    wait_for_links(first, second)
    answer = check(first)
    assert answer["settings"] == ["queue-full is drop-newest on first and reject on second"]
    page = section("reference/admin-commands.md", "Check")
    of_one = ["kind", "node", "other", "message", "table", "other_table"]
    # The nodes have joined and agree, and have no data directory to warn of.
    absent = {"joining", "warnings", *(f"differences[].{field}" for field in of_one)}
    assert names(page, "field") == fields(answer, "differences") | absent
    source = (ROOT / "Sources/Management/Control/Check/CheckRequest.swift").read_text()
    cases = re.search(r"enum Kind[^\n]*\n([^}]+)", source)[1]
    kinds = re.findall(r"\w+", re.sub(r"//.*|\bcase\b|\w+ =", "", cases))
    assert names(page, "kind") == set(kinds)
