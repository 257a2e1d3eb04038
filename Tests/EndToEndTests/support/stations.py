"""The list of stations at headquarters."""

import json

from support.control_socket import query
from support.dunlin import until


def health(status, message=None):
    """A health message, with one alert if there is a message. It has figures only for the station ps01."""
    alerts = [{"kind": "disk_pressure", "severity": status, "message": message}] if message else []
    report = {"status": status, "node": "gw1", "members": [{"name": "gw1", "version": "0.8.0"}], "alerts": alerts}
    report["bridges"] = [{"health_topic": "ps01/health", "queued_messages": 7, "bytes_per_month": 131_000_000}]
    return json.dumps(report).encode()


def stations(node):
    return {item["name"]: item for item in query(node, "stations")["items"]}


def wait_for_states(nodes, **expected):
    """Waits until every node lists exactly these stations, with these states."""
    found = []

    def matches():
        found[:] = [stations(node) for node in nodes]
        return all({name: item["state"] for name, item in items.items()} == expected for items in found)

    try:
        until(matches, f"the stations are {expected}")
    except AssertionError as error:
        raise AssertionError(f"{error}; they are {found}") from None
