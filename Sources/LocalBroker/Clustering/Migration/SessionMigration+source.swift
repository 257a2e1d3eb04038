import NIOCore
import Protocol

/// The source side: the node that gives up a session.
extension SessionMigration {
    // MARK: On every shard

    var heldSessions: [HeldSession] {
        self.shard.sessions.values.compactMap { session in
            guard session.phase != .departing, session.cutover == nil else { return nil }
            return HeldSession(clientID: session.clientID.text, epoch: session.state.epoch)
        }
    }

    /// In the order of their slots, which for loaded sessions is also their order in memory and in storage. Handing
    /// them over in this order frees whole pages of both.
    var offlineSessions: [OfferedSession] {
        self.shard.sessions.slots.compactMap { session in
            guard let session, session.phase == .present, session.connection == nil,
                self.shard.sessions[session.clientID] === session
            else { return nil }
            return OfferedSession(
                clientID: session.clientID.text,
                userName: session.state.userName?.text,
                epoch: session.state.epoch
            )
        }
    }

    // MARK: On the link shard

    /// Takes a client's session from its shard, as a new local connection would, and holds it for another node.
    func fence(
        _ clientID: ClientID,
        _ userName: UserName?,
        discards: Bool,
        by requester: SessionRequester,
        isTransfer: Bool = false,
        _ done: @escaping (FenceOutcome) -> Void
    ) {
        self.shard.beginTick()
        let location: SessionShardMap.Location
        let previous: SessionShardMap.Location
        switch self.shard.shared.directory.take(clientID, shard: self.shard.index, userName: userName) {
        case .none: return done(.none)
        case .claiming: return done(.claiming)
        case .otherUser: return done(.notAuthorized)
        case .taken(let taken, let from): (location, previous) = (taken, from)
        }
        let session: Session = self.shard.makeSession(clientID, location: location, SessionLifecycle(.arriving))
        let bound = NIOLoopBound((session: session, done: done), eventLoop: self.shard.eventLoop)
        let mailbox: ShardMailbox = self.shard.shared.mailboxes[self.shard.index]
        let shardTransfer: ShardTransferRequest = ShardTransferRequest(
            clientID: clientID,
            previous: previous,
            target: session.subscriberID,
            discards: discards,
            userName: userName,
            requester: requester,
            isTransfer: isTransfer
        ) { state in
            mailbox.post(
                .command { shard in
                    let (session, done) = bound.value
                    shard.migration.onFenced(session, state, isTransfer: isTransfer, done)
                }
            )
        }
        self.shard.shared.mailboxes[previous.shard].post(.command { $0.transferSession(shardTransfer) })
    }

    private func onFenced(_ session: Session, _ state: SessionState?, isTransfer: Bool, _ done: (FenceOutcome) -> Void)
    {
        guard let state else {
            session.lifecycle.depart()
            self.shard.shared.directory.release(session.clientID, location: session.location)
            self.shard.journal.onArrivalStored(session)
            self.shard.retire(session, []) { self.shard.forget($0) }
            return done(.none)
        }
        self.adopt(state, into: session, keepsStoredWill: isTransfer)
        self.shard.setOfflineInGroups(session, true)
        self.shard.storeEarly(session)
        self.shard.journal.onArrivalStored(session)
        session.lifecycle.depart()
        self.shard.reconciler.onDeparting(session)
        let cutover: MigrationCutover = MigrationCutover(.departing)
        session.cutover = cutover
        done(.held(DepartingSession(session, cutover, shard: self.shard)))
    }

    /// Handles a message that a migrating session does not queue. The destination delivers it; the source keeps a copy
    /// in case the destination fails.
    func leave(
        _ message: MessageView,
        to cutover: MigrationCutover,
        _ session: Session,
        _ options: SendOptions,
        _ context: PublishContext
    ) {
        guard cutover.side == .departing else { return }
        let isShared: Bool = options.share != 0
        let isResidual: Bool = cutover.isOfLaggingPeer(context.node, fanOut: context.fanOut, isShared: isShared)
        guard isResidual || isShared || !cutover.hasLeft else { return }
        let bytesMax: Int = session.isBridge ? BridgeQueue.transientBytes : self.shard.limits.queuedBytesMax
        guard session.isBridge || cutover.heldCount < self.shard.configuration.maximumQueuedMessages,
            cutover.heldBytes + message.payload.count < bytesMax
        else {
            // There is no room for a copy, so the session will lack this message if the migration is rolled back. Only
            // residual and shared messages count as dropped, because the destination receives the others directly.
            session.lacksEarlier(self.shard.shared)
            guard isResidual || isShared else { return }
            self.shard.statistics.droppedQueueFull += 1
            return self.shard.drops.noteDropped(of: session, .queueFull)
        }
        let queue = isResidual ? \MigrationCutover.residual : \MigrationCutover.copies
        cutover[keyPath: queue].append(message, options)
        if let entry = cutover[keyPath: queue].last { self.storeOutsideQueue(message, entry, session, cutover) }
    }

