#!/usr/bin/env python3
"""Measures the cost of persistence and replication per message, and prints a Markdown table.

30 pairs of clients with persistent sessions exchange 176 bytes of JSON at QoS 1. Publishers connect to the first node
and subscribers to the last. Each measurement starts a new cluster with default settings and warms it up. CPU time, disk
writes and context switches are per message, for all nodes together. Requires Linux, a release build and a C compiler.

    Benchmarks/production.py --nodes 3 --loads 1000 --nats /usr/sbin/nats-server
    Benchmarks/production.py --node old=../old/node --node new=.build/release/node --loads saturated --rounds 3
    Benchmarks/production.py --nodes 1 --loads 20 --storage data --flags='--write-delay 1000' --seconds 60

A load is a total number of messages per second, or one of:

    saturated           each publisher keeps 16 messages in flight
    synchronous         each publisher waits for PUBACK before it sends the next message
    offline-saturated   as saturated, but subscribers fetch their queues after the measurement; runs only with a data
                        directory, with raised queue limits and without an acknowledgement delay

At a fixed rate, PUBACK latency counts from the scheduled send time. A short run may miss infrequent writes such as
checkpoints, and the file system's own journal is not counted. The exit status is 1 if a run stalls, or if a message is
lost, duplicated or reordered.
"""

import argparse
import contextlib
import itertools
import json
import math
import shlex
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from types import SimpleNamespace

from cluster import ROOT, Client, cluster, until
from compare import Brokers, free_port, make_mqload, wait_for_listener
from harness.callgrind import executable
from harness.replicas import is_in_step, is_replicated

OFFLINE: str = "offline-saturated"
CLOSED_LOOPS: dict[str, str] = {"saturated": "-w 16", "synchronous": "-w 1 --no-e2e", OFFLINE: "-w 16 --offline"}
NATS: str = "NATS"
NATS_NODES: int = 3
HEADER: str = (
    "| nodes | load | ack delay, ms | broker | storage | messages/s | CPU, µs | written, kB | context switches "
    "| PUBACK p50, ms | p99, ms | GB a day | CPU / memory | CPU / NATS |"
)

Result = dict[str, float]


class RunFailed(Exception):
    pass


@dataclass(frozen=True)
class Scenario:
    nodes: int
    load: str
    delay: float


@dataclass(frozen=True)
class Variant:
    name: str
    binary: str
    storage: str


@contextlib.contextmanager
def dunlin_cluster(options: argparse.Namespace, scenario: Scenario, variant: Variant) -> Iterator[Brokers]:
    flags = ["--console-port", "off"]
    if scenario.load == OFFLINE:
        flags += ["--max-queued-messages", "100000000", "--max-queued-bytes", "64G"]
    settings = argparse.Namespace(node=variant.binary, directory=options.directory)
    with cluster(settings, scenario.nodes, variant.storage == "data", flags=flags + options.flags) as (nodes, _):
        if len(nodes) > 1 and is_replicated(variant.storage, options.flags):
            until(lambda: all(map(is_in_step, nodes)), "the replicas are in sync")
        yield Brokers([node.process for node in nodes], [node.ready["mqtt"] for node in nodes])


def accepts_clients(address: tuple[str, int]) -> bool:
    try:
        Client(SimpleNamespace(address=address)).close()
    except (OSError, AssertionError):
        return False
    return True


