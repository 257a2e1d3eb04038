"""Takes and restores backups while a client publishes."""

import json
import threading

from support.dunlin import unique
from support.durable import Flow
from support.members import command


def backup(node, directory, *flags):
    done = command("backup", str(directory), "--json", "--node", node.name, *flags, folder=node.control)
    assert (done.returncode, done.stderr) == (0, "")
    return json.loads(done.stdout)


def names(directory):
    return sorted(path.name for path in directory.iterdir())


def restart(node, data):
    """Restarts the node, standalone as before, with the backup as its data directory."""
    node.kill()
    node.flags = ["--data", str(data)]
    return node.start_anywhere()


class Publisher(threading.Thread):
    """Publishes rising numbers at QoS 1, waiting for each acknowledgement."""

    def __init__(self, node, topic):
        super().__init__(daemon=True)
        self.acknowledged = 0
        self.is_over = threading.Event()
        self._node = node
        self._topic = topic

    def run(self):
        with Flow(self._node, unique("publisher"), clean=True) as flow:
            while not self.is_over.is_set():
                flow.publish(self._topic, str(self.acknowledged + 1).encode())
                self.acknowledged += 1
