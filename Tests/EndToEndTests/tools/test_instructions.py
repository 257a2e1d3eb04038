"""`Benchmarks/instructions.py` with real nodes under callgrind."""

import subprocess
import sys

import pytest

from support.dunlin import BINARY, ROOT


def compare(*arguments):
    command = [sys.executable, ROOT / "Benchmarks/instructions.py", BINARY, *arguments]
    return subprocess.run(command, capture_output=True, text=True)


@pytest.mark.full
@pytest.mark.parametrize("bound, status", [("100", 0), ("-90", 3)])
def test_the_instruction_benchmark_fails_only_if_its_bound_is_exceeded(bound, status, tmp_path):
    done = compare(BINARY, "--scenarios", "local-q0", "--bound", bound, "--profiles", tmp_path)
    assert done.returncode == status, done.stderr
    name, old, new, _ = done.stdout.splitlines()[2].strip("| ").replace(",", "").split(" | ")
    assert name == "local-q0" and int(old) > 100 and int(new) > 100
    assert (tmp_path / "new/local-q0.n1").exists()


@pytest.mark.parametrize(
    "arguments, error", [(["missing"], "not an executable"), ([BINARY, "--scenarios", "none"], "choose from local-q0")]
)
def test_the_instruction_benchmark_explains_invalid_arguments(arguments, error):
    done = compare(*arguments)
    assert done.returncode == 2 and error in done.stderr
