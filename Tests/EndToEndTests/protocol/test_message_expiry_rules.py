"""`--message-expiry` gives an expiry to messages that have none."""

import signal

import pytest

from support.bridges import Uplink, configure, remote_broker, wait_for_bridge, wait_for_subscription
from support.command_line import run, settings
from support.dunlin import Client, mosquitto_pub, unique, until
from support.failover import cluster_with_copies
from support.mqtt5 import Endpoint, Peer
from support.node_status import wait_for_routes

HOUR = 3600
RULES = ["short/#=1s", "long/a=b=2h", "long/#=1h"]
FLAGS = [f"--message-expiry={rule}" for rule in RULES]


@pytest.fixture(scope="module")
def node(shared_cluster):
    return shared_cluster.node(flags=[*FLAGS, "--message-expiry", "#=3h"])


def hours_left(message):
    seconds = getattr(message.properties, "MessageExpiryInterval", None)
    return seconds and round(seconds / HOUR)


def retained(node, topic):
    with Peer(Endpoint(node)) as reader:
        reader.subscribe(topic)
        reader.subscribe(last := unique("last"))
        reader.publish(last, b"last")
        message = reader.receive()
        return message.payload if message.topic == topic else None


def wait_for_expiry(node):
    """Returns when a new retained value has expired, and with it all earlier messages under `short`."""
    mosquitto_pub(node, "short/state", "on", qos=1, retain=True)
    until(lambda: retained(node, "short/state") is None, "the retained value expires")


def test_the_first_matching_rule_applies_unless_the_publisher_sets_an_expiry(node):
    with Peer(Endpoint(node)) as peer:
        for topic, hours in [("long/a=b", 2), ("long/other", 1), ("elsewhere", 3), ("$private/a", None)]:
            peer.subscribe(topic, 1)
            mosquitto_pub(node, topic, "old device", qos=1)
            assert hours_left(peer.receive()) == hours
        peer.publish("long/other", b"own", MessageExpiryInterval=5 * HOUR)
        assert hours_left(peer.receive()) == 5
        peer.publish("long/other", b"", retain=True)
        assert hours_left(peer.receive()) is None


def test_the_interval_of_a_will_starts_when_it_is_published(node):
    with Peer(Endpoint(node)) as peer:
        peer.subscribe("short/will", 1)
        device = Client(node, version=4, will={"topic": "short/will", "payload": "gone", "qos": 1})
        wait_for_expiry(node)
        device.drop()
        assert peer.receive().properties.MessageExpiryInterval == 1


def test_queued_and_retained_messages_expire_after_a_failover(cluster, tmp_path):
    failing, survivor = cluster_with_copies(cluster, tmp_path, True, [None, None], FLAGS)
    with Peer(Endpoint(failing), "valve", SessionExpiryInterval=HOUR) as valve:
        valve.subscribe("+/command", 1)
    wait_for_routes(failing, survivor)
    for topic in ("short/command", "long/command"):
        mosquitto_pub(failing, topic, "open", qos=1, retain=True)
    failing.kill()
    until(lambda: retained(survivor, "short/command") is None, "the retained command expires")
    wait_for_expiry(survivor)
    with Peer(Endpoint(survivor), "valve", clean=False, SessionExpiryInterval=HOUR) as valve:
        message = valve.receive()
        assert (message.topic, hours_left(message)) == ("long/command", 1)
        valve.subscribe("long/#")
        message = valve.receive()
        assert (message.retain, hours_left(message)) == (True, 1)


def test_messages_expire_in_a_bridge_queue(cluster, tmp_path):
    with remote_broker("mosquitto", tmp_path) as remote, Uplink(remote) as uplink, Client(remote) as reader:
        reader.subscribe("+/data", 1)
        hq = {"to": uplink.url, "version": "5", "out": [{"topics": "+/data", "qos": 1}]}
        site = cluster.node(flags=[*FLAGS, *configure(tmp_path / "site.yaml", hq=hq)])
        wait_for_bridge(site, state="connected")
        start = site.log_length()
        uplink.fail()
        site.wait_for_log("bridge", start)
        for topic in ("short/data", "long/data"):
            mosquitto_pub(site, topic, "21.5", qos=1)
        wait_for_expiry(site)
        uplink.restore()
        message = reader.receive()
        assert (message.topic, hours_left(message)) == ("long/data", 1)


