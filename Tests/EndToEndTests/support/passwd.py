"""Runs `node passwd`."""

import subprocess

from support.dunlin import BINARY, ENVIRONMENT, PATIENCE


def passwd(*arguments, typed=""):
    return subprocess.run(
        [BINARY, "passwd", *map(str, arguments)],
        input=typed,
        capture_output=True,
        text=True,
        timeout=PATIENCE,
        env=ENVIRONMENT,
    )
