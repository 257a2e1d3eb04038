"""--sparkplug-aware retains birth certificates, as in section 10.1.4 of Sparkplug 3.0."""

from support import wire
from support.aging import put, receive
from support.durable import Flow
from support.node_status import wait_for_links

PREFIX = "$sparkplug/certificates/"
NODE, DEVICE = "spBv1.0/hall/NBIRTH/plc", "spBv1.0/hall/DBIRTH/plc/pump"
NOT_AUTHORIZED = 0x87


def retained(node, topic_filter):
    with Flow(node, "", clean=True) as flow:
        flow.subscribe(topic_filter, 1)
        return dict(receive(flow, node))


def test_the_last_births_are_retained_on_all_nodes_and_cannot_be_forged(cluster):
    first = cluster.node(flags=["--sparkplug-aware"])
    second = cluster.node(join=[first], flags=["--sparkplug-aware"])
    wait_for_links(first, second)
    others = ["spBv1.0/hall/NDATA/plc", f"{NODE}/extra", "spBv1.0/hall/DBIRTH/plc", "spBv1.0/hall/", "spBv1.0//NBIRTH/"]
    for topic in (NODE, DEVICE, *others):
        put(first, topic, "old", "new")
    first.kill()
    with Flow(second, "forger", version=5, clean=True) as forger:
        forger.send(wire.publish(PREFIX + NODE, b"forged", 1, retain=True))
        assert forger.answer(wire.PUBACK)[1][2] == NOT_AUTHORIZED
    with wire.Raw(second.mqtt) as raw:
        raw.send(wire.connect("forger", flags=0x26, rest=b"\0" + wire.text(PREFIX + NODE) + wire.text("forged")))
        assert raw.packet()[1][1] == NOT_AUTHORIZED
    assert retained(second, "$sparkplug/#") == {PREFIX + NODE: "new", PREFIX + DEVICE: "new"}
    assert retained(second, "spBv1.0/#") == {}


def test_a_retained_birth_certificate_needs_read_permission_for_its_original_topic(cluster, tmp_path):
    acl = tmp_path / "acl"
    acl.write_text("topic write #\ntopic read spBv1.0/hall/#\ntopic read $sparkplug/#\ntopic read marker/#\n")
    node = cluster.node(flags=["--sparkplug-aware", "--acl-file", str(acl)])
    with Flow(node, "", clean=True) as live:
        live.subscribe(PREFIX + "#", 1)
        for topic in (NODE, "spBv1.0/lab/NBIRTH/plc"):
            put(node, topic, "birth")
        assert receive(live, node) == [(PREFIX + NODE, "birth")]
        live.send(wire.subscribe(f"$share/g/{PREFIX}#", f"{PREFIX}spBv1.0/lab/#", version=4))
        assert live.answer(wire.SUBACK)[1][2:] == b"\x80\x80"
    for topic_filter in ("$sparkplug/#", "$sparkplug/+/+/+/NBIRTH/plc", PREFIX + NODE):
        assert retained(node, topic_filter) == {PREFIX + NODE: "birth"}


def test_sparkplug_certificate_topics_are_ordinary_topics_without_sparkplug_aware(cluster):
    node = cluster.node()
    put(node, NODE, "birth")
    put(node, PREFIX + "own", "value", retain=True)
    assert retained(node, "$sparkplug/#") == {PREFIX + "own": "value"}