@contextlib.contextmanager
def nats_cluster(options: argparse.Namespace) -> Iterator[Brokers]:
    """NATS with its MQTT gateway on JetStream files, two copies of each message, and its default sync interval."""
    addresses = [(host, free_port(host)) for host in (f"127.0.1.{n + 1}" for n in range(NATS_NODES))]
    routes = [f"{host}:{free_port(host)}" for host in (f"127.0.2.{n + 1}" for n in range(NATS_NODES))]
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.directory)))
        logs = [directory / f"{number}.log" for number in range(NATS_NODES)]
        processes = []
        for (host, port), route, log in zip(addresses, routes, logs, strict=True):
            settings = {
                "server_name": f"n{log.stem}",
                "listen": "127.0.0.1:-1",
                "jetstream": {"store_dir": str(log.with_suffix(""))},
                "cluster": {"name": "benchmark", "listen": route, "routes": [f"nats://{peer}" for peer in routes]},
                "mqtt": {"listen": f"{host}:{port}", "stream_replicas": 2},
            }
            configuration = log.with_suffix(".conf")
            configuration.write_text(json.dumps(settings, indent=2))
            with log.open("wb") as file:
                process = subprocess.Popen([options.nats, "-c", str(configuration)], stdout=file, stderr=file)
            stack.enter_context(process)
            stack.callback(process.kill)
            processes.append(process)
        for process, address, log in zip(processes, addresses, logs, strict=True):
            wait_for_listener(process, *address, log)
        # A CONNECT before the election waits several seconds for a timeout.
        until(lambda: any("metadata leader" in log.read_text() for log in logs), "NATS has elected a leader")
        until(lambda: all(map(accepts_clients, addresses)), "NATS accepts MQTT clients")
        yield Brokers(processes, [f"{host}:{port}" for host, port in addresses])


def run_load(options: argparse.Namespace, scenario: Scenario, brokers: Brokers) -> Result:
    hosts = brokers.hosts
    publishers, subscribers = (hosts, hosts[1:] + hosts[:1]) if options.spread else (hosts[:1], hosts[-1:])
    warmup = options.warmup
    if warmup is None:
        warmup = 1 if scenario.load in CLOSED_LOOPS else max(1, 2 * options.pairs / int(scenario.load))
    command = [str(make_mqload(False)), *f"pair -p {options.pairs} -q 1 --keep -s 176 --fill json --json".split()]
    command += CLOSED_LOOPS.get(scenario.load, f"-r {scenario.load} --skip-late").split()
    command += f"-d {options.seconds} --warmup-time {warmup} --ack-delay {scenario.delay}".split()
    command += ["--settle", "50", "--timeout", str(options.timeout)]
    command += ["--pub-host", ",".join(publishers), "--sub-host", ",".join(subscribers)]
    command += ["--pid", ",".join(str(process.pid) for process in brokers.processes)]
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode != 0:
        raise RunFailed(f"{shlex.join(command)}\n{done.stderr}")
    result = json.loads(done.stdout)
    if "ack_us_p50" not in result:
        raise RunFailed("no message was acknowledged after the warm-up; increase --seconds")
    # Under overload, more messages are completed after the warm-up than are sent after it.
    return result | {"rate": result["measured"] / result["seconds"]}


def measure(options: argparse.Namespace, scenario: Scenario, variant: Variant) -> Result:
    with nats_cluster(options) if variant.name == NATS else dunlin_cluster(options, scenario, variant) as brokers:
        return run_load(options, scenario, brokers)


def row(scenario: Scenario, variant: Variant, results: dict[Variant, list[Result]]) -> str:
    def median(field: str, of: Variant = variant) -> float:
        return statistics.median(result[field] for result in results[of])

    cpu, written, rate = median("cpu_us_per_unit"), median("written_bytes_per_unit"), median("rate")
    cells = [str(scenario.nodes), scenario.load, f"{scenario.delay:g}", variant.name, variant.storage, f"{rate:,.0f}"]
    cells += [f"{cpu:,.{2 if cpu < 100 else 0}f}", f"{written / 1000:.2f}", f"{median('switches_per_unit'):.2f}"]
    cells += [f"{median(field) / 1000:.1f}" for field in ("ack_us_p50", "ack_us_p99")]
    cells.append(f"{written * rate * 86_400 / 1e9:,.1f}")
    nats = next((other for other in results if other.name == NATS), variant)
    for baseline in (replace(variant, storage="memory"), nats):
        is_comparable = variant.storage == "data" and baseline != variant and baseline in results
        cells.append(f"{cpu / median('cpu_us_per_unit', baseline):.2f}" if is_comparable else "")
    return f"| {' | '.join(cells)} |"


def variants(options: argparse.Namespace, scenario: Scenario) -> list[Variant]:
    """Baselines come before the variants that are compared with them."""
    chosen = [Variant(NATS, options.nats, "data")] if options.nats and scenario.nodes == NATS_NODES else []
    for storage in ["data"] if scenario.load == OFFLINE else ["memory", "data"]:
        if storage in options.storage:
            chosen += [Variant(name, binary, storage) for name, binary in options.node]
    return chosen


