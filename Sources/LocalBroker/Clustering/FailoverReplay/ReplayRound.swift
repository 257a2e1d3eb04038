import NIOCore
import Protocol

/// The replay for the subscriptions of one SUBSCRIBE, or for those of a resumed session.
///
/// Owned by the shard's event loop.
final class ReplayRound {
    struct Subscription {
        var filter: [UInt8]
        var options: SubscriptionOptions
        var identifier: UInt32
        var wantsRetained: Bool = false

        /// Compares the bytes in place.
        func matches(_ topic: UnsafeRawBufferPointer) -> Bool {
            self.filter.withUnsafeBytes { TopicFilter.matches(filter: $0, topic: topic) }
        }
    }

    let subscriptions: [Subscription]
    /// The round is for a resumed session. Its queue has the QoS 1 and 2 messages, so only QoS 0 is replayed.
    let isResumed: Bool
    /// The live messages that wait for the replay; nil once they no longer have to wait.
    var held: SessionQueue?
    /// The sequence number of the last replayed message in each stream. Live copies of the replayed messages may still
    /// be in transit.
    private var replayed: [UInt64: UInt64] = [:]

    init(_ subscriptions: [Subscription], isResumed: Bool, isPending: Bool) {
        (self.subscriptions, self.isResumed) = (subscriptions, isResumed)
        self.held = isPending ? SessionQueue() : nil
    }

    func onReplayed(_ id: MessageID) {
        self.replayed[id.stream] = max(self.replayed[id.stream] ?? 0, id.sequence)
    }

    func hasReplayed(_ id: MessageID) -> Bool { id.isPresent && id.sequence <= self.replayed[id.stream] ?? 0 }
}

@available(*, unavailable)
extension ReplayRound: Sendable {}
