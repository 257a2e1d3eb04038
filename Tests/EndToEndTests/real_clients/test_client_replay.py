"""Real client libraries with clean sessions miss nothing on a pair from `dunlin init` with --failover-replay."""

import contextlib
import json
import signal

import pytest

from support import real_clients
from support.dunlin import FULL, require
from support.site_pair import numbered, site_pair

LIBRARIES = [
    real_clients.PAHO_PYTHON,
    real_clients.PAHO_EVENT_LOOP,
    real_clients.PAHO_C,
    real_clients.MOSQUITTO,
    real_clients.MQTT_JS,
    real_clients.BEARSSL,
    real_clients.MBEDTLS,
    *([real_clients.HOME_ASSISTANT] if FULL else []),
]


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    require(all(library.is_installed for library in LIBRARIES), "scripts/test installs the client libraries")
    with site_pair(tmp_path_factory.mktemp("pair"), "--failover-replay 'plant/#'") as pair:
        yield pair


def test_a_client_that_bypasses_the_virtual_address_is_reported_as_losing_its_connection_in_a_failover(pair):
    holder = pair.holder()
    with pair.connect("virtual"), pair.connect("direct", address=holder.host.address):
        items = json.loads(holder.run("dunlin clients --json"))["items"]
    assert {item["id"]: item["failover"] for item in items if item["id"] in ("virtual", "direct")} == {
        "virtual": {"cost": "none", "reasons": []},
        "direct": {"cost": "connection", "reasons": ["own_address"]},
    }


def test_every_library_gets_every_message_through_a_switchover_and_a_power_cut(pair):
    def switch_over(holder):
        holder.run("dunlin switchover --yes --wait 1 || true")

    readings = numbered(40)
    with contextlib.ExitStack() as stack:
        # Each has its own topic. Clients without an ID that share a user, an address and a filter count as similar,
        # and get a replay only if they return within 5 s of each other.
        clients = [stack.enter_context(pair.start(library, f"plant/{library.name}")) for library in LIBRARIES]
        for client in clients:
            client.wait_for("subscribed")
        for interrupt, batch in [(switch_over, readings[:20]), (pair.cut_power, readings[20:])]:
            pair.wait_until_healthy()
            holder, survivor = pair.holder(), pair.standby()
            # The clients return only after the survivor has acknowledged the readings.
            for client in clients:
                client.signal(signal.SIGSTOP)
            interrupt(holder)
            assert pair.holder() is survivor
            pair.publish((f"plant/{library.name}", reading) for library in LIBRARIES for reading in batch)
            for client in clients:
                client.signal(signal.SIGCONT)
            for client in clients:
                client.wait_for_payloads(batch)
        for client in clients:
            assert client.payloads() == readings, client.library.name
