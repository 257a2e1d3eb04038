"""Fills the queues of offline sessions, and later compares what they deliver with what was acknowledged."""

import hashlib
from dataclasses import dataclass, field

from support.dunlin import Node
from support.durable import Flow, Message
from support.wire import PUBACK, packet, publish

DISCONNECT = 0xE0


@dataclass
class Queues:
    """Each session subscribes to `q/NAME/#`. Retained messages have topics below `r/`."""

    names: list[str]
    acknowledged: set[tuple[str, bytes]] = field(default_factory=set)

    @classmethod
    def create(cls, node: Node, count: int, prefix: str = "device") -> "Queues":
        queues = cls([f"{prefix}{number}" for number in range(count)])
        for name in queues.names:
            with Flow(node, name) as flow:
                flow.subscribe(f"q/{name}/#", 1)
                flow.send(packet(DISCONNECT, b""))
                flow.is_at_end()
        return queues

    def fill(self, node: Node, count: int, size: int = 200, window: int = 50, retain: bool = False) -> None:
        """Publishes to the sessions in turn, and returns when everything is acknowledged."""
        numbers = range(len(self.acknowledged), len(self.acknowledged) + count)
        with Flow(node, "", clean=True) as flow:
            for start in range(0, count, window):
                batch = [self._message(number, size, retain) for number in numbers[start : start + window]]
                for identifier, (topic, payload) in enumerate(batch, 1):
                    flow.send(publish(topic, payload, 1, identifier, retain=retain, version=4))
                for _ in batch:
                    flow.answer(PUBACK)
                self.acknowledged.update(batch)

    def _message(self, number: int, size: int, retain: bool) -> tuple[str, bytes]:
        topic = f"r/{number}" if retain else f"q/{self.names[number % len(self.names)]}/{number}"
        return topic, hashlib.shake_128(topic.encode()).digest(size)

    def collect(self, node: Node) -> set[tuple[str, bytes]]:
        """Everything that the sessions and a new subscriber receive."""
        found: set[tuple[str, bytes]] = set()
        for name in [*self.names, ""]:
            with Flow(node, name, clean=not name) as flow:
                messages: list[Message] = []
                # The marker follows the queue and the retained messages, even if the session was lost.
                flow.subscribe(f"end/{name}", 1, messages.append)
                if not name:
                    flow.subscribe("r/#", 1, messages.append)
                flow.send(publish(f"end/{name}", b"", 1, version=4))
                while not messages or messages[-1].topic != f"end/{name}":
                    kind, body = flow.packet()
                    if kind != PUBACK:
                        messages.append(flow.message(kind, body))
                        flow.acknowledge(messages[-1])
            found.update((message.topic, message.payload) for message in messages[:-1])
        return found

    def expect_all(self, node: Node) -> None:
        found = self.collect(node)
        assert not found - self.acknowledged, "altered messages were delivered"
        missing = len(self.acknowledged - found)
        assert missing == 0, f"{missing} of {len(self.acknowledged)} messages are lost"
