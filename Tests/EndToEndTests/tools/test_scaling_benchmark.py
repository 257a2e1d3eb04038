"""`Benchmarks/scaling.py` with short runs: its tables and exit status, not the values that it measures."""

import subprocess
import sys

import pytest

from support.dunlin import BINARY, ENVIRONMENT, ROOT


def scaling(arguments):
    command = [sys.executable, ROOT / "Benchmarks/scaling.py", *arguments.split(), "--node", BINARY]
    return subprocess.run(command, capture_output=True, text=True, env=ENVIRONMENT)


def first_table(done):
    return [line.strip("| ").split(" | ") for line in done.stdout.split("\n\n")[0].splitlines()[2:]]


@pytest.mark.full
@pytest.mark.parametrize("bound, status", [(100, 0), (1, 3)])
def test_the_threads_benchmark_fails_only_if_the_busiest_thread_exceeds_the_bound(bound, status):
    done = scaling(f"threads --scenarios q1-moderate-key --pairs 4 --rate 200 --seconds 0.5 --bound {bound}")
    assert done.returncode == status, done.stderr
    [(name, _, _, link_bytes, _, sender, _, receiver)] = first_table(done)
    assert name == "q1-moderate-key" and float(link_bytes) > 0
    assert all(80 <= sum(map(int, shares.split())) <= 110 for shares in (sender, receiver))


@pytest.mark.full
def test_the_storm_benchmark_prints_a_row_for_each_cluster_size_and_scenario():
    clients = "--connects 50 --persistent --will --subscribe"
    done = scaling(f"storm --nodes 3,2 --scenarios sequential,spread {clients} --seconds 0.2 --bound inf")
    assert done.returncode == 0, done.stderr
    assert [row[:2] for row in first_table(done)] == [[n, name] for n in "23" for name in ("sequential", "spread")]


@pytest.mark.full
def test_the_frozen_node_benchmark_names_the_scenarios_above_the_bound():
    done = scaling("frozen --scenarios persistent-returning,subscribe --seconds 0.2 --bound 0")
    assert done.returncode == 3, done.stderr
    assert done.stdout.endswith("Above the bound of 0: connect-persistent-returning, subscribe\n")


@pytest.mark.parametrize(
    "arguments, error",
    [("threads --scenarios none", "choose from q0-saturated-plain"), ("storm --nodes 3,0", "not a positive integer")],
)
def test_the_scaling_benchmark_explains_invalid_arguments(arguments, error):
    done = scaling(arguments)
    assert done.returncode == 2 and error in done.stderr
