"""Secured clusters with a directory of users, the commands that change it, and logins."""

import json
import time
from collections.abc import Iterable
from pathlib import Path
from subprocess import CompletedProcess
from typing import TYPE_CHECKING, Any

from support import wire
from support.dunlin import Node, unique, until
from support.members import command
from support.network import within_namespace
from support.node_status import wait_for_links

if TYPE_CHECKING:
    from support.cluster import Cluster

SECRET = "0123456789abcdef"
# The key that nodes derive from SECRET.
KEY = "Sy94/bm/gKw2WSon8Iymqu6BbBu/PnTr1tpPx2Kxtbw="
PASSWORD = "correct-horse-battery"
CHEAP = ("--iterations", "4096")

ACCEPTED, BAD_CREDENTIALS, NOT_AUTHORIZED, SERVER_BUSY, BANNED = 0x00, 0x86, 0x87, 0x89, 0x8A
REFUSED, PENDING = 1, 2
# How long a node waits before it reports a live member as pending.
CONFIRMATION_SECONDS = 8


def secured_node(
    cluster: "Cluster",
    folder: Path,
    name: str | None = None,
    flags: Iterable[str] = (),
    users: bool = True,
    **options: Any,
) -> Node:
    """Starts a node with its data in `folder / name`. Other options are those of `cluster.node`.

    It uses a key file, which avoids the cost of deriving the key from the secret.
    """
    name = name or f"n{len(cluster.nodes) + 1}"
    key_file = folder / f"{name}.key"
    key_file.write_text(f"{KEY}\n")
    key_file.chmod(0o600)
    own = ["--data", str(folder / name), "--cluster-key-file", str(key_file), *(["--users"] if users else [])]
    return cluster.node(name, flags=[*own, *flags], **options)


def secured_cluster(cluster: "Cluster", folder: Path, count: int, **options: Any) -> list[Node]:
    """Starts `count` secured nodes and waits until all are linked."""
    first = secured_node(cluster, folder, **options)
    nodes = [first] + [secured_node(cluster, folder, join=[first], **options) for _ in range(count - 1)]
    wait_for_links(*nodes)
    return nodes


def admin(node: Node, *arguments: str, text: str | None = None) -> CompletedProcess[str]:
    """Runs an admin command with `text` as its standard input, and returns the finished process."""
    return command(*arguments, "--node", node.name, folder=node.control, text=text)


def change(node: Node, *arguments: str, text: str | None = None, status: int = 0) -> list[str]:
    """Runs a command that changes the directory, checks its exit status and returns the pending members."""
    began = time.monotonic()
    done = admin(node, *arguments, "--json", text=text)
    has_timed_out = time.monotonic() - began >= CONFIRMATION_SECONDS
    if (status, done.returncode) == (0, PENDING) and (has_timed_out or "member failed" in node.log()):
        # A disk or a peer has stalled. The confirmation of a later change covers this one.
        until(lambda: admin(node, "ban", "add", "client", "barrier").returncode == 0, f"confirmation of {done}")
        return change(node, "ban", "delete", "client", "barrier")
    assert done.returncode == status, done
    return json.loads(done.stdout)["pending"]


def repeated(flag: str, values: Iterable[str]) -> list[str]:
    return [f"{flag}={value}" for value in values]


def add_user(
    node: Node,
    name: str,
    password: str | None = PASSWORD,
    roles: Iterable[str] = (),
    flags: Iterable[str] = (),
    status: int = 0,
) -> list[str]:
    """A password of None adds a user without one."""
    arguments = ["user", "add", name, *repeated("--role", roles), *flags]
    if password is None:
        return change(node, *arguments, "--no-password", status=status)
    return change(node, *arguments, *CHEAP, text=f"{password}\n", status=status)


def set_password(node: Node, name: str, password: str, status: int = 0) -> list[str]:
    return change(node, "user", "passwd", name, *CHEAP, text=f"{password}\n", status=status)


