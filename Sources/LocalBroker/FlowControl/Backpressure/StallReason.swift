import NIOCore

/// Why the broker has paused reading from a publisher. The broker applies backpressure through such pauses.
///
/// A publisher can send faster than a subscriber or a link can receive. The broker must then buffer the messages, drop
/// them, or slow the publisher down. It prefers to slow the publisher down, but only within limits, because a publisher
/// that waits for one subscriber also delays all of its other subscribers.
///
/// To *stall* a connection is to stop reading its socket, so that TCP flow control slows the client down. The stall
/// ends after a few milliseconds (`StallBackoff`), and begins again if the next message meets the same condition.
///
/// ```text
/// subscriber's backlog        effect
/// up to 1/4 of its limit      none
/// above that, still reading   its publishers are stalled (`slowConsumer`)
/// above that, hardly reading  publishers continue, and the backlog grows
/// at the limit                `QueueFullPolicy` drops a message or disconnects the subscriber,
///                             or new messages are refused if `rejectsWhenQueueFull` is set
/// ```
///
/// `Congestion` decides whether to stall for a connection's send buffer, and `QueuePacing` for a session's queue. Both
/// stop waiting for a subscriber that reads too little, and `PublisherFloor` guarantees each publisher a minimum rate.
/// A slow subscriber can therefore slow a publisher down, but never stop it. Offline sessions cause no stalls.
///
/// The decision reaches the publisher in one of three ways:
///
/// - On the same shard, `Delivery` sets `PublishContext.stall` while it delivers the message.
/// - From another shard, a request is posted to the publisher's shard.
/// - For QoS 1 and 2, the `PressureMonitor` also lists the subscriber's filters in the `PressureTable`, which all
///   shards read and the links copy to the peers. A publisher on any node is then stalled as it publishes a matching
///   message.
///
/// Other limits and faults have these effects:
///
/// - A full link to a peer stalls that peer's QoS 1 and 2 publishers, without a minimum rate. If the peer has stopped
///   confirming messages, the stored outbox takes them instead, and the publishers continue.
/// - A full fan-out queue stalls its publishers until it has shrunk (`turn`).
/// - A full or failing disk stalls nobody, because clients must still be able to acknowledge messages and so free
///   space. The affected messages wait in `DelayedMessages`, or are refused (`Delivery.Refusal`).
///
/// Only clients, bridges and the application are stalled. A peer's publishers are stalled by their own node.
enum StallReason {
    /// A subscriber has a large backlog, but is still reading. `Congestion` and `QueuePacing` limit the wait.
    case slowConsumer
    /// The link to a peer that must get the messages is full. Lasts until there is room, or the peer is gone.
    case congestedLink
    /// The replica node may not have the publisher's session yet.
    case missingReplica
    /// The client exceeds its rate limit.
    case rate
    /// The publisher's messages have kept the loop busy for long enough, so other clients come first. Lasts while the
    /// fan-out queue is full.
    case turn
    /// The client's own SUBSCRIBE or UNSUBSCRIBE has not taken effect at this node yet.
    case routeChange
}

/// Chooses the length of a publisher's stalls.
struct StallBackoff {
    /// The length of the first stall. Each consecutive stall is twice as long, up to 80 ms, because with many
    /// publishers the backlog would otherwise keep growing: each adds a message whenever it is read.
    static let stallTime: TimeAmount = .milliseconds(5)
    private static let doublingsMax: Int = 4
    /// The length of a `turn` stall. It is not zero, because a loop reads its sockets only when no task is ready.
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
