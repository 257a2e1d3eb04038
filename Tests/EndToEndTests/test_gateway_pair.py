"""A pair of gateways with keepalived, set up word by word as docs/operations/gateway-pair.md has it. Whatever happens
to one of them, clients go on at the same address."""

import concurrent.futures
import contextlib
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import threading
import time

import pytest

from documentation import section
from dunlin import Client, Node, RawSession, require, until
from measurements import record
from test_replicas import keep_session, publish
from test_service import Machine, documented_steps

# A /run that is the machine's own.
OWN_RUN = """
mkdir -p "$1/run/netns"
mount --rbind /run/netns "$1/run/netns"
mount --rbind "$1/run" /run
"""

HANG_ONCE = r"""
mount -t tmpfs tmpfs /mnt
cp "$1" /mnt
install -o dunlin /dev/null /mnt/hangs
cat >/mnt/wrapper <<END
#!/bin/sh
if rm /mnt/hangs 2>/dev/null; then exec sleep 60; fi
/mnt/${1##*/} "\$@" && touch /mnt/again
END
chmod 755 /mnt/wrapper
mount --bind /mnt/wrapper "$1"
"""

pytestmark = [pytest.mark.full, pytest.mark.alone]


class Pair:
    """What clients know of the two."""

    name = "the pair"
    address = "10.89.0.100"
    mqtt = (address, 1883)


class Service(Node):
    """A node as systemd runs it: as its own user, with a folder that is there as long as the process is."""

    def __init__(self, gateway, folder):
        as_service = ["setpriv", "--reuid=dunlin", "--regid=dunlin", "--init-groups"]
        super().__init__(
            folder,
            gateway.name,
            gateway.host.address,
            # Its control socket is where it usually is.
            environment=gateway.variables() | {"DUNLIN_CONTROL_SOCKET": ""},
            prefix=[*gateway.prefix, *gateway.host.prefix, *as_service],
        )
        self._gateway = gateway

    def command(self):
        # Here all hosts have the same name.
        return [*self.prefix, "/usr/local/bin/node", "--name", self.name]

    def start(self):
        self._gateway.run("install -d -o dunlin -g dunlin -m 700 /run/dunlin")
        return super().start()

    def kill(self):
        super().kill()
        self._gateway.run("rm -r /run/dunlin")


