"""`dunlin demo`: its three modes, its cleanup, and the promise that a node can be killed as soon as it reports."""

import contextlib
import json
import os
import pty
import re
import select
import signal
import subprocess
import sys
import tempfile
import termios
import time
import urllib.request
from pathlib import Path

import pytest

from support import measurements
from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, ROOT, scaled, until
from support.recipes import blocks

ROUNDS = int(os.environ.get("DUNLIN_DEMO_ROUNDS") or scaled(2, 6))


class Sandbox:
    """Runs demos with their own TMPDIR, by which their files and processes can be found."""

    def __init__(self, folder):
        self.folder = folder
        self.environment = ENVIRONMENT | {"TMPDIR": str(folder)}
        self.demos = []

    def start(self, *words, **variables):
        demo = subprocess.Popen(
            [BINARY, "demo", *words],
            env=self.environment | variables,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        self.demos.append(demo)
        return demo

    def processes(self):
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if bytes(self.folder) in (process / "environ").read_bytes() + (process / "cmdline").read_bytes():
                    found.append(int(process.name))
        return found

    def leftovers(self):
        return self.processes() + list(self.folder.iterdir())


@pytest.fixture
def sandbox():
    # The demo avoids a TMPDIR as long as pytest's own folders, because of the limit for the path of a Unix socket.
    with tempfile.TemporaryDirectory() as folder:
        sandbox = Sandbox(Path(folder))
        yield sandbox
        for demo in sandbox.demos:
            demo.terminate()
            demo.communicate(timeout=PATIENCE)
        until(lambda: not sandbox.leftovers(), "the demo's processes and files are gone")


def mosquitto(program, node, *words):
    command = [f"mosquitto_{program}", "-h", node["host"], "-p", str(node["port"]), "-t", "alarm", "-q", "1", *words]
    return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=True).stdout


@pytest.mark.parametrize("number", range(ROUNDS))
def test_killing_a_node_as_soon_as_the_addresses_appear_loses_nothing(sandbox, number):
    demo = sandbox.start("--json")
    nodes = json.loads(demo.stdout.readline())["nodes"]
    assert len(nodes) == 3
    # Six rounds cover every pair of a killed node and a survivor.
    victim = nodes.pop(number % 3)
    survivor = nodes[number // 3 % 2]
    mosquitto("sub", victim, "-i", "logger", "-c", "-E")
    mosquitto("pub", victim, "-m", "overheated")
    os.kill(victim["pid"], signal.SIGKILL)
    assert mosquitto("sub", survivor, "-i", "logger", "-c", "-C", "1", "-W", "30") == "overheated\n"
    until(lambda: not Path(f"/proc/{victim['pid']}").exists(), "the demo has reaped the killed node")


@pytest.mark.full
def test_two_demos_run_side_by_side_and_ignore_inherited_settings(sandbox):
    started = time.monotonic()
    first = sandbox.start("--json")
    reports = [json.loads(first.stdout.readline())]
    measurements.record("demo.ready_seconds", time.monotonic() - started)
    second = sandbox.start("--json", "--nodes", "2", DUNLIN_CONFIG="/missing.yaml", DUNLIN_REPLICAS="0")
    reports.append(json.loads(second.stdout.readline()))
    for report, count in zip(reports, (3, 2), strict=True):
        assert "/#key=" in report["console"]
        for node in report["nodes"]:
            command = [BINARY, "check", "--json", "--node", node["socket"]]
            assert json.loads(subprocess.check_output(command, env=ENVIRONMENT))["members"]["all"] == count
            assert urllib.request.urlopen(node["console"] + "readyz", timeout=PATIENCE).status == 200
            assert "replica is in sync" in Path(node["log"]).read_text()
    for demo, number in [(first, signal.SIGINT), (second, signal.SIGHUP)]:
        demo.send_signal(number)
        assert demo.wait(PATIENCE) == 0
    assert sandbox.leftovers() == []


def test_a_command_gets_the_cluster_and_the_standard_streams_and_sets_the_exit_status(sandbox):
    script = (
        'sleep 600 & cat; echo "$MQTT_HOST:$MQTT_PORT $MQTT_SERVERS $DEMO_PIDS $DEMO_JSON"; "$0" check >&2 && exit 7'
    )
    demo = sandbox.start("--nodes", "1", "--", "sh", "-c", script, BINARY)
    echoed, first, servers, pids, report = demo.communicate("input\n", PATIENCE)[0].split()
    (node,) = json.loads(report)["nodes"]
    assert (demo.returncode, echoed, pids) == (7, "input", str(node["pid"]))
    assert first == servers == f"127.0.0.1:{node['port']}"
    assert list(sandbox.folder.iterdir()) == []


@pytest.mark.full
@pytest.mark.parametrize("command, status", [(["/missing"], 127), (["/"], 126), (["sh", "-c", "kill -9 $$"], 137)])
def test_demo_exits_with_the_status_that_a_shell_gives_for_a_missing_or_killed_command(sandbox, command, status):
    assert sandbox.start("--nodes", "1", "--", *command).wait(PATIENCE) == status


@pytest.mark.full
def test_a_stop_signal_is_passed_to_the_command(sandbox):
    demo = sandbox.start("--nodes", "1", "--", "sh", "-c", "trap 'exit 5' TERM; echo running; sleep 600 & wait")
    assert demo.stdout.readline() == "running\n"
    demo.terminate()
    assert demo.wait(PATIENCE) == 5


@pytest.mark.matrix(every=2)
@pytest.mark.parametrize("kill", [os.kill, os.killpg], ids=["process", "group"])
def test_killing_the_demo_with_sigkill_leaves_no_processes_or_files(sandbox, kill):
    demo = sandbox.start("--nodes", "2", "--", "sh", "-c", "sleep 600 & echo running; wait")
    assert demo.stdout.readline() == "running\n"
    assert len(sandbox.processes()) >= 5
    kill(demo.pid, signal.SIGKILL)
    until(lambda: not sandbox.leftovers(), "the demo's processes and files are gone")


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM], ids=["SIGKILL", "SIGTERM"])
def test_a_signal_during_demo_startup_leaves_no_processes_or_files(sandbox, number):
    demo = sandbox.start()
    until(lambda: list(sandbox.folder.glob("*/n1.log")), "the first node is starting")
    demo.send_signal(number)
    until(lambda: not sandbox.leftovers(), "the demo's processes and files are gone")


