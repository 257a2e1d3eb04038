/// Identifies one accepted connection of a client throughout the cluster.
package struct AcceptedConnection: Hashable, Sendable {
    /// The low 60 bits of the client ID's `StableHash`.
    package let client: UInt64
    /// A number that increases with each connection of the client.
    package let epoch: UInt64

    package init(client: UInt64, epoch: UInt64) {
        self.client = client & (UInt64.max >> 4)
        self.epoch = epoch
    }
}

/// Consecutive entries of a node's `ConnectionLog`.
package struct ConnectionPage: Hashable, Sendable {
    package var connections: [AcceptedConnection]
    /// The position in the log after which the next page begins.
    package var serial: UInt64
    /// The page has only direct entries (`ConnectionSelection.direct`), which their node sends to all its peers.
    package var isDirect: Bool = false
    /// How far the sender has received the direct entries of other nodes.
    package var receipts: [ConnectionPosition] = []

    package init(connections: [AcceptedConnection], serial: UInt64) {
        self.connections = connections
        self.serial = serial
    }
}

/// A position in the `ConnectionLog` of another node.
package struct ConnectionPosition: Hashable, Sendable {
    /// A hash of the node's name and boot epoch.
    package var node: UInt64
    package var serial: UInt64

    package init(node: UInt64, serial: UInt64) {
        self.node = node
        self.serial = serial
    }
}

/// Which entries of a `ConnectionLog` to read.
package enum ConnectionSelection: Hashable, Sendable {
    /// The connections to this node, and the connections of the same clients that replaced them soon afterwards.
    case direct
    /// The entries that are not direct, up to a serial, except those that the receiver already has from their source.
    case relayed(through: UInt64, receipts: [UInt64: UInt64])
}
