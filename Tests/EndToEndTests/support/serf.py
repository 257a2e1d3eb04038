"""A real Serf agent."""

import json
import re
import shutil
import socket
import subprocess

from support.ports import unused_port
from support.dunlin import PATIENCE, require, unique, until


class SerfAgent:
    """On a host of a `Network` with that host's prefix, at the usual ports; else at free ones of this machine."""

    def __init__(self, address, log_path, join=None, flags=(), prefix=(), name=None):
        require(shutil.which("serf"), "no serf on this machine")
        self.name = name or unique("agent")
        self.log_path = log_path
        self._prefix = list(prefix)
        ports = {7373, 7946} if prefix else {unused_port(), unused_port()}
        self._rpc, self.address = (f"{address}:{port}" for port in ports)
        command = [
            *self._prefix,
            "serf",
            "agent",
            "-profile=local",
            f"-node={self.name}",
            f"-bind={self.address}",
            f"-rpc-addr={self._rpc}",
            *flags,
        ]
        if join:
            command.append(f"-retry-join={join}")
        with open(log_path, "ab") as log:
            self._process = subprocess.Popen(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL)
        # One whose name is taken may have ended before anybody asks it.
        until(
            lambda: self._ask("info").returncode == 0 or (name and self._process.poll() is not None),
            f"the agent answers; see {log_path}",
        )

    def keys(self, *arguments):
        """`serf keys`: its exit status, 0 if all members did it, and what it printed."""
        done = self._ask("keys", *arguments)
        return done.returncode, done.stdout + done.stderr

    def log(self):
        return self.log_path.read_text(errors="replace")

    def complaints(self):
        """Memberlist's errors and warnings, except those that a late reply to a probe causes."""
        late = r"Refuting a suspect|Was able to connect to|i/o timeout"
        lines = self.log().splitlines()
        return [line for line in lines if re.search(r"\[(ERR|WARN)\].*memberlist", line) and not re.search(late, line)]

    def _ask(self, command, *arguments):
        words = [*self._prefix, "serf", command, f"-rpc-addr={self._rpc}", *arguments]
        return subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE)

    def members(self):
        """Name → member, as `serf members` lists them."""
        answer = self._ask("members", "-format=json")
        return {member["name"]: member for member in json.loads(answer.stdout)["members"]}

    def wait_for_status(self, node, status):
        return until(
            lambda: (member := self.members().get(node.name)) and member["status"] == status and member,
            f"serf lists {node.name} as {status}: {self.members()}",
        )

    def leave(self):
        self._ask("leave")

    def prune(self, node):
        """Has the ring forget a node that is gone."""
        done = self._ask("force-leave", "-prune", node.name)
        assert done.returncode == 0, done.stderr

    def wait(self, seconds=PATIENCE):
        """Waits for its end; returns the exit status."""
        return self._process.wait(seconds)

    def kill(self):
        self._process.kill()
        self._process.wait()
