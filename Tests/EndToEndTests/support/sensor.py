"""A publisher that behaves like a device in the field."""

import paho.mqtt.client as paho

from support.dunlin import until


class Sensor:
    """Paho with its default settings, which include 20 messages in flight and automatic reconnects."""

    def __init__(self, node, topic, version=4, qos=1, size=0, retain=False):
        self.topic, self.version, self.qos, self._size, self._retain = topic, version, qos, size, retain
        self.connections = 0
        self._numbers, self._reasons = {}, {}
        self._client = paho.Client(paho.CallbackAPIVersion.VERSION2, topic, protocol=version)
        self._client.on_connect = self._on_connect
        self._client.on_publish = lambda _client, _data, mid, reason, _more: self._reasons.update({mid: reason})
        self._client.connect(*node.mqtt)
        self._client.loop_start()
        until(lambda: self.connections, f"{topic} is connected")

    def __enter__(self):
        return self

    def __exit__(self, *_exception):
        self._client.disconnect()
        self._client.loop_stop()

    def _on_connect(self, *_arguments):
        self.connections += 1

    def publish(self, count):
        """Publishes the next numbers without waiting, and returns them."""
        numbers = range(len(self._numbers), len(self._numbers) + count)
        for number in numbers:
            message = self._client.publish(self.topic, str(number).ljust(self._size), self.qos, self._retain)
            self._numbers[message.mid] = number
        return numbers

    @property
    def unanswered(self):
        return len(self._numbers) - len(self._reasons)

    @property
    def refused(self):
        return {self._numbers[mid] for mid, reason in dict(self._reasons).items() if reason.is_failure}

    def flush(self):
        until(lambda: not self.unanswered, f"all messages on {self.topic} are answered")
