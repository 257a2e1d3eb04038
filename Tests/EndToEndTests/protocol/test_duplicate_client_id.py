"""Two devices with one client ID produce a warning, not a log line for every connection."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.wire import Raw, connect, u32

SESSIONS = {"clean": {}, "persistent": {"flags": 0, "props": b"\x11" + u32(600)}}


def reconnect(node, options):
    with contextlib.ExitStack() as stack:
        for _ in range(60):
            raw = stack.enter_context(Raw(node.mqtt))
            raw.send(connect("twin", **options))
            raw.packet()


@pytest.mark.parametrize("session", SESSIONS)
@pytest.mark.parametrize("size", [1, 2])
@pytest.mark.matrix(every=3)
def test_repeated_takeovers_of_one_client_id_log_a_warning_instead_of_a_line_each(cluster, size, session):
    nodes = cluster.grow(size)
    with ThreadPoolExecutor() as pool:
        list(pool.map(reconnect, [nodes[0], nodes[-1]], [SESSIONS[session]] * 2))
    for node in nodes:
        # Another client's takeover is still logged, and marks the end of the lines to count.
        with Raw(node.mqtt) as old, Raw(node.mqtt) as new:
            old.connect(f"other-{node.name}")
            new.connect(f"other-{node.name}")
            node.wait_for_log(f"info .*client=other-{node.name} .*taken over")
        lines = [line for line in node.log().splitlines() if "twin" in line and " debug " not in line]
        assert len(lines) <= 6, lines
        assert any(" warning " in line and "probably share this client ID" in line for line in lines)
