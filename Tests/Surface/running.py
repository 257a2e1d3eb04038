"""The output of running nodes: the `ready` line, the responses to commands, and the `$SYS` topics."""

import contextlib
import json
import re
import select
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from http_interface import fetch, http_interface
from program import BINARY, ENVIRONMENT, PATIENCE, run
from surface import Surface

# The commands run in this order, because the last one stops the node.
QUESTIONS = {
    "members": ("members",),
    "status": ("status",),
    "check": ("check",),
    "bridges": ("bridges",),
    "key": ("key", "list"),
    "drain": ("drain",),
}


class Node:
    """A node on free ports of an address of its own."""

    def __init__(self, folder: Path, name: str, address: str, *flags: str) -> None:
        self.name = name
        self.environment = {"DUNLIN_CONTROL_SOCKET": f"{folder / 'control'}/"}
        ports = [word for port in ("mqtt", "ws", "gossip", "link", "console") for word in (f"--{port}-port", "0")]
        ports += ["--console-anonymous", "loopback"]
        command = [
            BINARY,
            "--name",
            name,
            "--bind",
            address,
            *ports,
            "--sys-interval",
            "1",
            "--drain-time",
            "0",
            *flags,
        ]
        self.log = folder / f"{name}.log"
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                command,
                stdout=subprocess.PIPE,
                stderr=log,
                stdin=subprocess.DEVNULL,
                env=ENVIRONMENT | self.environment,
            )
        try:
            self.ready = self._wait_until_ready()
        except BaseException:
            self.stop()
            raise

    def _wait_until_ready(self) -> dict[str, str]:
        assert self.process.stdout is not None
        is_readable, _, _ = select.select([self.process.stdout], [], [], PATIENCE)
        line = self.process.stdout.readline().decode() if is_readable else ""
        if not line.startswith("ready "):
            raise RuntimeError(f"{self.name} does not become ready; its log:\n{self.log.read_text()}")
        return dict(field.split("=", 1) for field in line.split()[1:])

    def ask(self, *command: str) -> Any:
        """Runs a command, and returns its parsed JSON response."""
        done = run(*command, "--json", "--node", self.name, environment=self.environment)
        if done.returncode != 0:
            raise RuntimeError(f"`node {' '.join(command)} --json` fails: {done.stderr}")
        return json.loads(done.stdout)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()
        if self.process.stdout is not None:
            self.process.stdout.close()


@contextlib.contextmanager
def ring() -> Iterator[tuple[Node, Node]]:
    """Two linked nodes that replicate to each other. The first has every feature enabled."""
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as stack:
        folder = Path(name)
        key = folder / "keys"
        key.write_text(run("key", "generate").stdout)
        key.chmod(0o600)
        # A corrupt database makes the node report the fields that describe the corruption.
        data = folder / "data"
        data.mkdir()
        (data / "dunlin.db").write_bytes(b"no database" * 100)
        flags = ["--cluster-key-file", str(key), "--replicas", "1", *_bridge_flags(stack)]
        first = Node(folder, "first", "127.0.0.1", *flags, *_tls_flags(folder), "--data", str(data))
        stack.callback(first.stop)
        second = Node(
            folder, "second", "127.0.0.2", *flags, "--data", f"{folder}/other", "--join", first.ready["gossip"]
        )
        stack.callback(second.stop)
        deadline = time.monotonic() + PATIENCE
        while not (all(_is_whole(node.ask("status")) for node in (first, second)) and _has_round_trip(first)):
            if time.monotonic() > deadline:
                raise RuntimeError(f"two nodes are not linked and copied; the log of one:\n{first.log.read_text()}")
            time.sleep(0.05)
        yield first, second


def _tls_flags(folder: Path) -> list[str]:
    """Creates a certificate, because some fields and metrics exist only on a node that has one."""
    certificate, key = str(folder / "certificate.pem"), str(folder / "key.pem")
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost".split()
    subprocess.run([*command, "-out", certificate, "-keyout", key], check=True, capture_output=True)
    return ["--tls-cert", certificate, "--tls-key", key, "--mqtts-port", "0", "--wss-port", "0"]


