"""Writes the data directories of a node, of its absent partner and of a member that both have forgotten.

Run it once for each release. The node has adopted the partner's sessions, and has since ended one of them, deleted a
retained message and raised an alert about a dropped message. As in `released_data.py`, nothing expires for 126 years.
"""

import sys
import tempfile
from pathlib import Path

from support.aging import alert_kinds, end_session, leave_session, put, wait_for_adoption
from support.cluster import Cluster
from support.directory_support import admin, secured_node
from support.dunlin import Node, until
from support.failover import wait_for_copies
from support.members import wait_for_state
from support.outage import wait_for_merge
from support.released_data import FOLDER, NAME, PARTNER, checkpoint, release, save

MEMBERS: Path = FOLDER.with_name("released_members")
FORGOTTEN: str = "kiln-9"
NAMES: list[str] = [NAME, PARTNER, FORGOTTEN]
# They fill the historian's queue.
NUMBERS: range = range(5)


def member(cluster: Cluster, folder: Path, name: str) -> Node:
    """Starts a node with its data in `folder / name`."""
    flags: list[str] = ["--drain-time", "0", "--max-queued-messages", str(len(NUMBERS))]
    address: str = f"127.0.0.{NAMES.index(name) + 1}"
    return secured_node(cluster, folder, name, flags, users=False, join=cluster.nodes[:1], address=address)


def write(cluster: Cluster, folder: Path) -> None:
    node, partner, forgotten = nodes = [member(cluster, folder, name) for name in NAMES]
    wait_for_copies(nodes)
    leave_session(partner, "historian", "data")
    leave_session(partner, "tool", "command")
    leave_session(forgotten, "panel", "command")
    put(node, "command", "start")
    put(node, "plant/alarm", "active", retain=True)
    put(node, "plant/state", "running", retain=True)
    wait_for_merge(nodes, 3)
    forgotten.kill()
    for other in (node, partner):
        wait_for_state(other, FORGOTTEN, "dead")
    wait_for_merge([node, partner], 3)
    assert admin(node, "forget", FORGOTTEN).returncode == 0
    wait_for_merge([node, partner], 3)
    partner.kill()
    wait_for_adoption(node)
    for client_id in ("tool", "panel"):
        end_session(node, client_id)
    put(node, "plant/alarm", "", retain=True)
    put(node, "data", *NUMBERS, len(NUMBERS))
    until(lambda: "messages_dropped" in alert_kinds(node), "the last message is reported as dropped")
    assert node.terminate() == 0


def main() -> None:
    target: Path = MEMBERS / release()
    if target.exists():
        sys.exit(f"{target} exists, and a release's sample is never replaced")
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        cluster = Cluster(folder, [])
        try:
            write(cluster, folder)
        finally:
            cluster.stop()
        for name in NAMES:
            checkpoint(folder / name)
            save(folder / name, target / name)


if __name__ == "__main__":
    main()
