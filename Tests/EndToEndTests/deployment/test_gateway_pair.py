"""A pair of gateways with the settings of `init`, and keepalived as in docs/reference/setup.md. Whatever happens
to one of them, clients continue at the same address."""

import concurrent.futures
import contextlib
import json
import re
import shutil
import signal
import socket
import subprocess
import threading
import time

import pytest

from support import wire
from support.dunlin import Client, RawSession, require, until
from support.gateways import Gateway, Pair
from support.measurements import record
from support.replicas import keep_session, publish

pytestmark = [pytest.mark.full, pytest.mark.alone]


@pytest.fixture
def pair(cluster, network, tmp_path):
    """The gateway that has the address, and the other one."""
    require(shutil.which("keepalived"), "no keepalived on this machine")
    require(shutil.which("systemd-sysusers"), "no systemd on this machine")
    first, second = hosts = network.hosts[:2]
    with contextlib.ExitStack() as stack:
        gateways = []
        for number, host in enumerate(hosts, 1):
            gateway = Gateway(tmp_path / f"gateway{number}", f"gateway{number}", host)
            stack.callback(gateway.stop)
            require(gateway.is_ready, "nothing can be mounted here")
            gateway.set_up(first, second)
            cluster.nodes.append(gateway.node)
            gateways.append(gateway)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(Gateway.start, gateways))
        owner, other = wait_for_pair(gateways)
        owner.admit_anonymous_clients()
        yield owner, other


def wait_for_pair(gateways):
    """Waits until both replicas are complete. Returns the gateway that has the address, and the other one."""
    until(lambda: all(gateway.is_whole() for gateway in gateways), "each has a copy of the other's sessions")
    for gateway in gateways:
        gateway.wait_for_priority(100)
    until(lambda: sum(gateway.has_address() for gateway in gateways) == 1, "one has the address")
    return sorted(gateways, key=lambda gateway: not gateway.has_address())


def connect(host, **options):
    """Connects a client to the virtual address, retrying until a gateway accepts it."""

    def attempt():
        with contextlib.suppress(OSError), host.inside():
            return Client(Pair, **options)

    begun = time.monotonic()
    client = until(attempt, "a client is served")
    record("gateway.reconnect_seconds", time.monotonic() - begun)
    return client


def publish_until_lost(publisher, acknowledged):
    with contextlib.suppress(OSError, AssertionError):
        while True:
            publish(publisher, len(acknowledged) + 1)
            acknowledged.append(len(acknowledged) + 1)


def end_process(_network, gateway):
    gateway.node.kill()
    yield
    gateway.node.start()


def silence_host(network, gateway):
    network.isolate(gateway.host)
    yield
    gateway.power_off()
    network.heal()
    gateway.start()


@pytest.mark.parametrize("network", [3], indirect=True)
@pytest.mark.parametrize("fault", [end_process, silence_host])
def test_clients_of_a_gateway_that_dies_find_their_sessions_at_the_same_address(network, pair, fault):
    lose(network, *pair, fault)
    # The restarted gateway can take over too.
    lose(network, *reversed(pair), fault)


def lose(network, owner, other, fault):
    clients = network.hosts[2]
    acknowledged = []
    with clients.inside():
        keep_session(Pair)
        publisher = RawSession(Pair, "publisher")
    with publisher:
        thread = threading.Thread(target=publish_until_lost, args=(publisher, acknowledged))
        thread.start()
        until(lambda: len(acknowledged) > 100, "the publisher is under way")
        course = fault(network, owner)
        next(course)
        with connect(clients, client_id="away", clean=False, expiry=3600) as subscriber:
            assert subscriber.session_present
            # An unreachable host never closes the connection.
            with contextlib.suppress(OSError):
                publisher._socket.shutdown(socket.SHUT_RDWR)
            thread.join()
            assert subscriber.payloads(len(acknowledged)) == [str(number) for number in acknowledged]
    next(course, None)

    def is_back():
        assert (owner.has_address(), other.has_address()) == (False, True)
        return owner.is_whole()

    until(is_back, "the gateway is back")
    assert wait_for_pair([owner, other]) == [other, owner]


@pytest.mark.parametrize("network", [3], indirect=True)
def test_the_virtual_address_leaves_an_unready_node_only_if_its_partner_is_ready(network, pair):
    owner, other = pair
    client = connect(network.hosts[2])
    # If neither node responds, the address does not move.
    for gateway in (other, owner):
        gateway.node.pause()
        gateway.wait_for_priority(50)
    assert (owner.has_address(), other.has_address()) == (True, False)
    other.node.process.send_signal(signal.SIGCONT)
    until(client.ended.is_set, "the client's connection ends")
    assert (owner.has_address(), other.has_address()) == (False, True)
    connect(network.hosts[2]).close()
    owner.node.process.send_signal(signal.SIGCONT)
    assert wait_for_pair(pair) == [other, owner]


