"""Networks that are cut in part, in one direction, or right through, and heal: each node is on a host of its own."""

import collections
import threading
import time

import pytest

from support.dunlin import Client, scaled, unique, until
from support.keys import Keys, new_key
from support.measurements import record
from support.node_status import peer, routed, status, wait_for_links
from support.tiers import full_only

QOS = (0, 1, 2)

pytestmark = pytest.mark.alone


class Site:
    """A node, and clients on its host: they reach it whatever is cut."""

    def __init__(self, node, host):
        self.node = node
        self.host = host
        self.name = node.name

    def client(self, **options):
        with self.host.inside():
            return Client(self.node, **options)


@pytest.fixture
def sites(request, cluster, network, tmp_path):
    """Nodes without replicas that are all linked with each other; with a key, where the parameter says so."""
    flags = []
    if getattr(request, "param", None) == "keys":
        keys = Keys(tmp_path / "cluster.keys")
        keys.write(new_key())
        flags = keys.flags
    for host in network.hosts:
        join = [cluster.nodes[0]] if cluster.nodes else []
        cluster.node(address=host.address, prefix=host.prefix, join=join, flags=[*flags, "--replicas", "0"])
    wait_for_links(*cluster.nodes)
    return [Site(node, host) for node, host in zip(cluster.nodes, network.hosts)]


class Stream:
    """One publisher, which sends numbered messages of each QoS until it is stopped."""

    def __init__(self, site, topic):
        self.sent = collections.Counter()
        self._client = site.client()
        self._topic = topic
        self._stopped = threading.Event()
        self._thread = threading.Thread(daemon=True, target=self._run)
        self._thread.start()

    def _run(self):
        while not self._stopped.wait(scaled(0.04, 0.01)):
            for qos in QOS:
                self._client._client.publish(f"{self._topic}/{qos}", str(self.sent[qos]), qos)
                self.sent[qos] += 1

    def stop(self):
        """Returns how many of each QoS were sent; the broker has acknowledged those that it acknowledges."""
        self._stopped.set()
        self._thread.join()
        # At the end all is well again, and one message after them is acknowledged as they were.
        self._client.publish(self._topic, "end", 2)
        self._client.close()
        return self.sent


class Receiver:
    """A subscriber with a session that is kept."""

    def __init__(self, site, topic):
        self.client = site.client(clean=False, expiry=300)
        self._topic = topic
        self.received = {qos: [] for qos in QOS}
        self.client._client.on_message = self._on_message
        for qos in QOS:
            self.client.subscribe(f"{topic}/{qos}", qos)

    def _on_message(self, _client, _userdata, message):
        self.received[int(message.topic.rsplit("/", 1)[1])].append(int(message.payload))

    def expect(self, sent):
        """All of QoS 1 and 2, each once and in order; of QoS 0 no message twice, and in order."""
        for qos in (1, 2):
            whole = list(range(sent[qos]))
            until(lambda: len(self.received[qos]) >= len(whole), f"{len(whole)} messages of QoS {qos} arrive")
            assert self.received[qos] == whole
        assert self.received[0] == sorted(set(self.received[0]))


def is_linked(site, other, via=None):
    link = peer(site.node, other.node)
    return link.get("in_step") and link["lanes"] == 1 and link.get("via") == via


def wait_for_way(site, other, via):
    """Returns how many seconds it took."""
    begun = time.monotonic()
    until(lambda: is_linked(site, other, via), f"{site.name} is linked to {other.name} via {via}")
    return time.monotonic() - begun


def is_whole(sites):
    """Whether each is linked directly to each other, and has exactly its table."""
    # Each is asked once: to ask takes longer than to heal where the machine is busy.
    links = {site.name: status(site.node)["links"] for site in sites}
    peers = {name: {entry["name"]: entry for entry in own["peers"]} for name, own in links.items()}
    return all(
        (entry := peers[name].get(other, {})).get("in_step")
        and entry["lanes"] == 1
        and entry.get("via") is None
        and entry["table"]["digest"] == links[other]["own_table"]["digest"]
        and entry["table"]["version"] == links[other]["own_table"]["version"]
        for name in links
        for other in links
        if other != name
    )


def heal(network, sites):
    """Heals the network; in time it is as if it had never been cut."""
    network.heal()
    begun = time.monotonic()
    until(lambda: is_whole(sites), "all are linked directly again, and their tables agree")
    record("partition.heal_seconds", time.monotonic() - begun)


