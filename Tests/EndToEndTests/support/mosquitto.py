"""A mosquitto broker that bridges to a node."""

import shutil
import socket
import subprocess

from support.dunlin import PATIENCE, Client, require, settle, unique, until
from support.ports import unused_port

MOSQUITTO = shutil.which("mosquitto", path="/usr/sbin:/usr/local/sbin:/usr/bin")


class Mosquitto:
    """A broker with one bridge connection to each of the given nodes. `Client` can use it in place of a node."""

    def __init__(self, directory, *nodes, address="127.0.0.90", settings=(), connection=()):
        require(MOSQUITTO, "no mosquitto on this machine")
        self.name = unique("mosquitto")
        self.mqtt = (address, unused_port())
        self._log_path = directory / f"{self.name}.log"
        self._path = directory / f"{self.name}.conf"
        self._connections = [unique("joined") for _ in nodes]
        lines = [f"listener {self.mqtt[1]} {address}", "allow_anonymous true"]
        # Started by root, it would switch to a user who cannot access the directory.
        lines += ["user root", "persistence true", f"persistence_location {directory}/", *settings]
        for name, node in zip(self._connections, nodes, strict=True):
            lines += [f"connection {name}", f"address {node.host}", "topic # both 1", "restart_timeout 1", *connection]
        self._path.write_text("\n".join(lines) + "\n")
        self.start()

    def __enter__(self):
        return self

    def __exit__(self, *_exception):
        self.kill()

    def start(self):
        with open(self._log_path, "ab") as log:
            command = [MOSQUITTO, "-v", "-c", str(self._path)]
            self._process = subprocess.Popen(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL)
        until(self._serves, f"mosquitto serves clients; see {self._log_path}")

    def _serves(self):
        assert self._process.poll() is None, self._log_path.read_text()
        try:
            socket.create_connection(self.mqtt, timeout=PATIENCE).close()
        except ConnectionRefusedError:
            return False
        return True

    def stop(self):
        """Stops mosquitto gracefully, so that it saves its sessions."""
        self._process.terminate()
        self._process.wait(PATIENCE)

    def kill(self):
        self._process.kill()
        self._process.wait()

    def states(self):
        """The default topics on which its bridges report their connection state."""
        return [f"$SYS/broker/connection/{socket.gethostname()}.{name}/state" for name in self._connections]


def wait_for_bridge(one, other):
    """Waits until messages cross between two brokers in both directions."""
    for sender, receiver in ((one, other), (other, one)):
        topic = unique("probe")
        with Client(receiver) as client:
            client.subscribe(topic)
            settle(client, topic, [sender])
