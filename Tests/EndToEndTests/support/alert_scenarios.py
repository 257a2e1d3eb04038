"""Provokes alerts on real nodes.

Each scenario is a generator that takes the `cluster` fixture and a directory, and yields while the alert is active.
"""

import contextlib
import os
import signal
import subprocess
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.api import found
from support.bridges import Uplink, configure, remote_broker, send_numbers, wait_for_bridge
from support.certificates import make_authority
from support.console import FREE, metrics
from support.dunlin import Client, Node, require, settle, unique, until
from support.full_disk import SmallDisk
from support.members import command
from support.mqtt5 import Endpoint, Peer
from support.node_status import wait_for_links
from support.outbox import survivor_without_replica
from support.passwd import passwd
from support.wallclock import DAY, WallClock
from support.wire import Raw, publish

CLIENT = '<img src=x onerror="document.title=1">&amp;'
SHORT_QUEUE = ["--max-queued-messages", "2"]


@dataclass
class Expected:
    # The node to ask.
    node: Node
    kind: str
    severity: str
    words: str
    subject: str = ""
    repair: Callable[[], object] | None = None
    # False for an alert that only a comparison of all nodes reveals.
    is_in_metrics: bool = True


def alerts(node: Node) -> Any:
    return found(node, "alerts")["items"]


def send_signal(node: Node, number: signal.Signals) -> None:
    assert node.process
    node.process.send_signal(number)


def pair(cluster: Any, data: Path | None = None, flags: Sequence[str] = (), **options: Any) -> list[Node]:
    """Two healthy nodes. With a `data` directory, they replicate each other's sessions."""
    nodes: list[Node] = []
    for name in ["n1", "n2"]:
        storage = ["--data", str(data / name)] if data else []
        nodes.append(cluster.node(join=nodes[:1], ports=FREE, flags=[*flags, *storage], **(options if nodes else {})))
    wait_for_links(*nodes)
    if data:
        until(lambda: all(metrics(node).get("dunlin_replica_backups") for node in nodes), "replicas are in sync")
    until(lambda: not alerts(nodes[0]), "the cluster is healthy")
    return nodes


def leave_session(node: Node, client_id: str = CLIENT) -> None:
    with Client(node, client_id, clean=False, expiry=3600) as client:
        client.subscribe("plant/a", 1)
    until(lambda: metrics(node)['dunlin_clients{state="connected"}'] == 0, "the client is offline")


def forget(node: Node, name: str) -> None:
    arguments = ["forget", name, "--yes", "--node", node.name]
    until(lambda: command(*arguments, folder=node.control).returncode == 0, f"{name} is forgotten")


def dead_member(cluster: Any, _directory: Path) -> Iterator[Expected]:
    first, second = pair(cluster)
    second.kill()
    yield Expected(first, "member_dead", "critical", "n2 is dead", repair=second.start)


def frozen_member(cluster: Any, _directory: Path) -> Iterator[Expected]:
    first, second = pair(cluster, flags=["--gossip-profile", "wan"])
    second.pause()
    yield Expected(first, "member_unresponsive", "critical", "n2", repair=lambda: send_signal(second, signal.SIGCONT))


def stopped_member(cluster: Any, _directory: Path) -> Iterator[Expected]:
    first, second = pair(cluster)
    second.terminate()
    yield Expected(first, "member_stopped", "warning", "n2 was stopped", repair=second.start)


def stopped_member_after_a_restart(cluster: Any, directory: Path) -> Iterator[Expected]:
    # With replication, a no_replica alert would remain after n2 is forgotten.
    first = cluster.node(ports=FREE, flags=["--data", str(directory / "n1"), "--replicas", "0"])
    second = cluster.node(join=[first], ports=FREE, flags=["--data", str(directory / "n2"), "--replicas", "0"])
    wait_for_links(first, second)
    second.terminate()
    until(lambda: any(item["kind"] == "member_stopped" for item in alerts(first)), "n1 knows that n2 has left")
    first.terminate()
    yield Expected(first.start(), "member_stopped", "warning", "n2 was stopped", repair=lambda: forget(first, "n2"))


