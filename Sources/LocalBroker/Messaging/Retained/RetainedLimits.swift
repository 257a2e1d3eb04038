/// How much the retained store may hold, and how long it remembers cleared topics.
package struct RetainedLimits: Sendable, Equatable {
    /// The part of the budget that sessions have borrowed. See `MemoryBudget`.
    struct Loan: Sendable, Equatable {
        var count: Int = 0
        var bytes: Int = 0
    }

    /// The maximum number of messages.
    package var countMax: Int
    /// How many bytes the topics and records of all entries may have. Each entry takes about 150 bytes more.
    package var bytesMax: Int
    /// The number of messages at which clients can add no further topic, because no more fit in memory. Messages that
    /// are loaded or come from peers are exempt, because they have been accepted already.
    var budgetCount: Int = .max
    /// Like `budgetCount`, for the bytes.
    var budgetBytes: Int = .max
    /// Leaves less room for new topics. It affects neither the values of existing topics nor tombstones.
    var loan: Loan = Loan()
    /// How long a tombstone is kept while no member is absent.
    package var tombstoneMilliseconds: UInt64
    /// The tombstone lifetime for expired messages. It can be short, because a message expires on all nodes at nearly
    /// the same time.
    package static let expiredTombstoneMilliseconds: UInt64 = 60_000
    /// How many tombstones are kept beyond their lifetime for absent members.
    static let dormantMax: Int = 100_000

    /// Beyond this many tombstones, the oldest are dropped.
    var tombstoneCountMax: Int { min(self.countMax, self.budgetCount) }
    /// How many messages clients may store.
    var clientCountMax: Int { min(self.countMax, self.budgetCount - self.loan.count) }
    /// How many bytes clients may store.
    var clientBytesMax: Int { min(self.bytesMax, self.budgetBytes - self.loan.bytes) }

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
    /// The message would exceed `bytesMax`. The publisher gets 0x97 (Quota exceeded).
    case bytesLimit
}

/// Where a retained message comes from.
package enum RetainedOrigin: Sendable {
    /// A client of this node. The limits and the budget apply.
    case client
    /// A peer that has already accepted the message. The limits are doubled, so that nodes converge even if they fill
    /// up at the same time.
    case peer
}
