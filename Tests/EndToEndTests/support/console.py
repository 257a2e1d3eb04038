"""Requests to the console port, and the metrics that it serves."""

import http.client
import socket

from support.dunlin import PATIENCE

TOKEN = "0123456789abcdef0123456789abcdef"

# Each test has its own node, so the console uses a free port.
FREE = {"console": 0}


def ask(node, path, headers=(), method="GET", body=None):
    """Returns the status and body of a response."""
    connection = http.client.HTTPConnection(*node.ready["console"].rsplit(":", 1), timeout=PATIENCE)
    try:
        connection.request(method, path, body, headers=dict(headers))
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def metrics(node):
    """The value of each series."""
    status, text = ask(node, "/metrics")
    assert status == 200, text
    lines = [line for line in text.splitlines() if not line.startswith("#")]
    return {series: float(value) for series, value in (line.rsplit(" ", 1) for line in lines)}


class Connection:
    """One connection to the console port, for requests that are written byte for byte."""

    def __init__(self, node):
        self.socket = socket.create_connection(tuple(node.ready["console"].rsplit(":", 1)), PATIENCE)
        self.input = self.socket.makefile("rb")
        self.headers = None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.input.close()
        self.socket.close()

    def status(self, data=b""):
        """Sends data and reads the next response."""
        if data:
            self.socket.sendall(data)
        status = int(self.input.readline().split()[1])
        self.headers = http.client.parse_headers(self.input)
        self.input.read(int(self.headers.get("Content-Length", 0)))
        return status
