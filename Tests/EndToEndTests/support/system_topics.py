"""A subscriber to the $SYS topics."""

from support.dunlin import Client, until


class Watcher(Client):
    """A client that knows the last value of each topic."""

    def __init__(self, node, topic_filter):
        super().__init__(node)
        self._values = {}
        self.subscribe(topic_filter)

    def values(self):
        while not self.messages.empty():
            message = self.messages.get()
            self._values[message.topic] = message.payload.decode()
        return self._values

    def wait(self, topic, value):
        until(lambda: self.values().get(topic) == value, f"{topic} is {value}: {self.values().get(topic)}")
