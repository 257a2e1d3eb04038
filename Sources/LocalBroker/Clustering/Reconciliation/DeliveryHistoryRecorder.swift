import Logging
import NIOCore
import Protocol
import Synchronization

/// Records acknowledgements in the histories of one shard's sessions, and bounds, stores and expires those histories.
///
/// While a session has a `SessionLedger`, the identities of its acknowledged messages are added to its
/// `DeliveryHistory`. Recording ends a minute after the cluster has settled, and a history is deleted a minute after
/// its ledger. A stored history remains while a member that left gracefully is expected to return. Stored rows that
/// are malformed or match no session are deleted at startup (`StoredHistories`).
///
/// Each migration renews the ledger. A node therefore also removes the deliveries that it saw in a history at least
/// four minutes earlier, if the cluster has been healthy since and the queue is empty (`DeliveryHistoryAging`).
///
/// Owned by the shard's event loop.
final class DeliveryHistoryRecorder {
    /// The limit on the weight of all histories of a node, which corresponds to 32 MiB.
    private static let nodeWeightMax: Int = 2 << 20
    private static let streamsMax: Int = 1_024
    private static let streamsMin: Int = 16
    /// How long the source of a migration and its replicas need to delete the session and sync the deletion.
    private static let sourceSyncTime: TimeAmount = .seconds(2)

    private unowned let shard: Shard
    private let shared: ReconciliationState
    private let budget: Int
    private let sessionRunsMax: Int
    /// The sum of `Session.historyWeight`. Each sweep corrects it for sessions that have ended.
    private var weight: Int = 0
    private var hasOverflowed: Bool = false
    private var aging = DeliveryHistoryAging()

    init(_ shard: Shard) {
        let budget: Int = Self.nodeWeightMax / shard.shared.shardCount
        self.shard = shard
        self.shared = shard.shared.reconciliation
        self.budget = budget
        // A provisional copy can hold a whole queue of messages that the client has received.
        self.sessionRunsMax = max(NumberRuns.runsMax, min(budget, shard.configuration.maximumQueuedMessages))
    }

    private var isRecording: Bool { self.shared.isRecording.load(ordering: .relaxed) }

    private var retainsHistory: Bool { self.shared.retainsHistory.load(ordering: .relaxed) }

    // MARK: Recording

    /// Records an acknowledgement before the queue processes it. PUBCOMP counts too, as recording may begin after
    /// PUBREC.
    func onAcknowledgement(_ kind: AckKind, _ packetID: UInt16, of session: Session) {
        guard self.shared.isEnabled.load(ordering: .relaxed) else {
            session.state.ledger = nil
            session.deliveriesInFlight = []
            return self.dropHistory(of: session)
        }
        guard session.state.hasLedger || session.state.expirySeconds > 0,
            let entry = session.state.queue.entryAwaiting(kind, packetID),
            let delivery = session.state.delivery(of: entry)
        else { return }
        self.startLedger(of: session)
        session.deliveriesInFlight.remove(delivery.id)
        if delivery.hasIdentity {
            session.state.addToHistory(delivery.id)
            if let successor: MessageID = delivery.successor { session.state.addToHistory(successor) }
        } else {
            session.state.ledger?.unidentified.insert(delivery.id)
        }
        self.onChanged(session, stream: delivery.id.stream)
        if self.shard.now < session.sourceSyncedAt { self.markDirty(session) }
    }

    /// Records a bridge's own publication as delivered. Another copy of the session does not know the publisher, so a
    /// merge would otherwise bypass No Local and send the message back to the remote.
    @inline(never)
    func exclude(_ id: MessageID, from session: Session) {
        guard id.isPresent, self.isRecording || session.state.hasLedger else { return }
        self.startLedger(of: session)
        session.state.addToHistory(id)
        self.onChanged(session, stream: id.stream)
    }

    /// Gives the session a ledger unless it has one, and records its recent acknowledgements and its deliveries in
    /// flight.
    func startLedger(of session: Session) {
        guard !session.state.hasLedger else { return }
        session.state.ledger = SessionLedger()
        self.collectRecent(of: session)
        guard session.connection != nil else { return }
        // Entries that this connection has yet to retransmit must be left out, or they would be dropped as duplicates.
        for offset in 0..<session.state.queue.resendIndex {
            let entry: SessionQueue.Entry = session.state.queue.entry(offset)
            guard entry.state == .awaitingAck || entry.state == .awaitingReceived,
                let delivery = session.state.delivery(of: entry), delivery.hasIdentity
            else { continue }
            session.deliveriesInFlight.insert(delivery.id)
        }
    }

    /// Starts recording for all stored sessions, because the cluster has become unhealthy.
    func beginRecording() {
        for session in self.shard.sessions.values where session.state.storedNumber != 0 { self.update(session) }
    }

    /// Applies the cluster's condition and the size limits to a stored session, which may have just arrived.
    func update(_ session: Session) {
        if self.isRecording {
            self.collectRecent(of: session)
            // The ledger must last until the queued messages are finished, because another node may have them too.
            let hasMessages: Bool = !session.state.queue.isEmpty || session.state.queue.tail.count > 0
            if hasMessages || session.state.hasHistory {
                self.startLedger(of: session)
                session.state.ledger?.retiresAfter = nil
            }
        }
        if session.state.hasHistory { self.onChanged(session) }
    }

    /// Notes that the session has migrated here. A power failure can bring back the source's copy until the source has
    /// synced the deletion of that copy.
    func onArrived(_ session: Session) {
        session.sourceSyncedAt = self.shard.now + Self.sourceSyncTime
    }

