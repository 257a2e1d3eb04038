"""A pair from `dunlin init` watches its virtual address, passes it on, and wakes the clients of its previous holder.

The tests share one pair. The one that destroys a gateway comes last.
"""

import collections
import concurrent.futures
import contextlib
import itertools
import json
import shutil
import socket
import subprocess
import threading

import paho.mqtt.client as mqtt
import pytest

from support import wire
from support.dunlin import require, until
from support.real_clients import PAHO_PYTHON
from support.site_pair import PASSWORD, TLS_PORT, USER, VIRTUAL_ADDRESS, site_pair

WILL_DELAY = 12
# A user and a password, a clean session, and a retained will with QoS 1.
WITH_WILL = 0xC0 | 0x02 | 0x2C


@pytest.fixture(scope="module")
def shared_pair(tmp_path_factory):
    with site_pair(tmp_path_factory.mktemp("pair"), f"--failover-will-delay {WILL_DELAY}") as pair:
        pair.gateways[0].run("dunlin role set devices --read 'plant/#' --read '$SYS/#' --write 'plant/#'")
        yield pair


@pytest.fixture
def pair(shared_pair):
    shared_pair.wait_until_healthy()
    return shared_pair


def name(gateway):
    return f"gw{gateway.host.number}"


def health(pair):
    login = f"-h 127.0.0.1 -p {TLS_PORT} --cafile /etc/dunlin/ca.pem -u {USER} -P {PASSWORD}"
    return json.loads(pair.gateways[0].run(f"dunlin sub {login} -t '$SYS/cluster/health' -C 1"))


@contextlib.contextmanager
def paho(pair, client_id, on_connect=None):
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, client_id, clean_session=not client_id)
    client.tls_set(pair.ca)
    client.username_pw_set(USER, PASSWORD)
    client.on_connect = on_connect
    # Its thread inherits the namespace.
    with pair.client_host.inside():
        client.connect(VIRTUAL_ADDRESS, TLS_PORT)
        client.loop_start()
    try:
        until(client.is_connected, "Paho connects")
        yield client
    finally:
        client.disconnect()
        client.loop_stop()


@contextlib.contextmanager
def repeating(action, seconds):
    is_done = threading.Event()

    def repeat():
        for number in itertools.count():
            action(number)
            if is_done.wait(seconds):
                return

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        is_done.set()
        thread.join()


@contextlib.contextmanager
def steady_traffic(pair, label):
    """Asserts that a connected and an offline subscriber get each message once, and that no connection is refused."""
    topic, sent, refused = f"plant/{label}", [], []
    received = {"connected": [], "offline": []}

    def subscriber(kind):
        def subscribe(client, _data, flags, *_rest):
            client.on_message = lambda _client, _data, message: received[kind].append(message.payload.decode())
            client.on_subscribe = lambda *_: subscribed.release()
            if not flags.session_present:
                client.subscribe(topic, 2)

        return paho(pair, f"{label}-{kind}", subscribe)

    def publish(number):
        sent.append(str(number))
        publishers[number % 4].publish(topic, str(number), qos=2 if number % 4 == 3 else 1)

    def knock(_number):
        try:
            with pair.client_host.inside(), contextlib.suppress(TimeoutError):
                socket.create_connection((VIRTUAL_ADDRESS, TLS_PORT), 0.1).close()
        except ConnectionRefusedError as error:
            refused.append(error)

    def wait_for_more():
        count = len(sent)
        until(lambda: set(sent[: count + 20]) <= set(received["connected"]) and len(sent) > count + 20, "messages flow")

    subscribed = threading.Semaphore(0)
    with subscriber("offline"):
        until(lambda: subscribed.acquire(blocking=False), "it subscribes")
    with contextlib.ExitStack() as stack:
        stack.enter_context(subscriber("connected"))
        until(lambda: subscribed.acquire(blocking=False), "it subscribes")
        publishers = [stack.enter_context(paho(pair, f"{label}-{number}")) for number in range(4)]
        with repeating(publish, 0.02), repeating(knock, 0.1):
            wait_for_more()
            yield
            wait_for_more()
        stack.enter_context(subscriber("offline"))
        until(lambda: all(set(payloads) == set(sent) for payloads in received.values()), "all messages arrive")
    for payloads in received.values():
        assert [payload for payload, count in collections.Counter(payloads).items() if count > 1] == []
    assert refused == []


