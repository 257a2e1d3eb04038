"""Short packets are still handled after a subscriber has sent enough PUBACKs for the node to read them in pairs."""

import pytest

from dunlin import unique
from durable import Flow
from wire import DISCONNECT, PINGREQ, PINGRESP, PUBREL, SUBACK, packet, subscribe


class Stream:
    def __init__(self, publisher, subscriber):
        self.publisher, self.subscriber, self.topic = publisher, subscriber, unique("acks")
        subscriber.subscribe(self.topic, 2)

    def deliver(self, count, qos=1):
        for number in range(count):
            self.publisher.publish(self.topic, b"%d" % number, qos)
            message = self.subscriber.message(*self.subscriber.packet())
            assert (message.payload, message.qos) == (b"%d" % number, qos)
            self.subscriber.acknowledge(message)
            # This round trip usually lets the node read the PUBACK before the next message.
            self.publisher.send(packet(PINGREQ))
            self.publisher.answer(PINGRESP)


@pytest.fixture(params=[40, 41])
def stream(request, one):
    """One of the two counts leaves a PUBACK unread."""
    with Flow(one, unique("pub"), clean=True) as publisher, Flow(one, unique("sub"), clean=True) as subscriber:
        stream = Stream(publisher, subscriber)
        stream.deliver(request.param)
        yield stream


def test_pingreq_is_answered_each_time(stream):
    for count in (40, 41, 0):
        stream.subscriber.send(packet(PINGREQ))
        assert stream.subscriber.packet() == (PINGRESP, b"")
        stream.deliver(count)


def test_disconnect_closes_the_connection(stream):
    stream.subscriber.send(packet(DISCONNECT))
    assert stream.subscriber.is_at_end()


def test_pubrec_is_answered(stream):
    stream.deliver(1, qos=2)
    assert stream.subscriber.packet()[0] == PUBREL


def test_the_last_byte_of_a_packet_is_read(stream):
    request = subscribe(unique("other"), version=4)
    stream.subscriber.send(request[:-1])
    assert stream.subscriber.packet_within(0.02) == (None, b"")
    stream.subscriber.send(request[-1:])
    assert stream.subscriber.packet()[0] == SUBACK


def test_a_malformed_puback_closes_the_connection(stream):
    stream.subscriber.send(b"\x40\x02\x00\x00")
    assert stream.subscriber.is_at_end()
