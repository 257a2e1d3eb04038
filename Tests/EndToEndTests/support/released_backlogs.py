"""Writes a killed pair with an outbox, dead letters and a share group's backlog, and an export of retained messages.

Run it once for each release. As in `released_data.py`, nothing expires for 126 years.
"""

import shutil
import sys
import tempfile
from pathlib import Path

from support.bridges import configure, remote_broker, wait_for_bridge
from support.cluster import Cluster
from support.dunlin import Node
from support.failover import wait_for_copies
from support.importing import succeed
from support.node_status import wait_for_routes
from support.outbox import outbox
from support.released_data import FOLDER, NAME, PARTNER, QUEUED, RETAINED, Message, Session, checkpoint, release, save

BACKLOGS: Path = FOLDER.with_name("released_backlogs")
EXPORT: str = "retained.jsonl"
GROUP: str = "$share/workers/jobs/#"
JOBS: list[Message] = [Message(f"jobs/{number}", b"job %d" % number, 1 + number % 2) for number in range(6)]
# Nothing listens on this port.
UNREACHABLE: str = "127.0.0.1:1"


def member(cluster: Cluster, folder: Path, name: str, remote: str = UNREACHABLE, topics: str = "queue/#") -> Node:
    """Starts a node with its data in `folder / name`. Only `NAME` has the bridge, which sends `topics` to `remote`."""
    flags: list[str] = ["--data", str(folder / name), "--drain-time", "0"]
    if name == NAME:
        bridge = {"to": f"mqtt://{remote}", "version": "5", "out": [{"topics": topics, "qos": 2}]}
        flags += configure(folder / "dunlin.yaml", hq=bridge)
    return cluster.node(name, cluster.nodes[:1], flags, "127.0.0.1" if name == NAME else "127.0.0.2")


def subscribe(node: Node, client_id: str, topic_filter: str) -> None:
    with Session(node, client_id) as session:
        session.subscribe(topic_filter, 2)
        session.leave()


def write_dead_letters(cluster: Cluster, folder: Path) -> None:
    """Queued messages become dead letters when the bridge's rule no longer matches them."""
    node: Node = member(cluster, folder, NAME)
    with Session(node, "publisher", clean=True, expiry=0) as publisher:
        publisher.publish(*QUEUED)
    cluster.stop()
    with remote_broker("dunlin", folder) as remote:
        node = member(cluster, folder, NAME, remote.host, "other/#")
        wait_for_bridge(node, queued_messages=0, dead_letters=len(QUEUED))
        assert node.terminate() == 0
    cluster.stop()


def write_queues(cluster: Cluster, folder: Path) -> None:
    holder, partner = (member(cluster, folder, name, topics="other/#") for name in (NAME, PARTNER))
    wait_for_copies([holder, partner])
    subscribe(partner, "historian", "queue/#")
    for client_id in ("worker-1", "worker-2"):
        subscribe(holder, client_id, GROUP)
    wait_for_routes(holder, partner)
    partner.pause()
    holder.kill()
    partner.kill()
    # Without a replica, the holder cannot adopt the partner's session, and must keep its messages in the outbox.
    shutil.rmtree(folder / NAME / "copies")
    with Session(holder.start(), "publisher", clean=True, expiry=0) as publisher:
        publisher.publish(*QUEUED, *JOBS, *RETAINED)
    assert outbox(holder) == {PARTNER: len(QUEUED)}
    (folder / EXPORT).write_text(succeed(holder, "retained", "export", "retained/#"))
    holder.kill()


def main() -> None:
    target: Path = BACKLOGS / release()
    if target.exists():
        sys.exit(f"{target} exists, and a release's sample is never replaced")
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        cluster = Cluster(folder, [])
        try:
            write_dead_letters(cluster, folder)
            write_queues(cluster, folder)
        finally:
            cluster.stop()
        for name in (NAME, PARTNER):
            checkpoint(folder / name)
            save(folder / name, target / name)
        shutil.copy(folder / EXPORT, target)


if __name__ == "__main__":
    main()
