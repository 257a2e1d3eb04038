"""Fills a volume with queued messages."""

from support.dunlin import Node
from support.full_disk import QUOTA_EXCEEDED
from support.wire import PUBACK, PUBCOMP, PUBREC, PUBREL, Raw, packet, publish, u16

FULL = "storage is full"
RECOVERED = "storage has free space again"


def send(client: Raw, topics: list[str], size: int, qos: int = 1, retain: bool = False) -> list[str]:
    """Pipelines one message for each topic, and returns the topics that were acknowledged."""
    client.send(b"".join(publish(topic, bytes(size), qos, n, retain=retain) for n, topic in enumerate(topics, 1)))
    accepted = {}
    for identifier, topic in enumerate(topics, 1):
        kind, body = client.packet()
        assert (kind, body[:2]) == (PUBACK if qos == 1 else PUBREC, u16(identifier))
        assert body[2:3] in (b"", b"\x00", bytes([QUOTA_EXCEEDED]))
        if body[2:3] != bytes([QUOTA_EXCEEDED]):
            accepted[identifier] = topic
    if qos == 2:
        for identifier in accepted:
            client.send(packet(PUBREL, u16(identifier)))
            assert client.packet()[0] == PUBCOMP
    return list(accepted.values())


def fill(node: Node, size: int = 20_000, qos: int = 1, window: int = 1, retain: bool = False) -> list[str]:
    """Publishes until a whole window is refused, and returns the topics that were acknowledged."""
    acknowledged: list[str] = []
    prefix = "state" if retain else "queue"
    with Raw(node.mqtt) as client:
        client.connect("publisher")
        for first in range(0, 100_000, window):
            accepted = send(client, [f"{prefix}/{first + n}" for n in range(window)], size, qos, retain)
            if not accepted:
                break
            acknowledged += accepted
    assert acknowledged
    node.wait_for_log(FULL)
    return acknowledged
