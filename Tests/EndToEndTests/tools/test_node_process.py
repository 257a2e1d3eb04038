"""A node that exits by itself fails a test that would otherwise pass."""

import os
import subprocess
import sys
from pathlib import Path

from support.dunlin import PATIENCE

TESTS = """
import os, signal

def end(node, number):
    os.kill(node.process.pid, number)
    node.process.wait()
    return node

def test_crash(cluster):
    end(cluster.node(environment={"SWIFT_BACKTRACE": "enable=no"}), signal.SIGSEGV)

def test_clean_exit(cluster):
    end(cluster.node(), signal.SIGTERM).terminate()

def test_restart(cluster):
    end(cluster.node(), signal.SIGKILL).start_anywhere()

def test_report(cluster):
    with cluster.node().log_path.open("a") as log:
        log.write("WARNING: ThreadSanitizer: data race\\n")

def test_requested_exits(cluster):
    node = cluster.node()
    node.kill()
    node.start_anywhere().terminate()
"""


def test_a_test_fails_if_a_node_exits_without_being_asked_to(tmp_path):
    (tmp_path / "test_exits.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-p", "conftest", "-rA", "--basetemp", tmp_path.parent / "exits"]
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[1])}
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=3 * PATIENCE)
    assert "4 failed, 1 passed in" in done.stdout, done.stdout + done.stderr
    assert "exited unexpectedly with status -11" in done.stdout and "n1 crashed" in done.stdout
    assert "PASSED test_exits.py::test_requested_exits" in done.stdout
