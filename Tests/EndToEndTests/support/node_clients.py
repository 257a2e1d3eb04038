"""Runs `node clients`."""

import json

from support.members import command


def clients(node, *flags):
    done = command("clients", "--json", "--node", node.name, *flags, folder=node.control)
    assert (done.returncode, done.stderr) == (0, "")
    return json.loads(done.stdout)


def ids(node, *flags):
    return [client["id"] for client in clients(node, *flags)["items"]]