def test_status_and_health_name_the_holder_of_the_virtual_address(pair):
    holder = name(pair.holder())
    for gateway in pair.gateways:
        assert json.loads(gateway.run("dunlin status --json"))["virtual_address"]["holders"] == [holder]
    assert ["held", "by", holder] in [line.split() for line in pair.standby().run("dunlin status").splitlines()]
    expected = {"address": VIRTUAL_ADDRESS, "holders": [holder]}
    until(lambda: health(pair)["virtual_address"] == expected, "the health message names the holder")


def test_a_switchover_of_the_virtual_address_duplicates_no_messages(pair):
    holder, standby = pair.holder(), pair.standby()
    assert f"run this command on {name(holder)}" in standby.attempt("dunlin switchover").stderr
    with steady_traffic(pair, "switchover"):
        report = json.loads(holder.run("dunlin switchover --json"))
        assert pair.holder() is standby
    assert report["holder"] == name(standby)
    assert [client["state"] for client in report["clients"]] == ["returned"] * 5


def test_clients_that_reconnect_at_once_log_in_only_at_the_new_holder(pair):
    holder, release_file = pair.holder(), "/var/lib/dunlin/release-address"
    attempts = collections.Counter()
    logins, connections, is_done = collections.Counter(), {}, threading.Event()

    def stay_connected(client_id):
        while not is_done.wait(0.002):
            attempts[client_id] += 1
            # An attempt during the move ends with an error, or without CONNACK.
            with contextlib.suppress(OSError), pair.open() as raw:
                raw.send(wire.connect(client_id, version=4, flags=0xC2, rest=wire.text(USER) + wire.text(PASSWORD)))
                if raw.packet() == (wire.CONNACK, b"\0\0"):
                    connections[client_id] = raw
                    logins[client_id] += 1
                    raw.packet()

    client_ids = [f"quick{number}" for number in range(5)]
    threads = [threading.Thread(target=stay_connected, args=(client_id,)) for client_id in client_ids]
    for thread in threads:
        thread.start()
    try:
        until(lambda: len(logins) == len(client_ids), "the clients connect")
        # The directory keeps the node from releasing the address until every client has tried to reconnect.
        holder.run(f"mkdir {release_file}")
        with concurrent.futures.ThreadPoolExecutor() as executor:
            switchover = executor.submit(holder.run, "dunlin switchover --json")
            until(lambda: all(attempts[each] > 2 or logins[each] > 1 for each in client_ids), "the clients try again")
            holder.run(f"rmdir {release_file}; echo 1 >{release_file}")
            report = json.loads(switchover.result())
        until(lambda: min(logins.values()) >= 2, "the clients get CONNACK again")
    finally:
        is_done.set()
        holder.run(f"rm -df {release_file}")
        for raw in list(connections.values()):
            with contextlib.suppress(OSError):
                raw.socket.shutdown(socket.SHUT_RDWR)
        for thread in threads:
            thread.join()
    assert [client["state"] for client in report["clients"]] == ["returned"] * len(client_ids)
    assert logins == dict.fromkeys(client_ids, 2)


def test_a_planned_stop_refuses_no_connection_and_duplicates_nothing(pair):
    holder = pair.holder()
    with steady_traffic(pair, "stop"):
        holder.run("systemctl stop dunlin")
    holder.run("systemctl start dunlin")


