"""Clients with wills, and subscribers that record them."""

from support import wire
from support.dunlin import unique
from support.durable import Flow
from support.network import within_namespace
from support.node_status import wait_for_links, wait_for_routes

# CONNECT flags for a retained will at QoS 1.
WILL, CLEAN = 0x2C, 0x02
CYCLE = ["offline", "online"]


def dial(sockets, node, name, topic=None):
    """Sends CONNECT, directly followed by a retained birth message. Names with "clean" start a clean session."""
    with within_namespace(node.prefix):
        device = sockets.enter_context(wire.Raw(node.mqtt))
    will = wire.text(topic or f"state/{name}") + wire.binary(b"offline")
    connect = wire.connect(name, version=4, flags=WILL | (CLEAN if "clean" in name else 0), rest=will)
    device.send(connect + wire.publish(f"state/{name}", b"online", retain=True, version=4))
    return device


def accepted(device):
    kind, body = device.packet()
    assert (kind, body[1]) == (wire.CONNACK, 0)
    device.expect_ping()
    return device


class Watcher(Flow):
    """Records the states of each device."""

    def __init__(self, node, client_id=None):
        super().__init__(node, client_id or unique("watcher"), clean=client_id is None)
        self.states = {}
        if not self.session_present:
            self.subscribe("state/#", 1, self._record)

    def _record(self, message):
        self.states.setdefault(message.topic.removeprefix("state/"), []).append(message.payload.decode())

    def wait_for(self, name, count):
        while len(self.states.get(name, [])) < count:
            message = self.message(*self.packet())
            self.acknowledge(message)
            self._record(message)
        return self.states[name]

    def catch_up(self, nodes):
        for node in nodes:
            marker = unique("marker")
            with Flow(node, marker, clean=True) as publisher:
                publisher.publish(f"state/{marker}", b"", 1)
            self.wait_for(marker, 1)


def start(cluster, hosts, directory=None):
    """Starts nodes without replication."""
    nodes = []
    for number, host in enumerate(hosts):
        place = {"address": host.address, "prefix": host.prefix} if host else {}
        flags = ["--replicas", "0", *(["--data", str(directory / f"data{number}")] if directory else [])]
        nodes.append(cluster.node(join=nodes[:1], flags=flags, **place))
    for node in nodes:
        node.join = nodes
    wait_for_links(*nodes)
    return nodes


def watch(sockets, nodes):
    watchers = [sockets.enter_context(Watcher(node)) for node in nodes]
    wait_for_routes(*nodes)
    return watchers
