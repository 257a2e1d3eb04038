"""Runs the commands of the README, the quick start, "Securing a cluster" and the users guide as written.

In these pages, `sh` blocks are commands and `text` blocks are lines that the commands must print.
"""

import contextlib
import json
import os
import re
import shlex
import signal
import subprocess
import tempfile
from pathlib import Path

import pytest

import support.recipes
from support.documentation import section
from support.dunlin import BINARY, ENVIRONMENT, ROOT, Node, until
from support.gateways import Gateway, Service
from support.network import Host
from support.recipes import blocks
from support.tiers import full_only

servers = support.recipes.servers

RECIPE = "reference/setup.md"

# These blocks build the project and run this test suite, so the suite cannot run them.
BUILD_BLOCKS = ["scripts/run demo\n", "scripts/test\n"]

# Ends a script that hangs, before pytest's own timeout would discard its output.
SCRIPT_TIMEOUT_SECONDS = 60

# Replaces `scp -p FILE FILE HOST:`. $HOMES has a link to each host's working directory.
SCP = 'scp() { cp "$1" "$2" "$3" "$HOMES/${4%:}/"; }\n'


def assert_documented_output(text: str, output: str) -> None:
    expected = "".join(blocks(text, "text")).splitlines()
    assert expected
    assert [line for line in output.splitlines() if line in expected] == expected, output


