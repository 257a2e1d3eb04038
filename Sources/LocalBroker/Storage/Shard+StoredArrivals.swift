import Protocol

/// Stores what a session brings from another shard or node.
extension Shard {
    /// Stores messages that came for a session while it was on its way here. They are sent when that is done.
    func storeEarly(_ session: Session) {
        guard session.state.storedNumber != 0 else { return }
        self.reconciler.histories.update(session)
        let isNew: Bool = exchange(&session.isNumberedOnArrival, with: false)
        if session.isUnstored { self.storeMoved(session, isNew: isNew) }
        var log = session.state.log
        session.state.log = OutboundLog()
        log.numberUnstored {
            isNew ? self.numberArrival($0, behind: $1) : self.nextMessage(behind: $1)
        } _: { entry, record in
            self.storeArrival(entry, record: record, of: session)
        }
        session.state.log = log
        let last = session.state.log.lastMessage
        if last > session.state.log.storedThrough { self.sendWhenStored(session, last) }
    }

    /// Stores what a session from another node brought with it, except waiting messages.
    private func storeMoved(_ session: Session, isNew: Bool) {
        session.isUnstored = false
        var owed: [FilterKey: RetainedCursor] = [:]
        for index in session.state.retained.indices {
            session.state.retained[index].isStored = session.state.storedNumber != 0
            owed[FilterKey(session.state.retained[index].filter)] = session.state.retained[index].cursor
        }
        for (filter, held) in session.state.subscriptions {
            self.storeSubscription(filter.bytes, held, of: session, retainedFrom: owed[filter])
        }
        PublisherReceipts(shard: self, session: session).storeAll()
        OwedReleases(shard: self, session: session).storeAll()
        for packetID in session.state.received.all where !session.state.unconfirmed.contains(packetID) {
            self.storeReceipt(packetID, of: session)
        }
        // Its old owner has waited for the peers. Without this, its messages would be published again if this node died.
        self.storeConfirmation(of: session)
        var log = session.state.log
        session.state.log = OutboundLog()
        log.numberMoved {
            isNew ? self.numberArrival($0, behind: $1) : self.nextMessage(behind: $1)
        } _: { entry, record in
            self.storeArrival(entry, record: record, of: session)
        }
        session.state.log = log
    }
}
