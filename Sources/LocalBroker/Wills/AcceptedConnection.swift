/// Identifies one accepted connection of a client throughout the cluster.
package struct AcceptedConnection: Hashable, Sendable {
    /// The low 60 bits of the client ID's `StableHash`.
    package let client: UInt64
    /// Higher for each later connection of the client.
    package let epoch: UInt64

    package init(client: UInt64, epoch: UInt64) {
        self.client = client & (UInt64.max >> 4)
        self.epoch = epoch
    }

    init(_ clientID: ClientID, epoch: UInt64 = 0) {
        self.init(client: clientID.withBytes { StableHash.hash($0) }, epoch: epoch)
    }
}

/// Consecutive entries of a node's `ConnectionLog`.
package struct ConnectionPage: Hashable, Sendable {
    package var connections: [AcceptedConnection]
    /// The position in the log after which the next page begins.
    package var serial: UInt64

    package init(connections: [AcceptedConnection], serial: UInt64) {
        self.connections = connections
        self.serial = serial
    }
}

/// A will is identified by its connection, so it has the same identity at every node that publishes it.
extension MessageID {
    /// The streams of ordinary messages end near 2^62, far below those of wills.
    init(willOf connection: AcceptedConnection) {
        self.init(stream: 0x6000_0000_0000_0000 | connection.client, sequence: connection.epoch)
    }

    @inline(__always)
    var isWill: Bool { self.stream >> 61 == 3 }

    /// The connection that a will belongs to.
    var connection: AcceptedConnection { AcceptedConnection(client: self.stream, epoch: self.sequence) }

    /// Marks a will that is published without proof that its connection has ended. If the connection ends later, its
    /// will must not be mistaken for a duplicate.
    mutating func markPresumed() {
        if self.isWill { self.stream |= 0x1000_0000_0000_0000 }
    }
}
