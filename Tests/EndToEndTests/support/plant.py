"""A simulated factory on a three-node cluster, for screenshots of the web console."""

import contextlib
import json
import math
import random
import select
import struct
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from support import wire
from support.directory_support import KEY, Login, add_user, change, log_in, set_role
from support.dunlin import Node
from support.node_status import wait_for_links

OPERATOR = "ann"
MACHINES = [(f"line{line}", kind, f"{kind}-{line}") for line in (1, 2, 3) for kind in ("press", "oven", "robot")]
# Sparkplug B data types.
UINT32, DOUBLE, BOOLEAN, STRING = 7, 10, 11, 12


def _integer(field: int, value: int) -> bytes:
    return wire.varint(field << 3) + wire.varint(value)


def _bytes(field: int, value: bytes) -> bytes:
    return wire.varint(field << 3 | 2) + wire.varint(len(value)) + value


def sparkplug(tick: int, is_birth: bool) -> bytes:
    """A compressor's metrics. Only a birth has names and data types."""
    metrics = [
        ("Outlet/Pressure", DOUBLE, b"\x69" + struct.pack("<d", round(7.2 + 0.3 * math.sin(tick / 4), 2))),
        ("Motor/Speed", UINT32, _integer(10, 2950 + tick * 7 % 40)),
        ("Motor/Running", BOOLEAN, _integer(14, 1)),
        ("Mode", STRING, _bytes(15, b"automatic")),
    ]
    payload = _integer(1, int(time.time() * 1000))
    for alias, (name, kind, value) in enumerate(metrics, 1):
        definition = _bytes(1, name.encode()) + _integer(4, kind) if is_birth else b""
        payload += _bytes(2, definition + _integer(2, alias) + value)
    return payload + _integer(3, tick % 256)


class Traffic:
    """The factory's clients."""

    def __init__(self, nodes: list[Node]) -> None:
        self._nodes = nodes
        self._random = random.Random(1)
        self.clients: dict[str, Login] = {}
        for line, kind, name in MACHINES:
            status = f"plant/{line}/{kind}/status"
            client = self._connect(name, line, version=4, will=(status, b"offline"))
            client.subscribe(f"commands/{name}/#", qos=1)
            client.publish(status, b"running", retain=True)
        self._connect("edge-gateway", "utilities").subscribe("spBv1.0/utilities/NCMD/compressor", qos=1)
        self._connect("energy-meter", "utilities", version=4)
        for name, filters in {
            "historian": ["plant/#", "spBv1.0/#", "energy/#"],
            "hmi-line1": ["plant/line1/#"],
            "analytics-1": ["$share/analytics/plant/+/+/vibration"],
            "analytics-2": ["$share/analytics/plant/+/+/vibration"],
        }.items():
            client = self._connect(name, "scada")
            for topic_filter in filters:
                client.subscribe(topic_filter)
        for name, topic_filter in {"erp-sync": "plant/+/output", "tablet-07": "plant/line2/output"}.items():
            with log_in(nodes[1], "scada", client_id=name, persistent=True, version=4) as offline:
                offline.subscribe(topic_filter, qos=1)
                offline.send(wire.packet(wire.DISCONNECT))

    def _connect(self, name: str, user: str, version: int = 5, will: tuple[str, bytes] | None = None) -> Login:
        node = self._nodes[len(self.clients) % len(self._nodes)]
        self.clients[name] = log_in(node, user, client_id=name, version=version, persistent=True, will=will)
        return self.clients[name]

    def _send(self, name: str, topic: str, value: object, qos: int = 0, retain: bool = False) -> None:
        client = self.clients[name]
        payload = value if isinstance(value, bytes) else json.dumps(value).encode()
        client.try_send(wire.publish(topic, payload, qos=qos, retain=retain, version=client.version))

    def _publish(self, tick: int) -> None:
        for index, (line, kind, name) in enumerate(MACHINES):
            prefix, wave = f"plant/{line}/{kind}", math.sin(tick / 6 + index) + self._random.gauss(0, 0.1)
            telemetry = {
                "temperature": round((182 if kind == "oven" else 64) + 3 * wave, 1),
                "pressure": round(5.8 + 0.4 * math.cos(tick / 3), 2),
                "motor": {"rpm": round(1450 + 20 * wave), "running": True},
                "batch": f"B-{2041 + tick // 600}",
            }
            self._send(name, f"{prefix}/telemetry", telemetry)
            if self._random.random() < 0.6 + 0.4 * math.sin(tick / 40):
                self._send(name, f"{prefix}/current", round(12 + wave, 2))
            if kind == "press":
                self._send(name, f"{prefix}/vibration", self._random.randbytes(96))
            if kind == "robot" and tick % 10 == 0:
                self._send(name, f"plant/{line}/output", {"good": 4200 + tick, "scrap": 17}, qos=1, retain=True)
        self._send("energy-meter", "energy/main/kw", round(412 + 30 * math.sin(tick / 9), 1))
        # Frequent births let a console that opens later resolve the aliases.
        if tick % 3 == 0:
            self._send("edge-gateway", "spBv1.0/utilities/NBIRTH/compressor", sparkplug(tick, is_birth=True))
        self._send("edge-gateway", "spBv1.0/utilities/NDATA/compressor", sparkplug(tick, is_birth=False))

    def run(self, stop: threading.Event) -> None:
        """Publishes once a second, and discards what the clients receive."""
        tick = 0
        while not stop.is_set():
            self._publish(tick)
            for connection in select.select([client.socket for client in self.clients.values()], [], [], 0)[0]:
                with contextlib.suppress(ConnectionError):
                    connection.recv(1 << 20)
            tick += 1
            stop.wait(1)


