"""Runs `node key` against a cluster."""

import base64
import json

from support.members import command


def new_key(size=32):
    if size != 32:
        return base64.b64encode(bytes(range(size))).decode()
    done = command("key", "generate")
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.strip()


def key_command(node, *arguments, text=None):
    return command("key", *arguments, "--node", node.name, folder=node.control, text=text)


def change(node, action, key, *flags):
    """By standard input, so that the key is on no command line; returns its fingerprint."""
    done = key_command(node, action, "-", "--json", *flags, text=f"{key}\n")
    assert (done.returncode, done.stderr) == (0, ""), done
    answer = json.loads(done.stdout)
    assert key not in done.stdout
    assert {member["outcome"] for member in answer["members"]} == {"done"}
    return answer["key"]


def lists(node):
    """Member → fingerprints of its keys, as the node gathers them."""
    done = key_command(node, "list", "--json")
    assert (done.returncode, done.stderr) == (0, ""), done
    return {member["name"]: member["keys"] for member in json.loads(done.stdout)["members"]}
