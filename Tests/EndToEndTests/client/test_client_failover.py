"""`node pub` and `node sub`, which use the client library, against a cluster whose nodes are killed in turn."""

import os
import subprocess
import threading
import time

import pytest

from support.dunlin import BINARY, ENVIRONMENT, PATIENCE, scaled, until
from support.failover import cluster_with_copies, wait_for_copies
from support.measurements import record
from support.message_commands import knows, place, reading

# For a manual run, use more kills and a production build. Each node then runs for more than ten seconds, because
# clients delay reconnecting after shorter connections.
KILLS = int(os.environ.get("DUNLIN_CLIENT_KILLS", scaled("2", "3")))
LIFE = 0 if KILLS <= 3 else 10.5

pytestmark = [pytest.mark.alone, pytest.mark.timeout(600 + 20 * KILLS)]


class Lines:
    """What a process prints, with the time at which each line came."""

    def __init__(self, process):
        self.lines, self.times = [], []
        self._source = process.stdout
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        for line in self._source:
            self.times.append(time.monotonic())
            self.lines.append(line.rstrip("\n"))


class Writer:
    """`node pub -l`, which is given a number every few milliseconds."""

    def __init__(self, *arguments):
        self.count = 0
        self._process = subprocess.Popen([BINARY, "pub", "-l", *arguments], stdin=subprocess.PIPE, env=ENVIRONMENT)
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._write, daemon=True)
        self._thread.start()

    def _write(self):
        while not self._ended.wait(scaled(0.02, 0.002)):
            self._process.stdin.write(b"%d\n" % self.count)
            self._process.stdin.flush()
            self.count += 1
        self._process.stdin.close()

    def finish(self):
        """Waits until the server has every message, and returns the command's exit status."""
        self._ended.set()
        self._thread.join()
        return self._process.wait(2 * PATIENCE)

    def __enter__(self):
        return self

    def __exit__(self, *_exception):
        self._ended.set()
        self._process.kill()
        self._process.wait()


def test_failovers_lose_and_duplicate_no_message_and_service_resumes_soon(cluster, tmp_path):
    nodes = cluster_with_copies(cluster, tmp_path, False, [None] * 3, flags=["--sys-interval", "1"])
    for node in nodes:
        until(lambda node=node: knows(node, *nodes), "the nodes know each other")
    common = ["-t", "numbers", "-V", "5", "-q", "2", "-c"]
    outages = []
    with (
        reading(*place(nodes[0]), *common, "-i", "reader", nodes=nodes) as process,
        Writer(*place(nodes[1]), *common, "-i", "writer") as writer,
    ):
        read = Lines(process)
        for number in range(KILLS):
            killed = nodes[number % 3]
            until(lambda: read.lines, "messages arrive")
            at = time.monotonic()
            killed.kill()
            before = len(read.lines)
            until(lambda before=before: len(read.lines) > before + scaled(50, 500), "messages arrive again")
            times = [moment for moment in read.times if moment > at - 1]
            outages.append(max(later - earlier for earlier, later in zip(times, times[1:], strict=False)))
            killed.start()
            wait_for_copies(nodes)
            until(
                lambda at=at: time.monotonic() > at + LIFE, "the clients have been served for a while", LIFE + PATIENCE
            )
        assert writer.finish() == 0
        until(lambda: str(writer.count - 1) in read.lines[-100:], f"all {writer.count} messages are there")
    assert read.lines == [str(number) for number in range(writer.count)]
    print("without service, in ms:", *(round(1000 * outage) for outage in outages))
    record("client.failover_outage_seconds", max(outages))
