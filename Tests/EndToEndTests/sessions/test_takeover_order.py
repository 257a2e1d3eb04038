"""A takeover handles the packets that have already arrived on the old connection."""

import contextlib
import signal

from support.wire import CONNACK, DISCONNECT, Raw, connect, packet, publish, subscribe, text

# More sockets than the event loop serves in one iteration.
CLIENTS = 300


def test_a_reconnect_does_not_overtake_the_last_message_and_disconnect(cluster):
    node = cluster.node(flags=["--shards", "1"])
    with contextlib.ExitStack() as stack:
        new = [stack.enter_context(Raw(node.mqtt)) for _ in range(CLIENTS)]
        old = [stack.enter_context(Raw(node.mqtt)) for _ in range(CLIENTS)]
        for number, client in enumerate(old):
            client.connect(f"c{number}", version=4, flags=0x06, rest=text("t") + text("will"))
        watcher = stack.enter_context(Raw(node.mqtt))
        watcher.connect("watcher", version=4)
        watcher.send(subscribe("t", version=4))
        watcher.packet()

        node.process.send_signal(signal.SIGSTOP)
        # The first byte gives the new connection the earlier place among the readable sockets.
        for client in new:
            client.send(connect()[:1])
        for number in range(CLIENTS):
            old[number].send(publish("t", b"last", version=4) + packet(DISCONNECT))
            new[number].send(connect(f"c{number}", version=4)[1:])
        node.process.send_signal(signal.SIGCONT)

        assert {client.packet()[0] for client in new} == {CONNACK}
        assert {watcher.packet()[1] for _ in old} == {text("t") + b"last"}
        watcher.expect_ping()
