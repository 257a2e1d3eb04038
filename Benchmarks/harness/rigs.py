"""Gives access to the rigs of the end-to-end tests."""

import argparse
import contextlib
import importlib
import json
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cluster import Node, cluster
from harness.callgrind import run
from harness.cost import TIMEOUT_SECONDS
from harness.deep_queues import wait
from harness.logins import write_private
from harness.replicas import is_in_step

STALL_MILLISECONDS_MAX: int = 100


def support(name: str) -> Any:
    """A module of the end-to-end tests, which have the pair and the clients' drivers."""
    return importlib.import_module(f"support.{name}")


@contextlib.contextmanager
def initial_pair(options: argparse.Namespace, *flags: str) -> Iterator[tuple[list[Node], Path]]:
    settings = support("initial_settings").initial_settings(binary=options.node) | {"users": False, "shards": 2}
    with tempfile.TemporaryDirectory() as folder:
        settings["cluster-key-file"] = write_private(Path(folder, "key"), run(options.node, "key", "generate"))
        # JSON is valid YAML.
        flags += ("--config", write_private(Path(folder, "dunlin.yaml"), json.dumps(settings)), "--console-port", "off")
        with cluster(options, count=2, data=True, flags=flags) as (nodes, directory):
            wait(lambda: all(map(is_in_step, nodes)), "the replicas are in sync", TIMEOUT_SECONDS)
            yield nodes, directory
