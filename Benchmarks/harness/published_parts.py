"""The parts of `publish.py`. Each runs existing benchmarks and returns their raw results with the workload's sizes."""

import argparse
import contextlib
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any, TypeVar
from unittest import mock

import bridge
import compare
import devices
import failover
import idle
import operations
import production
import queues
import recovery
from cells import Cell, cells
from cluster import ROOT
from harness.logins import Results

Raw = dict[str, Any]
Size = TypeVar("Size")

# The default on two cores. It is set explicitly only where a benchmark requires a number.
SHARDS: int = 1
TIMEOUT_SECONDS: int = 120


@dataclass(frozen=True)
class Setup:
    node: str
    nats: str
    mosquitto: str
    directory: str
    is_trial: bool

    def size(self, full: Size, trial: Size) -> Size:
        return trial if self.is_trial else full

    def options(self, **values: object) -> argparse.Namespace:
        return argparse.Namespace(node=self.node, directory=self.directory, timeout=TIMEOUT_SECONDS, **values)

    def arguments(self, words: str) -> list[str]:
        return [*words.split(), "--node", self.node, "--directory", self.directory]


@contextlib.contextmanager
def site_settings(setup: Setup) -> Iterator[None]:
    """Gives all nodes the write delay and the encrypted links of `node init`."""
    with tempfile.NamedTemporaryFile() as key:
        subprocess.run([setup.node, "key", "generate"], stdout=key, check=True)
        with mock.patch.dict(os.environ, DUNLIN_WRITE_DELAY="250", DUNLIN_CLUSTER_KEY_FILE=key.name):
            yield


def on_a_site(part: Callable[[Setup], Raw]) -> Callable[[Setup], Raw]:
    def run(setup: Setup) -> Raw:
        with site_settings(setup):
            return part(setup)

    return run


def production_options(setup: Setup, words: str) -> argparse.Namespace:
    return production.parse_options([*words.split(), "--node", f"Dunlin={setup.node}", "--directory", setup.directory])


def cluster(setup: Setup) -> Raw:
    options = production_options(setup, f"--seconds {setup.size(3, 1)}")
    options.nats = setup.nats
    dunlin = production.Variant("Dunlin", setup.node, "data")
    nats = production.Variant(production.NATS, setup.nats, "data")
    # NATS cannot sustain the last rate on two cores, so its latency would only reflect the length of the run.
    loads = [("1000", 5, [dunlin, nats]), ("1000", 50, [dunlin, nats]), ("saturated", 5, [dunlin, nats])]
    rows = []
    for load, delay, variants in [*loads, ("20000", 50, [dunlin])]:
        runs: dict[str, list[production.Result]] = {variant.name: [] for variant in variants}
        for number in range(setup.size(3, 1)):
            # The order alternates to cancel drift.
            for variant in reversed(variants) if number % 2 else variants:
                runs[variant.name].append(production.measure(options, production.Scenario(3, load, delay), variant))
        rows.append({"load": load, "delay_ms": delay, "runs": runs})
    return {"rows": rows}


def writes(setup: Setup) -> Raw:
    def measure(nodes: int, delay: int, write_delay: int) -> Raw:
        # The warm-up outlasts the start of the other clusters.
        options = production_options(setup, f"--seconds {setup.size(60, 3)} --warmup 6")
        options.flags = ["--write-delay", str(write_delay)] if write_delay else []
        variant = production.Variant("Dunlin", setup.node, "data")
        run = production.measure(options, production.Scenario(nodes, "20", delay), variant)
        return {"nodes": nodes, "delay_ms": delay, "write_delay_ms": write_delay, "run": run}

    cases = [(nodes, *delays) for nodes in (1, 2) for delays in ((5, 0), (50, 0), (50, 250))]
    compare.make_mqload(False)
    # The kernel counts writes per process and the load is light, so the cases can run concurrently.
    with ThreadPoolExecutor(len(cases)) as pool:
        rows = list(pool.map(lambda case: measure(*case), cases))
    if not any(row["run"]["written_bytes_per_unit"] for row in rows):
        sys.exit(f"the kernel counts no writes in {setup.directory}; set --directory to a directory on a disk")
    return {"rows": rows}


def ordinary_devices(setup: Setup) -> Raw:
    waiting = setup.options(seconds=setup.size(3, 1), rate=1000)
    wear = setup.options(cases=["queued-qos1", devices.RETAINED_QOS_0, "sensor"], messages=setup.size(200, 20), rate=20)
    logins = setup.options(devices=setup.size(20, 2), pause=3)
    return {
        "other_rate": waiting.rate,
        "waiting": devices.measure_waiting(waiting, SHARDS, Results()),
        "written_kb": devices.measure_wear(wear, SHARDS, Results()),
        "logins": recovery.measure_logins(logins, SHARDS, Results()),
    }


