import Protocol

/// Stores the state of a session that has arrived from another shard or node.
extension Shard {
    /// Stores the messages that were queued for a session while it was arriving. Those with QoS 2 are sent only once
    /// they are stored.
    func storeEarly(_ session: Session) {
        guard session.state.storedNumber != 0 else { return }
        self.reconciler.histories.update(session)
        let stored: SessionLifecycle.Storage = session.lifecycle.onStoring()
        let isNew: Bool = stored == .empty
        if stored != .current { self.storeMigrated(session, isNew: isNew) }
        self.numberAndStore(.waiting, of: session, isNew: isNew)
        let last = session.state.queue.lastMessage
        if last > session.state.queue.storedThrough { self.journal.sendWhenStored(session, last) }
    }

    /// Stores the state of a session that has migrated here, except for its waiting messages.
    private func storeMigrated(_ session: Session, isNew: Bool) {
        var owed: [FilterKey: RetainedCursor] = [:]
        let isStored = session.state.storedNumber != 0
        session.state.retained.updateAll { delivery in
            delivery.isStored = isStored
            owed[FilterKey(delivery.filter)] = delivery.cursor
        }
        for (filter, held) in session.state.subscriptions {
            self.storeSubscription(filter.bytes, held, of: session, retainedFrom: owed[filter])
        }
        PublisherReceipts(shard: self, session: session).storeAll()
        OwedReleases(shard: self, session: session).storeAll()
        for packetID in session.state.received.all where !session.state.unconfirmed.contains(packetID) {
            self.journal.storeReceipt(packetID, of: session)
        }
        // The source has already waited for the peers. Without the confirmation, the session's messages would be
        // published again if this node failed.
        self.storeConfirmation(of: session)
        self.numberAndStore(.inFlight, of: session, isNew: isNew)
    }

    private func numberAndStore(_ part: SessionQueue.Part, of session: Session, isNew: Bool) {
        var queue: SessionQueue = exchange(&session.state.queue, with: SessionQueue())
        queue.numberUnstored(part) {
            isNew ? self.numberArrival($0, behind: $1) : self.number($0, behind: $1)
        } _: { entry, record in
            self.store(entry, record: record, of: session)
        }
        session.state.queue = queue
    }
}
