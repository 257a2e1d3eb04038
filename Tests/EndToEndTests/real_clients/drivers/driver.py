"""The interface of the Python drivers, which `support.real_clients` describes."""

import os
import sys
import threading
from collections.abc import Callable

HOST, _port, CA, USER, PASSWORD, FILTER, CLIENT_ID = sys.argv[1:]
PORT = int(_port)


def report(*words: object) -> None:
    """Writes a whole line, from any thread."""
    os.write(1, " ".join(map(str, words)).encode() + b"\n")


def read_requests(publish: Callable[[str, str], object]) -> None:
    """Calls `publish` on another thread with the topic and payload of each input line."""

    def read() -> None:
        for line in sys.stdin:
            publish(*line.split())

    threading.Thread(target=read, daemon=True).start()
