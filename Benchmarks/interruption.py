#!/usr/bin/env python3
"""Measures how long real clients with their default settings hear nothing when a gateway pair's address moves.

Requires root, a release build of node, and what scripts/test installs. The pair comes from `init` and `join`, and runs
in network namespaces with keepalived. Each client subscribes to 20 messages a second. Its interruption is the longest
gap between two of them, and its own delay is that gap when only its connection is closed.

The exit status is 1 if a client needs more than its own delay plus 0.5 s in a switchover or plus 3 s after a power cut,
or if the idle connections are not reset within a second of the address's move. All figures are medians,
so a client with a varying delay can miss by chance unless you raise --rounds.
"""

import argparse
import contextlib
import itertools
import json
import os
import resource
import selectors
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from cluster import ROOT
from harness.rigs import support

TOPIC: str = "plant/ticks"
INTERVAL: float = 0.05
# The longest that a client may need beyond its own delay.
ALLOWANCES: dict[str, float] = {"switchover": 0.5, "power cut": 3.0}


@contextlib.contextmanager
def ticking(pair: Any) -> Iterator[None]:
    """Publishes at the standby's own address, which no event interrupts."""
    is_done = threading.Event()
    raw = pair.connect("clock", address=pair.standby().host.address)

    def publish() -> None:
        while not is_done.wait(INTERVAL):
            raw.send(support("wire").publish(TOPIC, b"tick", version=4))

    thread = threading.Thread(target=publish)
    thread.start()
    try:
        yield
    finally:
        is_done.set()
        thread.join()
        raw.socket.close()


def gaps(pair: Any, clients: list[Any], event: Callable[[], object]) -> list[float]:
    with ticking(pair):
        time.sleep(1)
        start = time.monotonic() - 2 * INTERVAL
        counts = [len(client.reported("connected")) for client in clients]
        event()

        def is_back(client: Any, count: int) -> bool:
            connections = client.reported("connected")
            return len(connections) > count and bool(client.reported("message")[-1].time > connections[-1].time)

        support("dunlin").until(lambda: all(map(is_back, clients, counts)), "all clients hear again")
    times = [[event.time for event in client.reported("message") if event.time > start] for client in clients]
    return [max(later - earlier for earlier, later in itertools.pairwise(own)) - INTERVAL for own in times]


def close_connections(pair: Any) -> None:
    """Takes over each client's ID. Home Assistant chooses its own."""
    for client in json.loads(pair.holder().run("node clients --state connected --json"))["items"]:
        pair.connect(client["id"], clean=False).reset()


def cut_power(pair: Any) -> None:
    pair.cut_power(pair.holder())


def restore(pair: Any) -> None:
    (vacant,) = [host for host in pair.network.hosts[:2] if host is not pair.holder().host]
    pair.join(vacant)
    pair.wait_until_healthy()


def wake_time(pair: Any, count: int) -> float:
    """From the address's move to the last reset."""
    with contextlib.ExitStack() as stack:
        selector = stack.enter_context(selectors.DefaultSelector())
        for number in range(count):
            selector.register(stack.enter_context(pair.connect(f"idle{number}")).socket, selectors.EVENT_READ)
        command = [*pair.standby().host.prefix, "ip", "monitor", "address"]
        monitor = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        stack.callback(monitor.terminate)
        time.sleep(1)
        cut = threading.Thread(target=cut_power, args=(pair,))
        cut.start()
        stack.callback(cut.join)
        next(line for line in monitor.stdout or [] if support("site_pair").VIRTUAL_ADDRESS in line)
        moved = time.monotonic()
        while selector.get_map() and (ready := selector.select(10)):
            for key, _ in ready:
                selector.unregister(key.fileobj)
        return time.monotonic() - moved


def measure(pair: Any, rounds: int) -> dict[str, dict[str, float]]:
    """The seconds of each client, by event."""
    known = vars(support("real_clients")).values()
    libraries = [item for item in known if isinstance(item, support("real_clients").Library) and item.is_installed]
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(pair.start(library, TOPIC, library.name)) for library in libraries]
        for client in clients:
            client.wait_for("subscribed")
        events: dict[str, Callable[[], object]] = {
            "own delay": lambda: close_connections(pair),
            "switchover": lambda: pair.holder().run("node switchover"),
            "power cut": lambda: cut_power(pair),
        }
        runs: dict[str, list[list[float]]] = {name: [] for name in events}
        for _ in range(rounds):
            for name, event in events.items():
                pair.wait_until_healthy()
                runs[name].append(gaps(pair, clients, event))
            restore(pair)
    return {
        library.name: {name: statistics.median(run[index] for run in runs[name]) for name in events}
        for index, library in enumerate(libraries)
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the executable")
    parser.add_argument("--rounds", type=int, default=3, help="how often each event is measured (3)")
    parser.add_argument("--idle", type=int, default=2000, help="number of idle connections (2000)")
    options = parser.parse_args()
    os.environ["DUNLIN_NODE"] = str(Path(options.node).resolve())
    sys.path.append(str(ROOT / "Tests/EndToEndTests"))
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with tempfile.TemporaryDirectory() as folder, contextlib.redirect_stdout(sys.stderr):
        with support("site_pair").site_pair(Path(folder)) as pair:
            results = measure(pair, options.rounds)
            woken = wake_time(pair, options.idle)
    print("| client | own delay | switchover | power cut |\n|---|---|---|---|")
    for name, seconds in results.items():
        print(f"| {name} | {' | '.join(f'{value:.1f} s' for value in seconds.values())} |")
    print(f"\n{options.idle:,} idle connections were reset within {woken:.2f} s of the move.")
    is_late = any(row[name] > row["own delay"] + most for row in results.values() for name, most in ALLOWANCES.items())
    sys.exit(int(is_late or woken > 1))


if __name__ == "__main__":
    main()
