"""`Benchmarks/growth.py` at a small size: its table and exit status, not the times that it measures."""

import subprocess
import sys

import pytest

from support.dunlin import BINARY, ENVIRONMENT, ROOT


def growth(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, str(ROOT / "Benchmarks/growth.py"), "--node", BINARY, *arguments]
    return subprocess.run(command, capture_output=True, text=True, env=ENVIRONMENT)


@pytest.mark.full
def test_the_growth_benchmark_completes_each_phase_of_a_job_and_fails_only_if_a_goal_is_missed() -> None:
    done = growth("sessions", "--scale", "0.01")
    assert done.returncode == (3 if "**missed**" in done.stdout else 0), done.stderr
    rows = [line.strip("| ").split(" | ")[:3] for line in done.stdout.splitlines()[2:]]
    phases = ["create", "serve", "restart", "serve after restart", "failover", "serve after failover"]
    assert rows == [["sessions", phase, "8 → 80"] for phase in phases]


@pytest.mark.parametrize(("argument", "error"), [("none", "choose from clients"), ("--scale=0", "must be above 0")])
def test_the_growth_benchmark_explains_a_wrong_argument(argument: str, error: str) -> None:
    done = growth(argument)
    assert done.returncode == 2 and error in done.stderr
