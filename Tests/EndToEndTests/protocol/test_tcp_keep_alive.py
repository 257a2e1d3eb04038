"""The system probes the clients that have no MQTT keep alive."""

import subprocess

import pytest

from support.wire import Raw


@pytest.mark.parametrize("keep_alive", [0, 60_000])
def test_only_a_client_without_a_keep_alive_is_probed(cluster, keep_alive):
    host, port = cluster.node().host.split(":")
    with Raw((host, int(port))) as client:
        client.connect("device", keep_alive=keep_alive)
        client.expect_ping()
        command = ["ss", "-Hnto", "state", "established", "src", f"{host}:{port}"]
        sockets = subprocess.check_output(command, text=True)
        while "timer:(on" in sockets:
            sockets = subprocess.check_output(command, text=True)
    assert sockets and ("keepalive" in sockets) == (keep_alive == 0)
