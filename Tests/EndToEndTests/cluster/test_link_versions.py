"""A node refuses the link protocol versions of releases before 0.4.0."""

import socket
import struct

import pytest

from support.dunlin import PATIENCE

NO_COMMON_VERSION = 1


@pytest.mark.parametrize("highest", [1, 2, 3])
def test_a_peer_with_an_obsolete_link_version_is_refused_with_upgrade_advice(cluster, highest):
    node = cluster.node()
    hello = b"\x01DNLK" + struct.pack(">4B3Q", 1, highest, 0, 0, 1, 1, 1) + b"\x03old\x02n1"
    with socket.create_connection((node.address, node.ports["link"]), timeout=PATIENCE) as link:
        link.sendall(bytes([len(hello)]) + hello)
        assert link.makefile("rb").read()[1:7] == b"\x02DNLK" + bytes([NO_COMMON_VERSION])
    node.wait_for_log(r" warning .*old: .*upgrade one release at a time")