def _fill_directory(node: Node) -> None:
    set_role(node, "machines", read=["commands/%c/#"], write=["plant/%u/#"])
    set_role(node, "gateways", read=["spBv1.0/%u/#"], write=["spBv1.0/%u/#", "energy/#"])
    set_role(node, "operators", read=["#", "$SYS/#"], write=["commands/#"], deny=["commands/+/firmware"])
    users = {"machines": ["line1", "line2", "line3"], "gateways": ["utilities"], "operators": [OPERATOR, "scada"]}
    for role, names in users.items():
        for name in names:
            add_user(node, name, roles=[role])
    change(node, "ban", "add", "client", "scanner-12", "--reason", "Reconnects in a loop")


@contextlib.contextmanager
def running_plant(folder: Path) -> Iterator[list[Node]]:
    """Yields the three cluster nodes, followed by the remote broker of their bridge."""
    key = folder / "cluster.key"
    key.write_text(f"{KEY}\n")
    key.chmod(0o600)
    with contextlib.ExitStack() as stack:
        remote = Node(folder, "hq", address="127.0.0.20")
        stack.callback(remote.stop)
        remote.start()
        flags = ["--cluster-key-file", str(key), "--users", "--console-user", OPERATOR]
        flags += ["--uplink-to", f"mqtt://{remote.host}", "--uplink-client-id", "plant", "--uplink-out", "energy/#"]
        nodes: list[Node] = []
        for number in (1, 2, 3):
            name = f"plant-{number}"
            data = ["--data", str(folder / name)]
            node = Node(folder, name, f"127.0.0.1{number}", nodes[:1], [*flags, *data], {"console": 0})
            stack.callback(node.stop)
            nodes.append(node.start())
        wait_for_links(*nodes)
        _fill_directory(nodes[0])
        traffic, stop = Traffic(nodes), threading.Event()
        for client in traffic.clients.values():
            stack.enter_context(client)
        thread = threading.Thread(target=traffic.run, args=[stop])
        thread.start()
        stack.callback(thread.join)
        stack.callback(stop.set)
        yield [*nodes, remote]
