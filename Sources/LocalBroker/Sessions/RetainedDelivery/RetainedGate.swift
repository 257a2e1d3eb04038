import NIOCore
import Protocol
import Synchronization

/// Holds a connection's live messages until its retained messages have been sent. Owned by the shard's event loop.
///
/// The gate holds only messages that would be lost with the connection anyway. All other messages must be in the
/// session's queue, which is stored and migrates: see `Shard.queueRetained`.
final class RetainedGate {
    /// Subscriptions that may match live messages already, although SUBACK is still waiting for storage or peers.
    struct Pending {
        let change: SubscriptionChange
        let routes: RouteVisibility
        /// A live message for one of the subscriptions is being held.
        var holdsMessages: Bool = false
        /// The subscriptions' retained messages have been queued, so the queue must wait for SUBACK.
        var pausesQueue: Bool = false

        func matches(_ message: MessageView) -> Bool {
            for index in self.change.retained {
                guard case .subscribe(let filter, _) = self.change.operations[index] else { continue }
                // The matcher compares bytes in place and keeps no pointer.
                if filter.withUnsafeBytes({ TopicFilter.matches(filter: $0, topic: message.topic) }) { return true }
            }
            return false
        }
    }

    /// Estimated memory for an element of `firstUpdates`, without its topic.
    private static let updateBytes: Int = 64

    var pending: [Pending] = []
    /// The value of `ReceiverProgress.messages` by which all queued retained messages have been sent.
    var opensAt: UInt64 = 0
    /// The gate is full, so for the rest of the replay live messages pass instead of being dropped.
    var hasOverflowed: Bool = false
    /// Set if the client's permissions have changed while messages were held.
    var filter: ReadFilter?
    private var byteCongestion = Congestion()
    private var messageCongestion = Congestion()
    private(set) var byteCount: Int = 0
    /// The number of QoS 1 and 2 messages held.
    private(set) var reliableCount: Int = 0
    private var messages: SessionQueue = SessionQueue()
    /// For each topic, the position of the first held message that replaced its retained message.
    private var firstUpdates: [[UInt8]: Int] = [:]

    var isEmpty: Bool { self.byteCount == 0 }
    var pausesQueue: Bool { self.pending.contains { $0.pausesQueue } }
    var awaitsSubAck: Bool { self.pending.contains { $0.holdsMessages } }

    /// Whether the held messages call for backpressure.
    func slowsPublishers(_ progress: ReceiverProgress, countMax: Int, bytesMax: Int, now: NIODeadline) -> Bool {
        let hasManyBytes: Bool = self.byteCongestion.update(
            backlog: self.byteCount,
            limit: bytesMax,
            taken: progress.bytes,
            lastTaken: progress.lastTaken,
            now: now
        )
        let hasManyMessages: Bool = self.messageCongestion.update(
            backlog: self.reliableCount,
            limit: countMax,
            taken: progress.messages,
            lastTaken: progress.lastTaken,
            now: now
        )
        return hasManyBytes || hasManyMessages
    }

    func hold(_ message: MessageView, qos: QoS, retain: Bool, subscriptionIdentifier: UInt32) {
        if message.retain {
            let topic: [UInt8] = [UInt8](message.topic)
            if self.firstUpdates[topic] == nil {
                self.firstUpdates[topic] = self.messages.entries.count
                self.byteCount += topic.count + Self.updateBytes
            }
        }
        self.messages.append(message, qos: qos, retain: retain, subscriptionIdentifier: subscriptionIdentifier)
        self.byteCount += MessageRecord.size(of: message) + SessionQueue.entryBytes
        if qos != .atMostOnce { self.reliableCount += 1 }
    }

    func takeMessages() -> SessionQueue {
        self.firstUpdates = [:]
        self.byteCount = 0
        self.reliableCount = 0
        return exchange(&self.messages, with: SessionQueue())
    }

    /// Calls `body` with the value to replay for a topic, if there is one. The store's value may be newer than the
    /// updates that the gate holds. The client must not see the topic go back in time, so the oldest held update is
    /// then replayed instead.
    func withOldestValue(of stored: MessageView, _ body: (MessageView) -> Void) {
        guard !self.firstUpdates.isEmpty, let position = self.firstUpdates[[UInt8](stored.topic)] else {
            return body(stored)
        }
        let messages: SessionQueue = self.messages
        messages.withBytes(of: messages.entry(position)) { record in
            guard var update = MessageRecord.read(record), update.stamp < stored.stamp else { return body(stored) }
            // The held update is sent again later. This copy has no identity, so that the later send is not dropped as
            // a duplicate.
            update.id = .absent
            if !update.payload.isEmpty { body(update) }
        }
    }
}

@available(*, unavailable)
extension RetainedGate: Sendable {}

/// Tells a shard that publishers see a batch of routes, without the delay of its mailbox.
final class RouteVisibility: Sendable {
    private let flag: Atomic<Bool> = Atomic<Bool>(false)

    var isPublished: Bool { self.flag.load(ordering: .acquiring) }

    func onPublished() {
        self.flag.store(true, ordering: .releasing)
    }
}
