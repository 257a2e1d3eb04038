"""A publisher retransmits QoS 2 messages while its failed node's sessions are still being adopted."""

import time

import pytest

from support.durable import Flow
from support.failover import wait_for_copies
from support.outage import Hosts, create_sessions, expect_queued, wait_for_sessions
from support.tiers import full_only
from support.wire import PUBCOMP, PUBREC, PUBREL, packet, publish, u16

NUMBERS = range(1000)
# At this pace the retransmissions begin before the subscriber's session has been adopted, and end afterwards.
INTERVAL_SECONDS = 0.001


def transmit(publisher, dup):
    for number in NUMBERS:
        publisher.send(publish("data/open", b"%d" % number, 2, number + 1, dup=dup, version=4))
        if dup:
            time.sleep(INTERVAL_SECONDS)
    assert [publisher.packet() for _ in NUMBERS] == [(PUBREC, u16(number + 1)) for number in NUMBERS]


@pytest.mark.parametrize("network", [2], indirect=True)
@pytest.mark.parametrize("failure", ["host", full_only("process")])
def test_a_message_that_is_retransmitted_during_the_failover_arrives_once(cluster, network, tmp_path, failure):
    hosts = Hosts(cluster, network, tmp_path)
    primary, survivor = nodes = hosts.start(2)
    create_sessions(primary, ["subscriber"], nodes)
    with Flow(primary, "publisher") as publisher:
        transmit(publisher, dup=False)
        wait_for_copies(nodes)
        if failure == "host":
            hosts.power_off(primary)
        else:
            primary.kill()

    # The publisher acts as if the acknowledgements had been lost.
    with Flow(survivor, "publisher") as publisher:
        assert publisher.session_present
        transmit(publisher, dup=True)
        publisher.send(b"".join(packet(PUBREL, u16(n + 1)) for n in NUMBERS))
        assert [publisher.packet() for _ in NUMBERS] == [(PUBCOMP, u16(n + 1)) for n in NUMBERS]
        wait_for_sessions([survivor], offline=1)

    expect_queued(survivor, "subscriber", [survivor], open=NUMBERS)
