"""Runs `node check`."""

import json

from support.members import command


def check(node, status=0):
    done = command("check", "--json", "--node", node.name, folder=node.control)
    assert (done.returncode, done.stderr) == (status, ""), done.stdout
    answer = json.loads(done.stdout)
    assert answer["equal"] == (status == 0)
    return answer


def tally(good, all_of=None):
    return {"good": good, "all": all_of or good}


def asked(node):
    return command("check", "--json", "--node", node.name, folder=node.control)
