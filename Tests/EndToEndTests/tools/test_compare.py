"""`compare.py --peer` and `gateway.py` with short runs: what they start, print and return, not what is measured."""

import shlex
import shutil
import subprocess
import sys

import pytest

from support.dunlin import BINARY, ENVIRONMENT, ROOT

MOSQUITTO = shutil.which("mosquitto", path="/usr/sbin:/usr/local/sbin:/usr/bin")

pytestmark = pytest.mark.full


def compare(*arguments):
    command = [sys.executable, ROOT / "Benchmarks/compare.py", "--node", BINARY, "--seconds", "0.1", *arguments]
    return subprocess.run(command, capture_output=True, text=True, env=ENVIRONMENT)


@pytest.mark.alone
def test_compare_alternates_between_two_builds_and_passes_if_they_are_identical(mqload_binary):
    done = compare("--cells", "fanin-q0-64", "--peer", f"released={BINARY}", "--pairs", "6", "--bound", "900")
    assert done.returncode == 0, done.stderr
    runs = [line.rsplit(" ", 1)[1] for line in done.stderr.splitlines() if line.startswith("pair ")]
    assert runs == ["Dunlin", "released", "released", "Dunlin"] * 3
    header, _, row = done.stdout.strip().splitlines()
    assert "| Dunlin | released | median ratio | 95 % interval |" in header
    assert row.startswith("| fanin, QoS 0, 64 B |") and row.endswith("| no |")


@pytest.mark.alone
def test_compare_exits_with_3_if_a_scenario_is_slower_than_the_bound(mqload_binary):
    # The bound is so low that any broker is above it.
    done = compare("--cells", "fanin-q0-64", "--peer", f"released={BINARY}", "--pairs", "6", "--bound", "-95")
    assert done.returncode == 3, done.stderr
    assert done.stdout.strip().endswith("| **yes** |")


@pytest.mark.alone
def test_compare_runs_another_broker_given_its_executable_or_its_command_line(mqload_binary):
    peers = [f"--peer=mosquitto={MOSQUITTO}", f"--peer=plain={shlex.quote(MOSQUITTO)} -p {{port}}"]
    done = compare("--cells", "fanin-q0-64", *peers, "--pairs", "6", "--bound", "900")
    assert done.returncode == 0, done.stderr
    assert [line.split(" | ")[2] for line in done.stdout.splitlines() if "median" in line] == ["mosquitto", "plain"]


@pytest.mark.parametrize(
    "arguments, words",
    [
        (["--peer", "/old/node"], "'/old/node' is not NAME=PATH"),
        (["--peer", "released=/old/node"], "there is no such program"),
        (["--peer", f"other={sys.executable}"], "neither Dunlin nor mosquitto: give the whole command, with {port}"),
        (["--peer", f"released={BINARY}", "--pairs", "14"], "a bound of 2 % takes at least 15 pairs"),
        (["--peer", f"Dunlin={BINARY}"], "takes a name of its own"),
        (["--peer", f"released={BINARY}", "--cells", "fan-in"], "no cell matches 'fan-in'"),
    ],
)
def test_compare_explains_invalid_arguments(arguments, words):
    done = compare(*arguments)
    assert done.returncode in (1, 2)
    assert words in done.stderr


def table(done):
    assert done.returncode == 0, done.stderr
    return [[field.strip() for field in line.split("|")[1:-1]] for line in done.stdout.splitlines()[2:]]


def test_the_compare_summary_omits_a_broker_from_scenarios_whose_listener_it_lacks():
    peers = [f"--peer=mosquitto={MOSQUITTO}", f"--peer=plain={shlex.quote(MOSQUITTO)} -p {{port}}"]
    rows = table(compare("--cells", "fanin-q0-64|ws-q1|tls-q1", *peers, "--summary", "--rounds", "1"))
    assert [bool(plain) for _, _, _, plain, _ in rows] == [True, False, False]
    assert all(ours and theirs and ratio for _, ours, theirs, _, ratio in rows)


def gateway(*arguments):
    command = [sys.executable, ROOT / "Benchmarks/gateway.py", "--node", BINARY, *arguments]
    return subprocess.run(command, capture_output=True, text=True, env=ENVIRONMENT)


def test_the_wear_benchmark_counts_the_writes_of_a_stopping_node():
    delivered, *delayed, waiting = table(gateway("wear", "--seconds", "0.5", "--delays", "default"))
    assert [row[1] for row in delayed] == ["10 acknowledged after 5 ms", "10 acknowledged after 50 ms"]
    assert (delivered[1], waiting[1]) == ("10 delivered at once", "10 waiting")
    in_all, before_the_stop = (int(figure.replace(",", "")) for figure in waiting[2:])
    assert in_all > before_the_stop


def test_the_start_benchmark_reuses_saved_data_only_for_the_same_message_count(tmp_path):
    start = ["start", "--rounds", "1", "--keep", tmp_path, "--messages"]
    assert table(gateway(*start, "100"))[0][0] == "100 for 1"
    filled = (tmp_path / "filled").stat().st_mtime_ns
    assert table(gateway(*start, "100"))[0][0] == "100 for 1"
    assert (tmp_path / "filled").stat().st_mtime_ns == filled
    assert "has other data than 200 for 1" in gateway(*start, "200").stderr


def test_the_footprint_benchmark_reports_binary_size_and_memory():
    figures = {title: float(value) for title, value in table(gateway("footprint"))}
    assert figures["stripped program"] > 0
    assert figures["empty node, resident"] > figures["empty node, of that not from files"] > 0