@pytest.mark.parametrize(
    "words, variables, status, message",
    [
        (["--nodes", "0"], {}, 64, "from 1 to 9"),
        (["--mqtt-port", "1883"], {}, 64, "demo does not take '--mqtt-port'"),
        ([], {"TMPDIR": "/missing"}, 1, "set TMPDIR"),
    ],
)
def test_bad_input_is_refused_with_a_reason(words, variables, status, message):
    command = [BINARY, "demo", *words]
    done = subprocess.run(command, env=ENVIRONMENT | variables, capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode == status and message in done.stderr, done


class Terminal:
    """A demo in the foreground of a pseudo-terminal."""

    def __init__(self, sandbox, *words):
        self.master, self.device = pty.openpty()
        streams = dict.fromkeys(["stdin", "stdout", "stderr"], self.device)
        self.demo = subprocess.Popen(["setsid", "--ctty", BINARY, "demo", *words], env=sandbox.environment, **streams)
        sandbox.demos.append(self.demo)
        self.unread = ""

    def press(self, keys):
        os.write(self.master, keys.encode())

    def expect(self, pattern):
        """Returns the next match in the output."""
        while not (match := re.search(pattern, self.unread)):
            assert select.select([self.master], [], [], PATIENCE)[0], f"no {pattern!r} in {self.unread!r}"
            self.unread += os.read(self.master, 4096).decode()
        self.unread = self.unread[match.end() :]
        return match

    def expect_more_messages(self):
        count = int(self.expect(r"acknowledged (\d+),")[1])
        while int(self.expect(r"received (\d+),")[1]) < count + 10:
            pass


@pytest.mark.full
def test_killing_and_restarting_each_demo_node_from_the_keyboard_loses_no_messages(sandbox):
    terminal = Terminal(sandbox)
    settings = termios.tcgetattr(terminal.device)
    terminal.expect(r"Web console: +http://.*#key=[\s\S]*Keys:")
    terminal.press("t")
    terminal.expect_more_messages()
    for key in "123":
        terminal.press(key)
        terminal.expect(f"Killed n{key}")
        terminal.expect_more_messages()
        terminal.press(key)
        terminal.expect(f"n{key} is ready again")
        (socket,) = sandbox.folder.glob(f"*/n{key}.sock")
        subprocess.run([BINARY, "check", "--wait", "30", "--node", socket], env=ENVIRONMENT, check=True)
    terminal.press("t")
    terminal.expect("Traffic paused")
    terminal.expect(r"acknowledged (\d+), received \1, lost 0 ")
    terminal.press("q")
    assert terminal.demo.wait(PATIENCE) == 0
    assert termios.tcgetattr(terminal.device) == settings
    assert sandbox.leftovers() == []


@pytest.mark.full
def test_a_command_reads_the_terminal_and_receives_ctrl_c(sandbox):
    terminal = Terminal(sandbox, "--nodes", "1", "--", "sh", "-c", 'read -r line; echo "got $line"; exec cat')
    terminal.press("text\n")
    terminal.expect("got text")
    terminal.press("\x03")
    assert terminal.demo.wait(PATIENCE) == 130


def test_the_example_in_the_failover_testing_guide_passes(sandbox, tmp_path):
    guide = (ROOT / "docs/guides/testing-failover.md").read_text()
    (example,), (command,) = blocks(guide, "python"), blocks(guide)
    (tmp_path / "test_failover.py").write_text(example)
    (tmp_path / "dunlin").symlink_to(os.path.abspath(BINARY))
    path = f"{tmp_path}:{Path(sys.executable).parent}:{ENVIRONMENT['PATH']}"
    environment = sandbox.environment | {"PATH": path}
    done = subprocess.run(["sh", "-c", command], cwd=tmp_path, env=environment, capture_output=True, text=True)
    assert done.returncode == 0 and "1 passed" in done.stdout, done