    /// Removes a session that the destination has stored.
    ///
    /// - Parameter keepsRoutes: whether lagging peers may still send messages for the session to this node.
    func leaveDeparted(_ session: Session, _ cutover: MigrationCutover, keepsRoutes: Bool) {
        self.shard.beginTick()
        cutover.hasLeft = true
        cutover.earlyResidual = SessionQueue()
        cutover.residualQueue?.onLeaving(session)
        self.forgetStoredOutsideQueue(session, cutover)
        self.shard.forgetWill(of: session)
        self.shard.forgetStored(session, hasEnded: false)
        self.shard.shared.directory.release(session.clientID, location: session.location)
        if keepsRoutes { self.shard.sessions.hide(session) }
        let from: SubscriberID = session.subscriberID
        let filters: [FilterKey] = session.state.subscriptions.keys.filter { !keepsRoutes || $0.isShared }
        self.shard.retire(session, filters.map { .unsubscribe(filter: $0.bytes, from) }) { session in
            // The messages that the session had queued for its share groups have migrated with it. Those that arrived
            // after the session was encoded go to other members.
            session.state.queue = cutover.copies
            cutover.copies = SessionQueue()
            self.redistributeShares(of: session)
            session.state.queue = SessionQueue()
            if !keepsRoutes { self.onRoutesRemoved(session) }
        }
    }

    /// Removes the remaining routes of a migrated session once no peer uses them.
    func removeResidualRoutes(_ session: Session) {
        self.shard.beginTick()
        let from: SubscriberID = session.subscriberID
        let filters: [FilterKey] = session.state.subscriptions.keys.filter { !$0.isShared }
        self.shard.retire(session, filters.map { .unsubscribe(filter: $0.bytes, from) }) { self.onRoutesRemoved($0) }
    }

    private func onRoutesRemoved(_ session: Session) {
        self.shard.forget(session)
        session.cutover?.residualQueue?.onRoutesRemoved()
    }

    /// Rolls back a migration. The session stays on this node, offline.
    func takeBack(_ session: Session, _ cutover: MigrationCutover) {
        self.shard.beginTick()
        cutover.residualQueue?.cancel()
        session.cutover = nil
        session.lifecycle.takeBack()
        self.forgetStoredOutsideQueue(session, cutover)
        self.shard.reconciler.onTakenBack(session)
        // For each publishing node, `copies` has the newer messages, so `residual` comes first.
        self.shard.tails.appendEarly(cutover.earlyResidual, to: session)
        self.shard.tails.appendEarly(cutover.residual, to: session)
        let horizon: UInt64 = self.shard.wills.horizon(of: session, cutover)
        self.shard.tails.appendEarly(self.shard.wills.withoutSuperseded(cutover.copies, asOf: horizon), to: session)
        self.keepOffline(session)
        self.shard.storeEarly(session)
        if let segment: UInt64 = cutover.shareSegment { OutboxStorage(on: self.shard).delete(segment) }
        self.shard.resume(heldShardTransfersOf: session)
    }

    // MARK: Replication

    /// Stores a message that a departing session does not queue, because it is meant for the destination.
    ///
    /// The sender discards the message once this node acknowledges it. If it were not stored, the replica would have a
    /// gap, which the destination could not fill in order.
    func storeOutsideQueue(
        _ message: MessageView,
        _ entry: SessionQueue.Entry,
        _ session: Session,
        _ cutover: MigrationCutover
    ) {
        guard entry.qos != .atMostOnce else { return }
        // Store a share group's message in the outbox. A promoted replica would discard it with the migrated session,
        // and a `ResidualQueue` has no shared subscriptions.
        if entry.share != 0, cutover.hasLeft || OutboxStorage(on: self.shard).isDurable {
            return self.protectShare(message, entry.share, of: session, cutover)
        }
        if cutover.hasLeft, let residualQueue = cutover.residualQueue { return residualQueue.store(message, entry) }
        guard session.state.storedNumber != 0 else { return }
        var entry: SessionQueue.Entry = entry
        session.state.queue.setNumber(self.shard.delivery.storedNumber(of: message, for: session), of: &entry)
        cutover.storedOutsideQueue.insert(entry.message)
        self.shard.journal.store(
            .enqueue(Stored.Delivery(entry, session), record: self.shard.delivery.storedRecord(of: message))
        )
    }

    /// Deletes the messages of `storeOutsideQueue` when the migration ends. Either the destination has them, or they
    /// join the session's queue.
    private func forgetStoredOutsideQueue(_ session: Session, _ cutover: MigrationCutover) {
        for message in exchange(&cutover.storedOutsideQueue, with: []).sorted() {
            self.shard.journal.store(.delete(.delivery(session: session.state.storedNumber, message: message)))
        }
    }
}
