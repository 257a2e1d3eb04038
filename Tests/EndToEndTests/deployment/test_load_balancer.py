"""Three nodes behind HAProxy, with the files in deploy/haproxy."""

import contextlib
import re
import shutil
import subprocess

import pytest

from support.dunlin import ROOT, Client, RawSession, require, until
from support.members import command
from support.replicas import in_step, keep_session, publish

pytestmark = [pytest.mark.full, pytest.mark.parametrize("network", [5], indirect=True)]

FILES = ROOT / "deploy/haproxy"


class Balancer:
    name = "the load balancer"
    address = "10.89.0.4"
    mqtt = (address, 1883)


def sample(name):
    """With the guide's changes for MQTT without TLS."""
    text = (FILES / name).read_text().replace("10.0.0.", "10.89.0.")
    return text.replace(":8883", ":1883").replace("_MQTTS_", "_MQTT_")


@pytest.fixture
def nodes(cluster, network, tmp_path):
    """The node that serves the clients' host comes first. The test runs on that host."""
    require(shutil.which("haproxy"), "no haproxy on this machine")
    settings = dict(re.findall(r"^(\w+)=(.*)$", sample("dunlin.env"), re.MULTILINE))
    settings["DUNLIN_JOIN"] = ",".join(host.address for host in network.hosts[:3])
    nodes = [
        cluster.node(
            address=host.address,
            prefix=host.prefix,
            ports={"mqtt": 1883, "gossip": 7946},
            flags=["--data", tmp_path / f"data{host.number}", "--drain-time", "0"],
            environment=settings,
        )
        for host in network.hosts[:3]
    ]
    until(lambda: all(in_step(node) for node in nodes), "each node has a replica")
    (tmp_path / "haproxy.cfg").write_text(sample("haproxy.cfg"))
    haproxy = subprocess.Popen([*network.hosts[3].prefix, "haproxy", "-db", "-f", tmp_path / "haproxy.cfg"])
    try:
        with network.hosts[4].inside():
            with connect():
                nodes.sort(key=lambda node: not clients(node))
            yield nodes
    finally:
        haproxy.kill()
        haproxy.wait()


def clients(node):
    return command("clients", "--node", node.name, folder=node.control).stdout.splitlines()[1:]


def connect(**options):
    def attempt():
        with contextlib.suppress(OSError, AssertionError), RawSession(Balancer, "probe"):
            return True

    until(attempt, "a client is served")
    return Client(Balancer, **options)


def test_clients_return_to_the_same_node_which_sees_their_address(nodes):
    with connect(client_id="first"), connect(client_id="second"):
        assert ["10.89.0.5:" in line for line in clients(nodes[0]) if re.match("first|second", line)] == [True, True]


@pytest.mark.parametrize("fault", ["stop", "crash", "unreachable host"])
def test_clients_of_a_failed_node_resume_their_sessions_through_the_load_balancer(network, nodes, fault):
    keep_session(Balancer)
    idle = connect(client_id="idle")
    with RawSession(Balancer, "publisher") as publisher:
        for number in range(1, 51):
            publish(publisher, number)
    if fault == "stop":
        assert nodes[0].terminate() == 0
    elif fault == "crash":
        nodes[0].kill()
    else:
        network.isolate(network.hosts[int(nodes[0].address[-1]) - 1])
    until(idle.ended.is_set, "the idle client is disconnected")
    with connect(client_id="away", clean=False, expiry=3600) as subscriber:
        assert subscriber.session_present
        assert subscriber.payloads(50) == [str(number) for number in range(1, 51)]
