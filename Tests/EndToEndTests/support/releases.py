"""Fails a test when one of its raw clients gets a PUBREL for a packet identifier that it has never received.

Some client libraries, such as rumqttc, treat such a packet as a protocol error. A repeated PUBREL is legitimate,
because the broker may not have seen or stored the PUBCOMP. Sessions outlive connections, so identifiers are recorded by
client ID.
"""

from collections.abc import Callable, Iterable

_PUBREL = 0x62
_QOS_2_PUBLISH, _TYPE_AND_QOS = 0x34, 0xF6

_received: dict[str | bytes, set[int]] = {}


class Releases:
    """Checks the packets of one connection."""

    def __init__(self, client_id: str | bytes) -> None:
        self._client_id = client_id
        self._identifiers: set[int] = _received.setdefault(client_id, set()) if client_id else set()
        # The identifiers that the broker sent on connections which the client abandoned during a partition.
        self.left_unread: Callable[[], set[int]] = set

    def assume_received(self, identifiers: Iterable[int]) -> None:
        """For deliveries that this process has not seen, such as those in a recorded data directory."""
        self._identifiers.update(identifiers)

    def check(self, kind: int, body: bytes) -> None:
        if (identifier := qos_2_identifier(kind, body)) is not None:
            self._identifiers.add(identifier)
        elif kind == _PUBREL:
            identifier = int.from_bytes(body[:2], "big")
            was_sent = identifier in self._identifiers or identifier in self.left_unread()
            assert was_sent, f"{self._client_id!r} got an unsolicited PUBREL for {identifier}"


def qos_2_identifier(kind: int, body: bytes) -> int | None:
    """The packet identifier, if the packet is a PUBLISH at QoS 2."""
    if kind & _TYPE_AND_QOS != _QOS_2_PUBLISH:
        return None
    start = 2 + int.from_bytes(body[:2], "big")
    return int.from_bytes(body[start : start + 2], "big")


def forget_sessions() -> None:
    """Tests reuse client IDs in different clusters."""
    _received.clear()