def different_password_files(cluster: Any, directory: Path) -> Iterator[Expected]:
    nodes: list[Node] = []
    for user in ["ann", "bob"]:
        passwd(directory / user, user, typed="secret\n")
        flags = ["--password-file", str(directory / user), "--console-anonymous", "loopback"]
        nodes.append(cluster.node(join=nodes[:1], ports=FREE, flags=flags))
    wait_for_links(*nodes)

    def copy_file() -> None:
        (directory / "bob").write_bytes((directory / "ann").read_bytes())
        send_signal(nodes[1], signal.SIGHUP)

    yield Expected(nodes[0], "check_failed", "warning", "different users", "files n1", copy_file, is_in_metrics=False)


def wrong_secret(cluster: Any, _directory: Path) -> Iterator[Expected]:
    first = cluster.node(environment={"DUNLIN_CLUSTER_SECRET": "the secret of the cluster"})
    second = cluster.node(join=[first], ports=FREE, environment={"DUNLIN_CLUSTER_SECRET": "a different long secret"})
    yield Expected(second, "member_rejected", "critical", "cannot join")


def draining(cluster: Any, _directory: Path) -> Iterator[Expected]:
    first, _ = pair(cluster, flags=["--drain-time", "3600", "--shards", "1"])
    with Client(first, version=4), Client(first, version=4):
        send_signal(first, signal.SIGTERM)
        yield Expected(first, "not_accepting", "warning", "n1")


def no_link(cluster: Any, _directory: Path) -> Iterator[Expected]:
    first = cluster.node(ports={"link": "off"})
    second = cluster.node(join=[first], ports=FREE)

    def retire() -> None:
        first.terminate()
        forget(second, "n1")

    yield Expected(second, "link_down", "critical", "link-port", "n1", retire)


def congested_link(cluster: Any, _directory: Path) -> Iterator[Expected]:
    first, second = pair(cluster, flags=["--gossip-profile", "wan", "--link-compression", "off"])
    with Client(second) as client, contextlib.ExitStack() as stack:
        client.subscribe("plant/a", 1)
        settle(client, "plant/a", [first])
        second.pause()

        def is_congested() -> bool:
            # Each message has its own publisher, because backpressure would block a single one.
            for _ in range(10):
                publisher = stack.enter_context(Raw(first.mqtt))
                publisher.connect(unique("publisher"))
                publisher.send(publish("plant/a", bytes(900_000), qos=1))
            return bool(found(first, "status")["links"]["peers"][0]["congested"])

        until(is_congested, "the link is congested")
        yield Expected(first, "link_congested", "warning", "is congested", "n2")


def no_replica(cluster: Any, directory: Path) -> Iterator[Expected]:
    first, second = pair(cluster, directory)
    second.kill()
    yield Expected(first, "no_replica", "warning", "no in-sync replica", repair=second.start)


def waiting_outbox(cluster: Any, directory: Path) -> Iterator[Expected]:
    holder, owner = survivor_without_replica(cluster, directory, ports=FREE)
    send_numbers(holder, "data/a", range(3), 1)
    yield Expected(holder, "outbox_waiting", "warning", "stores 3 messages", owner.name, repair=owner.start)


def full_queue(cluster: Any, _directory: Path) -> Iterator[Expected]:
    node = cluster.node(ports=FREE, flags=SHORT_QUEUE)
    leave_session(node)
    send_numbers(node, "plant/a", range(5), 1)
    yield Expected(node, "messages_dropped", "critical", f"3 messages with QoS 1 or 2 for client {CLIENT}", CLIENT)


def full_queue_after_failover(cluster: Any, directory: Path) -> Iterator[Expected]:
    first, second = pair(cluster, directory, SHORT_QUEUE)
    leave_session(second)
    second.kill()
    first.wait_for_log("replica promoted")
    send_numbers(first, "plant/a", range(5), 1)
    yield Expected(first, "messages_dropped", "critical", "queue was full", CLIENT)


