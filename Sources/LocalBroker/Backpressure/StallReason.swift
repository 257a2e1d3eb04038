import NIOCore

/// Why a publisher is not read from for a while.
enum StallReason {
    /// A receiver has too much waiting, but still takes some. Bounded in time: see `Congestion` and `QueuePacing`.
    case slowConsumer
    /// The link to a peer that must get the messages is full. Lasts until there is room, or the peer is gone.
    case congestedLink
    /// The backup may not have its session yet.
    case missingCopy
    /// The client sends more than is allowed.
    case rate
    /// Its messages have kept the loop busy for long enough, so others come first. Lasts while too many deliveries
    /// wait.
    case turn
    /// Its own SUBSCRIBE or UNSUBSCRIBE has not taken effect at this node yet.
    case routeChange
}

/// Chooses the length of a publisher's stalls.
struct StallBackoff {
    /// The first stall for a slow receiver. Each consecutive one is twice as long, up to 80 ms: with many publishers, each
    /// adds a message whenever it is read from.
    static let stallTime: TimeAmount = .milliseconds(5)
    private static let doublingsMax: Int = 4
    /// Not zero: a loop reads its sockets only when no task is ready.
    private static let turnTime: TimeAmount = .microseconds(50)
    /// Replaces `turnTime` while the fan-out queue is full.
    private static let queueTime: TimeAmount = .milliseconds(1)

    private var doublings: Int = 0

    mutating func next(for reason: StallReason, isFanOutQueueFull: Bool) -> TimeAmount {
        guard reason != .turn else { return isFanOutQueueFull ? Self.queueTime : Self.turnTime }
        defer { self.doublings = min(self.doublings + 1, Self.doublingsMax) }
        return .nanoseconds(Self.stallTime.nanoseconds << Int64(self.doublings))
    }

    /// The publisher has continued without being stalled again.
    mutating func reset() { self.doublings = 0 }
}
