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

    fileprivate var pending: CircularBuffer<Pending> = CircularBuffer(initialCapacity: 2)
    /// How many elements of `pending` pause the queue, and how many hold messages.
    private var pausingCount: Int = 0
    private var holdingCount: Int = 0
    /// The value of `ReceiverProgress.messages` by which all queued retained messages have been sent.
    fileprivate var opensAt: UInt64 = 0
    /// The gate is full, so for the rest of the replay live messages pass instead of being dropped.
    fileprivate var hasOverflowed: Bool = false
    /// Set if the client's permissions have changed while messages were held.
    var filter: ReadFilter?
    private var byteCongestion = Congestion()
    private var messageCongestion = Congestion()
    fileprivate var byteCount: Int = 0
    /// The number of QoS 1 and 2 messages held.
    fileprivate var reliableCount: Int = 0
    private var messages: SessionQueue = SessionQueue()
    /// For each topic, the position of the first held message that replaced its retained message.
    /// It needs no exclusivity checks, because no other code runs while it changes.
    @exclusivity(unchecked) private var firstUpdates: [[UInt8]: Int] = [:]

    var isEmpty: Bool { self.byteCount == 0 }
    var pausesQueue: Bool { self.pausingCount > 0 }
    fileprivate var awaitsSubAck: Bool { self.holdingCount > 0 }

    fileprivate func add(_ pending: Pending) { self.pending.append(pending) }

    /// Removes subscriptions whose SUBACK is being sent. They are normally the oldest ones.
    fileprivate func remove(_ change: SubscriptionChange) -> Pending? {
        guard let index = self.pending.firstIndex(where: { $0.change === change }) else { return nil }
        let removed = self.pending.remove(at: index)
        if removed.pausesQueue { self.pausingCount -= 1 }
        if removed.holdsMessages { self.holdingCount -= 1 }
        return removed
    }

    fileprivate func pauseQueue(for pending: Pending) {
        if !exchange(&pending.pausesQueue, with: true) { self.pausingCount += 1 }
    }

    /// Keeps the gate closed until the pending subscriptions that match the message have been acknowledged.
    fileprivate func awaitSubAck(for message: MessageView) {
        for pending in self.pending where !pending.holdsMessages && pending.matches(message) {
            pending.holdsMessages = true
            self.holdingCount += 1
        }
    }

    /// Whether the held messages call for backpressure.
    fileprivate func slowsPublishers(
        _ progress: ReceiverProgress,
        countMax: Int,
        bytesMax: Int,
        now: NIODeadline
    ) -> Bool {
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

    fileprivate func hold(_ message: MessageView, _ options: SendOptions) {
        if message.retain {
            let topic: [UInt8] = [UInt8](message.topic)
            if self.firstUpdates[topic] == nil {
                self.firstUpdates[topic] = self.messages.entries.count
                self.byteCount += topic.count + Self.updateBytes
            }
        }
        self.messages.append(message, options)
        self.byteCount += MessageRecord.size(of: message) + SessionQueue.entryBytes
        if options.qos != .atMostOnce { self.reliableCount += 1 }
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

/// Keeps live messages behind the retained messages of a new subscription.
struct RetainedGateShell {
    let connection: Connection

    private var shard: Shard { self.connection.shard }

    private func requireGate(for session: Session) -> RetainedGate {
        let gate: RetainedGate = self.connection.retainedGate ?? RetainedGate()
        self.connection.retainedGate = gate
        session.mayBeReplaying = true
        return gate
    }

    /// Makes live messages wait for everything that is in the session's queue now.
    func closeGateBehindQueue(of session: Session) {
        guard session.state.queue.hasUnsent else { return }
        let count: Int = session.state.queue.waitingCount + session.state.queue.unfinishedCount
        self.requireGate(for: session).opensAt = self.connection.progress.messages + UInt64(count)
    }

    /// Closes the gate if a resumed session has retained messages in its queue.
    func restoreGate(of session: Session) {
        guard !session.isBridge else { return }
        self.connection.wills.restoreGate(of: session)
        if session.state.retainedCredit.count > 0 || session.state.queue.entries.contains(where: { $0.retain }) {
            self.closeGateBehindQueue(of: session)
        }
    }

    // MARK: Before SUBACK

    /// Registers subscriptions whose SUBACK must wait. `endPending` must follow.
    ///
    /// This also applies while the store is empty, because it can get its first message before SUBACK.
    ///
    /// - Returns: nil if they do not ask for retained messages.
    func beginPending(_ change: SubscriptionChange, of session: Session) -> RouteVisibility? {
        guard !session.isBridge, !change.retained.isEmpty else { return nil }
        let routes: RouteVisibility = RouteVisibility()
        self.requireGate(for: session).add(RetainedGate.Pending(change: change, routes: routes))
        return routes
    }

    func endPending(_ change: SubscriptionChange, of session: Session) {
        guard let gate = self.connection.retainedGate, let pending = gate.remove(change) else { return }
        if pending.pausesQueue, !gate.pausesQueue { session.window = self.connection.connect.window }
    }

    /// Queues the retained messages that must precede a live message that is about to be queued.
    func queueRetained(before message: MessageView, for session: Session) {
        self.shard.queueRetained(for: session)
        guard let gate = self.connection.retainedGate else { return }
        // Reading the store before publishers see the routes could miss an update.
        for pending in gate.pending where pending.routes.isPublished && pending.matches(message) {
            let change: SubscriptionChange = pending.change
            let waiting: Int = session.state.queue.waitingCount
            self.shard.expectRetained(change, of: session)
            change.retained.removeAll()
            self.shard.queueRetained(for: session)
            guard session.state.queue.waitingCount > waiting || !session.state.retained.isEmpty else { continue }
            // Some clients install their message handler only when SUBACK arrives.
            gate.pauseQueue(for: pending)
            session.window = 0
        }
    }

    // MARK: Holding and releasing

    private func isClosed(_ gate: RetainedGate, _ session: Session) -> Bool {
        !session.state.retained.isEmpty
            || (self.connection.progress.messages < gate.opensAt && session.state.queue.hasUnsent)
            || gate.awaitsSubAck
    }

    /// - Returns: false if the caller must deliver the message now.
    func hold(
        _ message: MessageView,
        _ options: SendOptions,
        _ session: Session,
        _ context: inout PublishContext
    ) -> Bool {
        guard let gate = self.connection.retainedGate, !gate.hasOverflowed else { return false }
        gate.awaitSubAck(for: message)
        guard !gate.isEmpty || self.isClosed(gate, session) else { return false }
        let countMax: Int = self.shard.configuration.maximumQueuedMessages
        let bytesMax: Int = self.shard.limits.queuedBytesMax
        // The gate holds at most half of each limit, so that the queue has room for the messages when they are
        // released.
        guard gate.reliableCount < countMax / 2, gate.byteCount + message.payload.count < bytesMax / 2 else {
            gate.hasOverflowed = true
            self.connection.whileReplaying { self.releaseMessages(of: gate, to: session) }
            return false
        }
        gate.hold(message, options)
        if gate.slowsPublishers(self.connection.progress, countMax: countMax, bytesMax: bytesMax, now: self.shard.now) {
            context.stall = .slowConsumer
        }
        return true
    }

    /// Closes the gate while retained messages remain, and releases its messages after the last one.
    func updateGate(of session: Session) {
        guard session.state.retained.isEmpty else {
            _ = self.requireGate(for: session)
            return
        }
        if let gate = self.connection.retainedGate {
            guard !self.isClosed(gate, session) else { return }
            self.releaseMessages(of: gate, to: session)
            guard gate.pending.isEmpty else { return }
        }
        self.connection.retainedGate = nil
        session.state.retainedCredit = RetainedCredit()
        session.mayBeReplaying = self.connection.willGate != nil
    }

    private func releaseMessages(of gate: RetainedGate, to session: Session) {
        guard !gate.isEmpty else { return }
        let filter: ReadFilter? = gate.filter.take()
        var context = PublishContext()
        gate.takeMessages().forEachWaiting { entry, record in
            guard let message = MessageRecord.read(record), filter?.allows(message.topic) != false else { return }
            self.connection.delivery.beginMessage()
            self.connection.wills.deliver(message, entry.options, session, &context)
        }
        self.connection.delivery.beginMessage()
    }
}
