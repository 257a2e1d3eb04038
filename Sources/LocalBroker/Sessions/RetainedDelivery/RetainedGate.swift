import NIOCore
import Protocol
import Synchronization

/// Holds a connection's live messages until its retained messages have been sent. Owned by the shard's event loop.
///
/// The gate holds only messages that would be lost with the connection anyway. All other messages must be in the
/// session's queue, which is stored and migrates: see `Shard.queueRetained`.
final class RetainedGate {
    /// Subscriptions that may match live messages already, although SUBACK is still waiting for storage or peers.
    final class Pending {
        let change: SubscriptionChange
        let routes: RouteVisibility
        /// A live message for one of the subscriptions is being held.
        fileprivate(set) var holdsMessages: Bool = false
        /// The subscriptions' retained messages have been queued, so the queue must wait for SUBACK.
        fileprivate(set) var pausesQueue: Bool = false
        /// The filters that have retained messages to send. Most subscriptions are acknowledged before this is needed.
        private lazy var filters: FilterList = FilterList(
            self.change.retained.compactMap { index in
                if case .subscribe(let filter, _) = self.change.operations[index] { filter } else { nil }
            }
        )

        init(change: SubscriptionChange, routes: RouteVisibility) {
            self.change = change
            self.routes = routes
        }

        func matches(_ message: MessageView) -> Bool {
            !self.change.retained.isEmpty && self.filters.match(message.topic)
        }
    }

    /// Estimated memory for an element of `firstUpdates`, without its topic.
    private static let updateBytes: Int = 64

    private(set) var pending: CircularBuffer<Pending> = CircularBuffer(initialCapacity: 2)
    /// How many elements of `pending` pause the queue, and how many hold messages.
    private var pausingCount: Int = 0
    private var holdingCount: Int = 0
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
    /// It needs no exclusivity checks, because no other code runs while it changes.
    @exclusivity(unchecked) private var firstUpdates: [[UInt8]: Int] = [:]

    var isEmpty: Bool { self.byteCount == 0 }
    var pausesQueue: Bool { self.pausingCount > 0 }
    var awaitsSubAck: Bool { self.holdingCount > 0 }

    func add(_ pending: Pending) { self.pending.append(pending) }

    /// Removes subscriptions whose SUBACK is being sent. They are normally the oldest ones.
    func remove(_ change: SubscriptionChange) -> Pending? {
        guard let index = self.pending.firstIndex(where: { $0.change === change }) else { return nil }
        let removed = self.pending.remove(at: index)
        if removed.pausesQueue { self.pausingCount -= 1 }
        if removed.holdsMessages { self.holdingCount -= 1 }
        return removed
    }

    func pauseQueue(for pending: Pending) {
        if !exchange(&pending.pausesQueue, with: true) { self.pausingCount += 1 }
    }

    /// Keeps the gate closed until the pending subscriptions that match the message have been acknowledged.
    func awaitSubAck(for message: MessageView) {
        for pending in self.pending where !pending.holdsMessages && pending.matches(message) {
            pending.holdsMessages = true
            self.holdingCount += 1
        }
    }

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
        messages.withRecord(of: messages.entry(position)) { record in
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