def mosquitto(setup: Setup) -> Raw:
    known = {cell.name: cell for cell in cells(setup.size(1.5, 0.3))}
    timed = [known[name] for name in ("pair-q1-256", "tls-q1", "open-q1", "storm")]
    timed += [
        Cell("light", "light load", "pair -p 100 -q 1 -s 256 -r 1k -d 2 --warmup 2"),
        Cell("tls-storm", "TLS connections", "storm -c 2k --tls --hold 0"),
    ]
    options = setup.options(mosquitto=setup.mosquitto, pin_broker=[], pin_load=[], failures=[])
    peers = [("mosquitto", compare.start_mosquitto)]
    results = compare.run_in_turn(options, timed, peers, setup.size(3, 1), "round")
    results |= compare.run_in_turn(options, [known["tls-memory"]], peers, 1, "round")
    compare.report_failures(options)
    raw: Raw = {}
    for (cell, broker), runs in results.items():
        raw.setdefault(cell, {})[broker] = runs
    return raw


def idle_pair(setup: Setup) -> Raw:
    return idle.measure(setup.options(mosquitto=setup.mosquitto, settle=setup.size(15, 0), seconds=setup.size(75, 1)))


def restart(setup: Setup) -> Raw:
    count = setup.size(50_000, 1000)
    sizes = {"sessions": count, "retained": count, "messages": 10 * count}
    return sizes | {"steps": queues.restarts(setup.options(queues=None, **sizes))}


def failures(setup: Setup) -> Raw:
    sessions = setup.size(10_000, 500)
    killed = list(failover.failovers(setup.options(), setup.size(15, 1), True, None, lambda node: node.stop()))
    disconnected = failover.host_failovers(setup.options(), setup.size(5, 1))
    resumed = failover.measure_sessions(setup.options(), Results(), sessions)
    adopted = recovery.measure_adopt(setup.options(sessions=sessions), SHARDS, Results())
    if not adopted["is_finished"]:
        sys.exit(f"the partner did not adopt {sessions:,} sessions within {TIMEOUT_SECONDS} s")
    return {
        "killed": killed,
        "disconnected": disconnected,
        "sessions": sessions,
        "resumed": resumed,
        "adopted": adopted,
    }


def deep_queue(setup: Setup) -> Raw:
    megabytes = setup.size(200, 2)
    raw: Raw = {"megabytes": megabytes}
    for scenario in ("failover", "migration"):
        arguments = setup.arguments(f"{scenario} --megabytes {megabytes} --timeout {TIMEOUT_SECONDS} --json")
        output = subprocess.check_output([sys.executable, str(ROOT / "Benchmarks/deep_queue.py"), *arguments])
        raw[scenario] = json.loads(output)
    return raw


def uplink(setup: Setup) -> Raw:
    drain = bridge.parse_options(setup.arguments(f"drain --messages {setup.size(72_000, 1000)}"))
    takeover = bridge.parse_options(setup.arguments(f"takeover --messages {setup.size(10_000, 100)}"))
    interval = sys.getswitchinterval()
    sys.setswitchinterval(bridge.SWITCH_SECONDS)
    try:
        drained = bridge.measure_drain(drain, Results())
        _, seconds = bridge.take_over(takeover, is_killed=False)
    finally:
        sys.setswitchinterval(interval)
    sizes = {"messages": drain.messages, "round_trip_ms": drain.round_trip, "window": drain.window}
    return {"drain": drained | sizes, "takeover": {"messages": takeover.messages, "seconds": seconds}}


def importing(setup: Setup) -> Raw:
    retained = setup.size(20_000, 200)
    arguments = setup.arguments(f"import --retained {retained} --queued {9 * retained} --timeout {TIMEOUT_SECONDS}")
    return operations.run_import(operations.parse_options(arguments))


PARTS: dict[str, Callable[[Setup], Raw]] = {
    "cluster": cluster,
    "writes": writes,
    "devices": on_a_site(ordinary_devices),
    "mosquitto": mosquitto,
    "idle": on_a_site(idle_pair),
    "restart": restart,
    "failover": on_a_site(failures),
    "deep-queue": on_a_site(deep_queue),
    "bridge": on_a_site(uplink),
    "import": on_a_site(importing),
}
