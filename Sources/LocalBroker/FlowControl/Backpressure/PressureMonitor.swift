import NIOCore
import Protocol
import Synchronization

/// Lists the filters of one shard's slow and full sessions in the `PressureTable` until their queues have shrunk.
///
/// Owned by the shard's event loop.
final class PressureMonitor {
    private struct Entry {
        weak var session: Session?
        var filters: PressuredSubscriptions = PressuredSubscriptions()
        /// Set while the session is listed as slow.
        var hold: SlowListingHold?
    }

    /// How far a queue may exceed its byte limit with messages that were already accepted: the capacity of one link.
    private static let excessBytesMax: Int = 64 << 20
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
        guard session.state.queue.byteCount - Self.excessBytesMax < self.shard.queueLimits.bytesMax(of: session),
            self.shard.limits.memoryLevel == 0 || self.shard.queueLimits.hasTailOnDisk(session)
        else { return false }
        let hasPeers: Bool = self.shard.shared.peerCount.load(ordering: .relaxed) > 0
        return self.shard.queueLimits.rejectsWhenFull(session)
            || hasPeers && session.state.expirySeconds > 0 && self.isSlow(session)
    }

    /// Starts tracking a session that was slow or full when `message` arrived for it.
    @inline(never)
    func watch(_ session: Session, receiving message: MessageView) {
        guard self.shard.queueLimits.rejectsWhenFull(session) || self.isSlow(session) else { return }
        var isNew: Bool = self.entries[session.slot]?.session !== session
        if isNew { self.entries[session.slot] = Entry(session: session) }
        if !session.readsAll, self.entries[session.slot]?.filters.acceptsTopics == true {
            isNew = self.entries[session.slot]?.filters.add(topic: Array(message.topic)) == true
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

    private func condition(of session: Session, hold: SlowListingHold?) -> PressuredFilter.Condition? {
        if self.shard.queueLimits.rejectsWhenFull(session), !self.shard.queueLimits.hasRoom(for: 0, in: session) {
            // No new message reaches a queue whose publishers are refused, so nothing else would discard its expired
            // messages.
            _ = self.shard.queueLimits.discardExpired(for: 0, in: session)
            if !self.shard.queueLimits.hasRoom(for: 0, in: session) { return .full }
        }
        let isHeld = hold?.applies(waitingCount: session.state.queue.waitingCount, now: self.shard.now) == true
        return self.isSlow(session) || isHeld && session.connection != nil ? .slow : nil
    }

    private func newHold(for session: Session) -> SlowListingHold {
        SlowListingHold(
            filterCount: session.state.subscriptions.count,
            waitingCount: session.state.queue.waitingCount,
            now: self.shard.now
        )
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
            guard let session, let condition = self.condition(of: session, hold: entry.hold) else {
                self.entries[slot] = nil
                self.hasChanges = true
                continue
            }
            self.entries[slot]?.hold = condition == .slow ? entry.hold ?? self.newHold(for: session) : nil
            let inputs = PressuredSubscriptions.Inputs(
                subscriptions: session.state.subscriptions,
                condition: condition,
                isConnected: session.connection != nil,
                readsAll: session.readsAll
            )
            if self.entries[slot]?.filters.update(inputs) == true { self.hasChanges = true }
        }
        if exchange(&self.hasChanges, with: false),
            self.shard.shared.pressure.replace(
                PressureTable.union(of: self.entries.values.map(\.filters.listed)),
                of: .shard(self.shard.index)
            )
        {
            self.shard.shared.observer.withLock { $0 }?.pressureChanged()
        }
        guard !self.entries.isEmpty else { return }
        let isAnySlow: Bool = self.entries.values.contains { $0.filters.isSlow }
        self.scheduleReview(in: isAnySlow ? Self.slowInterval : Self.fullInterval)
    }
}

extension Session {
    fileprivate var readsAll: Bool { if case .all = self.readable { true } else { false } }
}

@available(*, unavailable)
extension PressureMonitor: Sendable {}
