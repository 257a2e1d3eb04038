"""`--stamp` records when a message arrived and who published it."""

import datetime
import subprocess
import time

import pytest

from support.bridges import Uplink, configure, remote_broker, wait_for_bridge, wait_for_subscription
from support.command_line import run
from support.dunlin import PATIENCE, Client, unique
from support.failover import cluster_with_copies
from support.mqtt5 import Endpoint, Peer
from support.node_status import wait_for_routes
from support.passwd import passwd

TIME, CLIENT, USER = "dunlin-received-at", "dunlin-client-id", "dunlin-username"
FLAGS = ["--stamp", "plant/#"]
OWN = ("unit", "bar")
FORGED = [(USER, "admin"), OWN, (TIME, "1999-01-01T00:00:00.000Z"), (CLIENT, "other"), (USER, "root")]
LIMIT = 1000
# Fits into LIMIT bytes only without a stamp.
LARGE = b"x" * (LIMIT - 50)
WARNING = "replacing the stamp of a message"


@pytest.fixture(scope="module")
def node(shared_cluster):
    return shared_cluster.node(flags=[*FLAGS, "--max-packet-size", str(2 * LIMIT)])


def user_properties(message):
    return getattr(message.properties, "UserProperty", [])


def arrival(message):
    return datetime.datetime.strptime(dict(user_properties(message))[TIME], "%Y-%m-%dT%H:%M:%S.%f%z").timestamp()


def without_time(message):
    """The other user properties, after checking that there is exactly one time and that it is not the forged one."""
    assert [name for name, _ in user_properties(message)].count(TIME) == 1
    assert arrival(message) > 1e9
    return [item for item in user_properties(message) if item[0] != TIME]


def publish_mqtt3(node, topic, *flags):
    host, port = node.mqtt
    command = ["mosquitto_pub", "-h", host, "-p", str(port), "-i", "sensor", "-t", topic, "-m", "21.5", "-q", "1"]
    subprocess.run([*command, *flags], check=True, timeout=PATIENCE)


def forging_will(topic):
    return {"topic": topic, "payload": b"gone", "qos": 1, "properties": {"UserProperty": FORGED}}


@pytest.mark.parametrize("qos", [0, 1, 2])
def test_a_client_cannot_forge_a_stamp(node, qos):
    with Peer(Endpoint(node)) as peer:
        for topic in ("plant/forged", "office/forged"):
            peer.subscribe(topic, qos)
        peer.publish("plant/forged", b"1", qos, UserProperty=FORGED, ContentType="text/plain", PayloadFormatIndicator=1)
        message = peer.receive()
        assert without_time(message) == [OWN, (CLIENT, peer.client_id)]
        assert message.properties.ContentType == "text/plain"
        peer.publish("office/forged", b"2", qos, UserProperty=FORGED)
        assert user_properties(peer.receive()) == FORGED


def test_a_user_name_that_was_not_authenticated_is_not_stamped(node):
    with Peer(Endpoint(node)) as peer:
        peer.subscribe("plant/claimed", 1)
        publish_mqtt3(node, "plant/claimed", "-u", "admin", "-P", "guess")
        assert without_time(peer.receive()) == [(CLIENT, "sensor")]


def test_a_will_is_stamped_when_it_is_published(node):
    with Peer(Endpoint(node)) as peer:
        peer.subscribe("plant/will", 1)
        device = Peer(Endpoint(node), will=forging_will("plant/will"))
        peer.publish("plant/will", b"before")
        before = arrival(peer.receive())
        device.drop()
        message = peer.receive()
        assert without_time(message) == [OWN, (CLIENT, device.client_id)]
        assert arrival(message) >= before


def test_a_will_is_stamped_after_a_crash_of_a_single_node(cluster, tmp_path):
    node = cluster.node(flags=[*FLAGS, "--data", str(tmp_path / "data")])
    with Peer(Endpoint(node), "reader", SessionExpiryInterval=3600) as reader:
        reader.subscribe("plant/will", 1)
    with Peer(Endpoint(node), "device", will=forging_will("plant/will")) as device:
        # Its acknowledgement shows that the will is stored too.
        device.publish("plant/state", b"on", qos=1, retain=True)
        node.kill()
    with Peer(Endpoint(node.start()), "reader", clean=False) as reader:
        assert without_time(reader.receive()) == [OWN, (CLIENT, "device")]


def test_stamps_survive_a_failover(cluster, tmp_path):
    passwords = tmp_path / "passwords"
    assert passwd(passwords, "ann", "--iterations", "4096", typed="secret\n").returncode == 0
    flags = [*FLAGS, "--password-file", str(passwords), "--anonymous", "everyone"]
    failing, survivor = cluster_with_copies(cluster, tmp_path, True, [None, None], flags)
    with Peer(Endpoint(failing), "reader", SessionExpiryInterval=3600) as reader:
        reader.subscribe("plant/#", 1)
    with Peer(Endpoint(survivor)) as live, Peer(Endpoint(failing), "device", will=forging_will("plant/will")):
        live.subscribe("plant/data", 1)
        wait_for_routes(failing, survivor)
        start = time.time()
        publish_mqtt3(failing, "plant/data", "-u", "ann", "-P", "secret", "-r")
        original = live.receive()
        assert without_time(original) == [(CLIENT, "sensor"), (USER, "ann")]
        # The node reads the clock at the start of a tick, and rounds down.
        assert start - 1 <= arrival(original) <= time.time() + 1
        failing.kill()
    with Peer(Endpoint(survivor), "reader", clean=False) as reader:
        assert user_properties(reader.receive()) == user_properties(original)
        assert without_time(reader.receive()) == [OWN, (CLIENT, "device")]
        reader.subscribe("plant/data")
        assert user_properties(reader.receive()) == user_properties(original)