class Shell:
    """Bash on one host, in a folder that looks like a checkout after a build."""

    def __init__(self, folder: Path, host: Host) -> None:
        self.folder = folder
        self.host = host
        (folder / ".build/release").mkdir(parents=True)
        (folder / ".build/release/node").symlink_to(os.path.abspath(BINARY))
        for name in ("dunlin", "node"):
            (folder / ".build" / name).symlink_to("release/node")

    def run(self, script: str, status: int = 0, **variables: str) -> str:
        """Stops at the first failing command, and checks that the script leaves no process behind."""
        variables |= {"TMPDIR": str(self.folder), "DUNLIN_CONTROL_SOCKET": f"{self.folder}/control/"}
        with tempfile.TemporaryFile("a+") as log:
            process = subprocess.Popen(
                [*self.host.prefix, "bash", "-euc", script],
                cwd=self.folder,
                env=ENVIRONMENT | variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
            left_processes = False
            try:
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(SCRIPT_TIMEOUT_SECONDS)
            finally:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                    left_processes = True
                process.wait()
            log.seek(0)
            output = log.read()
        assert process.returncode == status, f"{script}\n{output}"
        assert not left_processes, f"processes were still running after:\n{script}"
        return output


@pytest.fixture
def shell(network):
    # The path of a control socket in pytest's own folders can exceed the limit for Unix sockets.
    with tempfile.TemporaryDirectory() as folder:
        yield Shell(Path(folder), network.hosts[-1])


def test_the_readme_begins_with_scripts_that_exist():
    assert blocks((ROOT / "README.md").read_text())[:2] == BUILD_BLOCKS
    assert all(os.access(ROOT / block.split()[0], os.X_OK) for block in BUILD_BLOCKS)


@pytest.mark.parametrize("network", [2], indirect=True)
def test_the_readme_delivers_a_message_across_two_hosts(network, shell):
    for host in network.hosts:
        host.ip("address", "flush", "dev", "eth0")
        host.ip("address", "add", f"10.0.0.{host.number}/24", "dev", "eth0")
    text = (ROOT / "README.md").read_text()
    start, exchange = (block.strip() for block in blocks(text) if block not in BUILD_BLOCKS)
    # Both hosts have the same host name and file system here.
    script = f"""
        DUNLIN_NAME=second {start} &
        second=$!
        DUNLIN_NAME=first DUNLIN_CONTROL_SOCKET=off {shlex.join(network.hosts[0].prefix)} {start} &
        until dunlin members | grep -q '^first '; do sleep 0.1; done
        {exchange}
        kill -KILL $! $second
        wait
    """
    assert_documented_output(text, shell.run(script, PATH=f"{shell.folder}/.build:{ENVIRONMENT['PATH']}"))


@pytest.mark.parametrize("network", [1], indirect=True)
def test_the_quick_start_recovers_a_queued_message(shell):
    text = (ROOT / "docs/guides/quick-start.md").read_text()
    output = shell.run("".join(blocks(text)))
    assert sorted(re.findall(r"^(n\d) .* alive ", output, re.MULTILINE)) == ["n1", "n2"], output
    assert re.search(r"^logger .* disconnected .* 1 +- +protected$", output, re.MULTILINE), output
    assert_documented_output(text, output)


@pytest.mark.full
@pytest.mark.parametrize("network", [1], indirect=True)
def test_the_examples_of_the_users_guide_succeed(shell):
    text = (ROOT / "docs/guides/users.md").read_text()
    (start,) = re.findall(r"`(dunlin --users [^`]+)`", text)
    script = f"""
        {start} &
        while kill -0 $! && ! dunlin status --ready; do sleep 0.2; done
        exec <<<password
        {"".join(blocks(text))}
        kill $!
        wait $!
    """
    assert "Added user ann." in shell.run(script, PATH=f"{shell.folder}/.build:{ENVIRONMENT['PATH']}")


def step(heading: str) -> str:
    commands = "".join(blocks(section(RECIPE, heading)))
    assert commands, f"no commands under '{heading}'"
    return commands


def setup_commands() -> list[str]:
    return step("Set up the cluster").replace("\\\n", "").splitlines()


def test_the_guide_to_securing_a_cluster_needs_at_most_six_simple_commands():
    commands = setup_commands()
    assert len(commands) <= 6
    for command in commands:
        assert re.fullmatch(r"(\w+=\w+ )?dunlin [^;&|`$()<>]+", command), command


class Foreground(Node):
    """A node started by a command line in the server's working directory."""

    def __init__(self, server: Gateway, folder: Path, line: str) -> None:
        # All hosts have the same host name here.
        environment = {"DUNLIN_NAME": server.name, "DUNLIN_CONTROL_SOCKET": "", "PATH": "/usr/local/bin:/usr/bin:/bin"}
        prefix = [*server.prefix, *server.host.prefix]
        super().__init__(folder, server.name, server.host.address, environment=environment, prefix=prefix)
        self._script = f'cd "{folder / server.host.address}"; exec env {line}'

    def command(self):
        return [*self.prefix, "sh", "-euc", self._script]


@pytest.mark.parametrize(
    "network, as_service",
    [(4, False), full_only(3, True)],
    ids=["six commands", "pair of services"],
    indirect=["network"],
)
@pytest.mark.full
def test_following_the_security_guide_gives_a_cluster_that_refuses_unauthorized_clients(
    servers, as_service, shell, cluster, tmp_path
):
    """Only scp, systemd, host names and the typing of secrets are simulated."""
    path = f"{shell.folder}/.build:{ENVIRONMENT['PATH']}"
    generate, start, *changes = setup_commands()
    secret = servers[0].run(generate).strip()

    def adapted(script: str) -> str:
        if len(servers) == 2:
            script = re.sub(r"[ ,]10\.0\.0\.3", "", script)
        return script.replace("YOUR_SECRET", secret)

    shell.run(SCP + adapted(step("Create certificates")), PATH=path, HOMES=str(tmp_path))
    for server in servers:
        if as_service:
            server.run(adapted(step("With the systemd service")))
            assert server.asked_of_systemd()[-1] == "restart dunlin"
            node = Service(server, tmp_path)
        else:
            node = Foreground(server, tmp_path, adapted(start))
        node.ports = {}
        cluster.nodes.append(node)
        node.start()
        assert [name for name in ("mqtt", "mqtts", "ws", "wss") if node.ready[name] != "off"] == ["mqtts"]
    until(lambda: all(server.is_whole() for server in servers), "every node has a replica in sync")

    for command in changes:
        user = re.match(r"dunlin user add (\w+)", command)
        done = servers[-1].attempt(command, f"{user[1].upper()}_PASSWORD\n" if user else "")
        # A stalled node leaves the change pending. The check below shows that it has arrived.
        assert done.returncode == 0 or "The change is pending on" in done.stderr, done

    # Replicas may still be moving to the node that joined last.
    until(lambda: servers[0].attempt(step("Check the cluster")).returncode == 0, "dunlin check finds no differences")
    members = json.loads(servers[0].run("dunlin key list --json"))["members"]
    assert [len(member["keys"]) for member in members] == [1] * len(servers)

    connect = "cd dunlin-ca\n" + step("Connect a client")
    assert_documented_output(section(RECIPE, "Connect a client"), shell.run(connect, PATH=path))

    # An anonymous client, a wrong password, and a user whose role does not allow publishing.
    login = "-u sensor -P SENSOR_PASSWORD"
    for flags, status in [("", 5), ("-u sensor -P wrong", 4), ("-V 5 -u dashboard -P DASHBOARD_PASSWORD", 1)]:
        shell.run(connect.replace(login, flags), status, PATH=path)
    for node in cluster.nodes:
        assert secret not in node.log() and "_PASSWORD" not in node.log()