def set_role(
    node: Node,
    name: str,
    read: Iterable[str] = (),
    write: Iterable[str] = (),
    deny: Iterable[str] = (),
    status: int = 0,
) -> list[str]:
    filters = repeated("--read", read) + repeated("--write", write) + repeated("--deny", deny)
    return change(node, "role", "set", name, *filters, status=status)


def listed(node: Node, kind: str) -> list[dict[str, Any]]:
    """All items of `node user list`, `node role list` or `node ban list`."""
    done = admin(node, kind, "list", "--json")
    assert (done.returncode, done.stderr) == (0, ""), done
    return json.loads(done.stdout)["items"]


class Login(wire.Raw):
    """A connection that has received its CONNACK, with the result in `code`. Without a user it is anonymous.

    A persistent session is resumed if it exists and outlives the connection. `will` is a topic and a payload.
    """

    def __init__(
        self,
        node: Node,
        user: str | None = None,
        password: str | None = PASSWORD,
        client_id: str | None = None,
        version: int = 5,
        persistent: bool = False,
        will: tuple[str, bytes] | None = None,
    ) -> None:
        with within_namespace(node.prefix):
            super().__init__(node.mqtt)
        self.client_id = unique("login") if client_id is None else client_id
        self.version = version
        self._messages: list[tuple[int, bytes]] = []
        flags, rest = 0 if persistent else 0x02, b""
        if will:
            flags |= 0x04
            rest += (wire.properties() if version == 5 else b"") + wire.text(will[0]) + wire.binary(will[1])
        if user is not None:
            flags |= 0x80
            rest += wire.text(user)
            if password is not None:
                flags |= 0x40
                rest += wire.text(password)
        expiry = b"\x11" + wire.u32(3600) if persistent else b""
        self.send(wire.connect(self.client_id, version=version, flags=flags, props=expiry, rest=rest))
        first, body = self.packet()
        assert first == wire.CONNACK, (first, body)
        self.session_present, self.code = body[0] == 1, body[1]

    def subscribe(self, topic_filter: str, qos: int = 0) -> int:
        """Returns the SUBACK's reason code."""
        self.send(wire.subscribe(topic_filter, options=qos, version=self.version))
        return self._response(wire.SUBACK)[-1]

    def publish(self, topic: str, payload: bytes = b"", retain: bool = False) -> int:
        """Publishes at QoS 1 and returns the PUBACK's reason code; "no matching subscribers" counts as ACCEPTED."""
        self.send(wire.publish(topic, payload, qos=1, retain=retain, version=self.version))
        body = self._response(wire.PUBACK)
        return body[2] if len(body) > 2 and body[2] >= 0x80 else ACCEPTED

    def receive(self) -> tuple[str, bytes]:
        """Returns the next message's topic and payload, and acknowledges it if its QoS is 1."""
        first, body = self._messages.pop(0) if self._messages else self.packet()
        assert first is not None and first & 0xF0 == wire.PUBLISH, (first, body)
        end = 2 + int.from_bytes(body[:2], "big")
        topic, rest = body[2:end].decode(), body[end:]
        if first & 0x06:
            self.send(wire.packet(wire.PUBACK, rest[:2]))
            rest = rest[2:]
        return topic, rest[1 + rest[0] :] if self.version == 5 else rest

    def _response(self, expected: int) -> bytes:
        while True:
            first, body = self.packet()
            if first == expected:
                return body
            assert first is not None and first & 0xF0 == wire.PUBLISH, (first, body)
            self._messages.append((first, body))


def log_in(node: Node, user: str | None = None, password: str | None = PASSWORD, **options: Any) -> Login:
    """Returns an accepted `Login`."""
    login = Login(node, user, password, **options)
    assert login.code == ACCEPTED, f"{user} got {login.code:#x} at {node.name}"
    return login


def login_code(node: Node, user: str | None = None, password: str | None = PASSWORD, **options: Any) -> int:
    """Returns the CONNACK's code and closes the connection."""
    with Login(node, user, password, **options) as login:
        return login.code


def add_users(node):
    set_role(node, "home", read=["home/#"], write=["home/#"])
    for name in ("alice", "bob"):
        add_user(node, name, roles=["home"])
