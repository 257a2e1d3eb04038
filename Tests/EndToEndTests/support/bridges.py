"""Remote brokers, unreliable uplinks and numbered messages for the tests of bridges."""

from __future__ import annotations

import collections
import contextlib
import json
import math
import pathlib
import random
import signal
import socket
import subprocess
import threading
from collections.abc import Iterator, Sequence
from typing import Any

from support.control_socket import query
from support.dunlin import PATIENCE, Node, require, unique, until
from support.durable import Flow
from support.mosquitto import MOSQUITTO
from support.network import within_namespace
from support.node_status import status
from support.ports import unused_port
from support.wire import PUBACK, PUBCOMP, PUBREC, PUBREL, packet, publish, u16

REMOTE_ADDRESS: str = "127.0.0.90"
UPLINK_ADDRESS: str = "127.0.0.91"
# mosquitto's default Receive Maximum.
WINDOW: int = 20
END: bytes = b"end"


class Mosquitto:
    """Debian's mosquitto with unlimited queues. Test clients can use it in place of a `Node`."""

    def __init__(self, directory: pathlib.Path, settings: Sequence[str] = ()) -> None:
        require(MOSQUITTO, "no mosquitto on this machine")
        self.name: str = unique("mosquitto")
        self.mqtt: tuple[str, int] = (REMOTE_ADDRESS, unused_port())
        self.host: str = f"{self.mqtt[0]}:{self.mqtt[1]}"
        self.log_path: pathlib.Path = directory / f"{self.name}.log"
        self._path: pathlib.Path = directory / f"{self.name}.conf"
        # Started by root, it would switch to a user who cannot write to the directory.
        lines = ["user root", "persistence true", f"persistence_location {directory}/", "max_queued_messages 0"]
        lines += ["set_tcp_nodelay true", "allow_anonymous true", f"listener {self.mqtt[1]} {REMOTE_ADDRESS}"]
        self._path.write_text("\n".join([*lines, *settings, ""]))

    def start(self) -> Mosquitto:
        with self.log_path.open("ab") as log:
            self.process = subprocess.Popen([str(MOSQUITTO), "-c", self._path], stdout=log, stderr=log)
        until(self._is_listening, f"mosquitto listens; see {self.log_path}")
        return self

    def _is_listening(self) -> bool:
        assert self.process.poll() is None, self.log_path.read_text()
        with contextlib.suppress(ConnectionRefusedError), self.connection():
            return True
        return False

    def connection(self) -> socket.socket:
        return socket.create_connection(self.mqtt, timeout=PATIENCE)

    def reload(self) -> None:
        """Reads the ACL file again."""
        self.process.send_signal(signal.SIGHUP)

    def terminate(self) -> int:
        """Saves the sessions and exits."""
        self.process.terminate()
        return self.process.wait(PATIENCE)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()


Broker = Node | Mosquitto


@contextlib.contextmanager
def remote_broker(kind: str, directory: pathlib.Path, settings: Sequence[str] = ()) -> Iterator[Broker]:
    """Runs "mosquitto" with additional configuration lines, or "dunlin" with additional flags."""
    broker: Broker
    if kind == "mosquitto":
        broker = Mosquitto(directory, settings)
    else:
        name = unique("remote")
        flags = ["--data", str(directory / name), "--max-queued-messages", "1000000", *settings]
        broker = Node(directory, name, REMOTE_ADDRESS, flags=flags, ports={"gossip": "off", "link": "off"})
    try:
        yield broker.start()
    finally:
        broker.stop()