def too_large_for_a_client(cluster: Any, _directory: Path) -> Iterator[Expected]:
    node = cluster.node(ports=FREE)
    with Peer(Endpoint(node), "small", MaximumPacketSize=200) as client:
        client.subscribe("plant/a", 1)
        send_numbers(node, "plant/a", range(1), 1, 500)
        yield Expected(node, "messages_dropped", "critical", "maximum packet size", "small")


def lost_with_a_peer(cluster: Any, _directory: Path) -> Iterator[Expected]:
    first, second = pair(cluster)
    with Client(second) as client:
        client.subscribe("plant/a", 1)
        settle(client, "plant/a", [first])
        second.pause()
        send_numbers(first, "plant/a", range(3), 1)
        second.kill()
    forget(first, "n2")
    yield Expected(first, "link_dropped", "critical", "on links to other nodes")


@contextlib.contextmanager
def filled_disk(cluster: Any, directory: Path) -> Iterator[tuple[Node, SmallDisk]]:
    require(os.geteuid() == 0, "mounts need root")
    disk = SmallDisk(directory / "disk", "size=16m")
    try:
        node = cluster.node(ports=FREE, flags=["--data", disk.data])
        assert alerts(node) == []
        disk.fill()
        yield node, disk
    finally:
        disk.unmount()


def low_disk(cluster: Any, directory: Path) -> Iterator[Expected]:
    with filled_disk(cluster, directory) as (node, disk):
        yield Expected(node, "disk_pressure", "warning", "free on its data volume", repair=disk.free)


def full_disk(cluster: Any, directory: Path) -> Iterator[Expected]:
    with filled_disk(cluster, directory) as (node, disk), Client(node) as client:
        client.publish("plant/a", bytes(500_000), retain=True)
        yield Expected(node, "storage_failing", "critical", "cannot write", repair=disk.free)


def corrupt_database(cluster: Any, directory: Path) -> Iterator[Expected]:
    node = cluster.node(ports=FREE, flags=["--data", str(directory / "data")])
    node.terminate()
    with (directory / "data/dunlin.db").open("r+b") as file:
        size = file.seek(0, os.SEEK_END)
        file.seek(4096)
        file.write(b"\xff" * (size - 4096))
    yield Expected(node.start(), "storage_damaged", "warning", "found corrupt data")


def low_memory(cluster: Any, _directory: Path) -> Iterator[Expected]:
    node = cluster.node(ports=FREE, flags=["--memory-mark", "16M"])
    yield Expected(node, "memory_pressure", "critical", "refuses new clients")


def session_limit(cluster: Any, _directory: Path) -> Iterator[Expected]:
    node = cluster.node(ports=FREE, flags=["--max-sessions", "1"])
    leave_session(node)
    yield Expected(node, "session_limit", "critical", "refuses new persistent sessions")


def retained_limit(cluster: Any, _directory: Path) -> Iterator[Expected]:
    node = cluster.node(ports=FREE, flags=["--max-retained-messages", "1"])
    with Client(node) as client:
        client.publish("plant/state", "on", qos=1, retain=True)
    yield Expected(node, "retained_limit", "critical", "refuses retained messages for new topics")


def connection_limit(cluster: Any, _directory: Path) -> Iterator[Expected]:
    node = cluster.node(ports=FREE, flags=["--max-connections", "1"])
    with Client(node) as client:
        yield Expected(node, "connection_limit", "critical", "connection limit", repair=client.close)


@contextlib.contextmanager
def gateway(
    cluster: Any, directory: Path, settings: dict[str, Any] | None = None, remote_flags: Sequence[str] = ()
) -> Iterator[tuple[Node, Uplink]]:
    with remote_broker("dunlin", directory, remote_flags) as remote, Uplink(remote) as uplink:
        flags = configure(directory / "dunlin.yaml", hq={"to": uplink.url, "out": ["plant/#"]} | (settings or {}))
        node = cluster.node(ports=FREE, flags=flags)
        wait_for_bridge(node, state="connected")
        yield node, uplink


