"""Runs the worker of "Writing messages to a database" as written."""

import contextlib
import sqlite3
import sys

import pytest

from support.dunlin import ROOT, Client, Tool, until
from support.node_status import status
from support.recipes import blocks


@pytest.fixture
def node(cluster):
    return cluster.node()


@pytest.fixture
def start_worker(node, tmp_path):
    (script,) = blocks((ROOT / "docs/guides/database.md").read_text(), "python")
    host, port = node.mqtt
    return lambda: Tool([sys.executable, "-c", script, "database-1", host, str(port)], cwd=tmp_path)


def execute(folder, statement):
    with contextlib.closing(sqlite3.connect(folder / "messages.db")) as database:
        return database.execute(statement).fetchall()


def wait_for(node, field, value):
    until(lambda: status(node)["broker"][field] == value, f"{field} is {value}")


def publish(node, *payloads):
    with Client(node) as device:
        for payload in payloads:
            device.publish("plant/line1", payload, qos=1)


def test_a_worker_stores_the_messages_that_were_queued_for_it_without_duplicates(node, start_worker, tmp_path):
    with start_worker():
        wait_for(node, "shared_subscriptions", 1)
    wait_for(node, "clients_connected", 0)
    publish(node, "first", "first", "second")
    wait_for(node, "queued_messages", 3)
    with start_worker():
        wait_for(node, "queued_messages", 0)
    assert execute(tmp_path, "SELECT payload FROM messages ORDER BY payload") == [(b"first",), (b"second",)]


def test_a_message_that_the_database_refuses_is_delivered_to_the_restarted_worker(node, start_worker, tmp_path):
    with start_worker():
        wait_for(node, "shared_subscriptions", 1)
        execute(tmp_path, "DROP TABLE messages")
        publish(node, "reading")
        wait_for(node, "clients_connected", 0)
    wait_for(node, "queued_messages", 1)
    with start_worker():
        wait_for(node, "queued_messages", 0)
    assert execute(tmp_path, "SELECT payload FROM messages") == [(b"reading",)]
