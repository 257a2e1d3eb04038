/// What must happen before an acknowledgement is sent. Earlier ones go first in any case.
struct AnswerWait {
    /// Everything that this tick stores must be stored.
    var storage = false
    /// The peers must have what this tick sends them.
    var peers = false
    /// The message is a retransmission, and the original may still be waiting for disk space.
    var earlierMessages: Bool = false
}

extension Delivery {
    /// The result of `publish`.
    struct Outcome {
        /// False if the message was to be retained and the store is full. A publisher that cannot be told so has it
        /// delivered all the same, to the present subscribers.
        var isTaken = true
        var awaits = AnswerWait()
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