class Gateway(Machine):
    def __init__(self, folder, name, host):
        folder.mkdir()
        super().__init__(folder, host.prefix)
        self.name = name
        self.host = host
        self.node = None
        self._folder = folder
        self._keepalived = None
        self._log_path = folder / "keepalived.log"

    def set_up(self, first, second):
        subprocess.run([*self.prefix, "sh", "-euc", OWN_RUN, "sh", self._folder / "upper"], check=True)
        self.run(documented_steps()[0])
        steps = section("operations/gateway-pair.md", "Setup")
        install, restart = re.findall(r"^```sh\n(.*?)^```", steps, re.MULTILINE | re.DOTALL)
        # The package is there.
        self.run(install.replace("apt-get install", "true"))
        other = second if self.host is first else first
        self.run(f"sed -i 's/192.168.1.11/{first.address}/; s/192.168.1.12/{second.address}/' /etc/dunlin/dunlin.env")
        changes = f"s/=192.168.1.10$/={Pair.address}/; s/=192.168.1.12$/={other.address}/"
        self.run(f"sed -i '{changes}' /etc/keepalived/keepalived.conf")
        self.run(restart)
        assert self.asked_of_systemd()[-1] == "restart dunlin keepalived"
        self.node = Service(self, self._folder)

    def start(self):
        self.start_keepalived()
        self.node.start()

    def start_keepalived(self):
        words = [*self.prefix, *self.host.prefix, "keepalived", "--dont-fork", "--log-console", "--log-detail"]
        with open(self._log_path, "wb") as log:
            self._keepalived = subprocess.Popen(words, stdout=log, stderr=log, start_new_session=True)

    def power_off(self):
        """All ends at once, and nobody is told."""
        self.node.process.kill()
        words = ["ip", "netns", "pids", self.host.prefix[-1]]
        for process in subprocess.run(words, capture_output=True, text=True, check=True).stdout.split():
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(process), signal.SIGKILL)
        self._keepalived.wait()
        self.node.kill()
        # What is gone after a start.
        self.run(f"rm /run/*.pid; ip address flush to {Pair.address} dev eth0")

    def has_address(self):
        return Pair.address in self.run("ip -4 address show dev eth0")

    def is_whole(self):
        """Whether the node is ready, and another one has a copy of its sessions."""
        if self.attempt("node status --ready").returncode != 0:
            return False
        return any(backup["in_step"] for backup in json.loads(self.run("node status --json"))["replicas"]["backups"])

    def wait_for_priority(self, priority):
        """Waits until this is what keepalived makes of the node."""
        pattern = r"Changing effective priority from \d+ to (\d+)"
        until(
            lambda: re.findall(pattern, self._log_path.read_text())[-1:] == [str(priority)],
            f"the priority of {self.name} is {priority}; its log:\n{self._log_path.read_text()}",
        )

    def hang_once(self, program):
        """Makes keepalived's next run of the program hang, as on an overloaded host, and waits for the run after it."""
        enter = ["nsenter", f"--target={self._keepalived.pid}", "--mount", "sh", "-euc"]
        subprocess.run([*enter, HANG_ONCE, "sh", program], check=True)
        until(lambda: subprocess.run([*enter, "[ -e /mnt/again ]"]).returncode == 0, f"{program} is run again")
        subprocess.run([*enter, f"umount --lazy {program} /mnt"], check=True)

    def log(self):
        return self._log_path.read_text()

    def wait_for_log(self, text, start):
        until(lambda: text in self.log()[start:], f"keepalived on {self.name} logs '{text}'")

    def stop(self):
        if self._keepalived:
            self.power_off()
        super().stop()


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
        yield wait_for_pair(gateways)


def wait_for_pair(gateways):
    """Waits until the two are whole; returns the one that has the address, and the other one."""
    until(lambda: all(gateway.is_whole() for gateway in gateways), "each has a copy of the other's sessions")
    for gateway in gateways:
        gateway.wait_for_priority(100)
    until(lambda: sum(gateway.has_address() for gateway in gateways) == 1, "one has the address")
    return sorted(gateways, key=lambda gateway: not gateway.has_address())


def connect(host, **options):
    """A client that has tried until somebody answered at the address."""

    def attempt():
        with contextlib.suppress(OSError), host.inside():
            return Client(Pair, **options)

    begun = time.monotonic()
    client = until(attempt, "a client is served")
    seconds = time.monotonic() - begun
    print(f"\nserved after {seconds:.2f} s")
    record("gateway.reconnect_seconds", seconds)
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
    # The one that was back is as good as the other one.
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
def test_the_address_leaves_a_node_that_is_not_ready_if_the_other_one_is(network, pair):
    owner, other = pair
    client = connect(network.hosts[2])
    # Neither answers: the address stays where it is.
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
def test_both_have_the_address_while_they_are_apart_and_one_when_they_are_not(network, pair):
    clients = dict(zip(pair, network.hosts[2:], strict=True))
    network.partition(*([gateway.host, host] for gateway, host in clients.items()))
    until(lambda: all(gateway.has_address() for gateway in pair), "both have the address")
    connections = {gateway: connect(host) for gateway, host in clients.items()}
    network.heal()
    _, other = wait_for_pair(pair)
    until(connections[other].ended.is_set, "a connection to the one that has given up the address ends")
    # Its clients know where the address is now.
    connect(clients[other]).close()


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
def test_a_gateway_that_is_plugged_back_in_does_not_disturb_the_clients_of_the_other_one(network, pair):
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
        owner.hang_once("/usr/local/bin/node")
        assert "VRRP_Script" not in owner.log()[start:]
