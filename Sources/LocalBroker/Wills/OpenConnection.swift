import DunlinClusterTypes

/// A connection to this node that has a will. It proves that the will is false if another node publishes it.
struct OpenConnection: Sendable {
    /// The epochs that the connection has had.
    var epochs: ClosedRange<UInt64>
    /// The will's topic, if the will deletes a retained message.
    let clearedTopic: [UInt8]?

    /// Whether a presumed will with this epoch is this connection's. See `MessageID.markPresumed`.
    func ownsPresumedWill(epoch: UInt64) -> Bool { self.epochs.contains(epoch &- 1) }
}

extension AcceptedConnection {
    /// The entry of the `ConnectionLog` that announces that a subscriber has received this presumed will, and vice versa.
    var deliveryNotice: AcceptedConnection { AcceptedConnection(client: ~self.client, epoch: self.epoch) }
}
