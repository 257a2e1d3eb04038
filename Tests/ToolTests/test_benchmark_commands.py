"""Most benchmarks take too long for a test, which can still show that they start."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

BENCHMARKS = Path(__file__).resolve().parents[2] / "Benchmarks"
COMMANDS = sorted(path.stem for path in BENCHMARKS.glob("*.py") if os.access(path, os.X_OK))


@pytest.mark.parametrize("command", COMMANDS)
def test_a_command_can_be_imported_first(command):
    subprocess.run([sys.executable, "-c", f"import {command}"], cwd=BENCHMARKS, check=True)