def bridge_down(cluster: Any, directory: Path) -> Iterator[Expected]:
    with gateway(cluster, directory) as (node, uplink):
        uplink.fail()
        yield Expected(node, "bridge_down", "warning", "hq on n1 is down", "hq", uplink.restore)


def bridge_subscription_refused(cluster: Any, directory: Path) -> Iterator[Expected]:
    with gateway(cluster, directory, {"in": ["a/#", "b/#"]}, ["--max-subscriptions", "1"]) as (node, _):
        yield Expected(node, "bridge_failing", "warning", "reports an error", "hq")


def bridge_queue_full(cluster: Any, directory: Path) -> Iterator[Expected]:
    with gateway(cluster, directory, {"queue-size": "1K"}) as (node, uplink):
        uplink.fail()
        send_numbers(node, "plant/a", range(20), 1, 300)
        yield Expected(node, "bridge_dropped", "critical", "queued for bridge hq", "hq")


def bridge_message_rejected(cluster: Any, directory: Path) -> Iterator[Expected]:
    with gateway(cluster, directory, {"max-packet-size": "2K"}) as (node, _):
        send_numbers(node, "plant/a", range(1), 1, 5000)
        yield Expected(node, "bridge_dropped", "critical", "rejected", "hq")


def bridge_dead_letters(cluster: Any, directory: Path) -> Iterator[Expected]:
    with gateway(cluster, directory, {"max-packet-size": "2K"}) as (node, _):
        send_numbers(node, "plant/a", range(2), 1, 5000)
        wait_for_bridge(node, dead_letters=2)
        yield Expected(node, "bridge_dead_letters", "warning", "2 dead letters", "hq")


def bridge_removed(cluster: Any, directory: Path) -> Iterator[Expected]:
    with gateway(cluster, directory) as (node, uplink):
        uplink.fail()
        send_numbers(node, "plant/a", range(1), 1)
        configure(directory / "dunlin.yaml")
        send_signal(node, signal.SIGHUP)
        yield Expected(node, "bridge_orphaned", "warning", "no longer configured", "hq")


def expiring_certificate(cluster: Any, directory: Path) -> Iterator[Expected]:
    authority = make_authority(directory, ["127.0.0.1"])
    node = cluster.node(ports=FREE | {"mqtts": 0, "wss": "off"}, flags=authority.flags)
    renew = ["openssl", "req", "-x509", "-key", "server.key", "-subj", "/CN=n1", "-days", "90", "-out", "server.pem"]
    yield Expected(
        node,
        "certificate_expiring",
        "warning",
        "expires in",
        "mqtts",
        lambda: subprocess.run(renew, cwd=directory, check=True),
    )


def expiring_link_certificate(cluster: Any, directory: Path) -> Iterator[Expected]:
    authority = make_authority(directory, ["127.0.0.1"])
    flags = [flag.replace("--tls", "--link-tls") for flag in authority.flags]
    node = cluster.node(ports=FREE, flags=[*flags, "--link-tls-ca", authority.certificate])
    yield Expected(
        node, "certificate_expiring", "warning", "The certificate of the link listener on n1 expires in", "link"
    )


def clock_skew(cluster: Any, directory: Path) -> Iterator[Expected]:
    clock = WallClock(directory, "n2")
    first, _ = pair(cluster, environment=clock.environment)
    clock.set(DAY)
    yield Expected(first, "clock_skew", "warning", "ahead", "n2", lambda: clock.set(0))


QUICK = [full_queue, low_memory, bridge_down]
SLOW = [
    dead_member,
    frozen_member,
    stopped_member,
    stopped_member_after_a_restart,
    different_password_files,
    wrong_secret,
    draining,
    no_link,
    congested_link,
    no_replica,
    waiting_outbox,
    full_queue_after_failover,
    too_large_for_a_client,
    lost_with_a_peer,
    low_disk,
    full_disk,
    corrupt_database,
    session_limit,
    retained_limit,
    connection_limit,
    bridge_subscription_refused,
    bridge_queue_full,
    bridge_message_rejected,
    bridge_dead_letters,
    bridge_removed,
    expiring_certificate,
    expiring_link_certificate,
    clock_skew,
]
