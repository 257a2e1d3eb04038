#!/usr/bin/env python3
"""Runs each job that can grow at a usual size and at ten times that, and prints a Markdown table of the costs.

Requires Linux, a release build of node, and the tests' Python. The pair has the settings of `init` and two shards per
node, but its clients use neither TLS nor passwords. All clients use one node. A job has these phases:

    create      the clients create their sessions, subscriptions and messages
    serve       the clients return, and verify their messages; this is repeated after the restart and the failover
    restart     both nodes are killed, start again, and synchronize; the lowest CPU time of three counts
    failover    the clients' node is killed, and its partner adopts the sessions

CPU time is that of both nodes, less that of an empty pair in the same phase. Growth is the factor by which the CPU time
per item rises. A time below 50 ms cannot be measured reliably, so the usual size is taken to cost at least that, and
the growth is then left out unless it misses the goal. A stall is the CPU time that an event loop uses while another
client waits for it. Memory is the difference between the serving node's peaks at the two sizes, per additional item.

The exit status is 0 if no growth exceeds 2 and no stall exceeds 100 ms, 3 if one does, and 1 if a run fails.
"""

import argparse
import contextlib
import math
import resource
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from cluster import ROOT, Node, are_in_step
from harness.callgrind import executable
from harness.cost import TIMEOUT_SECONDS, Cost, are_idle, cpu_seconds, measure_cost, wait_until_idle
from harness.deep_queues import wait
from harness.growth_jobs import JOBS, Clients, Job
from harness.replicas import is_in_step
from harness.rigs import STALL_MILLISECONDS_MAX, initial_pair

FACTOR: int = 10
GROWTH_MAX: float = 2
RESOLUTION_SECONDS: float = 0.05
RESTARTS: int = 3
# Longer than the write delay of `init`, within which the loss of both nodes may lose messages.
WRITE_SECONDS: float = 0.5
HEADER: str = (
    "| job | phase | items | CPU seconds | µs per item | growth | longest stall, ms | bytes per item | goals |\n"
    "|---|---|---|---|---|---|---|---|---|"
)


def wait_for(nodes: list[Node], condition: Callable[[], bool], what: str) -> None:
    """Asks only idle nodes for their status, so that the number of requests does not grow with the job."""
    wait(lambda: are_idle(nodes) and condition(), what, TIMEOUT_SECONDS, interval=0)


def restart(first: Node, second: Node, directory: Path) -> Cost:
    """Stalls are measured from when the first node is idle, so they cover only its partner's return."""
    nodes: list[Node] = [first, second]
    wait_until_idle(nodes)
    time.sleep(WRITE_SECONDS)
    # As in a power cut, neither node gets to see the other fail.
    for node in nodes:
        node.process.send_signal(signal.SIGSTOP)
    for node in nodes:
        node.stop()
    first.start()
    wait_until_idle([first])
    start_seconds: float = cpu_seconds([first])
    with measure_cost(first, directory) as cost:
        second.start([first])
        wait_for(nodes, lambda: are_in_step(nodes) and all(map(is_in_step, nodes)), "the restarted nodes are in sync")
    cost.cpu_seconds += start_seconds + cpu_seconds([second])
    return cost


def cheapest_restart(first: Node, second: Node, directory: Path) -> Cost:
    """Starting the processes costs more than a job of the usual size, and its variation would hide the job's cost."""
    costs: list[Cost] = [restart(first, second, directory) for _ in range(RESTARTS)]
    cheapest: Cost = min(costs, key=lambda cost: cost.cpu_seconds)
    return replace(cheapest, stall_seconds=max(cost.stall_seconds for cost in costs))


def fail_over(victim: Node, survivor: Node, directory: Path, sessions: int) -> Cost:
    def has_adopted() -> bool:
        status = survivor.status()
        is_alone: bool = all(peer["state"] != "connected" for peer in status["links"]["peers"])
        return is_alone and status["broker"]["clients_disconnected"] >= sessions and not status["replicas"]["stand_ins"]

    wait_for([victim, survivor], lambda: is_in_step(victim), "the replica is in sync")
    with measure_cost(survivor, directory) as cost:
        victim.stop()
        wait_for([survivor], has_adopted, f"the remaining node has adopted {sessions:,} sessions")
    return cost


def serve(job: Job, node: Node, directory: Path, *peers: Node) -> Cost:
    job.resume(node)
    with measure_cost(node, directory, *peers) as cost:
        job.serve(node)
    return cost


def run_phases(options: argparse.Namespace, job: Job) -> dict[str, Cost]:
    costs: dict[str, Cost] = {}
    with contextlib.ExitStack() as stack:
        flags: list[str] = job.flags(Path(stack.enter_context(tempfile.TemporaryDirectory())))
        (first, second), directory = stack.enter_context(initial_pair(options, *flags))
        stack.callback(job.close_connections)
        with measure_cost(first, directory, second) as costs["create"]:
            job.create(first)
            job.prepare(first)
        costs["serve"] = serve(job, first, directory, second)
        job.prepare(first)
        costs["restart"] = cheapest_restart(first, second, directory)
        costs["serve after restart"] = serve(job, first, directory, second)
        job.prepare(first)
        costs["failover"] = fail_over(first, second, directory, job.sessions)
        costs["serve after failover"] = serve(job, second, directory)
    return costs


