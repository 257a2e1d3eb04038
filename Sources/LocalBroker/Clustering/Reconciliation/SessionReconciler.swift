import NIOCore
import Protocol
import Synchronization

/// Maintains the ledgers and provisional sessions of one shard, so that copies of a session can be merged after a
/// failure or network partition.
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

    private func home(_ number: UInt64) -> SessionHome {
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

    // MARK: Ledgers

    /// Prepares a session that was loaded from storage or from a replica. Neither source records which packet
    /// identifiers the client may still hold.
    func onLoaded(_ session: Session, identifiers: StoredIdentifiers?) {
        let turn: Int? = self.shard.shared.configuration.promotion?.rank
        let isEmpty: Bool = session.state.queue.isEmpty && session.state.queue.tail.count == 0
        let last = IdentifierRange(containing: session.state.queue.lastPacketID)
        let needsRange: Bool = identifiers != nil || !session.isBridge && session.state.subscribesExactlyOnce
        session.state.queue.staysInRange = needsRange
        guard session.state.hasLedger else {
            if isEmpty, let identifiers { session.state.queue.lastPacketID = identifiers.range.base }
            return
        }
        // Bridges and sessions from release 0.3.0 use all packet identifiers, not just one range.
        if session.isBridge ? session.state.hasHistory : needsRange && identifiers == nil && turn != nil {
            session.state.ledger?.releasesFirst = true
        }
        self.histories.update(session)
        // Avoid skipping packet identifiers within a queue. After the next load, `mayHaveSent` would include the
        // skipped identifiers, which would suppress PUBRELs that they need.
        guard identifiers != nil || isEmpty || turn != nil else { return }
        let copy: PacketIDOffsets.Copy = turn.map { .promoted(turn: $0) } ?? .restarted
        let start: UInt16 = self.offsets.start(of: copy, after: identifiers?.range ?? last)
        if isEmpty || IdentifierRange(containing: start) != last { session.state.queue.lastPacketID = start }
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
        if session.state.importMark != 0, !session.isBridge {
            self.deleteMark(of: session)
            session.state.importMark = 0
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
            if !isHealthy || session.phase != .present || session.sink != nil {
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

    // MARK: Merging

    /// Calls `body` with the session's deliveries that are only in storage, if other copies are to be merged into it.
    func readTail(of session: Session, for reply: ClaimReply, _ body: @escaping (NumberRuns) -> Void) {
        if session.state.queue.tail.count > 0,
            reply.states.contains(where: { self.mayReplaceQueue(of: session, with: $0) })
        {
            return self.shard.readCompleteTail(of: session) { body(NumberRuns()) }
        }
        guard self.isEnabled, session.state.queue.tail.count > 0, reply.states.contains(where: { !$0.queue.isEmpty })
        else {
            return body(NumberRuns())
        }
        // The journal submits no reads while it waits for an arriving session.
        self.shard.onArrivalStored(session)
        let scan: TailScan = TailScan(session, shard: self.shard)
        scan.run { body(scan.found) }
    }

    /// Whether `prefer` can exchange the queues, once the provisional session's queue has been read into memory.
    func mayReplaceQueue(of session: Session, with original: SessionState) -> Bool {
        session.phase == .arriving && session.state.yields(to: original) && original.shares.isEmpty
            && session.state.queue.byteCount <= self.shard.shared.configuration.queueMemoryBytes
    }

    /// Replaces the state of a provisional session with that of its original, which has arrived from another node
    /// because the client has connected. Only the original knows which exchanges with the client are unfinished.
    func prefer(_ original: inout SessionState, over session: Session) {
        guard session.state.yields(to: original) else { return }
        for packetID in session.state.received.all { self.shard.forgetReceipt(packetID, of: session) }
        session.state.received = original.received
        session.state.unconfirmed = original.unconfirmed
        session.state.failedPrimary = original.failedPrimary
        PublisherReceipts(shard: self.shard, session: session).replace(with: original.fingerprints)
        // Replace the stored queue only if the disk has room. On a full disk, the old queue would be deleted at once,
        // but the write of its replacement would be postponed.
        let bytes: Int = 4 * (session.state.queue.byteCount + original.queue.byteCount)
        let fits: Bool = original.storedNumber != 0 || self.shard.shared.storage?.space?.fits(bytes: bytes) != false
        guard session.state.queue.tail.count == 0, session.sink?.isMerging != true, fits else { return }
        self.shard.forgetStored(session, hasEnded: false)
        session.state.exchangeQueue(with: &original)
        RecoveryBranch.originalQueueReplacesCopy.mark()
    }

    // MARK: Provisional sessions

    func storeMark(of session: Session) {
        let number: UInt64 = session.state.storedNumber
        guard number != 0 else { return }
        if let provisional = session.state.provisional {
            self.shard.store(.put(.setting(provisional.setting(ofSession: number, client: session.clientID))))
        } else if session.state.hasResumeMark {
            let epoch: UInt64 = session.state.epoch
            self.shard.store(.put(.setting(LoadedEpoch.setting(epoch, session: number, client: session.clientID))))
        } else if session.state.importMark != 0 {
            let mark: UInt64 = session.state.importMark
            self.shard.store(.put(.setting(ImportMark.setting(mark, session: number, client: session.clientID))))
        }
    }

    func deleteMark(of session: Session) {
        let hasMark: Bool = exchange(&session.state.hasResumeMark, with: false) || session.state.provisional != nil
        guard hasMark || session.state.importMark != 0, session.state.storedNumber != 0 else { return }
        self.shard.store(.delete(.setting(ProvisionalSession.settingName(ofSession: session.state.storedNumber))))
    }

    /// A stored session has ended, so provisional copies of it must end too.
    func onEnded(_ session: Session, storedAs number: UInt64) {
        self.logEnd(
            of: session.clientID,
            storedAs: session.state.provisional == nil ? number : nil,
            isPersistent: number == session.state.storedNumber
        )
        let home: SessionHome = self.home(number)
        guard home.node != 0, session.state.provisional == nil else { return }
        let earlier: [SessionHome] = session.state.ledger?.homes ?? []
        self.shared.originals.withLock { originals in
            originals.onEnded(home)
            for home in earlier { originals.onEnded(home) }
        }
    }

    /// Records that a client has discarded its session in a promoted replica. The promoted replica is gone before its
    /// primary returns, so the node that hosts it records the end, as that node would after adopting the session.
    func onCleanStart(of client: ClientID) {
        self.shard.shared.configuration.promotion?.host.post(
            .command { host in
                host.beginTick()
                host.reconciler.logEnd(of: client, storedAs: nil)
            }
        )
    }

    private func logEnd(of client: ClientID, storedAs number: UInt64?, isPersistent: Bool = true) {
        let rows = self.shard.shared.absence.endedSessions.withLock {
            $0.add(client, storedAs: number, isPersistent: isPersistent)
        }
        for row in rows { self.shard.store(row) }
    }

    /// Keeps an expired provisional session while its original may be in use behind a partition, and the disk has room.
    func extendIfAwaited(_ session: Session) {
        let shared: BrokerShared = self.shard.shared
        guard session.state.awaitsOriginal else { return }
        guard shared.absence.awaitsMembers.load(ordering: .relaxed) || shared.configuration.promotion != nil else {
            return
        }
        guard shared.volume?.isLow != true else { return shared.noteBudgetExceeded(by: "expired sessions") }
        session.endDue = self.shard.now + ProvisionalSession.extensionTime
    }

    func onReturned(_ node: UInt64) {
        for session in self.shard.sessions.values {
            session.state.noteRunning(process: node)
            guard session.state.provisional?.original.node == node else { continue }
            session.delayedWill = nil
            self.shard.forgetWill(of: session)
        }
    }

    /// Gives the sessions that were adopted from ended processes the epoch of a loaded original. Otherwise a copy from
    /// this node's replica could win a later merge, although that copy lacks the messages that were published here in
    /// the meantime.
    func rankAdoptedSessions(except running: Set<UInt64>) {
        for session in self.shard.sessions.values
        where session.state.epoch == ProvisionalSession.epoch && session.phase == .present && !session.isMerging {
            guard let node: UInt64 = session.state.provisional?.original.node, !running.contains(node) else { continue }
            session.state.epoch = LoadedEpoch.unknown
        }
    }

    func reviewProvisionalSessions() {
        self.shard.beginTick()
        for session in self.shard.sessions.values { self.review(session) }
    }

    /// Ends a provisional session that is about to be taken over, if its original has ended.
    /// `reviewProvisionalSessions` misses a session that was already claimed, migrating or merging.
    func endIfObsolete(_ session: Session) {
        guard let original = session.state.provisional?.original else { return }
        let status: OriginalSessions.Status = self.shared.originals.withLock {
            $0.status(of: original, client: session.clientID)
        }
        if status == .ended { self.review(session) }
    }

    /// Applies what is known about the original of a provisional session.
    func review(_ session: Session) {
        guard let provisional = session.state.provisional, session.phase == .present else { return }
        switch self.shared.originals.withLock({ $0.status(of: provisional.original, client: session.clientID) }) {
        case .unknown: return
        case .ended:
            guard !session.isMerging else { return }
            RecoveryBranch.copyOfEndedSessionDiscarded.mark()
            session.delayedWill = nil
            self.shard.end(session, nil)
        case .nodeDead:
            guard provisional.willPostponedSeconds > 0 else { return }
            let postponedSeconds: UInt64 = session.state.postponedEndSeconds
            session.state.provisional = ProvisionalSession(
                original: provisional.original,
                inherited: provisional.inherited
            )
            self.storeMark(of: session)
            session.willDue = min(session.willDue, session.heldWillDue)
            if session.endDue < .distantFuture {
                session.endDue = session.endDue - .seconds(Int64(postponedSeconds))
            }
            self.shard.onTimer(of: session)
        }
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
