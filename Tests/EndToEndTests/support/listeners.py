"""Clients for each kind of listener."""

import subprocess
import threading

import paho.mqtt.client as paho

from support.dunlin import BINARY, CHECK, ENVIRONMENT, PATIENCE, unique


class Visitor:
    """A client of any listener; it says what CONNACK said."""

    def __init__(self, node, listener="mqtt", authority=None, user=None, password=None):
        transport = "websockets" if listener.startswith("ws") else "tcp"
        self.reason = None
        self.messages = []
        self._granted = threading.Event()
        answered = threading.Event()
        self._client = paho.Client(
            paho.CallbackAPIVersion.VERSION2,
            client_id=unique("visitor"),
            protocol=paho.MQTTv5,
            transport=transport,
            reconnect_on_failure=False,
        )
        if authority:
            self._client.tls_set(ca_certs=str(authority))
        if user:
            self._client.username_pw_set(user, password)

        def on_connect(_client, _userdata, _flags, reason, _properties):
            self.reason = reason.value
            answered.set()

        self._client.on_connect = on_connect
        self._client.on_subscribe = lambda *_: self._granted.set()
        self._client.on_message = lambda _client, _userdata, message: self.messages.append(message.payload.decode())
        self._client.connect(node.address, node.ports[listener])
        self._client.loop_start()
        assert answered.wait(PATIENCE), f"no CONNACK on {listener}"

    def __enter__(self):
        return self

    def __exit__(self, *_exception):
        self._client.disconnect()
        self._client.loop_stop()

    def subscribe(self, topic):
        self._client.subscribe(topic, 1)
        assert self._granted.wait(PATIENCE)

    def publish(self, topic, payload):
        self._client.publish(topic, payload, 1).wait_for_publish(PATIENCE)

    def is_connected(self):
        return self._client.is_connected()


def start_and_check(*flags):
    """How a start that cannot succeed ends, and what a check of the same settings says of it."""
    ports = [word for name in ("mqtt", "ws", "gossip", "link") for word in (f"--{name}-port", "off")]
    ports += ["--console-port", "0"]
    ends = [
        subprocess.run(
            [*command, "--bind", "127.0.0.1", *ports, *map(str, flags)],
            capture_output=True,
            text=True,
            timeout=PATIENCE,
            env=ENVIRONMENT,
        )
        for command in ([BINARY, "--control-socket", "off", "--log-level", "warning"], CHECK)
    ]
    return [(end.returncode, end.stderr) for end in ends]
