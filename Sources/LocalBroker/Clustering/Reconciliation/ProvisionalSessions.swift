import NIOCore
import Synchronization

/// Settles a shard's provisional sessions (`ProvisionalSession`) as the fate of their originals becomes known, and records
/// the ends of originals for their copies elsewhere.
struct ProvisionalSessions {
    let shard: Shard

    func storeMark(of session: Session) {
        guard session.state.storedNumber != 0, let mark = SessionMark(session.state) else { return }
        self.shard.journal.store(
            .put(.setting(mark.setting(session: session.state.storedNumber, client: session.clientID)))
        )
    }

    func deleteMark(of session: Session) {
        let hasMark: Bool = exchange(&session.state.hasResumeMark, with: false) || session.state.provisional != nil
        guard hasMark || session.state.occasional.importMark != 0, session.state.storedNumber != 0 else { return }
        self.shard.journal.store(.delete(.setting(SessionMark.name(session: session.state.storedNumber))))
    }

    /// Call before removing messages from the middle of a queue. A merge can then no longer recognize the messages
    /// inherited from the replica by their positions, so this stops tracking them.
    func willRemoveMessages(of session: Session) {
        guard let provisional: ProvisionalSession = session.state.provisional, provisional.inherited.count > 0 else {
            return
        }
        session.state.provisional = provisional.inheriting(SessionQueue())
        self.storeMark(of: session)
    }

    /// A stored session has ended, so provisional copies of it must end too.
    func onEnded(_ session: Session, storedAs number: UInt64) {
        self.logEnd(
            of: session.clientID,
            storedAs: session.state.provisional == nil ? number : nil,
            isPersistent: number == session.state.storedNumber
        )
        let home: SessionHome = self.shard.reconciler.home(number)
        guard home.node != 0, session.state.provisional == nil else { return }
        let earlier: [SessionHome] = session.state.ledger?.homes ?? []
        self.shard.shared.reconciliation.originals.withLock { originals in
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
                host.provisional.logEnd(of: client, storedAs: nil)
            }
        )
    }

    private func logEnd(of client: ClientID, storedAs number: UInt64?, isPersistent: Bool = true) {
        let rows = self.shard.shared.absence.endedSessions.withLock {
            $0.add(client, storedAs: number, isPersistent: isPersistent)
        }
        for row in rows { self.shard.journal.store(row) }
    }

    /// Keeps an expired provisional session while its original may be in use behind a partition, and the disk has room.
    func extendIfAwaited(_ session: Session) {
        let shared: BrokerShared = self.shard.shared
        guard session.state.awaitsOriginal else { return }
        guard shared.absence.awaitsMembers.load(ordering: .relaxed) || shared.configuration.promotion != nil else {
            return
        }
        guard shared.volume?.isLow != true else { return shared.noteBudgetExceeded(by: "expired sessions") }
        session.timers.end(at: self.shard.now + ProvisionalSession.extensionTime)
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
        where session.state.epoch == ProvisionalSession.epoch && session.lifecycle.isSettled {
            guard let node: UInt64 = session.state.provisional?.original.node, !running.contains(node) else { continue }
            session.state.epoch = LoadedEpoch.unknown
        }
    }

    func reviewAll() {
        self.shard.beginTick()
        for session in self.shard.sessions.values { self.review(session) }
    }

    /// Ends a provisional session that is about to be taken over, if its original has ended.
    /// `reviewAll` misses a session that was already claimed, migrating or merging.
    func endIfObsolete(_ session: Session) {
        guard let original = session.state.provisional?.original else { return }
        let status: OriginalSessions.Status = self.shard.shared.reconciliation.originals.withLock {
            $0.status(of: original, client: session.clientID)
        }
        if status == .ended { self.review(session) }
    }

    /// Applies what is known about the original of a provisional session.
    func review(_ session: Session) {
        guard let provisional = session.state.provisional, session.phase == .present else { return }
        switch self.shard.shared.reconciliation.originals.withLock({
            $0.status(of: provisional.original, client: session.clientID)
        }) {
        case .unknown: return
        case .ended:
            guard !session.lifecycle.isMerging else { return }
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
            session.timers.endWillPostponement()
            if session.timers.endDue < .distantFuture {
                session.timers.end(at: session.timers.endDue - .seconds(Int64(postponedSeconds)))
            }
            self.shard.onTimer(of: session)
        }
    }
}
