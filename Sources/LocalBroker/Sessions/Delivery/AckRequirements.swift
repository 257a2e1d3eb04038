/// The conditions for sending an acknowledgement. Earlier acknowledgements are always sent first.
struct AckRequirements {
    /// This tick's changes must be stored.
    var storage = false
    /// The peers must have the messages that this tick sends them.
    var peers = false
    /// The message is a retransmission, and the original may still be waiting for disk space.
    var earlierMessages: Bool = false
}

extension Delivery {
    /// The result of `publish`.
    struct Outcome {
        /// False if the message was to be retained and the store is full. If the publisher cannot be told that, the
        /// message is still delivered to the current subscribers.
        var isTaken = true
        var awaits = AckRequirements()
        /// Why the publisher should wait, if it has no connection that can be stalled.
        var stall: StallReason?

        /// Applies the requirements of the deliveries to the publisher.
        @inline(__always)
        mutating func conclude(_ context: PublishContext, source: Connection?) {
            self.awaits = context.awaits
            guard let reason: StallReason = context.stall else { return }
            if let source { source.stall(reason) } else { self.stall = reason }
        }
    }
}
