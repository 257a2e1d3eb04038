"""Replays that together exceed the memory high-water mark harm neither their subscribers nor other clients."""

import contextlib
from pathlib import Path

import pytest

from support import wire
from support.aging import put
from support.cluster import Cluster
from support.dunlin import until
from support.durable import Flow
from support.failover import cluster_with_copies
from support.node_status import status

# A copy of the 8 MB for each dashboard would take twice the mark.
FLAGS: list[str] = ["--failover-replay", "plant/#", "--memory-mark", "160M", "--drain-time", "0"]
DASHBOARDS: list[str] = [f"dashboard{number}" for number in range(40)]
MESSAGES: int = 1000
PAYLOAD_BYTES: int = 8000


def message(number: int) -> tuple[str, bytes]:
    return f"plant/machine{number % 100}", str(number).encode().ljust(PAYLOAD_BYTES)


@pytest.mark.full
def test_many_subscribers_get_a_complete_large_replay_without_exceeding_the_memory_high_water_mark(
    cluster: Cluster, tmp_path: Path
) -> None:
    stopped, survivor = cluster_with_copies(cluster, tmp_path, has_data=True, hosts=[None, None], flags=FLAGS)
    with contextlib.ExitStack() as stack:
        for name in DASHBOARDS:
            stack.enter_context(Flow(stopped, name, clean=True)).subscribe("plant/#", 0)
        assert stopped.terminate() == 0
    with Flow(survivor, "sensor", clean=True) as sensor:
        for number in range(MESSAGES):
            sensor.publish(*message(number))

    with contextlib.ExitStack() as stack:
        dashboards = {name: stack.enter_context(Flow(survivor, name, clean=True)) for name in DASHBOARDS}
        for dashboard in dashboards.values():
            dashboard.send(wire.subscribe("plant/#", version=4))
        for name, dashboard in dashboards.items():
            assert dashboard.packet() == (wire.SUBACK, b"\0\1\0"), f"the subscription of {name} is refused"
        # A live message follows the replay, so a dashboard that misses messages gets this one too early.
        put(survivor, "plant/end", "")
        for number in range(MESSAGES):
            for name, dashboard in dashboards.items():
                received = dashboard.message(*dashboard.packet())
                assert (received.topic, received.payload) == message(number), f"{name} misses message {number}"
            if number % 50 == 0:
                with Flow(survivor, f"device{number}", clean=True) as device:
                    device.subscribe(f"commands/{number}", 1)
        for name, dashboard in dashboards.items():
            assert dashboard.messages_until("plant/end") == [], f"{name} gets duplicates"

    limits = status(survivor)["broker"]["limits"]
    assert (limits["memory"], limits["memory_alarms"], limits["failover_replay"]) == (0, 0, 0)


@pytest.mark.full
def test_clients_that_never_read_lose_their_replays_and_a_later_client_gets_all_of_its_own(
    cluster: Cluster, tmp_path: Path
) -> None:
    stopped, survivor = cluster_with_copies(cluster, tmp_path, has_data=True, hosts=[None, None], flags=FLAGS)
    with contextlib.ExitStack() as stack:
        for name in [*DASHBOARDS, "reader"]:
            stack.enter_context(Flow(stopped, name, clean=True)).subscribe("plant/#", 0)
        assert stopped.terminate() == 0
    # With the snapshot, a copy of these messages for each dashboard takes over three quarters of the replays' budget.
    live_count = 115
    with Flow(survivor, "sensor", clean=True) as sensor, contextlib.ExitStack() as stack:
        for number in range(MESSAGES):
            sensor.publish(*message(number))
        for name in DASHBOARDS:
            stack.enter_context(Flow(survivor, name, clean=True)).subscribe("plant/#", 0)
        for number in range(MESSAGES, MESSAGES + live_count):
            sensor.publish(*message(number))
        until(lambda: status(survivor)["broker"]["limits"]["failover_replay"] > 0, "an unread replay ends")

        with Flow(survivor, "reader", clean=True) as reader:
            reader.subscribe("plant/#", 0)
            for number in range(MESSAGES + live_count):
                received = reader.message(*reader.packet())
                assert (received.topic, received.payload) == message(number), f"the reader misses message {number}"

    limits = status(survivor)["broker"]["limits"]
    assert (limits["memory"], limits["memory_alarms"]) == (0, 0)
