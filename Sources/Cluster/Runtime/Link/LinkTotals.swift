import DunlinClusterCore

/// The totals of all links of a node, including those to members that are gone.
package struct LinkTotals: Hashable, Sendable {
    /// The number of members with both links open (`connected`), and the number of all other members (`missing`).
    package var connected = 0
    package var missing = 0
    /// Members whose queues are so full that publishers get backpressure.
    package var congested = 0
    package var queuedMessages = 0
    package var queuedBytes = 0
    /// The sums of the links' counters. The other fields of this value have no meaning.
    package var sums = LinkStatistics()
    package var failures = LinkFailures()

    /// Messages that peers did not get, apart from QoS 0 messages that were shed.
    package var undeliverable: UInt64 { self.sums.sender.lost + self.sums.sender.oversized }

    mutating func add(_ link: LinkStatistics) {
        if case .connected = link.state { self.connected += 1 } else { self.missing += 1 }
        if link.isCongested { self.congested += 1 }
        self.queuedMessages += link.queuedMessages
        self.queuedBytes += link.queuedBytes
        self.sums.addCounters(of: link)
    }
}

extension LinkStatistics {
    /// Adds the counters, and none of the state.
    mutating func addCounters(of other: LinkStatistics) {
        let counters: [WritableKeyPath<LinkStatistics, UInt64>] = [
            \.connects, \.bytesRaw, \.bytesSent, \.bytesReceived, \.bytesReceivedRaw, \.messagesReceived,
            \.duplicatesDropped, \.snapshotsSent, \.retainedSent, \.retainedReceived,
        ]
        for counter in counters { self[keyPath: counter] += other[keyPath: counter] }
        self.sender.add(other.sender)
    }
}

extension LinkSender.Counters {
    mutating func add(_ other: LinkSender.Counters) {
        self.sent += other.sent
        self.resent += other.resent
        self.acknowledged += other.acknowledged
        self.droppedAtMostOnce += other.droppedAtMostOnce
        self.lost += other.lost
        self.oversized += other.oversized
    }
}
