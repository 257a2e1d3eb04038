/// How much the retained store may hold, and how long it remembers cleared topics.
package struct RetainedLimits: Sendable, Equatable {
    /// The maximum number of messages.
    package var countMax: Int
    /// How many bytes the topics and records of all messages may have.
    package var bytesMax: Int
    /// The oldest tombstones are dropped if all together take more memory than this, or exceed `countMax`.
    var tombstoneBytesMax: Int = .max
    /// How long a tombstone is kept while no member is absent.
    package var tombstoneMilliseconds: UInt64
    /// The tombstone lifetime for expired messages. It can be short, because a message expires on all nodes at nearly
    /// the same time.
    package static let expiredTombstoneMilliseconds: UInt64 = 60_000
    /// How many tombstones are kept beyond their lifetime for absent members.
    static let dormantMax: Int = 100_000

    package init(
        countMax: Int = 1_000_000,
        bytesMax: Int = 1 << 30,
        tombstoneMilliseconds: UInt64 = 3_600_000
    ) {
        self.countMax = countMax
        self.bytesMax = bytesMax
        self.tombstoneMilliseconds = tombstoneMilliseconds
    }
}

/// The result of storing a retained message.
package enum RetainedOutcome: Sendable, Equatable {
    /// It is now the topic's value or tombstone.
    case stored
    /// The store has the same value, or a later one.
    case superseded
    /// The store has reached `countMax`. The publisher gets 0x97 (Quota exceeded).
    case countLimit
    /// The message would exceed `bytesMax` or the memory pool. The publisher gets 0x97 (Quota exceeded).
    case bytesLimit
}

/// Where a retained message comes from.
package enum RetainedOrigin: Sendable {
    /// A client of this node. The limits and the memory pool apply.
    case client
    /// A peer or the storage. The message has been accepted already, so no limit applies.
    case peer
}
