"""What a TLS connection keeps in memory after a burst."""

import contextlib
import pathlib
import random
import socket
import ssl

import pytest

from support.certificates import make_authority
from support.dunlin import PATIENCE, until
from support.wire import connect, publish, subscribe

COUNT = 100


def resident(node):
    lines = pathlib.Path(f"/proc/{node.process.pid}/status").read_text().splitlines()
    return 1024 * next(int(line.split()[1]) for line in lines if line.startswith("RssAnon:"))


@pytest.mark.full
def test_idle_tls_connections_release_their_buffers_and_keep_working(cluster, tmp_path):
    authority = make_authority(tmp_path, ["127.0.0.1"])
    node = cluster.node(flags=[*authority.flags, "--mqtts-port", "0", "--shards", "1"])
    context = ssl.create_default_context(cafile=authority.certificate)
    host, port = node.ready["mqtts"].rsplit(":", 1)
    with contextlib.ExitStack() as stack:
        clients = []
        for number in range(COUNT):
            plain = socket.create_connection((host, int(port)), timeout=PATIENCE)
            client = stack.enter_context(context.wrap_socket(plain, server_hostname=host))
            reader = stack.enter_context(client.makefile("rb"))
            client.sendall(connect(f"c{number}", version=4) + subscribe(f"t/{number}", version=4))
            assert len(reader.read(9)) == 9
            clients.append((client, reader))
        before = resident(node)
        for burst in range(2):
            for number, (client, reader) in enumerate(clients):
                message = publish(f"t/{number}", random.Random(burst).randbytes(200_000), version=4)
                client.sendall(message)
                assert reader.read(len(message)) == message
            until(lambda: resident(node) - before < COUNT * 80_000, "most of the memory is given back")
