"""A group of nodes that one test starts and stops."""

from support.dunlin import Node
from support.releases import forget_sessions


class Cluster:
    """Starts nodes on 127.0.0.1, 127.0.0.2, … and stops them at the end."""

    def __init__(self, directory, nodes):
        self._directory = directory
        self.nodes = nodes

    def node(self, name=None, join=(), flags=(), address=None, ports=None, environment=None, prefix=()):
        number = len(self.nodes) + 1
        address = address or f"127.0.0.{number}"
        node = Node(self._directory, name or f"n{number}", address, join, flags, ports, environment, prefix)
        self.nodes.append(node)
        return node.start()

    def grow(self, count, flags=()):
        """Nodes that all join the first one. By default, only those that join have replication."""
        first = self.node(flags=flags)
        return [first] + [self.node(join=[first], flags=flags) for _ in range(count - 1)]

    def stop(self):
        for node in self.nodes:
            node.stop()
        self.nodes.clear()
        forget_sessions()