@pytest.mark.parametrize("qos", [0, 1, 2])
@pytest.mark.parametrize("aliases", [0, 5])
def test_a_subscriber_with_a_small_packet_size_gets_the_message_without_the_stamp(node, qos, aliases):
    topic = f"plant/{qos}{aliases}"
    limits = {"MaximumPacketSize": LIMIT, "TopicAliasMaximum": aliases}
    # With three subscribers on its shard, a QoS 0 message is encoded once for all of them.
    with (
        Peer(Endpoint(node)) as peer,
        Peer(Endpoint(node), **limits) as first,
        Peer(Endpoint(node), **limits) as second,
    ):
        for subscriber in (peer, first, second):
            subscriber.subscribe(topic, qos)
        peer.publish(topic, LARGE, qos, retain=True, UserProperty=[OWN])
        assert without_time(peer.receive()) == [OWN, (CLIENT, peer.client_id)]
        first.subscribe(topic, qos, SubscriptionIdentifier=300)
        for message in (first.receive(), first.receive(), second.receive()):
            assert (message.payload, user_properties(message)) == (LARGE, [OWN])


def test_a_message_near_the_maximum_packet_size_has_neither_a_stamp_nor_a_forged_one(node):
    payload = b"x" * (2 * LIMIT - 60)
    with Peer(Endpoint(node), unique("a-client-with-a-long-name")) as peer:
        peer.subscribe("plant/large", 1)
        peer.publish("plant/large", payload, 1, UserProperty=[(USER, "admin")])
        message = peer.receive()
        assert (message.payload, user_properties(message)) == (payload, [])


def start_site(cluster, tmp_path, url, flags=FLAGS, **rules):
    site = cluster.node(flags=[*flags, *configure(tmp_path / "site.yaml", hq={"to": url, "version": "5", **rules})])
    wait_for_bridge(site, state="connected")
    return site


@pytest.mark.parametrize(
    ("kind", "settings"),
    [
        ("mosquitto", [f"max_packet_size {LIMIT}"]),
        ("dunlin", ["--max-packet-size", str(LIMIT), "--stamp", "office/#"]),
    ],
)
def test_a_backlog_reaches_headquarters_with_its_stamps_unless_they_are_too_large(cluster, tmp_path, kind, settings):
    with remote_broker(kind, tmp_path, settings) as remote, Uplink(remote) as uplink, Client(remote) as reader:
        reader.subscribe("plant/#", 1)
        site = start_site(cluster, tmp_path, uplink.url, out=[{"topics": "plant/#", "qos": 1}])
        uplink.fail()
        with Peer(Endpoint(site)) as device:
            device.subscribe("plant/#", 1)
            device.publish("plant/data", b"21.5", 1)
            device.publish("plant/data", LARGE, 1)
            original = device.receive()
        uplink.restore()
        message = reader.receive()
        assert (arrival(message), without_time(message)) == (arrival(original), [(CLIENT, device.client_id)])
        message = reader.receive()
        assert (message.payload, user_properties(message)) == (LARGE, [])


def test_headquarters_warns_when_it_replaces_the_stamp_of_a_site(cluster, tmp_path):
    with remote_broker("dunlin", tmp_path, FLAGS) as remote, Client(remote) as reader:
        reader.subscribe("plant/#", 1)
        site = start_site(cluster, tmp_path, f"mqtt://{remote.host}", out=["plant/#"])
        publish_mqtt3(site, "plant/data")
        assert without_time(reader.receive()) == [(CLIENT, "gateway-hq")]
        remote.wait_for_log(WARNING)
        assert WARNING not in site.log()


def test_an_incoming_bridge_keeps_a_stamp_only_on_topics_that_are_not_stamped_here(cluster, tmp_path):
    with remote_broker("dunlin", tmp_path, ["--stamp", "#"]) as remote:
        flags = [*FLAGS, "--max-packet-size", str(LIMIT)]
        site = start_site(cluster, tmp_path, f"mqtt://{remote.host}", flags, **{"in": ["plant/#", "office/#"]})
        for topic in ("plant/probe", "office/probe"):
            wait_for_subscription(remote, site, topic)
        with Peer(Endpoint(site)) as reader, Peer(Endpoint(remote)) as writer:
            reader.subscribe("+/command", 1)
            writer.publish("plant/command", b"open", 1)
            assert without_time(reader.receive()) == [(CLIENT, "$bridge/hq")]
            writer.publish("office/command", b"open", 1)
            assert without_time(reader.receive()) == [(CLIENT, writer.client_id)]
            writer.publish("office/command", LARGE, 1)
            message = reader.receive()
            assert (message.payload, user_properties(message)) == (LARGE, [])


def test_an_invalid_filter_is_refused_with_a_valid_example(tmp_path):
    (tmp_path / "dunlin.yaml").write_text("stamp: [$share/g/a]\n")
    for done in (
        run("config", "--stamp", "a/#,b/#"),
        run("config", environment={"DUNLIN_STAMP": "$SYS/#"}),
        run("config", "--config", tmp_path / "dunlin.yaml"),
    ):
        assert done.returncode != 0 and "such as plant/#" in done.stderr
