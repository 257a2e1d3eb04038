"""Runs `node pub`, `sub` and `rr`, and mosquitto's equivalents."""

import contextlib
import subprocess

from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, Client
from support.node_status import wait_for_routes


def mosquitto(command):
    return [f"mosquitto_{command}"]


def dunlin(command):
    return [BINARY, command]


def place(node):
    host, port = node.host.split(":")
    return ["-h", host, "-p", port]


@contextlib.contextmanager
def reading(*words, nodes=()):
    """A `node sub` that has subscribed: its topic has a retained message, which it has printed.

    All of `nodes` know the subscription.
    """
    here = words[: words.index("-t") + 2]
    subprocess.run(
        [BINARY, "pub", *here, "-m", "ready", "-r", "-q", "1"], check=True, timeout=PATIENCE, env=ENVIRONMENT
    )
    with subprocess.Popen([BINARY, "sub", *words], stdout=subprocess.PIPE, text=True, env=ENVIRONMENT) as reader:
        try:
            assert reader.stdout.readline() == "ready\n"
            wait_for_routes(*nodes)
            yield reader
        finally:
            reader.kill()


def knows(node, *others):
    """Whether a node advertises the others to its clients."""
    with Client(node) as client:
        client.subscribe("$SYS/broker/servers/mqtt")
        return {node.host, *(other.host for other in others)} == set(client.receive().payload.decode().split())
