import DunlinClusterTypes

/// An open connection to this node that has a will. If another node publishes the will, the open connection proves it
/// false.
struct OpenConnection: Sendable {
    /// The epochs that the connection has had.
    var epochs: ClosedRange<UInt64>
    /// The will's topic, if the will deletes a retained message.
    let clearedTopic: [UInt8]?

    /// Whether a presumed will with this epoch is this connection's. See `MessageID.markPresumed`.
    func ownsPresumedWill(epoch: UInt64) -> Bool { self.epochs.contains(epoch &- 1) }
}

extension AcceptedConnection {
    /// The `ConnectionLog` entry that announces that a subscriber has received this connection's presumed will. The
    /// `deliveryNotice` of such an entry is the original connection again.
    var deliveryNotice: AcceptedConnection { AcceptedConnection(client: ~self.client, epoch: self.epoch) }
}
