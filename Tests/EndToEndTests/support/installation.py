"""An installation of mosquitto, served by mosquitto itself or by a node with the translated settings."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path
from typing import Any

from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, Node, Tool, require, until
from support.ports import unused_port

MOSQUITTO = shutil.which("mosquitto") or shutil.which("mosquitto", path="/usr/sbin")
HOST = "127.0.0.1"


def run(*command: object) -> subprocess.CompletedProcess[str]:
    words = [str(word) for word in command]
    return subprocess.run(words, capture_output=True, text=True, timeout=2 * PATIENCE, env=ENVIRONMENT)


def succeed(*command: object) -> str:
    done = run(*command)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


class ConfiguredNode(Node):
    """A node that takes all its settings from a file."""

    def __init__(self, path: Path) -> None:
        super().__init__(path.parent, path.stem, environment={"XDG_STATE_HOME": str(path.parent / "state")})
        self.path, self.ports = path, {}

    def command(self) -> list[str]:
        return [BINARY, "--config", str(self.path), "--console-port", "off", "--control-socket", "off"]


class Installation:
    def __init__(self, folder: Path, is_mosquitto: bool) -> None:
        require(MOSQUITTO, "no mosquitto on this machine")
        self.folder, self.is_mosquitto = folder, is_mosquitto
        self.process: Any = None
        self.ports = [unused_port() for _ in range(3)]
        self.address = (HOST, self.ports[0])

    def write(self, name: str, *lines: str) -> Path:
        path = self.folder / name
        path.parent.mkdir(exist_ok=True)
        path.write_text("".join(f"{line}\n" for line in lines))
        return path

    def passwords(self, *users: str, kind: str = "sha512-pbkdf2") -> str:
        """Adds users whose password is their name, and returns the line that names the file."""
        path = self.folder / "passwords"
        path.touch()
        for user in users:
            succeed("mosquitto_passwd", "-H", kind, "-b", path, user, user)
        return f"password_file {path}"

    def rules(self, *lines: str) -> str:
        return f"acl_file {self.write('acl', *lines)}"

    def listener(self, index: int = 0) -> str:
        return f"listener {self.ports[index]} {HOST}"

    def open(self, *lines: str) -> None:
        """Serves anonymous clients at the first port, with these lines."""
        self.serve(self.listener(), "allow_anonymous true", *lines)

    def serve(self, *lines: str) -> None:
        # Started by root, mosquitto would switch to a user who cannot access the folder.
        path = self.write("mosquitto.conf", "user root", *lines)
        if not self.is_mosquitto:
            succeed(BINARY, "config", "--from", path, "--write", self.folder / "dunlin.yaml")
        self.start()

    def start(self) -> None:
        if not self.is_mosquitto:
            self.process = ConfiguredNode(self.folder / "dunlin.yaml").start().process
            return
        path, log = self.folder / "started.conf", self.folder / "mosquitto.log"
        path.write_text((self.folder / "mosquitto.conf").read_text() + "log_dest stderr\n")
        with log.open("w") as errors:
            self.process = subprocess.Popen([str(MOSQUITTO), "-c", path], stderr=errors, stdin=subprocess.DEVNULL)
        until(lambda: " running" in log.read_text(), f"mosquitto runs; see {log}")

    def stop(self) -> None:
        if self.process:
            self.process.terminate()
            self.process.wait(PATIENCE)

    def _place(self, listener: int, user: str | None) -> list[str]:
        return ["-h", HOST, "-p", str(self.ports[listener]), *(["-u", user, "-P", user] if user else [])]

    def publish(self, topic: str, *flags: object, listener: int = 0, user: str | None = None, text: str = "x") -> bool:
        """Publishes a message, and returns whether the broker acknowledged it."""
        done = run("mosquitto_pub", *self._place(listener, user), "-q", "1", "-t", topic, "-m", text, *flags)
        return done.returncode == 0 and not done.stderr

    def subscribe(self, topic_filter: str, *flags: object, listener: int = 0, user: str | None = None) -> Reader:
        return Reader([*self._place(listener, user), "-q", "1", "-t", topic_filter, *map(str, flags)])


class Reader(Tool):
    """A mosquitto_sub that has its SUBACK."""

    def __init__(self, flags: list[str]) -> None:
        super().__init__(["stdbuf", "-oL", "mosquitto_sub", "-d", "-F", "> %t", *flags])
        self.said: list[str] = []
        while not (line := self.line()).startswith("Subscribed"):
            self.said.append(line)
        self.granted = int(line.split()[-1])

    def topics(self, last: str) -> list[str]:
        """The topics of the messages that arrived before the one on the topic `last`."""
        while f"> {last}" not in self.said:
            self.said.append(self.line())
        return [line[2:] for line in self.said[: self.said.index(f"> {last}")] if line.startswith("> ")]
