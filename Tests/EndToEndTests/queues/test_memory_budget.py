"""The default limits follow the memory high-water mark. They stop a careless program, but never cost stored data."""

from pathlib import Path

import pytest

from support import dunlin, wire
from support.aging import disconnect, expect_numbers, leave_session, put, wait_for_adoption
from support.cluster import Cluster
from support.control_socket import query
from support.directory_support import admin
from support.dunlin import Node, until
from support.durable import Flow
from support.failover import wait_for_copies
from support.node_status import status

QUOTA_EXCEEDED: int = 0x97
# The default mark of a host with 256 MiB.
SMALL_HOST: list[str] = ["--memory-mark", str((256 << 20) * 4 // 5)]
LARGE_VALUE: bytes = bytes(500_000)


def alerts(node: Node) -> set[tuple[str, str]]:
    return {(item["kind"], item["severity"]) for item in query(node, "alerts")["items"] if item["node"] == node.name}


def retain(flow: Flow, topic: str, payload: bytes) -> int:
    """Returns the reason code of the PUBACK."""
    flow.send(wire.publish(topic, payload, 1, retain=True))
    _, body = flow.answer(wire.PUBACK)
    return body[2] if len(body) > 2 else 0


def counts(node: Node) -> tuple[int, int]:
    """The offline sessions and the retained messages."""
    broker = status(node)["broker"]
    return broker["clients_disconnected"], broker["retained_messages"]


def test_a_program_that_fills_the_retained_store_is_refused_with_an_alert_and_others_are_served(
    cluster: Cluster,
) -> None:
    node = cluster.node(flags=SMALL_HOST)
    with Flow(node, "careless", version=5, clean=True) as flow:
        assert retain(flow, "plant/state", b"on") != QUOTA_EXCEEDED
        assert any(retain(flow, f"events/{number}", LARGE_VALUE) == QUOTA_EXCEEDED for number in range(250))
        assert ("retained_limit", "critical") in alerts(node)
        assert retain(flow, "plant/state", LARGE_VALUE * 2) != QUOTA_EXCEEDED
    leave_session(node, "historian", "plant/values")
    put(node, "plant/values", 1)
    expect_numbers(node, "historian", [1])
    assert admin(node, "status", "--ready").returncode == 0


def test_a_node_that_refuses_all_clients_for_lack_of_memory_is_not_ready(cluster: Cluster) -> None:
    node = cluster.node(flags=["--memory-mark", "16M"])
    result = admin(node, "status", "--ready")
    assert result.returncode == 1
    assert "refuses new clients; see --memory-mark" in result.stderr


@pytest.mark.full
def test_retained_messages_above_the_default_limit_survive_a_restart_and_reach_a_new_node(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = ["--data", str(tmp_path / "data")]
    with monkeypatch.context() as patch:
        patch.setattr(dunlin, "BINARY", dunlin.OLD_BINARY)
        first = cluster.node(flags=[*data, "--memory-mark", "off"])
    with Flow(first, "camera", version=5, clean=True) as flow:
        for number in range(210):
            assert retain(flow, f"images/{number}", LARGE_VALUE) != QUOTA_EXCEEDED
    assert first.terminate() == 0
    first.flags = [*data, *SMALL_HOST]
    assert counts(first.start())[1] == 210
    second = cluster.node(join=[first], flags=SMALL_HOST)
    until(lambda: counts(second)[1] == 210, "the new node has all retained messages")
    for node in (first, second):
        with Flow(node, "camera", version=5, clean=True, expiry=0) as flow:
            assert retain(flow, "images/new", b"1") == QUOTA_EXCEEDED
            assert retain(flow, "images/0", LARGE_VALUE + node.name.encode()) != QUOTA_EXCEEDED


@pytest.mark.full
def test_a_pair_with_more_than_the_default_limits_keeps_everything_through_a_rolling_upgrade_and_a_failover(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(dunlin, "BINARY", dunlin.OLD_BINARY)
        nodes: list[Node] = []
        for name in ("a", "b"):
            flags = ["--data", str(tmp_path / name), "--drain-time", "60"]
            nodes.append(cluster.node(name, join=nodes[:1], flags=flags))
    wait_for_copies(nodes)
    # With the lowest mark, the limits are about 1,400 sessions and 3 MB of retained messages. Each node's own
    # sessions are below that limit, but those of the pair are above it.
    for number in range(2000):
        with Flow(nodes[number % 2], f"device{number}") as flow:
            disconnect(flow)
    with Flow(nodes[0], "camera", version=5, clean=True, expiry=0) as flow:
        for number in range(20):
            assert retain(flow, f"images/{number}", LARGE_VALUE) != QUOTA_EXCEEDED

    for node in nodes:
        assert node.terminate() == 0
        node.join = nodes
        node.flags = [*node.flags, "--memory-mark", "16M"]
        node.start()
        wait_for_copies(nodes)
    until(lambda: sum(counts(node)[0] for node in nodes) == 2000, "the pair has all sessions")
    for node in nodes:
        assert counts(node)[1] == 20
        until(
            lambda node=node: ("session_limit", "critical") in alerts(node), f"{node.name} counts the pair's sessions"
        )

    survivor, failed = sorted(nodes, key=counts)
    failed.kill()
    wait_for_adoption(survivor)
    assert counts(survivor) == (2000, 20)
    with Flow(survivor, "device7") as flow:
        assert flow.session_present
