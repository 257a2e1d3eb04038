import NIOCore
import Protocol
import Synchronization

/// Prepares a shard's sessions for the case that another node has a second copy, after a failure or network partition.
///
/// - The copies must not use the same packet identifiers, so each continues in a range of its own (`PacketIDOffsets`).
/// - A merge must not repeat what the client has acknowledged, so a session has a `SessionLedger` and a history for as
///   long as a second copy may exist.
///
/// `ProvisionalSessions` looks after the copies that come from a replica.
///
/// Owned by the shard's event loop.
final class SessionReconciler {
    let histories: DeliveryHistoryRecorder
    var queued = QueuedIdentities()
    private unowned let shard: Shard
    private let shared: ReconciliationState
    private var offsets: PacketIDOffsets

    init(_ shard: Shard) {
        self.shard = shard
        self.shared = shard.shared.reconciliation
        self.histories = DeliveryHistoryRecorder(shard)
        self.offsets = PacketIDOffsets(seed: shard.shared.firstStream + UInt64(shard.index))
    }

    var isEnabled: Bool { self.shared.isEnabled.load(ordering: .relaxed) }

    func home(_ number: UInt64) -> SessionHome {
        SessionHome(
            node: self.shard.shared.nodeEpoch.load(ordering: .relaxed),
            number: number,
            batch: self.shard.shared.storage?.cutBatch.load(ordering: .relaxed) ?? 0
        )
    }

    /// The stored states that a session descends from.
    func lineage(of session: Session) -> [SessionHome] {
        guard session.state.storedNumber != 0 else { return [] }
        return (session.state.ledger?.homes ?? []) + [self.home(session.state.storedNumber)]
    }

    // MARK: Packet identifiers

    /// Prepares a session that was loaded from storage or from a replica. Neither source records which packet
    /// identifiers the client may still hold.
    func onLoaded(_ session: Session, identifiers: StoredIdentifiers?) {
        let turn: Int? = self.shard.shared.configuration.promotion?.rank
        let needsRange: Bool = identifiers != nil || !session.isBridge && session.state.subscribesExactlyOnce
        session.state.queue.staysInRange = needsRange
        if session.state.hasLedger {
            // Bridges and sessions from release 0.3.0 use all packet identifiers, not just one range.
            let lacksRange: Bool =
                session.isBridge ? session.state.hasHistory : needsRange && identifiers == nil && turn != nil
            if lacksRange { session.state.ledger?.releasesFirst = true }
            self.histories.update(session)
            self.leaveRange(of: &session.state.queue, stored: identifiers?.range, turn: turn)
        } else if let identifiers, session.state.queue.entries.count + session.state.queue.tail.count == 0 {
            session.state.queue.lastPacketID = identifiers.range.base
        }
    }

    /// Makes a loaded queue continue in another range of identifiers than its original.
    ///
    /// - Parameter turn: the rank of this promoted replica; nil after a restart.
    private func leaveRange(of queue: inout SessionQueue, stored: IdentifierRange?, turn: Int?) {
        let isEmpty: Bool = queue.isEmpty && queue.tail.count == 0
        // Avoid skipping packet identifiers within a queue. After the next load, `mayHaveSent` would include the
        // skipped identifiers, which would suppress PUBRELs that they need.
        guard stored != nil || isEmpty || turn != nil else { return }
        let last = IdentifierRange(containing: queue.lastPacketID)
        let start: UInt16 = self.offsets.start(
            of: turn.map { .promoted(turn: $0) } ?? .restarted,
            after: stored ?? last
        )
        if isEmpty || IdentifierRange(containing: start) != last { queue.lastPacketID = start }
    }

    /// A migration was rolled back. The destination may have served the client anyway, even in a cluster without
    /// storage.
    func onTakenBack(_ session: Session) {
        if !session.isBridge, session.state.subscribesExactlyOnce { session.state.queue.staysInRange = true }
        guard session.state.queue.staysInRange else { return }
        let range = IdentifierRange(containing: session.state.queue.lastPacketID)
        session.state.queue.lastPacketID = self.offsets.start(of: .takenBack, after: range)
    }

