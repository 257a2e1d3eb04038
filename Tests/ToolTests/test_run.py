"""`scripts/run` with a fake compiler, because a real build takes many minutes."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
SWIFT = """#!/bin/sh
[ "$1" = build ] || exec echo "Swift version 6.4"
echo "$@" | tee -a builds
"""


@pytest.fixture
def checkout(tmp_path):
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    shutil.copy(ROOT / "Package.swift", tmp_path)
    for name, text in [
        ("bin/swift", SWIFT),
        (".build/release/node", '#!/bin/sh\necho optimized "$@"\n'),
        (".build/test/release/node", '#!/bin/sh\necho unoptimized "$@"\n'),
    ]:
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    return tmp_path


def run(checkout, *command):
    environment = os.environ | {"PATH": f"{checkout}/bin:{os.environ['PATH']}"}
    return subprocess.run(command, cwd=checkout, env=environment, capture_output=True, text=True)


def test_quick_and_optimized_runs_each_start_and_symlink_their_own_binary(checkout):
    for flags, kind in [(["--quick"], "unoptimized"), ([], "optimized")]:
        done = run(checkout, "scripts/run", *flags, "--name", "a")
        assert (done.stdout, "is unoptimized" in done.stderr) == (f"{kind} --name a\n", bool(flags))
        assert "--build-system native" in done.stderr
        for name in ["dunlin", "node"]:
            assert run(checkout, f".build/{name}").stdout == f"{kind}\n"


def test_a_quick_run_uses_the_same_build_options_as_the_tests(checkout):
    run(checkout, "scripts/run", "--quick")
    run(checkout, "scripts/test", "build")
    quick, tests = (checkout / "builds").read_text().splitlines()
    assert quick.removesuffix("--product node") == tests.removesuffix("--build-tests")


def test_the_quick_flag_is_rejected_before_building_unless_it_is_the_first_argument(checkout):
    done = run(checkout, "scripts/run", "--name", "a", "--quick")
    assert done.returncode == 1 and "first argument" in done.stderr
    assert not (checkout / "builds").exists()
