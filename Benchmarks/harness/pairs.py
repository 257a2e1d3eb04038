"""Starts pairs of nodes, and parses the command lines of their benchmarks."""

from __future__ import annotations

import argparse
import contextlib
import signal
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

from cluster import ROOT, Node, cluster
from harness.callgrind import executable
from harness.device_client import NEVER_EXPIRES, Device
from harness.logins import Results
from harness.remote_brokers import positive, wait_for_replicas

Measure = Callable[[argparse.Namespace, int, Results], object]
RECOMMENDED: tuple[str, ...] = ("--write-delay", "250")


def node_flags(shards: int) -> list[str]:
    return ["--console-port", "off", "--shards", str(shards)]


def with_shards(what: str, shards: int) -> str:
    return f"{what}, {shards} {'shard' if shards == 1 else 'shards'}"


@contextlib.contextmanager
def pair(options: argparse.Namespace, shards: int, *flags: str) -> Iterator[tuple[list[Node], Path]]:
    with cluster(options, count=2, data=True, flags=[*node_flags(shards), *flags]) as (nodes, directory):
        wait_for_replicas(options, nodes)
        yield nodes, directory


def written_bytes(*nodes: Node) -> int:
    counters = [Path(f"/proc/{node.process.pid}/io").read_text() for node in nodes]
    written = sum(int(counter.partition("\nwrite_bytes:")[2].split()[0]) for counter in counters)
    if not written:
        sys.exit("the kernel counts no writes in the data directories; set --directory to a directory on a disk")
    return written


def create_offline_session(node: Node, name: str, topic_filter: str, qos: int = 1) -> None:
    device = Device(node, name, expiry=NEVER_EXPIRES)
    device.subscribe(topic_filter, qos)
    device.disconnect()


class CommandLine:
    """One subcommand for each scenario, which runs once for each number of shards."""

    def __init__(self, description: str | None) -> None:
        self._parser = argparse.ArgumentParser(
            description=description, formatter_class=argparse.RawDescriptionHelpFormatter
        )
        self._scenarios = self._parser.add_subparsers(dest="scenario", required=True)

    def scenario(self, name: str, measure: Measure) -> argparse.ArgumentParser:
        formatter = argparse.ArgumentDefaultsHelpFormatter
        command = self._scenarios.add_parser(name, description=measure.__doc__, formatter_class=formatter)
        command.set_defaults(measure=measure)
        add = command.add_argument
        add("--node", type=executable, default=str(ROOT / ".build/release/node"), help="the Dunlin binary")
        add("--shards", nargs="+", type=positive, default=[1, 2], help="numbers of shards per node")
        add("--timeout", type=positive, default=300, help="seconds to wait for the nodes at each step")
        add("--directory", default="/var/tmp", help="where to create the data directories; must be on a disk")
        return command

    def run(self) -> int:
        options, report = self._parser.parse_args(), Results()
        # Unwinding the stack stops the nodes.
        signal.signal(signal.SIGTERM, lambda number, frame: sys.exit("terminated"))
        for shards in options.shards:
            options.measure(options, shards, report)
        report.print()
        return 3 if report.is_missed else 0
