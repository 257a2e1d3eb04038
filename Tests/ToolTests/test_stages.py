"""How scripts/test reports its stages and rejects wrong arguments."""

import contextlib
import os
import pty
import subprocess
from pathlib import Path

import pytest

SCRIPTS = Path(__file__).resolve().parents[2] / "scripts"
PASSING = """echo '✔ Test "quiet" passed after 0.1 seconds.
✔ Test run with 1 test in 1 suite passed after 0.1 seconds.'"""


def command(folder, stages):
    script = f'set -euo pipefail; . "$0/lib/common.sh"; . "$0/lib/stages.sh"; cd "$1"; {stages}; summarize'
    return ["bash", "-c", script, SCRIPTS, folder]


def run_stages(folder, stages):
    return subprocess.run(command(folder, stages), capture_output=True, text=True)


def test_the_output_of_passing_tests_goes_to_a_file(tmp_path):
    done = run_stages(tmp_path, f"stage unit {PASSING}; stage e2e echo '=== 4 passed, 9 deselected in 1.20s ==='")
    assert (done.returncode, done.stdout.splitlines()[-1]) == (0, "5 passed, 0 failed")
    assert "quiet" not in done.stdout
    assert "quiet" in (tmp_path / ".build/logs/unit.log").read_text()


def test_a_failed_stage_fails_the_run_but_later_stages_still_run(tmp_path):
    failing = "sh -c 'echo the reason; echo === 2 failed, 3 passed, 1 error in 1.20s ===; exit 1'"
    done = run_stages(tmp_path, f"stage e2e {failing}; stage unit {PASSING}")
    assert (done.returncode, done.stdout.splitlines()[-1]) == (1, "4 passed, 3 failed")
    assert "the reason" in done.stdout
    assert "'e2e'" in done.stderr


def test_durations_are_recorded_for_each_file_and_suite(tmp_path):
    lines = [
        '✔ Suite "Wills after a crash" passed after 2.5 seconds.',
        "1.50s call  a.py::x",
        "2.00s setup a.py::y[1 2]",
    ]
    (tmp_path / "output").write_text("\n".join(lines))
    run_stages(tmp_path, "stage all cat output")
    assert (tmp_path / ".build/logs/durations.txt").read_text() == '    3.5  a.py\n    2.5  "Wills after a crash"\n'


def test_a_crash_without_a_summary_fails_the_run(tmp_path):
    assert run_stages(tmp_path, f"stage unit {PASSING}; stage e2e false").returncode == 1


def test_a_run_without_tests_fails(tmp_path):
    done = run_stages(tmp_path, "stage unit true")
    assert done.returncode == 1 and "no test matched" in done.stderr


def resume(folder, prelude="is_resuming=1", argument=""):
    """Runs a stage that passes and one that fails. Returns those that were executed."""
    stages = f"""{prelude}; sources=$(fingerprint -true)
        good() {{ echo good >>.build/ran; {PASSING}; }}
        bad() {{ echo bad >>.build/ran; false; }}
        rm -f .build/ran; resumable "$sources" good good {argument}; resumable "$sources" bad bad"""
    done = run_stages(folder, stages)
    assert (done.returncode, done.stdout.splitlines()[-1]) == (1, "1 passed, 0 failed"), done.stderr
    return (folder / ".build/ran").read_text().split()


def test_a_resumed_run_repeats_only_what_has_not_passed(tmp_path):
    assert resume(tmp_path) == ["good", "bad"]
    assert resume(tmp_path) == ["bad"]
    assert resume(tmp_path, argument="-k wills") == ["good", "bad"]


@pytest.mark.parametrize(
    "change",
    [
        "is_resuming=0",
        "echo edited >a.swift",
        "touch b.swift",
        "rm a.swift",
        "export DUNLIN_KILLS=1234",
        """echo '"revision" : "1"' >Package.resolved""",
        "swift() { echo Swift version 9; }",
        "stage good true",
    ],
)
def test_a_resumed_run_repeats_a_passed_stage_after_a_change(tmp_path, change):
    (tmp_path / "a.swift").touch()
    resume(tmp_path)
    assert resume(tmp_path, f"is_resuming=1; {change}") == ["good", "bad"]


@pytest.mark.parametrize(
    "ci, path, status, is_shown",
    [
        ("", "Sources/a.swift", 0, True),
        ("true", "Sources/a.swift", 1, True),
        ("true", "Tests/a.swift", 1, True),
        ("true", ".build/checkouts/nio/Sources/a.swift", 0, False),
    ],
)
def test_compiler_warnings_in_project_sources_fail_the_build_only_in_ci(tmp_path, ci, path, status, is_shown):
    (tmp_path / "output").write_text(f"{tmp_path}/{path}:1:2: \x1b[1;33mwarning: \x1b[0munused\n")
    done = run_stages(tmp_path, f"CI={ci}; stage build check_warnings output; stage unit {PASSING}")
    assert (done.returncode, "unused" in done.stdout) == (status, is_shown)


@pytest.mark.parametrize(
    "output, progress",
    [("echo '[3/8] Compiling A'", b"step 3/8"), ("echo '[gw1] [ 42%] PASSED a'", b"42 %"), (PASSING, b"tests: 1")],
    ids=["build", "pytest", "swift"],
)
def test_a_terminal_shows_progress_while_a_stage_runs(tmp_path, output, progress):
    screen, terminal = pty.openpty()
    stages = f"TERM=xterm; slow() {{ {output}; cat; }}; stage slow slow; stage unit {PASSING}"
    with subprocess.Popen(command(tmp_path, stages), stdin=subprocess.PIPE, stdout=terminal) as process:
        os.close(terminal)
        shown = b""
        while progress not in shown:
            shown += os.read(screen, 4096)
        process.stdin.close()
        # Reading fails once every process has closed the terminal.
        with contextlib.suppress(OSError), open(screen, "rb") as rest:
            rest.read()
    assert process.returncode == 0


@pytest.mark.parametrize(
    "arguments, error",
    [
        (["unti"], "unknown command"),
        (["e2e"], "needs a pattern"),
        (["unit", "Will", "--full"], "first argument"),
        (["--sanitize"], "'address' or 'thread'"),
        (["--sanitize", "memory"], "'address' or 'thread'"),
        (["--full", "--sanitize", "thread"], "give either"),
    ],
)
def test_the_test_script_rejects_invalid_arguments_before_building(arguments, error):
    done = subprocess.run([SCRIPTS / "test", *arguments], capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (1, "")
    assert error in done.stderr
