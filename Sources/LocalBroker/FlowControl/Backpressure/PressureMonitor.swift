import NIOCore
import Protocol
import Synchronization

/// Lists the filters of one shard's slow and full sessions in the `PressureTable` until their queues have shrunk.
///
/// Owned by the shard's event loop.
final class PressureMonitor {
    private struct Entry {
        weak var session: Session?
        /// The topics of the messages that arrived for the session. Unless `readsAll` is set, they are listed instead
        /// of the session's filters, because a client must not affect topics that it may not read.
        var topics: Set<[UInt8]> = []
        var readsAll: Bool = false
        var condition: PressuredFilter.Condition?
        var wasConnected: Bool = false
    }

    /// How far a queue may exceed its byte limit with messages that were already accepted: the capacity of one link.
    private static let excessBytesMax: Int = 64 << 20
    private static let topicsMax: Int = 1024
    private static let slowInterval: TimeAmount = .milliseconds(20)
    private static let fullInterval: TimeAmount = .milliseconds(250)

    private unowned let shard: Shard
    /// By the session's slot.
    private var entries: [UInt32: Entry] = [:]
    private var hasChanges: Bool = false
    private var nextReview: Scheduled<Void>?

    init(_ shard: Shard) {
        self.shard = shard
    }

    /// Whether a full queue takes further messages, because publishers are being slowed down or rejected instead.
    func allowsExcess(in session: Session) -> Bool {
        guard session.state.queue.byteCount - Self.excessBytesMax < self.shard.bytesMax(of: session),
            self.shard.limits.memoryLevel == 0 || session.state.queue.tail.count > 0
        else { return false }
        let hasPeers: Bool = self.shard.shared.peerCount.load(ordering: .relaxed) > 0
        return self.shard.rejectsWhenFull(session)
            || hasPeers && session.state.expirySeconds > 0 && self.isSlow(session)
    }

    /// Starts tracking a session that was slow or full when `message` arrived for it.
    @inline(never)
    func watch(_ session: Session, receiving message: MessageView) {
        guard self.shard.rejectsWhenFull(session) || self.isSlow(session) else { return }
        var isNew: Bool = self.entries[session.slot]?.session !== session
        if isNew { self.entries[session.slot] = Entry(session: session) }
        if !session.readsAll, let count: Int = self.entries[session.slot]?.topics.count, count < Self.topicsMax {
            isNew = self.entries[session.slot]?.topics.insert(Array(message.topic)).inserted == true
        }
        guard isNew, !self.hasChanges else { return }
        self.hasChanges = true
        self.scheduleReview(in: .zero)
    }

    /// Whether the session must be listed as slow. With one shard and no peers that is never necessary, because
    /// `Delivery` reaches every publisher directly.
    private func isSlow(_ session: Session) -> Bool {
        session.connection?.progress.pacing.isSlowing == true
            && (self.shard.shared.shardCount > 1 || self.shard.shared.peerCount.load(ordering: .relaxed) > 0)
    }

    private func condition(of session: Session) -> PressuredFilter.Condition? {
        if self.shard.rejectsWhenFull(session), !self.shard.hasRoom(for: 0, in: session) {
            // No new message reaches a queue whose publishers are refused, so nothing else would discard its expired
            // messages.
            _ = self.shard.discardExpired(for: 0, in: session)
            if !self.shard.hasRoom(for: 0, in: session) { return .full }
        }
        return self.isSlow(session) ? .slow : nil
    }

    private func scheduleReview(in delay: TimeAmount) {
        self.nextReview?.cancel()
        self.nextReview = self.shard.eventLoop.assumeIsolated().scheduleTask(in: delay) { [weak self] in
            guard let self else { return }
            self.nextReview = nil
            self.review()
        }
    }

    private func review() {
        self.shard.beginTick()
        for (slot, entry) in self.entries {
            let session: Session? = self.shard.sessions[slot: slot] === entry.session ? entry.session : nil
            if let session { session.connection?.updateCongestion(of: session) }
            guard let session, let condition = self.condition(of: session) else {
                self.entries[slot] = nil
                self.hasChanges = true
                continue
            }
            let isConnected: Bool = session.connection != nil
            // A connected client may have changed its subscriptions.
            guard
                isConnected || entry.wasConnected || condition != entry.condition || session.readsAll != entry.readsAll
            else { continue }
            self.entries[slot] = Entry(
                session: session,
                topics: entry.topics,
                readsAll: session.readsAll,
                condition: condition,
                wasConnected: isConnected
            )
            self.hasChanges = true
        }
        if exchange(&self.hasChanges, with: false),
            self.shard.shared.pressure.replace(
                Set(self.entries.values.flatMap(Self.filters)),
                of: .shard(self.shard.index)
            )
        {
            self.shard.shared.observer.withLock { $0 }?.pressureChanged()
        }
        guard !self.entries.isEmpty else { return }
        let isAnySlow: Bool = self.entries.values.contains { $0.condition == .slow }
        self.scheduleReview(in: isAnySlow ? Self.slowInterval : Self.fullInterval)
    }

    private static func filters(of entry: Entry) -> [PressuredFilter] {
        guard let session = entry.session, let condition = entry.condition else { return [] }
        var filters: [PressuredFilter] = []
        for (key, subscription) in session.state.subscriptions where subscription.options.qos > 0 {
            var own = PressuredFilter(condition, filter: key.bytes)
            if key.isShared {
                own.filter = Array(
                    key.bytes.dropFirst("$share/".utf8.count).drop { $0 != UInt8(ascii: "/") }.dropFirst()
                )
                if session.connection == nil { own.condition = .fullOfflineMember }
            }
            // A mount point can make a filter invalid. The pointer does not leave the closure.
            if own.filter.withUnsafeBytes({ TopicFilter.isValid($0, shared: false) }) { filters.append(own) }
        }
        if entry.readsAll { return filters }
        let index = PressureIndex(Set(filters))
        return entry.topics.compactMap { (topic: [UInt8]) -> PressuredFilter? in
            // The pointer does not leave the closure.
            let matched: PressuredFilter.Condition? = topic.withUnsafeBytes { bytes in
                [condition, .fullOfflineMember].first { index.has($0, topic: bytes) }
            }
            return matched.map { PressuredFilter($0, filter: topic) }
        }
    }
}

extension Session {
    fileprivate var readsAll: Bool { if case .all = self.readable { true } else { false } }
}

@available(*, unavailable)
extension PressureMonitor: Sendable {}
