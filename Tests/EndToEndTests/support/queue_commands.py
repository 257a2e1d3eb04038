"""Creates and lists the queues of offline clients."""

import json

from support.dunlin import Client, until
from support.members import command


def queue(node, *words, status=0):
    done = command("queue", *words, "--node", node.name, folder=node.control)
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout + done.stderr


def shown(node, name, *words):
    return json.loads(queue(node, "show", name, "--json", "--limit", "10000", *words))


def numbers(answer):
    return [int(item["payload"]) for item in answer["items"]]


def go_offline(node, client_id, topic_filter, qos=1):
    with Client(node, client_id, expiry=3600) as client:
        client.subscribe(topic_filter, qos)
    until(lambda: is_offline(node, client_id), f"{client_id} is offline")


def is_offline(node, client_id):
    items = json.loads(command("clients", "--json", "--node", node.name, folder=node.control).stdout)["items"]
    return any(item["id"] == client_id and item["state"] != "connected" for item in items)
