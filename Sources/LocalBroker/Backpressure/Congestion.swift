import NIOCore

/// How long a receiver has had too much waiting.
///
/// Publishers are slowed down for it as long as it takes a good part of its limit within every `grace`. If it takes
/// less, only the receiver suffers: messages beyond its limit are dropped.
struct Congestion {
    static let grace = TimeAmount.milliseconds(500)
    /// The part of its limit that a receiver must take within the grace: with the defaults 1 MiB or 1562 messages.
    static let takenMin = 64

    /// A receiver that has taken nothing for so long does not read at all.
    static let silence = TimeAmount.milliseconds(250)

    private var since: NIODeadline?
    private var takenBefore: UInt64 = 0
    private var isGivenUp = false

    /// Returns whether to slow down publishers, which begins at a quarter of the limit.
    @inline(__always)
    mutating func update(
        backlog: Int,
        limit: Int,
        taken: UInt64,
        lastTaken: @autoclosure () -> NIODeadline,
        now: NIODeadline
    ) -> Bool {
        if backlog > limit / 4 {
            return self.slowsPublishers(taken: taken, limit: limit, lastTaken: lastTaken(), now: now)
        }
        self.end()
        return false
    }

    /// The receiver has caught up.
    mutating func end() {
        self.since = nil
        self.isGivenUp = false
    }

    /// Whether to slow down publishers for a receiver that has too much waiting.
    ///
    /// - Parameters:
    /// - taken: bytes or messages that the receiver has taken since it connected.
    /// - limit: how many may wait for it.
    /// - lastTaken: when it last took something.
    mutating func slowsPublishers(taken: UInt64, limit: Int, lastTaken: NIODeadline, now: NIODeadline) -> Bool {
        guard !self.isGivenUp else { return false }
        guard self.since != nil || now - lastTaken < Self.silence else {
            self.isGivenUp = true
            return false
        }
        guard let since, now - since < Self.grace else {
            self.isGivenUp = self.since != nil && taken - self.takenBefore < UInt64(max(1, limit / Self.takenMin))
            self.since = now
            self.takenBefore = taken
            return !self.isGivenUp
        }
        return true
    }
}