    /// Another copy is about to be merged into the session.
    func willMerge(_ other: SessionState, into session: Session) {
        self.collectRecent(of: session)
        if session.state.hasHistory || other.hasHistory || other.hasLedger { self.startLedger(of: session) }
    }

    /// The session's state is about to pass to another connection or node.
    func onTransfer(of session: Session) {
        self.collectRecent(of: session)
        self.store(session)
        self.setWeight(0, of: session)
    }

    private func collectRecent(of session: Session) {
        guard session.lastAcknowledgement != 0 else { return }
        let ids: [MessageID] = self.shard.recentAcknowledgements.chain(endingAt: session.lastAcknowledgement)
        session.lastAcknowledgement = 0
        for id in ids { session.state.addToHistory(id) }
        self.onChanged(session)
    }

    /// - Parameter stream: the stream in use, which must not be evicted.
    private func onChanged(_ session: Session, stream: UInt64? = nil) {
        var runs: Int = self.sessionRunsMax
        // Once the shard's budget is spent, each session gets an equal share of it.
        if self.weight > self.budget { runs = min(runs, self.budget / max(1, self.shard.sessions.count)) }
        let streams: Int = min(Self.streamsMax, max(Self.streamsMin, runs / NumberRuns.streamWeight))
        let isLimited = session.state.modifyHistory { $0.limit(runs: runs, streams: streams, keeping: stream) }
        let isTrimmed = session.state.modifyLedger { $0.unidentified.trim(toAbout: runs) }
        if isLimited == true || isTrimmed == true {
            self.hasOverflowed = true
            self.shared.overflows.add(1, ordering: .relaxed)
        }
        self.setWeight(Self.measure(session), of: session)
        self.scheduleStoring(session)
    }

    private static func measure(_ session: Session) -> Int {
        let identified: Int = session.state.readHistory { $0.all.weight } ?? 0
        let unidentified: Int = session.state.readLedger { $0.unidentified.weight } ?? 0
        return identified + unidentified
    }

    private func setWeight(_ weight: Int, of session: Session) {
        self.weight += weight - session.historyWeight
        session.historyWeight = weight
    }

    // MARK: Storage

    /// In a healthy cluster, histories are not stored, except for the acknowledgements just after a migration.
    private func scheduleStoring(_ session: Session) {
        if self.isRecording || self.retainsHistory && session.state.hasLedger { self.markDirty(session) }
    }

    private func markDirty(_ session: Session) {
        guard !session.isHistoryDirty, session.state.storedNumber != 0, session.state.readHistory(\.hasChanges) == true
        else { return }
        session.isHistoryDirty = true
        self.shard.pending.dirtyHistories.append(session)
        self.shard.beginTick()
    }

    /// Adds a history's changes to the submission that has the acknowledgements themselves.
    func store(_ session: Session) {
        guard session.isHistoryDirty else { return }
        session.isHistoryDirty = false
        let number: UInt64 = session.state.storedNumber
        // Skip the write if the disk is full, so that new rows do not block the deletions that free space. The next
        // acknowledgement or sweep tries again.
        guard number != 0, let bytes = session.state.history?.changedBytes,
            self.shard.shared.storage?.space?.fits(bytes: bytes) != false
        else { return }
        let client: UInt64 = session.publisherHash
        let changes: [JournalEntry] = session.state.history?.takeChanges(session: number, client: client) ?? []
        self.shard.pending.appendUnordered(changes)
    }

    /// Deletes a history from storage. It stays in memory, because the session may continue.
    func deleteRows(of session: Session) {
        let number: UInt64 = session.state.storedNumber
        let changes: [JournalEntry] = session.state.history?.takeDeletions(session: number) ?? []
        for change in changes { self.shard.journal.store(change) }
        session.isHistoryDirty = false
        self.setWeight(0, of: session)
    }

    // MARK: Expiry

    /// Drops the history of each session that has had no ledger at two consecutive sweeps in a healthy cluster. Stored
    /// histories remain while a member that has left may return.
    func sweep(isHealthy: Bool) {
        if isHealthy { self.shard.recentAcknowledgements.age() }
        // A promoted replica exists only during a failover, whatever the state of its own links.
        let mayExpire: Bool = isHealthy && self.shard.shared.configuration.promotion == nil
        let mayAge: Bool = mayExpire && !self.retainsHistory
        self.aging.beginSweep(mayExpire: mayAge)
        var total: Int = 0
        for session in self.shard.sessions.values {
            if mayAge, session.phase == .present, session.occasional.sink == nil { self.age(session) }
            let isRetained: Bool = session.state.history?.isStored == true && self.retainsHistory
            let isIdle: Bool = mayExpire && !isRetained && session.phase == .present && !session.state.hasLedger
            if isIdle, session.state.history?.wasIdle == true { self.dropHistory(of: session) }
            session.state.history?.wasIdle = isIdle
            self.scheduleStoring(session)
            session.historyWeight = Self.measure(session)
            total += session.historyWeight
        }
        self.weight = total
        guard self.hasOverflowed else { return }
        self.hasOverflowed = false
        self.shard.logger.warning(
            "the history of acknowledged messages is full; clients may receive duplicates when a node returns"
        )
    }

    private func age(_ session: Session) {
        guard session.state.hasLedger, let history = session.state.history else { return }
        let hasMessages: Bool = !session.state.queue.isEmpty || session.state.queue.tail.count > 0
        guard let expired = self.aging.takeExpired(of: session.clientID, history: history.all, hasMessages: hasMessages)
        else { return }
        session.state.history?.subtract(expired)
        if history.isStored { self.markDirty(session) }
    }

    private func dropHistory(of session: Session) {
        self.deleteRows(of: session)
        session.state.history = nil
    }
}

@available(*, unavailable)
extension DeliveryHistoryRecorder: Sendable {}