    /// A client wanted to resume its session and got a new one. An unreachable node may have the old one.
    func onNotFound(_ session: Session) {
        guard self.isEnabled, self.shared.hasUnreachableMembers.load(ordering: .relaxed),
            session.state.expirySeconds > 0, session.state.queue.isEmpty
        else { return }
        session.state.queue.lastPacketID = self.offsets.startOfNewSession()
    }

    // MARK: Ledgers

    func onUnsubscribed(_ filter: [UInt8], of session: Session) {
        guard self.isEnabled else { return }
        self.histories.startLedger(of: session)
        session.state.renewLedger { $0.addUnsubscribed(FilterKey(filter)) }
    }

    /// The session is about to migrate. This node's replica may outlive the migration.
    func onDeparting(_ session: Session) {
        guard self.isEnabled else { return }
        let home: SessionHome = self.home(session.state.storedNumber)
        session.state.renewLedger { $0.addHome(home) }
        if self.shard.shared.configuration.promotion == nil { session.state.noteRunning(process: home.node) }
    }

    /// Restores `mayHaveDuplicates`, which does not migrate with a session, if the queue exceeds its limits while
    /// ledgers are being kept.
    func allowForDuplicates(in session: Session) {
        let limits: BrokerConfiguration = self.shard.configuration
        guard self.shared.isRecording.load(ordering: .relaxed),
            session.state.queue.waitingCount > limits.maximumQueuedMessages
                || session.state.queue.byteCount > limits.maximumQueuedBytes
        else { return }
        session.state.ledger?.mayHaveDuplicates = true
    }

    /// A client has connected to its existing session.
    func onResumed(_ session: Session) {
        if session.state.occasional.importMark != 0, !session.isBridge {
            self.shard.provisional.deleteMark(of: session)
            session.state.occasional.importMark = 0
        }
        guard self.isEnabled || session.state.provisional != nil else { return }
        self.allowForDuplicates(in: session)
        let mayBeStale: Bool =
            session.state.ledger?.isRestored == true && self.shared.isRecording.load(ordering: .relaxed)
        if mayBeStale || session.state.provisional != nil || self.shared.hasUnreachableMembers.load(ordering: .relaxed)
        {
            session.state.renewLedger { $0.releasesFirst = $0.releasesFirst || session.isBridge }
        }
        if session.state.provisional.take() != nil { session.state.hasResumeMark = true }
    }

    /// Drops the ledgers that are no longer needed. A ledger is dropped after at least two consecutive sweeps in a
    /// healthy cluster, once every message that was queued at the first sweep is finished.
    func sweep(isHealthy: Bool) {
        for session in self.shard.sessions.values where session.state.hasLedger {
            if !isHealthy || session.phase != .present || session.occasional.sink != nil {
                session.state.ledger?.retiresAfter = nil
            } else if let last = session.state.ledger?.retiresAfter {
                guard session.state.queue.hasMessages(through: last) else {
                    session.state.ledger = nil
                    session.deliveriesInFlight = []
                    continue
                }
            } else {
                let last: UInt64 = session.state.queue.lastMessage
                session.state.ledger?.retiresAfter = last
            }
        }
        self.queued.sweep(self.shard.sessions.values)
        self.histories.sweep(isHealthy: isHealthy)
    }
}

@available(*, unavailable)
extension SessionReconciler: Sendable {}

extension SessionQueue {
    fileprivate func hasMessages(through number: UInt64) -> Bool {
        self.entries.first.map { $0.message <= number } ?? (self.tail.count > 0 && self.tail.after < number)
    }
}

extension SessionState {
    /// Records that a process is running, although the session may have been recovered from its replica. If the process
    /// fails later, the messages in its next replica are not in this session.
    mutating func noteRunning(process bootEpoch: UInt64) {
        if self.failedPrimary?.node == bootEpoch { self.failedPrimary = nil }
    }
}
