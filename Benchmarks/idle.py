#!/usr/bin/env python3
"""Measures the wake-ups, CPU time and memory of an idle node in a pair, compared with an idle mosquitto.

Requires Linux and a release build of node.
"""

import argparse
import contextlib
import json
import subprocess
import time
from pathlib import Path

from cells import Cell
from cluster import ROOT, cluster
from compare import start_mosquitto
from harness.replicas import wait_for_backups


def field(status: str, name: str) -> int:
    return int(status.split(f"\n{name}:")[1].split()[0])


class Usage:
    """What a process has used since this object was made."""

    def __init__(self, process: subprocess.Popen[str] | subprocess.Popen[bytes]) -> None:
        self.pid: int = process.pid
        self.waits: dict[str, int] = {}
        self.sample()
        self.first_waits: int = sum(self.waits.values())
        self.first_cpu: float = self.cpu_seconds()
        self.began: float = time.monotonic()

    def cpu_seconds(self) -> float:
        # Linux derives the CPU clock of a process from its ID.
        return time.clock_gettime(~self.pid << 3 | 2)

    def sample(self) -> None:
        """Call it often, because the counter of a thread ends with that thread."""
        for thread in Path(f"/proc/{self.pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                self.waits[thread.name] = field((thread / "status").read_text(), "voluntary_ctxt_switches")

    def result(self) -> dict[str, float]:
        seconds = time.monotonic() - self.began
        status = Path(f"/proc/{self.pid}/status").read_text()
        return {
            "wakeups_per_second": (sum(self.waits.values()) - self.first_waits) / seconds,
            "cpu_ms_per_second": 1000 * (self.cpu_seconds() - self.first_cpu) / seconds,
            "resident_mib": field(status, "VmRSS") / 1024,
            "private_mib": field(status, "RssAnon") / 1024,
        }


def measure(options: argparse.Namespace) -> dict[str, dict[str, float]]:
    with cluster(options, count=2, data=True) as (nodes, directory):
        wait_for_backups(nodes)
        settings = argparse.Namespace(mosquitto=options.mosquitto, pin_broker=[])
        mosquitto = start_mosquitto(settings, Cell("idle", "idle", ""), directory)
        try:
            time.sleep(options.settle)
            usages = {"Dunlin": Usage(nodes[0].process), "mosquitto": Usage(mosquitto.processes[0])}
            for _ in range(options.seconds):
                time.sleep(1)
                for usage in usages.values():
                    usage.sample()
            return {name: usage.result() for name, usage in usages.items()}
        finally:
            mosquitto.stop()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--node", default=str(ROOT / ".build/release/node"), help="the executable")
    parser.add_argument("--mosquitto", default="mosquitto", help="the mosquitto executable")
    parser.add_argument("--settle", type=int, default=15, help="how many seconds to wait first (15)")
    parser.add_argument("--seconds", type=int, default=75, help="how long to measure (75)")
    parser.add_argument("--directory", default="/var/tmp", help="where to create the data directories")
    print(json.dumps(measure(parser.parse_args()), indent=1))


if __name__ == "__main__":
    main()
