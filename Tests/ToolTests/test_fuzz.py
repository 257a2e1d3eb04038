"""The parts of scripts/fuzz that need no build."""

import re
import runpy
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
SCRIPT = ROOT / "scripts/fuzz"


def test_the_script_can_run_every_fuzz_target():
    entries = dict(re.findall(r'case "(\w+)": (\w+)\.self', (ROOT / "Tests/Fuzzer/EntryPoints.swift").read_text()))
    assert list(entries) == runpy.run_path(str(SCRIPT))["TARGETS"]
    assert set(entries.values()) == {path.stem for path in ROOT.glob("Tests/*Tests/**/*FuzzTarget.swift")}


@pytest.mark.parametrize(
    "arguments, error",
    [
        (["mqt"], "unknown target"),
        (["--seconds", "0"], "at least 1"),
        (["--replay", __file__], "exactly one target"),
        (["--replay", str(ROOT), "mqtt"], "not a file"),
    ],
)
def test_the_fuzz_script_rejects_invalid_arguments_before_building(arguments, error):
    done = subprocess.run([SCRIPT, *arguments], capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (2, "")
    assert error in done.stderr
