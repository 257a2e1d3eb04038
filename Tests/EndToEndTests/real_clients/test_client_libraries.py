"""Real client libraries with their default settings, against a pair from `dunlin init`.

The tests share one pair. Those that need a failover come last, and share that too.
"""

import contextlib
import dataclasses
import itertools
import json
import signal
import threading

import pytest

from support import real_clients
from support.dunlin import FULL, PATIENCE, require, scaled, until
from support.real_clients import BEARSSL, HOME_ASSISTANT, MOSQUITTO, PAHO_PYTHON, RealClient
from support.site_pair import numbered, site_pair

LIBRARIES = [
    PAHO_PYTHON,
    real_clients.PAHO_EVENT_LOOP,
    real_clients.PAHO_C,
    MOSQUITTO,
    real_clients.MQTT_JS,
    BEARSSL,
    real_clients.MBEDTLS,
    *([HOME_ASSISTANT] if FULL else []),
]
each_library = pytest.mark.parametrize("library", LIBRARIES, ids=lambda library: library.name)

# A client that overlooks decrypted bytes would find them when the reply to its first ping arrives, after 60 s.
BEFORE_A_PING = PATIENCE * 3 / 4
# Some messages exceed a TLS record and the receive buffer of BearSSL.
BURST = [*numbered(scaled(100, 1000)), *numbered(3, 3000)]
BACKLOG = [*numbered(3, 3000), *numbered(scaled(200, 900))]


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    with site_pair(tmp_path_factory.mktemp("pair")) as pair:
        yield pair


@pytest.fixture(scope="module")
def retained(pair):
    messages = {f"plant/settings/{number}": payload for number, payload in enumerate(BURST)}
    pair.publish(messages.items(), retain=True)
    return messages


@each_library
def test_each_client_library_receives_a_burst_of_retained_messages_without_reconnecting(pair, retained, library):
    with pair.start(library, "plant/settings/#") as client:
        client.wait_for("connected")
        client.wait_for_payloads(BURST, BEFORE_A_PING)
        assert sorted(tuple(event.words) for event in client.reported("message")) == sorted(retained.items())
        assert len(client.reported("connected")) == 1


@each_library
def test_each_client_library_receives_its_backlog_in_order_without_reconnecting(pair, library):
    topic = f"plant/backlog/{library.name}"
    with contextlib.ExitStack() as stack:
        client = stack.enter_context(pair.start(library, topic, f"backlog-{library.name}"))
        client.wait_for("subscribed")
        client.signal(signal.SIGKILL if library.has_persistent_sessions else signal.SIGSTOP)
        pair.publish((topic, payload) for payload in BACKLOG)
        if library.has_persistent_sessions:
            client = stack.enter_context(pair.start(library, topic, f"backlog-{library.name}"))
        else:
            client.signal(signal.SIGCONT)
        client.wait_for_payloads(BACKLOG, BEFORE_A_PING)
        assert client.payloads() == BACKLOG
        assert len(client.reported("connected")) == 1


@pytest.mark.parametrize("link", ["distant", "slow"])
def test_client_libraries_stay_connected_and_get_all_messages_over_a_slow_or_high_latency_link(pair, link):
    payloads = numbered(scaled(20, 200), 300)
    pair.publish(((f"plant/{link}/{number}", payload) for number, payload in enumerate(payloads)), retain=True)
    with contextlib.ExitStack() as stack:
        if link == "distant":
            stack.enter_context(pair.network.distant(pair.client_host, scaled(0.2, 1.2)))
        else:
            stack.enter_context(pair.network.throttled(pair.client_host, scaled(400_000, 200_000)))
        libraries = [library for library in LIBRARIES if library is not HOME_ASSISTANT]
        clients = [stack.enter_context(pair.start(library, f"plant/{link}/#")) for library in libraries]
        for client in clients:
            client.wait_for("subscribed")
            client.publish("plant/unused", client.library.name)
        for client in clients:
            client.wait_for_payloads(payloads, BEFORE_A_PING)
            client.wait_for("acknowledged")
            assert len(client.reported("connected")) == 1, client.library.name