@pytest.mark.full
def test_a_switchover_reports_clients_that_do_not_reconnect_or_resubscribe(pair):
    with paho(pair, "") as forgetful, pair.start(PAHO_PYTHON, "plant/unused") as sound, pair.connect("gone"):
        subscribed = threading.Event()
        forgetful.on_subscribe = lambda *_: subscribed.set()
        forgetful.subscribe("plant/once")
        until(subscribed.is_set, "it subscribes")
        sound.wait_for("subscribed")
        done = pair.holder().attempt("dunlin switchover --json --wait 10")
    states = {client["state"]: client["id"] for client in json.loads(done.stdout)["clients"]}
    assert (done.returncode, states.keys(), states["missing"]) == (1, {"returned", "not_subscribed", "missing"}, "gone")


@pytest.mark.full
def test_an_interrupted_switchover_completes(pair):
    holder, standby = pair.holder(), pair.standby()
    command = [*holder.prefix, *holder.host.prefix, "/usr/local/bin/dunlin", "switchover"]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL) as process:
        until(lambda: not holder.has_address(VIRTUAL_ADDRESS), "the address is released")
        process.kill()
    assert pair.holder() is standby
    pair.wait_until_healthy()
    standby.run("dunlin switchover")
    assert pair.holder() is holder


@pytest.mark.full
def test_a_missing_keepalived_is_reported(pair):
    holder, standby = pair.holder(), pair.standby()
    standby.run("systemctl stop keepalived")
    until(lambda: pair.alerts() == {("address_at_risk", name(standby))}, "the standby cannot take the address")
    assert "keepalived is not running" in holder.attempt("dunlin switchover").stderr
    holder.run("systemctl stop keepalived")
    until(lambda: ("address_unavailable", "gw1") in pair.alerts(), "nobody holds the address")
    until(lambda: health(pair)["status"] == "critical", "the health message says so")
    for gateway in pair.gateways:
        gateway.run("systemctl start keepalived")


@pytest.mark.full
def test_an_alert_is_raised_when_both_gateways_hold_the_virtual_address(pair):
    require(shutil.which("nft"), "no nftables on this machine")
    chain = "add table ip test; add chain ip test input { type filter hook input priority 0; }"
    for gateway in pair.gateways:
        gateway.run(f"nft '{chain}; add rule ip test input ip protocol 112 drop'")
    try:
        until(lambda: pair.alerts() == {("address_conflict", "gw1")}, "both hold the address")
    finally:
        for gateway in pair.gateways:
            gateway.run("nft delete table ip test")


def plug(pair, number):
    """A device without a client ID or keep alive, which announces itself as Tasmota does."""
    raw, topic = pair.open(), f"plant/plugs/{number}"
    rest = wire.text(topic) + wire.binary(b"Offline") + wire.text(USER) + wire.text(PASSWORD)
    raw.connect("", version=4, flags=WITH_WILL, rest=rest)
    raw.send(wire.publish(topic, b"Online", 1, retain=True, version=4))
    assert raw.packet()[0] == wire.PUBACK
    return raw


def has_adopted(gateway):
    status = json.loads(gateway.run("dunlin status --json"))
    return status["broker"]["clients_disconnected"] > 0 and not status["links"]["peers"]


def test_idle_devices_are_woken_after_a_power_cut_and_stay_online(pair):
    survivor = pair.standby()
    with contextlib.ExitStack() as stack:
        watcher = stack.enter_context(pair.start(PAHO_PYTHON, "plant/plugs/#", "watcher", survivor.host.address))
        watcher.wait_for("subscribed")
        *returning, _dead = [stack.enter_context(plug(pair, number)) for number in range(4)]
        logging_in = stack.enter_context(pair.open())
        pair.wait_until_healthy()
        pair.cut_power(pair.holder())
        logging_in.expect_end()
        for number, device in enumerate(returning):
            device.expect_end()
            # The first ones are usually back before the replica is promoted.
            if device is returning[-1]:
                until(lambda: has_adopted(survivor), "sessions are adopted")
            stack.enter_context(plug(pair, number))
        watcher.wait_for_payloads(["Offline"])
        until(lambda: json.loads(survivor.run("dunlin status --json"))["broker"]["wills_superseded"] >= 3, "wills drop")
        states = dict(event.words for event in watcher.reported("message"))
    assert [states[f"plant/plugs/{number}"] for number in range(4)] == ["Online"] * 3 + ["Offline"]
