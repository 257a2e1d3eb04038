"""Generates cluster keys and their files."""

import signal
import subprocess

from support.dunlin import BINARY, ENVIRONMENT, PATIENCE


def node_command(*arguments):
    return subprocess.run(
        [BINARY, *arguments], capture_output=True, text=True, timeout=PATIENCE, env=ENVIRONMENT, stdin=subprocess.DEVNULL
    )


def new_key():
    done = node_command("key", "generate")
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.strip()


class Keys:
    """The file of keys of all nodes."""

    def __init__(self, path):
        self.path = path
        self.flags = ["--cluster-key-file", str(path)]

    def write(self, *keys, form="\n".join):
        # In one step: a node may read it at any moment.
        temporary = self.path.with_suffix(".new")
        temporary.write_text(form(keys) + "\n")
        temporary.chmod(0o600)
        temporary.rename(self.path)

    def change(self, nodes, *keys):
        """The same as an operator does it: the file, then SIGHUP."""
        seen = {node: node.log_length() for node in nodes}
        self.write(*keys)
        for node in nodes:
            node.process.send_signal(signal.SIGHUP)
        for node in nodes:
            node.wait_for_log("reloaded cluster keys", start=seen[node])