@pytest.mark.parametrize("network", [4], indirect=True)
def test_both_gateways_have_the_address_during_a_partition_and_one_afterwards(network, pair):
    clients = dict(zip(pair, network.hosts[2:], strict=True))
    network.partition(*([gateway.host, host] for gateway, host in clients.items()))
    until(lambda: all(gateway.has_address() for gateway in pair), "both have the address")
    connections = {gateway: connect(host) for gateway, host in clients.items()}
    network.heal()
    _, other = wait_for_pair(pair)
    until(connections[other].ended.is_set, "a connection to the one that has given up the address ends")
    # The other gateway's clients have learned the address's new location.
    connect(clients[other]).close()


FAULTS = {
    "crash": lambda _network, gateway: gateway.node.kill(),
    "unreachable": lambda network, gateway: network.isolate(gateway.host),
    "stop": lambda _network, gateway: gateway.node.process.terminate(),
    "hang": lambda _network, gateway: gateway.node.pause(),
}


@pytest.mark.parametrize("network", [3], indirect=True)
@pytest.mark.parametrize("fault", FAULTS)
def test_a_client_resumes_its_session_at_the_virtual_address_after_its_gateway_fails(network, pair, fault):
    """Also prints the interruption, for docs/reference/performance.md."""
    owner, other = pair

    def resume():
        with contextlib.suppress(OSError), socket.create_connection(Pair.mqtt, timeout=0.25) as connection:
            connection.sendall(wire.connect("away", version=4, flags=0))
            answer = connection.recv(4)
            return answer if answer.endswith(b"\x00") and other.has_address() else None

    with network.hosts[2].inside():
        keep_session(Pair)
        begun = time.monotonic()
        FAULTS[fault](network, owner)
        assert until(resume, "the other gateway accepts the client") == b"\x20\x02\x01\x00"
    seconds = time.monotonic() - begun
    print(f"\n{fault}: {seconds:.2f} s")
    if fault in ("crash", "unreachable"):
        record("gateway.reconnect_seconds", seconds)


PINGREQ, PINGRESP = 0xC0, 0xD0


@contextlib.contextmanager
def undisturbed_client(host, gateway):
    """Asserts that a client stays connected to the gateway, and that its host never learns another Ethernet address."""
    (link,) = json.loads(gateway.run("ip -json link show dev eth0"))
    stop = threading.Event()

    def ping(session):
        while True:
            is_last = stop.wait(0.05)
            session.send(PINGREQ, b"")
            assert session.packet() == (PINGRESP, b"")
            if is_last:
                return

    connect(host).close()
    with host.inside():
        session = RawSession(Pair, "steady")
    start = len(gateway.log())
    monitor = subprocess.Popen([*host.prefix, "ip", "monitor", "neigh"], stdout=subprocess.PIPE, text=True)
    try:
        with session, concurrent.futures.ThreadPoolExecutor() as pool:
            pinger = pool.submit(ping, session)
            try:
                yield
            finally:
                stop.set()
            pinger.result()
    finally:
        monitor.terminate()
        changes = monitor.communicate()[0]
    assert set(re.findall(rf"^{re.escape(Pair.address)} .*lladdr (\S+)", changes, re.MULTILINE)) <= {link["address"]}
    assert "Entering" not in gateway.log()[start:]


@pytest.mark.parametrize("network", [3], indirect=True)
def test_plugging_a_gateway_back_in_does_not_disturb_the_clients_of_its_partner(network, pair):
    owner, other = pair
    clients = network.hosts[2]
    with clients.inside():
        stranded = RawSession(Pair, "stranded")
    with stranded:
        network.set_cable(owner.host, is_plugged=False)
        until(lambda: other.has_address() and not owner.has_address(), "the address moves")
        # The gateway has to look the client up when it resets the connection.
        owner.host.ip("neigh", "flush", "dev", "eth0")
        with undisturbed_client(clients, other):
            start = len(owner.log())
            network.set_cable(owner.host, is_plugged=True)
            owner.wait_for_log("Entering BACKUP STATE", start)
            assert wait_for_pair(pair) == [other, owner]


@pytest.mark.parametrize("network", [3], indirect=True)
def test_a_standby_that_restarts_does_not_disturb_clients(network, pair):
    owner, other = pair
    with undisturbed_client(network.hosts[2], owner):
        assert other.node.terminate() == 0
        other.node.start()
        assert wait_for_pair(pair) == [owner, other]
        other.power_off()
        other.start()
        assert wait_for_pair(pair) == [owner, other]


@pytest.mark.parametrize("network", [3], indirect=True)
def test_one_slow_check_does_not_move_the_address(network, pair):
    owner, _ = pair
    with undisturbed_client(network.hosts[2], owner):
        start = len(owner.log())
        owner.hang_once("/usr/bin/test")
        # A ready node passes the check without the expensive command.
        with owner.failing("/usr/local/bin/dunlin"):
            owner.hang_once("/bin/bash")
        assert "VRRP_Script" not in owner.log()[start:]