@pytest.mark.parametrize("network", [3], indirect=True)
@pytest.mark.parametrize("ways", ["both", full_only("there"), full_only("back")])
@pytest.mark.full
def test_two_nodes_that_do_not_reach_each_other_go_through_a_third(network, sites, ways):
    first, second, third = sites
    topic = unique("partial")
    with routed(first.node, second.node):
        receiver = Receiver(second, topic)
    stream = Stream(first, topic)
    until(lambda: all(receiver.received.values()), "messages arrive")
    if ways != "back":
        network.cut_one_way(first.host, second.host)
    if ways != "there":
        network.cut_one_way(second.host, first.host)
    record("partition.relay_seconds", wait_for_way(first, second, third.name))
    record("partition.relay_seconds", wait_for_way(second, first, third.name))
    assert peer(first.node, second.node)["incoming_via"] == third.name

    # What is subscribed to now is known on the other side when the SUBACK comes, at QoS 0 and at once.
    with second.client() as subscriber, first.client() as publisher:
        for number in range(20):
            with routed(first.node, second.node):
                subscriber.subscribe(f"{topic}/during/{number}")
            publisher.publish(f"{topic}/during/{number}", str(number))
        assert subscriber.payloads(20) == [str(number) for number in range(20)]
        # No message at QoS 0 is lost while the way stays the same.
        before = len(receiver.received[0])
        until(lambda: len(receiver.received[0]) > before + 50, "messages of QoS 0 arrive")
        tail = receiver.received[0][before:]
        assert tail == list(range(tail[0], tail[0] + len(tail)))

    heal(network, sites)
    sent = stream.sent[0]
    until(lambda: receiver.received[0][-1] > sent, "messages of QoS 0 arrive over the direct link")
    receiver.expect(stream.stop())
    for site in (first, second):
        assert "member failed" not in site.node.log(), site.node.log()
        site.node.wait_for_log(rf"via={third.name} .*link up")


@pytest.mark.full
@pytest.mark.parametrize("sites", ["keys"], indirect=True)
@pytest.mark.parametrize("network", [4], indirect=True)
def test_when_the_third_node_dies_another_one_takes_its_place(network, sites):
    first, second, third, fourth = sites
    topic = unique("relay")
    with routed(first.node, second.node):
        receiver = Receiver(second, topic)
    stream = Stream(first, topic)
    network.cut(first.host, second.host)
    record("partition.relay_seconds", wait_for_way(first, second, third.name))
    third.node.kill()
    record("partition.relay_replacement_seconds", wait_for_way(first, second, fourth.name))
    heal(network, [first, second, fourth])
    receiver.expect(stream.stop())


@pytest.mark.parametrize("network", [3], indirect=True)
def test_each_side_of_a_partition_serves_alone_and_both_are_one_again(network, sites):
    first, second, third = sites
    topic = unique("alone")
    receiver = Receiver(third, topic)
    with third.client() as early, first.client() as publisher:
        with routed(*(site.node for site in sites)):
            early.subscribe(f"{topic}/early", 1)
        publisher.publish(f"{topic}/early", "before", 1)
        assert early.payloads(1) == ["before"]
        network.isolate(third.host)
        for site, others in [(third, (first, second)), (first, (third,))]:
            for other in others:
                site.node.wait_for_log(rf"name={other.name}\b.*member failed")
        # Either side serves those it has, and takes new ones.
        for site, others in [(third, ()), (second, (first,))]:
            with site.client() as subscriber, (others[0] if others else site).client() as sender:
                with routed(site.node, *(other.node for other in others)):
                    subscriber.subscribe(f"{topic}/own", 2)
                sender.publish(f"{topic}/own", site.name, 2)
                assert subscriber.payloads(1) == [site.name]
        early.subscribe(f"{topic}/late", 1)
        # For the kept session on the other side this waits.
        for number in range(50):
            publisher.publish(f"{topic}/{1 + number % 2}", str(number // 2), 1 + number % 2)
        heal(network, sites)
        receiver.expect({1: 25, 2: 25})
        publisher.publish(f"{topic}/late", "after", 1)
        assert early.payloads(1) == ["after"]


@pytest.mark.full
@pytest.mark.parametrize("network", [4], indirect=True)
@pytest.mark.parametrize("is_alone", [True, False], ids=["alone", "beside another"])
def test_what_a_lost_node_has_for_a_session_follows_it_to_where_it_has_moved(network, sites, is_alone):
    first, second, third, fourth = sites
    topic, name = unique("follow"), unique("mover")
    with third.client() as publisher, fourth.client(clean=False, expiry=300) as neighbour:
        if not is_alone:
            # The lost node keeps something for the node that the session ends up at as well.
            neighbour.subscribe(topic, 2)
        with first.client(client_id=name, clean=False, expiry=300) as mover:
            with routed(*(site.node for site in sites)):
                mover.subscribe(topic, 2)
            publisher.publish(topic, "0", 2)
            assert mover.payloads(1) == ["0"]
            network.isolate(third.host)
            for site, others in [(third, (first, second, fourth)), (first, (third,)), (second, (third,)), (fourth, (third,))]:
                for other in others:
                    site.node.wait_for_log(rf"name={other.name}\b.*member failed")
            for number in range(1, 20):
                publisher.publish(topic, str(number), 2)
        with second.client(client_id=name, clean=False, expiry=300) as mover:
            assert mover.session_present
            for number in range(20, 40):
                publisher.publish(topic, str(number), 2)
            # It goes on meanwhile, and once more to another node.
            with first.client() as sender:
                sender.publish(topic, "here", 2)
            assert mover.payloads(1) == ["here"]
        with fourth.client(client_id=name, clean=False, expiry=300) as mover:
            assert mover.session_present
            heal(network, sites)
            publisher.publish(topic, "40", 2)
            assert mover.payloads(40) == [str(number) for number in range(1, 41)]
            publisher.publish(topic, "end", 2)
            assert mover.payloads(1) == ["end"]
