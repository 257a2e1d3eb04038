"""Waits for replicas, and checks the sessions that they hold."""

from support.dunlin import PUBLISH, Client, until
from support.node_status import status

PUBACK, PINGREQ, PINGRESP = 0x40, 0xC0, 0xD0

TOPIC = b"\x00\x04kept"


def in_step(node):
    """The names of the replica nodes that are in sync."""
    return [backup["name"] for backup in status(node).get("replicas", {}).get("backups", []) if backup["in_step"]]


def wait_for_backup(node, other):
    until(lambda: in_step(node) == [other.name], f"{other.name} has a whole copy of {node.name}")


def wait_for_replica_writes(primary, replica):
    """Waits until the replica's files have the primary's batches. With a slow disk, it confirms them before that."""
    batch = status(primary)["replicas"]["batch"]

    def is_written():
        copies = status(replica)["replicas"]["copies"]
        return any(copy["owner"] == primary.name and copy["batch"] >= batch for copy in copies)

    until(is_written, f"{replica.name} has written batch {batch} of {primary.name}")


def publish(publisher, number):
    """Publishes a message at QoS 1, and waits for its PUBACK."""
    publisher.send(PUBLISH | 2, TOPIC + number.to_bytes(2, "big") + str(number).encode())
    assert publisher.packet() == (PUBACK, number.to_bytes(2, "big"))


def keep_session(node):
    """Leaves an offline session that queues the messages which `publish` sends."""
    with Client(node, "away", clean=False, expiry=3600) as subscriber:
        subscriber.subscribe("kept", 1)


def expect_messages(node, count):
    with Client(node, "away", clean=False, expiry=3600) as subscriber:
        assert subscriber.session_present
        assert subscriber.payloads(count) == [str(number) for number in range(1, count + 1)]
