"""Runs nodes under callgrind."""

import argparse
import json
import os
import re
import select
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from cluster import memory_flags

TIMEOUT_SECONDS: int = 600
# A node reads DUNLIN_ variables as settings. Fixed hash seeds make the counts repeatable.
ENVIRONMENT: dict[str, str] = {name: value for name, value in os.environ.items() if not name.startswith("DUNLIN_")} | {
    "SWIFT_DETERMINISTIC_HASHING": "1"
}


@dataclass(frozen=True)
class Scenario:
    name: str
    qos: int
    messages: int
    nodes: int = 1
    is_persistent: bool = False
    flags: tuple[str, ...] = ()
    # Whether `messages` is a number of clients that connect and disconnect instead.
    is_connect: bool = False
    # Whether the messages are retained beforehand, and sent to one new subscription.
    is_replay: bool = False
    # Whether QoS 1 messages are sent in fixed batches, one at a time. Otherwise the scheduling of the processes decides
    # how many messages share the cost of a read, a link frame, a compression flush and a write.
    is_batched: bool = False


def run(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, env=ENVIRONMENT)
    if done.returncode != 0:
        sys.exit(f"{' '.join(map(str, command))} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


@dataclass
class ProfiledNode:
    """A node that runs under callgrind."""

    program: str
    folder: Path
    pid: int
    addresses: dict[str, str]
    dumps: int = 0

    @property
    def profile(self) -> Path:
        return self.folder / f"callgrind.{self.dumps}"

    @property
    def address(self) -> tuple[str, int]:
        host, port = self.addresses["mqtt"].rsplit(":", 1)
        return host, int(port)

    def take_count(self) -> int:
        """The instructions executed since the previous call."""
        # Waits for valgrind to poll instead of interrupting it with ptrace, which many systems do not allow.
        run("vgdb", "--max-invoke-ms=0", f"--pid={self.pid}", "dump")
        self.dumps += 1
        return int(re.findall(r"^totals: (\d+)", self.profile.read_text(errors="replace"), re.MULTILINE)[0])

    def save_profile(self, folder: Path, name: str) -> None:
        """Saves the latest profile for callgrind_annotate.

        That tool counts a call that began before the dump, which has a count of 0, as the caller's own cost.
        """
        folder.mkdir(parents=True, exist_ok=True)
        profile: bytes = self.profile.read_bytes().replace(b"\ncalls=0 ", b"\ncalls=1 ")
        (folder / f"{name}.{self.addresses['name']}").write_bytes(profile)

    def wait_for_peer(self, needs_replica: bool) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            status = json.loads(run(self.program, "status", "--json", "--node", self.folder / "control"))
            peers = status.get("replicas", {}).get("backups", []) if needs_replica else status["links"]["peers"]
            if any(peer["in_step"] for peer in peers):
                return
            time.sleep(0.2)
        sys.exit(f"the nodes did not form a cluster:\n{(self.folder / 'log').read_text()}")


@contextmanager
def start_node(program: str, scenario: Scenario, peers: list[ProfiledNode]) -> Iterator[ProfiledNode]:
    number = len(peers) + 1
    with tempfile.TemporaryDirectory() as folder, open(f"{folder}/log", "wb") as log:
        run("cc", "-shared", "-fPIC", "-o", f"{folder}/preload.so", Path(__file__).parents[1] / "sigsuspend.c", "-ldl")
        command = ["env", f"LD_PRELOAD={folder}/preload.so"]
        command += ["valgrind", "--tool=callgrind", "--fair-sched=yes", f"--callgrind-out-file={folder}/callgrind"]
        command += [program, "--name", f"n{number}", "--bind", f"127.0.0.{number}", "--shards", "1"]
        command += ["--mqtt-port", "0", "--ws-port", "off", "--gossip-port", "0", "--link-port", "0"]
        # Under callgrind a node is slow enough to be declared dead by the default profile.
        command += ["--gossip-profile", "wan", "--control-socket", f"{folder}/control", *scenario.flags]
        in_memory = [*memory_flags(program), "--replicas", "0"]
        command += ["--data", f"{folder}/data"] if scenario.is_persistent else in_memory
        command += ["--join", peers[0].addresses["gossip"]] if peers else []
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True, env=ENVIRONMENT) as process:
            try:
                assert process.stdout is not None
                is_readable, _, _ = select.select([process.stdout], [], [], TIMEOUT_SECONDS)
                ready = process.stdout.readline() if is_readable else ""
                if not ready.startswith("ready "):
                    sys.exit(f"{program} did not start as a Dunlin node:\n{Path(log.name).read_text()}")
                addresses = dict(field.split("=", 1) for field in ready.split()[1:])
                yield ProfiledNode(program, Path(folder), process.pid, addresses)
            finally:
                process.kill()


def executable(path: str) -> str:
    if not (found := shutil.which(os.path.abspath(path))):
        raise argparse.ArgumentTypeError(f"'{path}' is not an executable file; give the path of a node binary")
    return found
