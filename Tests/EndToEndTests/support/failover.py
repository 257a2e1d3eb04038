"""Clusters whose replicas are in sync, for failover tests."""

import contextlib
import os

from support.dunlin import until
from support.initial_settings import pair_variables
from support.node_status import wait_for_links
from support.replicas import in_step

# The number of outages for each cluster. Raise it for a longer manual run.
OUTAGES = int(os.environ.get("DUNLIN_OUTAGES", "1"))


def cluster_with_copies(cluster, tmp_path, has_data, hosts, flags=(), replicas=1):
    """A node for each host, which may be None. A pair with data directories has the settings of `init`."""
    nodes = []
    for number, host in enumerate(hosts):
        options = {"address": host.address, "prefix": host.prefix} if host else {}
        data = ["--data", str(tmp_path / f"data{number}")] if has_data else []
        options["flags"] = ["--replicas", str(replicas), *data, *flags]
        if has_data and len(hosts) == 2:
            options["environment"] = pair_variables()
        nodes.append(cluster.node(f"n{number}", join=nodes[:1], **options))
    wait_for_copies(nodes, replicas)
    for node in nodes:
        node.join = nodes
    return nodes


def wait_for_copies(nodes, replicas=1):
    wait_for_links(*nodes)
    for node in nodes:
        until(lambda node=node: len(in_step(node)) >= replicas, f"{node.name} has its backups")


@contextlib.contextmanager
def told(moment, seed):
    """Adds the context and the seed to the message of a failed assertion."""
    try:
        yield
    except AssertionError as error:
        how = f"seed {seed}: DUNLIN_CRASH_SEED={seed} makes the same choices, though processes take their own time"
        raise AssertionError(f"{moment}: {error}\n{how}") from error