@pytest.mark.full
def test_home_assistant_discovers_sensors_and_their_values(pair):
    sensors = {f"room{number}": str(number) for number in range(20)}
    pair.publish(((f"plant/rooms/{name}", value) for name, value in sensors.items()), retain=True)
    settings = {name: json.dumps({"name": name, "state_topic": f"plant/rooms/{name}"}) for name in sensors}
    pair.publish(((f"homeassistant/sensor/{name}/config", text) for name, text in settings.items()), retain=True)
    with pair.start(HOME_ASSISTANT, "plant/unused") as client:
        client.wait_for("connected")
        expected = {f"sensor.{name}": value for name, value in sensors.items()}
        client.wait_until(
            lambda: expected.items() <= dict(event.words for event in client.reported("state")).items(),
            "each sensor has its value",
            BEFORE_A_PING,
        )
        assert "No ACK" not in client.errors()


@pytest.fixture(scope="module")
def pinned(pair):
    """The certificate that a device saw on the first gateway."""
    return pair.save_certificate(pair.gateways[0])


def expect_pinned_key(pair, pinned, gateway):
    with pair.start(BEARSSL, "plant/unused", address=gateway.host.address, pinned=pinned) as client:
        client.wait_for("subscribed")


def test_a_pinned_tls_key_is_valid_on_both_gateways(pair, pinned):
    for gateway in pair.gateways:
        expect_pinned_key(pair, pinned, gateway)


@dataclasses.dataclass
class Failover:
    """Each client receives commands and publishes readings. The historian is on the gateway that survives."""

    clients: dict[str, RealClient]
    historian: RealClient
    # These were acknowledged to their publisher before the power cut, or during the outage.
    commands: list[str]


@contextlib.contextmanager
def publishing_readings(clients):
    is_done = threading.Event()

    def publish():
        for number in itertools.count():
            for name, client in clients.items():
                # The client's own test reports a driver that has exited.
                with contextlib.suppress(BrokenPipeError):
                    client.publish(f"plant/readings/{name}", f"{name}-{number}")
            if is_done.wait(0.25):
                return

    thread = threading.Thread(target=publish)
    thread.start()
    try:
        yield
    finally:
        is_done.set()
        thread.join()


def wait_for_replicas(pair):
    def is_in_sync(gateway):
        replicas = json.loads(gateway.run("dunlin status --json"))["replicas"]["backups"]
        return any(replica["in_step"] for replica in replicas)

    until(lambda: all(map(is_in_sync, pair.gateways)), "the replicas are in sync")


@pytest.fixture(scope="module")
def failover(pair, pinned):
    """Cuts the power of the gateway that has the virtual address, and with it all clients' connections."""
    holder, survivor = pair.holder(), pair.standby().host.address
    commands = numbered(60)
    with contextlib.ExitStack() as stack:
        historian = stack.enter_context(pair.start(PAHO_PYTHON, "plant/readings/#", "historian", survivor))
        clients = {}
        for library in [library for library in LIBRARIES if library.is_installed]:
            clients[library.name] = stack.enter_context(pair.start(library, "plant/commands", library.name))
        for client in [historian, *clients.values()]:
            client.wait_for("subscribed")
        stack.enter_context(publishing_readings(clients))
        for client in clients.values():
            client.wait_for("acknowledged")
        wait_for_replicas(pair)
        pair.publish((("plant/commands", command) for command in commands[:30]), address=survivor)
        pair.cut_power(holder)
        pair.publish((("plant/commands", command) for command in commands[30:]), address=survivor)
        yield Failover(clients, historian, commands)


@each_library
def test_a_client_continues_after_a_failover(pair, failover, library):
    require(library.is_installed, f"{library.name} is not installed; scripts/test installs it")
    client = failover.clients[library.name]
    client.wait_until(lambda: len(client.reported("connected")) > 1, "it reconnects", BEFORE_A_PING)
    if library.has_persistent_sessions:
        client.wait_for_payloads(failover.commands)
    else:
        client.wait_until(lambda: len(client.reported("subscribed")) > 1, "it subscribes again")
    pair.publish([("plant/commands", f"for-{library.name}")])
    client.wait_for_payloads([f"for-{library.name}"])
    earlier = len(client.payloads("acknowledged"))
    client.wait_until(lambda: len(client.payloads("acknowledged")) > earlier, "its readings are acknowledged again")
    failover.historian.wait_for_payloads(client.payloads("acknowledged"))


@pytest.mark.usefixtures("failover")
def test_a_pinned_tls_key_is_valid_on_a_replacement_gateway(pair, pinned):
    (vacant,) = [host for host in pair.network.hosts[:2] if host is not pair.holder().host]
    expect_pinned_key(pair, pinned, pair.join(vacant))
