import Protocol

/// The replay for the subscriptions of one SUBSCRIBE, or for those of a resumed session.
///
/// Owned by the shard's event loop.
final class ReplayRound {
    struct Subscription: Sendable {
        var filter: [UInt8]
        var options: SubscriptionOptions
        var identifier: UInt32
        var wantsRetained: Bool = false
    }

    /// The round is for a resumed session. Its queue has the QoS 1 and 2 messages, so only QoS 0 is replayed.
    let isResumed: Bool
    /// The subscriptions to look up in the snapshot; nil once the round no longer waits for its cursor.
    var pending: [Subscription]?
    /// Set while the round's messages are being sent.
    var cursor: ReplayCursor?
    /// The sequence number of the last replayed message in each stream. Live copies of the replayed messages may still
    /// be in transit.
    private var replayed: [UInt64: UInt64] = [:]

    init(isResumed: Bool) {
        self.isResumed = isResumed
    }

    var isPending: Bool { self.pending != nil }

    /// Whether the round replays messages that are delivered at this QoS.
    func covers(_ qos: QoS) -> Bool { qos == .atMostOnce || !self.isResumed }

    func onReplayed(_ id: MessageID) {
        self.replayed[id.stream] = max(self.replayed[id.stream] ?? 0, id.sequence)
    }

    func hasReplayed(_ id: MessageID) -> Bool { id.isPresent && id.sequence <= self.replayed[id.stream] ?? 0 }
}

@available(*, unavailable)
extension ReplayRound: Sendable {}
