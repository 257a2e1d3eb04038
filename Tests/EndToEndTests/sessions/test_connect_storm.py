"""Claims that travel in batches find the same sessions and connections as single ones."""

import contextlib

import pytest

from support import wire
from support.tiers import full_only
from support.wills import CLEAN, CYCLE, accepted, dial, start, watch

COUNT = 60


def connect_all(sockets, placements, flags=0):
    """Sends every CONNECT before reading a CONNACK. Returns the clients and the names with Session Present."""
    clients = {name: sockets.enter_context(wire.Raw(node.mqtt)) for name, node in placements.items()}
    for name, client in clients.items():
        client.send(wire.connect(name, version=4, flags=flags))
    resumed = set()
    for name, client in clients.items():
        kind, body = client.packet()
        assert (kind, body[1]) == (wire.CONNACK, 0)
        if body[0]:
            resumed.add(name)
    return clients, resumed


@pytest.mark.parametrize("size", [3, full_only(7)])
def test_a_connect_storm_resumes_or_discards_exactly_the_existing_sessions(cluster, size):
    first, *others = start(cluster, [None] * size)
    names = [f"device-{number}" for number in range(COUNT)]
    spread = {name: others[number % len(others)] for number, name in enumerate(names)}
    with contextlib.ExitStack() as sockets:
        old, resumed = connect_all(sockets, {name: spread[name] for name in names[::5]})
        assert not resumed
        new, resumed = connect_all(sockets, dict.fromkeys(names, first))
        assert resumed == set(old)
        latest, resumed = connect_all(sockets, spread, CLEAN)
        assert not resumed
        for client in [*old.values(), *new.values()]:
            client.expect_end()
        for client in latest.values():
            client.expect_ping()


@pytest.mark.parametrize("size", [3, 7])
@pytest.mark.full
def test_no_will_follows_its_birth_message_in_a_storm_of_takeovers(cluster, size):
    nodes = start(cluster, [None] * size)
    names = [f"clean-{number}" for number in range(COUNT)]
    with contextlib.ExitStack() as sockets:
        watcher = watch(sockets, nodes)[-1]
        for node in nodes[:2]:
            for device in [dial(sockets, node, name) for name in names]:
                accepted(device)
            for name in names:
                while (states := watcher.states.get(name, [])).count("online") <= nodes.index(node):
                    watcher.wait_for(name, len(states) + 1)
        watcher.catch_up(nodes)
        for name in names:
            assert watcher.states[name] in (["online", "online"], ["online", *CYCLE])