def run_scenario(options: argparse.Namespace, scenario: Scenario) -> bool:
    """Prints each variant's row after its last round, and returns whether all runs succeeded."""
    chosen = variants(options, scenario)
    results: dict[Variant, list[Result]] = {}
    succeeded = True
    for remaining in reversed(range(options.rounds)):
        # The order alternates to cancel drift, and the last round has the baselines first.
        for variant in reversed(chosen) if remaining % 2 else chosen:
            try:
                result = measure(options, scenario, variant)
            except RunFailed as error:
                print(f"FAILED: {variant.name}, {variant.storage}, {scenario}: {error}", file=sys.stderr)
                succeeded = False
            else:
                results.setdefault(variant, []).append(result)
                if options.rounds > 1:
                    single = row(scenario, variant, {variant: [result]})
                    print(f"round {options.rounds - remaining}: {single}", file=sys.stderr)
            if remaining == 0 and variant in results:
                print(row(scenario, variant, results), flush=True)
    return succeeded


def named_binary(text: str) -> tuple[str, str]:
    name, separator, path = text.partition("=")
    return (name, executable(path)) if separator else ("Dunlin", executable(text))


def load(text: str) -> str:
    if text not in CLOSED_LOOPS and not (text.isdecimal() and int(text) > 0):
        raise argparse.ArgumentTypeError(f"'{text}' is neither a positive rate nor one of {', '.join(CLOSED_LOOPS)}")
    return text


def parse_options(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--node", action="append", type=named_binary, metavar="NAME=BINARY", help="repeat to interleave several builds")
    add("--nats", type=executable, metavar="BINARY", help="also run this nats-server in the three-node scenarios")
    add("--nodes", nargs="+", type=int, choices=[1, 2, 3], default=[1, 2, 3], help="cluster sizes (1 2 3)")
    add("--loads", nargs="+", type=load, default=["20", "1000", "20000"], help="see above (20 1000 20000)")
    add("--delays", nargs="+", type=float, default=[0, 5, 50], metavar="MS", help="acknowledgement delays (0 5 50)")
    add("--storage", nargs="+", choices=["memory", "data"], default=["memory", "data"], help="(both)")
    add("--seconds", type=float, default=5, help="duration of each measurement (5)")
    add("--warmup", type=float, metavar="SECONDS", help="(1, or the time for two messages per pair if that is longer)")
    add("--rounds", type=int, default=1, help="report the median of this many runs (1)")
    add("--pairs", type=int, default=30, help="number of publishers, each with its own subscriber (30)")
    add("--spread", action="store_true", help="spread publishers over all nodes, each subscriber on the next node")
    add("--flags", type=shlex.split, default=[], help="additional node options, as in --flags='--shards 1'")
    add("--timeout", type=float, default=10, metavar="SECONDS", help="fail a run after this long without progress (10)")
    add("--directory", default="/var/tmp", help="where to create the data directories; must be on a disk")
    options = parser.parse_args(arguments)
    if not options.node:
        return parse_options([*arguments, "--node", f"Dunlin={ROOT / '.build/release/node'}"])
    if len({NATS, *(name for name, _ in options.node)}) <= len(options.node):
        parser.error(f"each --node needs a unique name other than {NATS}")
    if not all(0 < value < math.inf for value in (options.seconds, options.rounds, options.pairs, options.timeout)):
        parser.error("--seconds, --rounds, --pairs and --timeout must be positive")
    if min(*options.delays, options.warmup or 0) < 0:
        parser.error("--delays and --warmup must not be negative")
    if OFFLINE in options.loads and "data" not in options.storage:
        parser.error(f"{OFFLINE} requires --storage data")
    if options.nats and NATS_NODES not in options.nodes:
        parser.error(f"--nats requires --nodes {NATS_NODES}")
    return options


def main(arguments: list[str]) -> int:
    options = parse_options(arguments)
    print(HEADER, "|---" * (HEADER.count("|") - 1) + "|", sep="\n", flush=True)
    outcomes = [
        run_scenario(options, Scenario(nodes, name, delay))
        for nodes, name in itertools.product(options.nodes, options.loads)
        for delay in ([0] if name == OFFLINE else options.delays)
    ]
    return 0 if all(outcomes) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
