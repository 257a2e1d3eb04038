"""A pair of nodes with different processor architectures. scripts/test-arm64 names the second binary."""

import os

from support.dunlin import BINARY, Client, Node, RawSession, until
from support.replicas import expect_messages, in_step, keep_session, publish

NATIVE_BINARY = os.environ.get("DUNLIN_NATIVE_NODE")

if NATIVE_BINARY is None:
    __test__ = False


class NativeNode(Node):
    def command(self):
        return [NATIVE_BINARY if word == BINARY else word for word in super().command()]


def test_sessions_and_retained_messages_fail_over_in_both_directions(cluster, tmp_path):
    secret = {"DUNLIN_CLUSTER_SECRET": "a-secret-for-both-architectures"}
    emulated = cluster.node(flags=["--data", tmp_path / "emulated"], environment=secret)
    flags = ["--data", tmp_path / "native"]
    native = NativeNode(tmp_path, "native", "127.0.0.2", [emulated], flags, environment=secret)
    cluster.nodes.append(native.start())
    emulated.join = [native]
    for primary, survivor in [(emulated, native), (native, emulated)]:
        until(lambda: in_step(emulated) and in_step(native), "each node has a replica")
        keep_session(primary)
        with RawSession(primary, "publisher") as publisher:
            for number in range(1, 201):
                publish(publisher, number)
        with Client(primary) as client:
            client.publish("state", primary.name, qos=1, retain=True)
        primary.kill()
        expect_messages(survivor, 200)
        with Client(survivor) as client:
            client.subscribe("state", 1)
            assert client.payloads(1) == [primary.name]
        primary.start()
