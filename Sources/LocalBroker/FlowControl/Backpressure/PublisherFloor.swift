import NIOCore

/// The minimum rate at which a publisher can send, however slow its subscribers are. It keeps slow subscribers from
/// delaying low-rate publishers such as sensors and alarms.
struct PublisherFloor {
    /// A message counts as this many bytes more than its payload.
    private static let messageBytes: Int64 = 64 << 10
    /// The time per byte at the minimum rate, which allows about 110 small messages a second.
    private static let nanosecondsPerByte: Int64 = 138
    private static let burst: TimeAmount = .milliseconds(100)

    /// The weighted bytes that were published since the last call of `delay`.
    private var bytes: Int64 = 0
    /// When a publisher at the minimum rate would have finished the messages that `delay` has accounted for.
    private var due: NIODeadline = .distantPast

    @inline(__always)
    mutating func onMessage(bytes: Int) { self.bytes &+= Self.messageBytes &+ Int64(bytes) }

    /// How long the publisher may be stalled.
    mutating func delay(at now: NIODeadline) -> TimeAmount {
        let bytes: Int64 = min(max(0, exchange(&self.bytes, with: 0)), Int64.max / 4 / Self.nanosecondsPerByte)
        self.due = min(
            max(self.due + .nanoseconds(bytes * Self.nanosecondsPerByte), now - Self.burst),
            now + Self.burst
        )
        return self.due - now
    }
}