def _bridge_flags(stack: contextlib.ExitStack) -> list[str]:
    """Defines a bridge, for its metrics and state topic. Its remote is a reserved port that refuses connections."""
    remote = stack.enter_context(socket.socket())
    remote.bind(("127.0.0.1", 0))
    address = f"mqtt://127.0.0.1:{remote.getsockname()[1]}"
    return ["--uplink-to", address, "--uplink-client-id", "gateway", "--uplink-out", "plant/#"]


def _has_round_trip(node: Node) -> bool:
    """This metric appears last, after the first gossip probe."""
    return "dunlin_peer_round_trip_seconds{" in fetch(node.ready["console"], "/metrics")[1]


def _is_whole(status: Any) -> bool:
    """Whether a node has a link and a replica node that are both in sync."""
    others = status["links"]["peers"], status["replicas"]["backups"]
    return all(any(other["in_step"] for other in some) for some in others)


def running() -> Surface:
    """The part of the surface that only running nodes show."""
    surface: Surface = {}
    with ring() as (first, _):
        surface |= {f"ready {field}": () for field in first.ready}
        surface |= system_topics(first.ready["mqtt"])
        surface |= http_interface(first.ready["console"])
        for name, question in QUESTIONS.items():
            surface |= fields(f"json {name} ", first.ask(*question))
        surface["exit node, told to stop"] = (f"status {first.process.wait(PATIENCE)}",)
    return surface


def fields(path: str, value: Any) -> Surface:
    """The fields of a response, with their types."""
    surface: Surface = {}
    for name, inner in value.items():
        here = path + name
        surface[here] = (_kind(inner),)
        if isinstance(inner, dict):
            surface |= fields(f"{here}.", inner)
        elif isinstance(inner, list):
            for one in inner:
                surface |= fields(f"{here}[].", one) if isinstance(one, dict) else {}
    return surface


def _kind(value: Any) -> str:
    if isinstance(value, bool):
        return "true or false"
    kinds = {int: "whole number", float: "number", str: "text", list: "list", dict: "object"}
    return kinds[type(value)]


def system_topics(address: str) -> Surface:
    """The topics below `$SYS`, with the form of their values."""
    values: dict[str, str] = {}
    updates = 0
    deadline = time.monotonic() + PATIENCE
    host, _, port = address.rpartition(":")
    with socket.create_connection((host, int(port)), timeout=PATIENCE) as connection, connection.makefile("rb") as file:
        # CONNECT of MQTT 3.1.1 without a client identifier, and SUBSCRIBE to all of them at QoS 0.
        connection.sendall(b"\x10\x0c\x00\x04MQTT\x04\x02\x00\x00\x00\x00" + b"\x82\x0b\x00\x01\x00\x06$SYS/#\x00")
        # All topics have appeared after one or two updates. Each update has a new uptime.
        while updates < 3:
            if time.monotonic() > deadline:
                raise RuntimeError("no $SYS topics are published")
            first = file.read(1)
            if not first:
                raise RuntimeError("the node has closed the connection of a client that asks for $SYS topics")
            body = file.read(_remaining_length(file.read))
            if first[0] & 0xF0 == 0x30:
                end = 2 + int.from_bytes(body[:2], "big")
                topic = body[2:end].decode()
                values[topic] = body[end:].decode()
                updates += topic == "$SYS/broker/uptime"
    return {f"topic {topic}": _promises(value) for topic, value in values.items()}


def _promises(value: str) -> tuple[str, ...]:
    """The values in a JSON object differ from run to run, so only its fields are promised."""
    if value.startswith("{"):
        return ("object", *(f"has {field}" for field in sorted(json.loads(value))))
    return (_form(value),)


def _remaining_length(read: Callable[[int], bytes]) -> int:
    length = shift = 0
    while True:
        byte = read(1)[0]
        length |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            return length


def _form(value: str) -> str:
    if re.fullmatch(r"\d+", value):
        return "whole number"
    if re.fullmatch(r"\d+\.\d\d", value):
        return "number with two decimals"
    return re.sub(r"\d+(\.\d+)*", "N", value)
