"""Ports for programs that cannot choose and report one themselves."""

import contextlib
import itertools
import os
import socket

# Below the ephemeral range, so that no connection takes a port before its program has started or while it restarts.
_RANGE = range(24_000, 32_000)
# Test processes that share a network start far apart.
_candidates = itertools.islice(itertools.cycle(_RANGE), os.getpid() * 997 % len(_RANGE), None)


def unused_port():
    """A new port that is free for TCP and UDP on all addresses, as mosquitto's WebSocket listeners need."""
    for port in itertools.islice(_candidates, len(_RANGE)):
        with contextlib.suppress(OSError), socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            tcp.bind(("", port))
            udp.bind(("", port))
            return port
    raise OSError(f"no port is free in {_RANGE}")
