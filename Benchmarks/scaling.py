#!/usr/bin/env python3
"""Measures how a cluster scales with cores and nodes, and prints Markdown tables.

    Benchmarks/scaling.py threads --shards 4 --scenarios q1-saturated
    Benchmarks/scaling.py storm --nodes 3,30 --scenarios spread --will
    Benchmarks/scaling.py frozen --data

All nodes run on this host, on loopback addresses. Requires Linux, a release build, iproute2 and a C compiler.
The exit status is 0 if every figure is within the bound, 3 if one is not, and 1 if a run fails.
"""

import argparse
import contextlib
import json
import resource
import secrets
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor

from cluster import ROOT, Client, Node, cluster, quantile, until
from compare import make_mqload
from harness.callgrind import executable
from harness.replicas import is_in_step, is_replicated
from harness.storm import CONNACK, DISCONNECT, TIMEOUT_SECONDS, Storm, connect_packet, expect
from harness.usage import measure

THREAD_SCENARIOS: dict[str, tuple[int, str, str]] = {
    f"q{qos}-{load}-{link}": (qos, load, link)
    for link in ("plain", "key")
    for load in ("saturated", "moderate")
    for qos in (0, 1)
}
STORM_SCENARIOS: list[str] = ["sequential", "one-node", "spread"]
FROZEN_SCENARIOS: list[str] = [
    "connect-clean-new",
    "connect-clean-returning",
    "connect-persistent-new",
    "connect-persistent-returning",
    "retained",
    "subscribe",
]
SEQUENTIAL_CONNECTS: int = 200
# Work that nodes defer, such as batched updates and acknowledgements, counts if it is done within this time.
SETTLE_SECONDS: float = 1
CONNACK_SESSION_PRESENT: bytes = b"\x20\x02\x01\x00"


def print_row(*cells: object) -> None:
    print(f"| {' | '.join(map(str, cells))} |", flush=True)


def print_header(titles: str) -> None:
    print_row(titles)
    print("|---" * (titles.count("|") + 1) + "|")


@contextlib.contextmanager
def start_cluster(options: argparse.Namespace, count: int, *extra_flags: str) -> Iterator[list[Node]]:
    flags = ["--console-port", "off", "--shards", str(options.shards), *extra_flags, *options.flags]
    with cluster(options, count, options.data, flags=flags) as (nodes, _):
        if count > 1 and is_replicated("data" if options.data else "memory", options.flags):
            until(lambda: all(map(is_in_step, nodes)), "the replicas are in sync")
        yield nodes


def send_across(nodes: list[Node], arguments: str) -> dict[str, float]:
    command = [str(make_mqload(False)), "pair", *arguments.split(), "--fill", "json", "--timeout", "30", "--json"]
    command += ["--pub-host", nodes[0].ready["mqtt"], "--sub-host", nodes[1].ready["mqtt"]]
    done = subprocess.run(command, capture_output=True, text=True)
    result = json.loads(done.stdout) if done.returncode == 0 else {}
    if not result.get("delivered") or any(result[name] for name in ("lost", "duplicates", "out_of_order")):
        sys.exit(f"{shlex.join(command)} failed:\n{done.stderr}")
    return result


def threads(options: argparse.Namespace) -> Iterator[str]:
    """Each thread's share of its node's CPU time, with all messages going from one node to another.

    Threads below 1 % are not listed. CPU time and link bytes are per message. With --data, sessions are persistent.
    """
    print_header(
        "scenario | messages/s | p99, ms | link bytes | sender CPU, µs | threads, % | receiver CPU, µs | threads, %"
    )
    for name in options.scenarios:
        qos, load, link = THREAD_SCENARIOS[name]
        arguments = f"-p {options.pairs} -q {qos} -s {options.size} -d {options.seconds}"
        arguments += f" -r {options.rate}" if load == "moderate" else ""
        arguments += " --keep" if options.data else ""
        flags = ["--cluster-secret", secrets.token_hex(16)] if link == "key" else []
        with start_cluster(options, 2, *flags) as nodes, measure(nodes) as usage:
            result = send_across(nodes, arguments)
        cells = [f"{result['deliver_rate']:,.0f}", f"{result['lat_us_p99'] / 1000:.1f}"]
        cells.append(f"{usage.link_bytes / result['delivered']:.1f}")
        for node in nodes:
            cells.append(f"{usage.threads[node.name].total() / 1000 / result['delivered']:.2f}")
            cells.append(" ".join(f"{share:.0f}" for share in usage.thread_shares(node) if share >= 1))
        print_row(name, *cells)
        if max(usage.thread_shares(node)[0] for node in nodes) > options.bound:
            yield name


def raise_file_limit(needed: int) -> None:
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limit < needed:
        sys.exit(f"{needed} open files are needed but the limit is {limit}; raise `ulimit -Hn` or lower --connects")
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))