def test_a_bridge_does_not_take_the_default_expiry_for_a_changed_retained_value(cluster, tmp_path):
    with remote_broker("mosquitto", tmp_path) as remote:
        mosquitto_pub(remote, "long/state", "on", qos=1, retain=True)
        hq = {"to": f"mqtt://{remote.host}", "version": "5", "in": ["long/#"]}
        site = cluster.node(flags=[*FLAGS, *configure(tmp_path / "site.yaml", hq=hq)])
        with Peer(Endpoint(site)) as reader:
            reader.subscribe("long/state", 1)
            assert hours_left(reader.receive()) == 1
            # Without its session, the remote broker gets a new SUBSCRIBE and sends its retained values again.
            remote.terminate()
            (tmp_path / "mosquitto.db").unlink()
            site.pause()
            remote.start()
            mosquitto_pub(remote, "long/state", "on", qos=1, retain=True)
            site.process.send_signal(signal.SIGCONT)
            wait_for_subscription(remote, site, "long/probe")
            mosquitto_pub(remote, "long/state", "off", qos=1, retain=True)
            assert reader.receive().payload == b"off"


def test_a_retained_command_that_has_expired_here_does_not_return_over_the_bridge(cluster, tmp_path):
    with remote_broker("mosquitto", tmp_path) as remote:
        for name in ("same", "changed"):
            mosquitto_pub(remote, f"short/{name}", "old", qos=1, retain=True)
        hq = {"to": f"mqtt://{remote.host}", "in": ["short/#"]}
        flags = [*FLAGS, "--data", str(tmp_path / "data"), *configure(tmp_path / "site.yaml", hq=hq)]
        site = cluster.node(flags=flags)
        wait_for_subscription(remote, site, "short/probe")
        wait_for_expiry(site)
        site.terminate()
        # At QoS 0 the remote broker queues nothing, so the change arrives only as its stored value.
        mosquitto_pub(remote, "short/changed", "new", retain=True)
        site = cluster.node(flags=[flag.replace("=1s", "=1h") for flag in flags])
        until(lambda: retained(site, "short/changed") == b"new", "the stored values have arrived")
        assert retained(site, "short/same") is None


def test_rules_are_read_from_flags_variables_and_files(tmp_path):
    path = tmp_path / "dunlin.yaml"
    path.write_text('message-expiry: ["a=b/#=5m", "#=1d"]\n')
    assert settings(run("config", "--config", path))["message-expiry"][0] == '["a=b/#=300", "#=86400"]'
    done = run("config", environment={"DUNLIN_MESSAGE_EXPIRY": "a=b/#=5m,#=90"})
    assert settings(done)["message-expiry"][0] == '["a=b/#=300", "#=90"]'


@pytest.mark.parametrize("value", ["a/#", "a/#=", "=5m", "a/#/b=5m", "a=0", "a=500ms", "a=50000d", "$SYS/#=5m"])
def test_an_invalid_rule_is_refused_with_a_valid_example(value):
    done = run("config", "--message-expiry", value)
    assert done.returncode != 0 and "such as commands/#=5m" in done.stderr


def test_an_invalid_variable_or_file_is_refused_with_a_valid_example(tmp_path):
    results = [run("config", environment={"DUNLIN_MESSAGE_EXPIRY": "5m"})]
    for text in ("5m", "{a/b: 5m}", "[{a/b: 5m}]"):
        (tmp_path / "dunlin.yaml").write_text(f"message-expiry: {text}\n")
        results.append(run("config", "--config", tmp_path / "dunlin.yaml"))
    for done in results:
        assert done.returncode != 0 and "such as commands/#=5m" in done.stderr
