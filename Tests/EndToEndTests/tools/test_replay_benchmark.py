"""`Benchmarks/replay.py` at a small size: its table and exit status, not the times that it measures."""

import subprocess
import sys

import pytest

from support.dunlin import BINARY, ENVIRONMENT, ROOT


def replay(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, str(ROOT / "Benchmarks/replay.py"), "--node", BINARY, *arguments]
    return subprocess.run(command, capture_output=True, text=True, env=ENVIRONMENT)


@pytest.mark.full
def test_the_replay_benchmark_completes_each_scenario_and_fails_only_if_a_goal_is_missed() -> None:
    done = replay("--scale", "0.02")
    assert done.returncode == (3 if "**missed**" in done.stdout else 0), done.stderr
    rows = dict(line.strip("| ").split(" | ")[:2] for line in done.stdout.splitlines()[2:])
    for scenario, clients in [("2 dashboards", 2), ("100 devices", 100), ("20 subscriptions", 1)]:
        assert rows[f"{scenario}: complete replays"] == f"{clients} of {clients}"
        assert {f"{scenario}: longest stall", f"{scenario}: CPU time"} <= rows.keys()
    assert {"2 dashboards: peak memory", "100 devices without replay: CPU time"} <= rows.keys()


@pytest.mark.parametrize(("argument", "error"), [("none", "choose from dashboards"), ("--scale=0", "must be above 0")])
def test_the_replay_benchmark_explains_a_wrong_argument(argument: str, error: str) -> None:
    done = replay(argument)
    assert done.returncode == 2 and error in done.stderr