def storm(options: argparse.Namespace) -> Iterator[str]:
    """The cost of a connect for the whole cluster, less the idle cost, by cluster size.

    New clients connect one at a time (sequential, at most 200), or concurrently to one node or to all nodes (spread).
    Without --window, all TCP connections are opened before the first CONNECT, and times count from the storm's start.
    The ratio compares CPU time with that of the smallest cluster. The bound does not apply to sequential connects.
    """
    raise_file_limit(options.connects + 1000)
    print_header(
        "nodes | scenario | connects/s | p50, ms | p99, ms | link bytes | link segments | CPU, µs | ratio "
        "| disconnect CPU, µs"
    )
    clients = Storm(options.persistent, options.will, options.subscribe)
    smallest: dict[str, float] = {}
    idle_rows = []
    for size in options.nodes:
        with start_cluster(options, size) as nodes:
            addresses = [node.address for node in nodes]
            clients.connect(addresses, "warm-up", size * options.shards, window=1)
            clients.disconnect()
            time.sleep(options.seconds)  # Gossip about the joins must not count as idle cost.
            with measure(nodes) as idle:
                time.sleep(options.seconds)
            idle_percent = idle.cpu_microseconds / 1e4 / idle.seconds / size
            idle_rows.append((size, f"{idle_percent:.2f}", f"{idle.link_bytes / idle.seconds / size:,.0f}"))
            for name in options.scenarios:
                count, window = options.connects, options.window
                targets = addresses if name == "spread" else addresses[:1]
                if name == "sequential":
                    count, window = min(count, SEQUENTIAL_CONNECTS), 1
                with measure(nodes) as connects:
                    began = time.monotonic()
                    if window:
                        times = clients.connect(targets, name, count, window)
                    else:
                        times = clients.connect_at_once(targets, name, count)
                    rate = count / (time.monotonic() - began)
                    time.sleep(SETTLE_SECONDS)
                with measure(nodes) as disconnects:
                    clients.disconnect()
                    time.sleep(SETTLE_SECONDS)
                cpu, link_bytes, segments = (total / count for total in connects.above(idle))
                ratio = cpu / smallest.setdefault(name, cpu)
                cells = [f"{rate:,.0f}", *(f"{1000 * quantile(times, share):,.1f}" for share in (0.5, 0.99))]
                cells += [f"{link_bytes:,.0f}", f"{segments:.2f}", f"{cpu:,.0f}", f"{ratio:.2f}"]
                print_row(size, name, *cells, f"{disconnects.above(idle)[0] / count:,.0f}")
                if name != "sequential" and ratio > options.bound:
                    yield f"{name} with {size} nodes"
    print()
    print_header("nodes | idle CPU per node, % of a core | idle link bytes/s per node")
    for row in idle_rows:
        print_row(*row)


def prepare_request(name: str, node: Node) -> Callable[[int], object]:
    """Returns a function that makes the scenario's request with a given number, starting from 0, and waits for it."""
    is_persistent, is_returning = "persistent" in name, "returning" in name

    def connect(number: int) -> None:
        with socket.create_connection(node.address, TIMEOUT_SECONDS) as connection:
            connection.sendall(connect_packet(name if is_returning else f"{name}-{number}", is_persistent))
            expect(connection, CONNACK_SESSION_PRESENT if is_persistent and is_returning and number else CONNACK)
            connection.sendall(DISCONNECT)

    if name.startswith("connect"):
        return connect
    client = Client(node)
    if name == "subscribe":
        return lambda number: client.subscribe(f"commands/{number}", qos=1)
    return lambda number: client.publish_all([f"state/{number}"], b"x" * 64, retain=True)


def repeat_request(request: Callable[[int], object], seconds: float) -> list[float]:
    """The milliseconds that each request took."""
    times: list[float] = []
    deadline = time.monotonic() + seconds
    while not times or time.monotonic() < deadline:
        began = time.monotonic()
        request(len(times) + 1)
        times.append(1000 * (time.monotonic() - began))
        time.sleep(0.05)
    return times


