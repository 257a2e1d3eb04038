#!/usr/bin/env python3
"""Checks the time and memory targets that end-to-end tests measure but do not assert.

    Benchmarks/bounds.py
    Benchmarks/bounds.py --filter gossip --save /tmp/measurements.jsonl
    Benchmarks/bounds.py --evaluate /tmp/measurements.jsonl

Run it as root on an idle machine, with an optimized build. The tests run one at a time. If a name is recorded more
than once, its highest value counts. The exit status is 1 if a bound is exceeded, a value is missing or a test fails.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[1]
TESTS = ROOT / "Tests/EndToEndTests"
PYTHON = ROOT / ".build/venv/bin/python"


class Bound(NamedTuple):
    name: str
    limit: float
    # The pytest node ID that records it, relative to TESTS.
    test: str


BOUNDS = [
    Bound("client.failover_outage_seconds", 2, "client/test_client_failover.py"),
    Bound(
        "console.probe_seconds",
        5,
        "http_api/test_console.py::test_unusual_requests_are_answered_and_idle_connections_block_nobody",
    ),
    Bound(
        "console.ping_p25_seconds",
        0.025,
        "web_console/test_console_socket.py::test_the_console_websocket_answers_pings_without_a_batching_delay",
    ),
    Bound(
        "deep_queue.extra_memory_mib",
        64,
        "sessions/test_deep_queues.py::test_deep_queues_migrate_to_another_node_without_loss",
    ),
    Bound(
        "deep_queue.bystander_puback_seconds",
        2,
        "sessions/test_deep_queues.py::test_live_traffic_continues_on_a_slow_link",
    ),
    Bound(
        "demo.ready_seconds",
        3,
        "commands/test_demo.py::test_two_demos_run_side_by_side_and_ignore_inherited_settings",
    ),
    Bound(
        "distant_link.round_trips",
        12.5,
        "real_clients/test_client_patterns.py::test_retained_messages_cross_a_distant_link_in_few_round_trips",
    ),
    Bound("gateway.reconnect_seconds", 3.5, "deployment/test_gateway_pair.py"),
    Bound(
        "gossip.kill_detection_p99_seconds",
        0.25,
        "gossip/test_gossip_times.py::test_every_node_detects_a_killed_process",
    ),
    Bound(
        "gossip.silence_detection_p99_seconds",
        3,
        "gossip/test_gossip_times.py::test_every_node_detects_an_unreachable_host",
    ),
    Bound("gossip.false_failures_on_busy_cores", 0, "gossip/test_gossip_times.py::test_nobody_dies_of_busy_cores"),
    Bound("hostile.witness_round_trip_seconds", 2, "limits/test_hostile_conduct.py"),
    Bound("hostile.overlapping_filters_seconds", 1, "limits/test_hostile_conduct.py"),
    Bound("hostile.keep_alive_close_seconds", 5, "limits/test_hostile_conduct.py"),
    Bound("hostile.connect_timeout_lateness_seconds", 5, "limits/test_hostile_conduct.py"),
    Bound(
        "links.route_under_churn_seconds",
        2,
        "cluster/test_load.py::test_subscriptions_that_change_without_end_do_not_hold_up_the_links",
    ),
    Bound(
        "migration.connack_p50_seconds",
        0.1,
        "sessions/test_takeover.py::test_a_session_with_a_thousand_queued_messages_moves_at_once",
    ),
    Bound("open_files.cpu_cores", 0.3, "limits/test_open_files.py"),
    Bound("partition.heal_seconds", 2, "cluster/test_partitions.py"),
    Bound("partition.relay_seconds", 5, "cluster/test_partitions.py"),
    Bound("partition.relay_replacement_seconds", 2, "cluster/test_partitions.py"),
    Bound(
        "replication.puback_during_stall_seconds",
        1,
        "failover/test_failover_second.py::test_a_replica_node_with_a_stalled_disk_does_not_block_its_primary",
    ),
    Bound("slow_consumers.latency_p99_ratio", 3, "queues/test_slow_consumers.py"),
    Bound("will.delay_lateness_seconds", 4, "protocol/test_black_box.py::test_a_will_waits_for_its_delay"),
    Bound(
        "work_queue.extra_memory_mib",
        64,
        "queues/test_work_queues.py::test_new_workers_drain_a_backlog_after_a_node_is_killed",
    ),
]


def run_tests(bounds: list[Bound], node: Path, measurements: Path) -> bool:
    """Runs the tests that record these values, and returns whether they passed."""
    measurements.write_text("")
    environment = os.environ | {
        "DUNLIN_NODE": str(node.resolve()),
        "DUNLIN_FULL": "1",
        "DUNLIN_MEASUREMENTS": str(measurements.resolve()),
    }
    tests = sorted({bound.test for bound in bounds})
    # A single worker runs the tests serially in its own network namespace, which only root can create.
    workers = "-n1" if os.geteuid() == 0 else "-n0"
    command = [str(PYTHON), "-m", "pytest", "-q", workers, *tests]
    return subprocess.run(command, cwd=TESTS, env=environment, stdout=sys.stderr).returncode == 0


def read_measurements(path: Path) -> dict[str, list[float]]:
    values: dict[str, list[float]] = {}
    for number, line in enumerate(path.read_text().splitlines(), 1):
        try:
            entry = json.loads(line)
            values.setdefault(entry["name"], []).append(float(entry["value"]))
        except (ValueError, KeyError, TypeError):
            sys.exit(f"{path} line {number}: expected a JSON object with a name and a numeric value")
    return values


def evaluate(bounds: list[Bound], measurements: Path) -> bool:
    """Prints each value next to its bound, and returns whether all bounds are met."""
    recorded = read_measurements(measurements)
    print("| name | measured | bound | result |\n|---|---|---|---|")
    all_met = True
    for bound in bounds:
        measured, result = "-", "MISSING"
        if values := recorded.get(bound.name):
            measured = f"{max(values):.4g}"
            result = "ok" if all(value <= bound.limit for value in values) else "EXCEEDED"
        print(f"| {bound.name} | {measured} | {bound.limit:g} | {result} |")
        all_met &= result == "ok"
    return all_met


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--filter", default="", metavar="TEXT", help="only check bounds whose name contains TEXT")
    parser.add_argument("--node", type=Path, default=ROOT / ".build/release/node", help="broker executable to measure")
    source = parser.add_mutually_exclusive_group()
    source.add_argument("--evaluate", type=Path, metavar="FILE", help="read measurements from FILE and run no tests")
    source.add_argument("--save", type=Path, metavar="FILE", help="write the measurements to FILE")
    options = parser.parse_args(arguments)

    bounds = [bound for bound in BOUNDS if options.filter in bound.name]
    if not bounds:
        parser.error(f"no bound matches '{options.filter}'")
    if options.evaluate:
        return 0 if evaluate(bounds, options.evaluate) else 1
    for path, remedy in [(options.node, "swift build -c release"), (PYTHON, "scripts/lint")]:
        if not path.exists():
            parser.error(f"{path} does not exist; run `{remedy}` first")
    with tempfile.TemporaryDirectory() as directory:
        measurements = options.save or Path(directory) / "measurements.jsonl"
        passed = run_tests(bounds, options.node, measurements)
        all_met = evaluate(bounds, measurements)
    if not passed:
        print("Tests failed; see the output above.", file=sys.stderr)
    return 0 if passed and all_met else 1


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except OSError as error:
        sys.exit(str(error))
