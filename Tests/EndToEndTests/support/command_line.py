"""Runs the executable with given settings."""

import re
import subprocess

from support.dunlin import BINARY, ENVIRONMENT, PATIENCE


def run(*arguments, environment=None):
    return subprocess.run(
        [BINARY, *arguments],
        capture_output=True,
        text=True,
        timeout=PATIENCE,
        stdin=subprocess.DEVNULL,
        env=ENVIRONMENT | (environment or {}),
    )


def settings(done):
    """What `node config` printed: value and source of each setting."""
    assert done.returncode == 0, done.stderr
    rows = [re.split(r" {2,}", line) for line in done.stdout.splitlines()[1:]]
    return {key: (value, source) for key, value, source in rows}


NO_PORTS = ["--mqtt-port", "0", "--ws-port", "0", "--gossip-port", "0", "--link-port", "0"]