def subtract_fixed_costs(costs: dict[str, Cost], empty: dict[str, Cost]) -> dict[str, Cost]:
    """Subtracts an empty pair's CPU time, and that of timers and stall probes for as long as a phase took longer."""
    net: dict[str, Cost] = {}
    for phase, cost in costs.items():
        idle: Cost = empty["serve after failover" if "failover" in phase else "serve"]
        extra_seconds: float = cost.elapsed_seconds - empty[phase].elapsed_seconds
        fixed: float = empty[phase].cpu_seconds + extra_seconds * idle.cpu_seconds / idle.elapsed_seconds
        net[phase] = replace(cost, cpu_seconds=max(0, cost.cpu_seconds - fixed))
    return net


@dataclass
class Comparison:
    """One phase of a job at both sizes."""

    size: int
    usual: Cost
    large: Cost
    has_fixed_traffic: bool = False

    @property
    def growth(self) -> float:
        """A lower bound if the cost at the usual size is below the resolution."""
        work: int = 1 if self.has_fixed_traffic else FACTOR
        return self.large.cpu_seconds / work / max(self.usual.cpu_seconds, RESOLUTION_SECONDS)

    @property
    def missed_goals(self) -> list[str]:
        stall: float = 1000 * max(self.usual.stall_seconds, self.large.stall_seconds)
        return ["growth"] * (self.growth > GROWTH_MAX) + ["stall"] * (stall > STALL_MILLISECONDS_MAX)

    def cells(self) -> list[str]:
        usual, large, large_size = self.usual, self.large, FACTOR * self.size
        growth: str = f"{self.growth:.1f}"
        if usual.cpu_seconds < RESOLUTION_SECONDS:
            growth = f"≥ {growth}" if self.growth > GROWTH_MAX else ""
        per_item: str = f"{1e6 * usual.cpu_seconds / self.size:,.1f} → {1e6 * large.cpu_seconds / large_size:,.1f}"
        return [
            f"{self.size:,} → {large_size:,}",
            f"{usual.cpu_seconds:.2f} → {large.cpu_seconds:.2f}",
            "" if self.has_fixed_traffic else per_item,
            growth,
            f"{1000 * usual.stall_seconds:,.0f} → {1000 * large.stall_seconds:,.0f}",
            f"{max(0, large.peak_resident_bytes - usual.peak_resident_bytes) / (large_size - self.size):,.0f}",
            f"**missed**: {', '.join(self.missed_goals)}" if self.missed_goals else "met",
        ]


def usual_size(job: type[Job], scale: float) -> int:
    return min(job.usual_size_max, math.ceil(job.usual_size * scale))


def compare(options: argparse.Namespace, job: type[Job], empty: dict[str, Cost]) -> dict[str, Comparison]:
    size: int = usual_size(job, options.scale)
    usual, large = (subtract_fixed_costs(run_phases(options, job(count)), empty) for count in (size, FACTOR * size))
    return {
        phase: Comparison(size, usual[phase], large[phase], job.has_fixed_traffic and phase.startswith("serve"))
        for phase in usual
    }


def parse_options() -> argparse.Namespace:
    summaries: list[str] = [f"  {name:11} {str(job.__doc__).splitlines()[0]}" for name, job in JOBS.items()]
    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog="\n".join(["jobs:", *summaries]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("jobs", nargs="*", default=list(JOBS), metavar="JOB", help="the jobs to run (all)")
    parser.add_argument("--node", type=executable, default=str(ROOT / ".build/release/node"), help="the executable")
    parser.add_argument("--directory", default="/var/tmp", help="where to create the data directories")
    parser.add_argument("--scale", type=float, default=1, help="multiplies the sizes, as far as a node allows (1)")
    options = parser.parse_args()
    if unknown := set(options.jobs) - JOBS.keys():
        parser.error(f"unknown job {min(unknown)}; choose from {', '.join(JOBS)}")
    if not 0 < options.scale <= 10:
        parser.error("--scale must be above 0 and at most 10")
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    # A node reserves some descriptors for itself.
    if "clients" in options.jobs and limit < FACTOR * usual_size(Clients, options.scale) + 1000:
        parser.error(f"the open file limit of {limit} is too low; raise it or lower --scale")
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    return options


def main() -> int:
    options = parse_options()
    sys.path.append(str(ROOT / "Tests/EndToEndTests"))
    empty: dict[str, Cost] = run_phases(options, Job(0))
    is_missed: bool = False
    print(HEADER, flush=True)
    for name in options.jobs:
        for phase, comparison in compare(options, JOBS[name], empty).items():
            print("|", " | ".join([name, phase, *comparison.cells()]), "|", flush=True)
            is_missed |= bool(comparison.missed_goals)
    return 3 if is_missed else 0


if __name__ == "__main__":
    sys.exit(main())
