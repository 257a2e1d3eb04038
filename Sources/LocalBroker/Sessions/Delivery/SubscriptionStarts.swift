/// Records when each of a session's subscriptions began to receive the QoS 2 messages of peers. A start is expressed as
/// a message number of `TakenMessages`.
///
/// A publisher's retransmission is a duplicate only for subscriptions that existed when the first copy arrived.
struct SubscriptionStarts: Sendable {
    /// The start of all subscriptions that are not in `later`; `.max` until the session arrives or subscribes.
    private var first: UInt64 = .max
    private var later: [FilterKey: UInt64] = [:]

    /// The session may lack any of the first `count` messages, whatever it has subscribed to.
    mutating func restart(after count: UInt64) {
        self.first = count
        self.later = [:]
    }

    /// Records that a subscription starts after the first `count` messages. Call it before the new route can match a
    /// message.
    @inline(__always)
    mutating func add(_ filter: [UInt8], after count: UInt64) {
        if self.first == .max {
            self.first = count
        } else if count > self.first {
            self.later[FilterKey(filter)] = count
        }
    }

    /// Adds a filter from another copy of the session, with the start that the filter had in that copy.
    mutating func add(_ filter: FilterKey, of other: SubscriptionStarts) {
        self.add(filter.bytes, after: other.later[filter] ?? other.first)
    }

    @inline(__always)
    mutating func remove(_ filter: [UInt8]) {
        if !self.later.isEmpty { self.later[FilterKey(filter)] = nil }
    }

    /// Whether one of the matching subscriptions existed when the message with this number arrived.
    ///
    /// - Parameter matching: the session's filters that match the message.
    func precede(message number: UInt64, matching: some Sequence<FilterKey>) -> Bool {
        number > self.first && (self.later.isEmpty || matching.contains { number > self.later[$0] ?? 0 })
    }
}
