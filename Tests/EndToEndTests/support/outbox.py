"""Nodes that store messages for an absent member."""

import shutil

from support.failover import wait_for_copies
from support.node_status import status
from support.outage import create_sessions


def outbox(node):
    return {part["member"]: part["messages"] for part in status(node)["links"]["outbox"]}


def start(cluster, directories, flags=(), **options):
    for directory in directories:
        cluster.node(join=cluster.nodes[:1], flags=["--data", str(directory), "--drain-time", "0", *flags], **options)
    for node in cluster.nodes:
        node.join = cluster.nodes
    wait_for_copies(cluster.nodes)
    return cluster.nodes


def survivor_without_replica(cluster, directory, flags=(), data=None, **options):
    """Returns a running node, and a stopped one that has the only copy of the session "store"."""
    data = data or directory / "holder"
    holder, owner = start(cluster, [data, directory / "owner"], flags, **options)
    create_sessions(owner, ["store"], cluster.nodes)
    owner.pause()
    holder.kill()
    owner.kill()
    shutil.rmtree(f"{data}/copies")
    return holder.start(), owner
