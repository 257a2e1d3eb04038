import NIOCore

/// Decides whether publishers wait for a receiver whose buffer is filling up.
///
/// Publishers wait for as long as the receiver consumes at least 1/`takenMin` of its limit within each `grace` period.
/// If the receiver consumes less, they stop waiting, and only that receiver is affected: messages beyond its limit are
/// dropped.
struct Congestion {
    static let grace = TimeAmount.milliseconds(500)
    /// A receiver must consume 1/`takenMin` of its limit within each grace period: by default 1 MiB or 1562 messages.
    static let takenMin = 64

    /// A receiver that has consumed nothing for this long counts as not reading at all.
    static let idleTimeout = TimeAmount.milliseconds(250)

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

    /// Whether to slow down publishers for a receiver whose backlog is too large.
    ///
    /// - Parameters:
    ///   - taken: the bytes or messages that the receiver has consumed since it connected.
    ///   - limit: how many may be queued for it.
    ///   - lastTaken: when it last consumed anything.
    mutating func slowsPublishers(taken: UInt64, limit: Int, lastTaken: NIODeadline, now: NIODeadline) -> Bool {
        guard !self.isGivenUp else { return false }
        guard self.since != nil || now - lastTaken < Self.idleTimeout else {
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
