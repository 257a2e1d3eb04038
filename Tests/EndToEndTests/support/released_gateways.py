"""Writes the data directories of a killed gateway pair with users, roles, bans and a bridge backlog.

Run it once for each release. As in `released_data.py`, nothing expires for 126 years.
"""

import sys
import tempfile
from pathlib import Path

from support.bridges import configure, wait_for_bridge
from support.cluster import Cluster
from support.directory_support import add_user, change, secured_node, set_role
from support.dunlin import Node
from support.failover import wait_for_copies
from support.released_data import (
    FOLDER,
    LONG,
    NAME,
    PARTNER,
    PASSWORD,
    QUEUED,
    USER,
    Session,
    checkpoint,
    release,
    save,
)
from support.replicas import wait_for_replica_writes

GATEWAYS: Path = FOLDER.with_name("released_gateways")


def gateway(cluster: Cluster, folder: Path, name: str, remote: str) -> Node:
    """Starts a node with its data in `folder / name`, and a bridge to the remote address."""
    bridge = {"to": f"mqtt://{remote}", "version": "5", "out": [{"topics": "queue/#", "qos": 2}]}
    flags: list[str] = configure(folder / f"{name}.yaml", hq=bridge)
    address: str = "127.0.0.1" if name == NAME else "127.0.0.2"
    return secured_node(cluster, folder, name, flags, join=cluster.nodes[:1], address=address)


def write_directory(node: Node) -> None:
    set_role(node, "sensors", read=["commands/%u/#"], write=["queue/#"], deny=["queue/private"])
    add_user(node, USER, PASSWORD, roles=["sensors"], flags=["--client-id", "sensor"])
    for name in ("banned", "deleted", "disabled"):
        add_user(node, name, PASSWORD)
    change(node, "user", "delete", "deleted")
    change(node, "user", "disable", "disabled")
    change(node, "ban", "add", "client", "stolen", "--reason", "lost in transit")
    change(node, "ban", "add", "user", "banned")
    change(node, "ban", "add", "address", "192.0.2.0/24", "--for", str(LONG))


def write(folder: Path, target: Path) -> None:
    cluster = Cluster(folder, [])
    try:
        # Nothing listens on this port, so the bridge keeps its backlog.
        primary, partner = (gateway(cluster, folder, name, "127.0.0.1:1") for name in (NAME, PARTNER))
        wait_for_copies([primary, partner])
        write_directory(primary)
        with Session(primary, "sensor", user=USER) as sensor:
            sensor.publish(*QUEUED)
        wait_for_bridge(primary, node=NAME, queued_messages=len(QUEUED))
        wait_for_replica_writes(primary, partner)
        # As in a power loss, neither node may react to the death of the other.
        primary.pause()
        partner.kill()
    finally:
        cluster.stop()
    for name in (NAME, PARTNER):
        checkpoint(folder / name)
        save(folder / name, target / name)


def main() -> None:
    target: Path = GATEWAYS / release()
    if target.exists():
        sys.exit(f"{target} exists, and a release's sample is never replaced")
    with tempfile.TemporaryDirectory() as name:
        write(Path(name), target)


if __name__ == "__main__":
    main()
