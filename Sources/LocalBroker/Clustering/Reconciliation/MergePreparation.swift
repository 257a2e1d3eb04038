import Protocol

/// Prepares a session for other copies that are about to be merged into it (`QueueMerge`).
struct MergePreparation {
    let shard: Shard

    /// Calls `body` with the session's deliveries that are only in storage, if other copies are to be merged into it.
    func readTail(of session: Session, for reply: ClaimReply, _ body: @escaping (NumberRuns) -> Void) {
        if session.state.queue.tail.count > 0,
            reply.states.contains(where: { self.mayReplaceQueue(of: session, with: $0) })
        {
            return self.shard.tails.readAll(of: session) { body(NumberRuns()) }
        }
        guard self.shard.reconciler.isEnabled, session.state.queue.tail.count > 0,
            reply.states.contains(where: { !$0.queue.isEmpty })
        else {
            return body(NumberRuns())
        }
        // The journal submits no reads while it waits for an arriving session.
        self.shard.journal.onArrivalStored(session)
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
        for packetID in session.state.received.all { self.shard.journal.forgetReceipt(packetID, of: session) }
        session.state.received = original.received
        session.state.unconfirmed = original.unconfirmed
        session.state.failedPrimary = original.failedPrimary
        PublisherReceipts(shard: self.shard, session: session).replace(with: original.fingerprints)
        // Replace the stored queue only if the disk has room. On a full disk, the old queue would be deleted at once,
        // but the write of its replacement would be postponed.
        let bytes: Int = 4 * (session.state.queue.byteCount + original.queue.byteCount)
        let fits: Bool = original.storedNumber != 0 || self.shard.shared.storage?.space?.fits(bytes: bytes) != false
        guard session.state.queue.tail.count == 0, session.occasional.sink?.isMerging != true, fits else { return }
        self.shard.forgetStored(session, hasEnded: false)
        session.state.exchangeQueue(with: &original)
        RecoveryBranch.originalQueueReplacesCopy.mark()
    }
}
