import NIOCore

/// Passes the messages of a `ResidualQueue` to their session, on that session's shard.
extension SessionMigration {
    private static let arrivalTimeout: TimeAmount = .seconds(15)
    private static let arrivalPollInterval: TimeAmount = .milliseconds(10)

    /// Reports whether the messages just added to a session have become as safe as the session itself. A false negative
    /// is harmless: the source sends them again, and the session's ledger removes the duplicates.
    func confirmResidual(in session: Session, until deadline: NIODeadline? = nil, _ done: @escaping (Bool) -> Void) {
        if session.state.storedNumber != 0 || session.cutover?.residualQueue?.isStored == true {
            return self.shard.journal.whenStored { done(true) }
        }
        guard session.phase == .arriving else { return done(session.phase != .departing) }
        let end: NIODeadline = deadline ?? self.shard.eventLoop.now + Self.arrivalTimeout
        guard self.shard.eventLoop.now < end, !self.shard.isStopping else { return done(false) }
        self.shard.eventLoop.assumeIsolated().scheduleTask(in: Self.arrivalPollInterval) {
            self.confirmResidual(in: session, until: end, done)
        }
    }

    /// Moves the messages of a `ResidualQueue` that was loaded from storage to the client's loaded session, and deletes
    /// the residual queue in the same write.
    func fold(_ residualQueue: LoadedSession) {
        // A residual queue of another user belongs to a session that has ended.
        let isInherited: Bool =
            residualQueue.state.userName == nil && !self.shard.shared.configuration.mixesAnonymousClientsAndUsers
        if let session = self.shard.sessions[residualQueue.clientID],
            isInherited || session.state.userName == residualQueue.state.userName
        {
            var messages: SessionQueue = SessionQueue()
            residualQueue.state.queue.forEachUnfinished { entry, record in
                var copy: SessionQueue.Entry = entry
                copy.state = .waiting
                copy.packetID = 0
                copy.message = 0
                _ = messages.add(migrated: record, copy)
            }
            self.shard.reconciler.histories.startLedger(of: session)
            self.shard.tails.appendAndStore(messages, to: session)
            self.shard.tails.shrinkQueue(of: session)
        }
        let number: UInt64 = residualQueue.state.storedNumber
        for message in residualQueue.state.queue.storedMessages {
            self.shard.journal.store(.delete(.delivery(session: number, message: message)))
        }
        self.shard.journal.store(.delete(.setting(SessionMark.name(session: number))))
        self.shard.journal.store(.delete(.setting(StoredIdentifiers.name(session: number))))
        self.shard.journal.store(residualQueue.state.queue.endOfSession(number))
    }
}