class Uplink:
    """A TCP relay to a broker, which can fail. With a host's `prefix`, it is that host's own modem."""

    def __init__(self, remote: Broker, prefix: Sequence[str] = (), port: int = 0) -> None:
        self._remote: Broker = remote
        with within_namespace(list(prefix)):
            self._server: socket.socket = socket.create_server((UPLINK_ADDRESS, port))
        self.port: int = self._server.getsockname()[1]
        self.url: str = f"mqtt://{UPLINK_ADDRESS}:{self.port}"
        self._lock: threading.Lock = threading.Lock()
        self._sockets: list[socket.socket] = []
        self._budget: float = math.inf
        self._exhausted: threading.Event = threading.Event()
        threading.Thread(target=self._accept, daemon=True).start()

    def __enter__(self) -> Uplink:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.fail()
        _shut_down(self._server)
        self._server.close()

    def fail(self) -> None:
        """Closes all connections, and closes new ones until `restore`."""
        self.restore(budget=0)

    def restore(self, budget: float = math.inf) -> None:
        """Closes all connections. New ones carry `budget` bytes in total and silently lose the rest."""
        with self._lock:
            _shut_down(*self._sockets)
            self._sockets.clear()
            self._budget = budget
            self._exhausted.clear()

    def wait_until_exhausted(self) -> None:
        assert self._exhausted.wait(2 * PATIENCE), f"the uplink still expects {self._budget} bytes"

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(self._server.accept()[0],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), client, self._remote.connection() as server:
            with self._lock:
                if self._budget <= 0:
                    return
                self._sockets += [client, server]
            for end in (client, server):
                end.settimeout(None)
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            reverse = threading.Thread(target=self._copy, args=(server, client), daemon=True)
            reverse.start()
            self._copy(client, server)
            reverse.join()

    def _copy(self, source: socket.socket, destination: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65_536):
                with self._lock:
                    if source not in self._sockets:
                        break
                    count = int(min(len(data), self._budget))
                    self._budget -= count
                    if self._budget <= 0:
                        self._exhausted.set()
                destination.sendall(data[:count])
        _shut_down(source, destination)


def _shut_down(*sockets: socket.socket) -> None:
    for end in sockets:
        with contextlib.suppress(OSError):
            end.shutdown(socket.SHUT_RDWR)


def configure(path: pathlib.Path, **bridges: dict[str, Any]) -> list[str]:
    """Writes a configuration file with these bridges, which retry every second, and returns the flags that load it."""
    lines = ["bridges:" if bridges else "bridges: {}"]
    for name, settings in bridges.items():
        values = {"client-id": f"gateway-{name}", "retry-max": 1} | settings
        lines += [f"  {name}:", *(f"    {key}: {json.dumps(value)}" for key, value in values.items())]
    path.write_text("\n".join([*lines, ""]))
    return ["--config", str(path)]


def bridge(node: Node, name: str = "hq") -> dict[str, Any]:
    """The bridge's item in `node bridges`; empty if there is none."""
    return next((item for item in query(node, "bridges")["items"] if item["name"] == name), {})


def wait_for_bridge(at: Node, name: str = "hq", **expected: object) -> dict[str, Any]:
    """Waits until the bridge's item has these values, and returns it."""
    item: dict[str, Any] = {}

    def matches() -> bool:
        item.clear()
        item.update(bridge(at, name))
        return bool(item) and all(item.get(key) == value for key, value in expected.items())

    try:
        until(matches, f"bridge {name} has {expected}")
    except AssertionError as error:
        raise AssertionError(f"{error}; it has {item}") from None
    return item


def wait_for_subscription(remote: Broker, gateway: Node, topic: str) -> None:
    """Waits until a message published to `topic` at the remote broker reaches the gateway under the same topic."""
    with Flow(gateway, unique("probe"), clean=True) as receiver, Flow(remote, unique("probe"), clean=True) as sender:
        receiver.subscribe(topic, 0)

        def has_arrived() -> bool:
            sender.send(publish(topic, b"probe", version=4))
            return receiver.packet_within(0.1)[0] is not None

        until(has_arrived, f"the bridge forwards {topic}")


def noisy(number: int, size: int) -> bytes:
    """The number and a space, padded with bytes that do not compress."""
    return (b"%d " % number + random.Random(number).randbytes(size))[:size]


