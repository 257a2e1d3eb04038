"""Users, their passwords and their logins."""

import socket
import subprocess
import sys
from pathlib import Path

from cluster import Report, packet, text
from harness.callgrind import ENVIRONMENT

TIMEOUT_SECONDS: int = 60
PASSWORD: str = "benchmark-password"


class Results(Report):
    is_missed: bool = False

    def add(self, what: str, shown: str, goal: str, is_met: bool) -> None:
        super().add(what, shown, goal, is_met)
        self.is_missed |= not is_met

    def add_without_goal(self, what: str, shown: str) -> None:
        self._rows.append(f"| {what} | {shown} | |")
        print(self._rows[-1], file=sys.stderr, flush=True)


def admin(program: str, control: str, *arguments: str) -> str:
    """Runs an admin command. A change that leaves members pending fails the benchmark."""
    command, environment = [program, *arguments], ENVIRONMENT | {"DUNLIN_CONTROL_SOCKET": control}
    done = subprocess.run(command, input=f"{PASSWORD}\n", capture_output=True, text=True, timeout=600, env=environment)
    if done.returncode != 0:
        sys.exit(f"{' '.join(command)} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def send_connect(address: str, user: str, client_id: str = "") -> socket.socket:
    """Uses MQTT 3.1.1. With a client ID the session is persistent."""
    host, port = address.rsplit(":", 1)
    client = socket.create_connection((host, int(port)), timeout=TIMEOUT_SECONDS)
    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    header = text("MQTT") + bytes([4, 0xC0 if client_id else 0xC2, 0, 0])
    client.sendall(packet(0x10, header + text(client_id) + text(user) + text(PASSWORD)))
    return client


def can_log_in(address: str, user: str) -> bool:
    with send_connect(address, user) as client, client.makefile("rb") as stream:
        return stream.read(4) == b"\x20\x02\x00\x00"


def write_private(path: Path, content: str) -> str:
    path.touch(mode=0o600)
    path.write_text(content)
    return str(path)