def frozen(options: argparse.Namespace) -> Iterator[str]:
    """Response times at one node while an unrelated node is stopped with SIGSTOP.

    The stopped node has no clients and is not the measured node's replica node. The scenarios run concurrently from the
    moment it is stopped. Finally the measured node is killed, and another must have all of its retained messages.
    """
    if options.nodes < 3:
        sys.exit("an unrelated node needs a cluster of at least three; raise --nodes")
    with start_cluster(options, options.nodes) as (node, *peers):
        backups = [backup["name"] for backup in node.status().get("replicas", {}).get("backups", [])]
        if not (stopped := next((peer for peer in peers if peer.name not in backups), None)):
            sys.exit("every other node is a backup of the measured node; raise --nodes")
        peers.remove(stopped)
        requests = {name: prepare_request(name, node) for name in options.scenarios}
        for request in requests.values():
            request(0)
        time.sleep(SETTLE_SECONDS)
        stopped.process.send_signal(signal.SIGSTOP)
        with ThreadPoolExecutor(len(requests)) as pool:
            runs = {name: pool.submit(repeat_request, request, options.seconds) for name, request in requests.items()}
        node.stop()
        print_header("scenario | requests | first, ms | p50, ms | max, ms")
        for name, run in runs.items():
            times = run.result()
            print_row(name, len(times), *(f"{value:,.1f}" for value in (times[0], quantile(times, 0.5), max(times))))
            # A connect waits a second for the stopped node's response to its claim.
            if max(times) > options.bound + (1000 if name.startswith("connect") else 0):
                yield name
        retained = len(runs["retained"].result()) + 1 if "retained" in runs else 0
        until(
            lambda: any(peer.status()["broker"]["retained_messages"] >= retained for peer in peers),
            f"a second node has all {retained} retained messages",
        )


def positive(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"'{text}' is not a positive integer")
    return int(text)


def cluster_sizes(text: str) -> list[int]:
    return sorted(map(positive, text.split(",")))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = parser.add_subparsers(required=True, dest="command")

    def add_command(run: Callable[..., Iterator[str]], names: Iterable[str], shards: int) -> Callable[..., object]:
        def matching(text: str) -> list[str]:
            if not (found := [name for name in names if any(part in name for part in text.split(","))]):
                raise argparse.ArgumentTypeError(f"no scenario matches '{text}'; choose from {', '.join(names)}")
            return found

        summary, epilog = str(run.__doc__).splitlines()[0], f"Scenarios: {', '.join(names)}."
        command = commands.add_parser(run.__name__, help=summary, description=run.__doc__, epilog=epilog)
        command.set_defaults(run=run)
        add = command.add_argument
        add("--node", type=executable, default=str(ROOT / ".build/release/node"), help="the Dunlin binary")
        add("--scenarios", type=matching, default="", metavar="TEXT,...", help="only those whose name contains a TEXT")
        add("--shards", type=positive, default=shards, help=f"shards per node (default: {shards})")
        add("--data", action="store_true", help="give each node a data directory")
        add("--directory", help="where data directories are created (default: the temporary directory)")
        add("--flags", type=shlex.split, default=[], help="more node flags, as in --flags='--link-compression off'")
        return add

    add = add_command(threads, THREAD_SCENARIOS, shards=4)
    add("--seconds", type=float, default=3, help="publishing time (default: 3)")
    add("--pairs", type=positive, default=100, help="pairs of publisher and subscriber (default: 100)")
    add("--size", type=positive, default=256, help="bytes of JSON per message (default: 256)")
    add("--rate", type=positive, default=10_000, help="messages per second at moderate load (default: 10000)")
    add("--bound", type=float, default=40, metavar="PERCENT", help="the busiest thread's allowed share (default: 40)")

    add = add_command(storm, STORM_SCENARIOS, shards=1)
    add("--nodes", type=cluster_sizes, default="3,10,30", metavar="N,...", help="cluster sizes (default: 3,10,30)")
    add("--connects", type=positive, default=10_000, help="clients per storm (default: 10000)")
    add("--window", type=positive, help="the most clients that wait for a reply at once (default: all)")
    add("--persistent", action="store_true", help="clients have persistent sessions")
    add("--will", action="store_true", help="clients have wills")
    add("--subscribe", action="store_true", help="each client also subscribes to a topic of its own")
    add("--seconds", type=float, default=3, help="time over which the idle cost is measured (default: 3)")
    add("--bound", type=float, default=3, metavar="RATIO", help="the allowed ratio (default: 3)")

    add = add_command(frozen, FROZEN_SCENARIOS, shards=2)
    add("--nodes", type=positive, default=3, help="cluster size (default: 3)")
    add("--seconds", type=float, default=8, help="how long the node is stopped (default: 8)")
    add("--bound", type=float, default=250, metavar="MS", help="the allowed delay (default: 250)")
    return parser.parse_args()


def main() -> int:
    options = parse_arguments()
    if not shutil.which("ss"):
        sys.exit("ss is not installed; install it with: apt-get install iproute2")
    # Unwinds the stack, so that no node is left behind.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    try:
        # Each command prints its table and yields the scenarios that exceed the bound.
        exceeded = list(options.run(options))
    except OSError as error:
        sys.exit(f"the run failed: {error}")
    if exceeded:
        print(f"\nAbove the bound of {options.bound:g}: {', '.join(exceeded)}")
    return 3 if exceeded else 0


if __name__ == "__main__":
    sys.exit(main())