def send_numbers(broker: Broker, topic: str, numbers: range, qos: int, size: int = 0, is_noisy: bool = False) -> None:
    """Publishes the numbers, padded to `size` bytes, and waits for all acknowledgements."""
    window = WINDOW if isinstance(broker, Mosquitto) else 500
    with Flow(broker, unique("publisher"), clean=True) as flow:
        for start in range(0, len(numbers), window):
            batch = {
                i: noisy(number, size) if is_noisy else str(number).encode().ljust(size)
                for i, number in enumerate(numbers[start:][:window], 1)
            }
            flow.send(b"".join(publish(topic, payload, qos, i, version=4) for i, payload in batch.items()))
            assert [flow.packet() for _ in batch] == [(PUBREC if qos == 2 else PUBACK, u16(i)) for i in batch]
            if qos == 2:
                flow.send(b"".join(packet(PUBREL, u16(i)) for i in batch))
                assert [flow.packet() for _ in batch] == [(PUBCOMP, u16(i)) for i in batch]


class Inbox:
    """An offline persistent session that queues the numbers published to one topic."""

    def __init__(self, broker: Broker, topic: str) -> None:
        self._client_id: str = unique("inbox")
        self._topic: str = topic
        with Flow(broker, self._client_id) as flow:
            # mosquitto 2.0.11 needs minutes to deliver a deep queue at QoS 2.
            flow.subscribe(topic, 1 if isinstance(broker, Mosquitto) else 2)

    def wait_for_messages(self, node: Node, count: int) -> None:
        """Only a queue that stops growing runs into the deadline."""

        def length() -> int:
            items = query(node, "clients")["items"]
            return sum(item["queued_messages"] for item in items if item["id"] == self._client_id)

        while (queued := length()) < count:
            until(lambda: length() > queued, f"the inbox has more than {queued} of {count} messages")

    def collect(self, source: Broker, destination: Broker, qos: int) -> list[int]:
        """Publishes a final message at `source`, and returns the numbers that reach `destination` before it."""
        with Flow(source, unique("publisher"), clean=True) as flow:
            flow.publish(self._topic, END, qos)
        numbers: list[int] = []
        with Flow(destination, self._client_id) as flow:
            assert flow.session_present
            while True:
                kind, body = flow.packet()
                if kind == PUBREL:
                    flow.send(packet(PUBCOMP, body[:2]))
                    continue
                message = flow.message(kind, body)
                flow.acknowledge(message)
                if message.payload == END:
                    return numbers
                numbers.append(int(message.payload.split()[0]))


def expect_numbers(received: list[int], sent: range, qos: int) -> None:
    """Nothing is lost, first deliveries are in order, and only QoS 1 has duplicates."""
    distinct = list(dict.fromkeys(received))
    missing = sorted(set(sent) - set(distinct))
    assert not missing, f"{len(missing)} messages are lost: {missing[:20]}"
    misplaced = [(found, expected) for found, expected in zip(distinct, sent, strict=True) if found != expected]
    assert not misplaced, f"{len(misplaced)} messages are out of order: {misplaced[:20]}"
    repeated = [number for number, count in collections.Counter(received).items() if count > 1]
    assert qos == 1 or not repeated, f"{len(repeated)} messages are duplicated, from {repeated[0]} to {repeated[-1]}"


def state(node, name="hq"):
    """The node's own part in the bridge, or None."""
    return next((item["state"] for item in status(node).get("bridges", []) if item["name"] == name), None)


def roles(nodes, expected="connected", name="hq"):
    """Waits until one node has the expected state and all others stand by. Returns the nodes, the active one first."""
    states = {}

    def is_settled():
        states.update({node.name: state(node, name) for node in nodes})
        return sorted(states.values(), key=str) == [expected] + ["standby"] * (len(nodes) - 1)

    try:
        until(is_settled, f"exactly one node runs {name} and is {expected}")
    except AssertionError as error:
        raise AssertionError(f"{error}: {states}") from None
    return sorted(nodes, key=lambda node: states[node.name] == "standby")
