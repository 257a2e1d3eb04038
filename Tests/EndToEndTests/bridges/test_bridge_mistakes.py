"""A mistake in a bridge's settings deletes nothing, and is reported in plain words."""

import socket

import pytest

from support.bridges import bridge, configure, send_numbers, wait_for_bridge
from support.dunlin import PATIENCE
from support.importing import succeed
from support.scripted_remote import closed_port, reload, settings, start_gateway, wait_for_error


def test_lowering_a_bridges_queue_size_drops_new_messages_but_keeps_the_backlog(cluster, tmp_path):
    with closed_port() as closed:
        node = start_gateway(cluster, tmp_path, closed)
        send_numbers(node, "plant/a", range(1_000), 1, 100)
        reload(node, hq=settings(closed, queue_size="1K"))
        assert bridge(node)["queued_messages"] == 1_000
        node.terminate()
        send_numbers(node.start(), "plant/a", range(10), 1, 100)
        wait_for_bridge(node, queued_messages=1_000, dropped=10)
        configure(tmp_path / "dunlin.yaml")
        output = succeed(node, "reload")
        assert "Removed bridge hq" in output and "Applied" not in output


@pytest.mark.parametrize("status", [200, 407])
def test_a_proxy_may_send_interim_responses(cluster, tmp_path, status):
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        proxy.settimeout(PATIENCE)
        node = start_gateway(cluster, tmp_path, "mqtt://hq.test", proxy=f"http://127.0.0.1:{proxy.getsockname()[1]}")
        with proxy.accept()[0] as connection:
            connection.settimeout(PATIENCE)
            assert connection.recv(1_000).startswith(b"CONNECT hq.test:1883 ")
            connection.sendall(
                b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 \r\nA: b\r\n\r\nHTTP/1.1 %d \r\n\r\n" % status
            )
            if status == 200:
                assert b"MQTT" in connection.recv(1_000)
            else:
                wait_for_error(node, "407", "proxy-user")
