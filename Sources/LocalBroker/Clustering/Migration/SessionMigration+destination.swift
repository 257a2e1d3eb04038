import NIOCore
import Protocol

/// The destination side: receiving a session from the source node and passing it to the shard that claimed it.
extension SessionMigration {
    /// How long `awaitReplica` waits at most. This is longer than the timeout for an unresponsive replica node.
    static let replicaTimeout: TimeAmount = .seconds(3)

    // MARK: On the link shard

    /// Creates an arriving session with its routes. It accepts a node's messages only after that node's marker.
    func receive(
        _ clientID: ClientID,
        _ subscriptions: ByteBuffer,
        _ published: @escaping @Sendable () -> Void
    ) -> ArrivingSession? {
        self.shard.beginTick()
        guard let subscriptions = SessionImage.decodeSubscriptions(subscriptions) else { return nil }
        let session: Session = self.shard.makeTransient(clientID)
        let cutover: MigrationCutover = MigrationCutover(.arriving)
        session.cutover = cutover
        session.lifecycle.onRouted()
        let operations: [RouteOperation] = session.state.addMigrated(
            subscriptions,
            as: session.subscriberID,
            isStored: self.shard.shared.storage != nil
        )
        self.shard.shared.routes.apply(session.marked(operations), published: published)
        return ArrivingSession(session, cutover, shard: self.shard)
    }

    /// Stores a share group's message that is not part of a migrating session's state. The other node has no copy of
    /// it, so it is stored as an outbox segment, which only a later process or a promoted replica loads and reassigns.
    func protectShare(_ message: MessageView, _ share: UInt16, of session: Session, _ cutover: MigrationCutover) {
        let outbox = OutboxStorage(on: self.shard)
        guard outbox.isDurable, let filter: [UInt8] = session.state.shares.filter(share) else { return }
        let segment: UInt64 = cutover.shareSegment ?? outbox.makeSegmentNumber()
        if exchange(&cutover.shareSegment, with: segment) == nil { outbox.setLabel("reassign 0 ", of: segment) }
        var records = ByteBuffer()
        NamedGroups.append(message, forGroup: filter, key: 0, to: &records)
        outbox.append(records, to: segment)
    }

    /// Discards an arriving session whose migration has been cancelled.
    func abandon(_ session: Session) {
        session.lifecycle.depart()
        let from: SubscriberID = session.subscriberID
        self.shard.retire(session, session.state.subscriptions.keys.map { .unsubscribe(filter: $0.bytes, from) }) {
            session in
            // No other session has received the messages for this session's share groups.
            self.redistributeShares(of: session)
            self.shard.forget(session)
        }
    }

    /// Reassigns the session's messages for share groups, and then deletes the copies that `protectShare` has stored.
    func redistributeShares(of session: Session) {
        self.shard.delivery.redistribute(session)
        guard let segment: UInt64 = session.cutover?.shareSegment.take() else { return }
        OutboxRouter(on: self.shard).whenStoredOrConfirmed { OutboxStorage(on: self.shard).delete(segment) }
    }

    /// Passes the arrived sessions to the claiming shard one at a time, and then replies to the claim.
    func finish(_ claim: SessionClaim, _ arrived: ArraySlice<ArrivingSession>, _ reply: ClaimReply) {
        self.shard.beginTick()
        guard let session = arrived.first?.session else {
            return self.respond(claim, reply, group: nil)
        }
        if reply.states.isEmpty, claim.connection == nil, !claim.isNew { self.holdRedirections(at: claim.target) }
        session.lifecycle.depart()
        let from: SubscriberID = session.subscriberID
        if arrived.first?.isComplete == false { session.lacksEarlier(self.shard.shared) }
        // A session that arrived earlier for this claim may have brought the same subscription.
        var known: Set<FilterKey> = reply.states.reduce(into: claim.filters) { $0.formUnion($1.subscriptions.keys) }
        let lineage: [SessionHome] = claim.lineage + reply.states.flatMap { $0.ledger?.homes ?? [] }
        known.formUnion(session.state.supersede(by: lineage, settled: known))
        let operations: [RouteOperation] = session.state.subscriptions.keys.map { filter -> RouteOperation in
            known.contains(filter)
                ? .unsubscribe(filter: filter.bytes, from)
                : .retarget(filter: filter.bytes, from: from, to: claim.target)
        }
        self.shard.retire(session, operations) { session in
            var reply: ClaimReply = reply
            // The routes of the `known` filters were just removed, so the merge must not add those subscriptions.
            for filter in known { session.state.subscriptions[filter] = nil }
            self.shard.reconciler.allowForDuplicates(in: session)
            reply.states.append(session.state)
            if let segment: UInt64 = session.cutover?.shareSegment {
                let mailbox: ShardMailbox = self.shard.shared.mailboxes[self.shard.index]
                reply.onTaken = { [onTaken = reply.onTaken] in
                    mailbox.post(.command { OutboxStorage(on: $0).delete(segment) })
                    onTaken()
                }
            }
            self.shard.forget(session)
            let group: StorageGroup? = self.shard.journal.leaveArrived(session, to: Int(claim.target.shard))
            let remaining: ArraySlice<ArrivingSession> = arrived.dropFirst()
            if remaining.isEmpty {
                self.respond(claim, reply, group: group)
            } else {
                // Several nodes had a session for the client, as after a network partition.
                if let group { self.shard.journal.join(group) }
                self.finish(claim, remaining, reply)
            }
        }
    }

    /// Makes the claim's target session hold redirected messages. Holding begins before the arrived session stops
    /// receiving them.
    private func holdRedirections(at target: SubscriberID) {
        let hold: @Sendable (Shard) -> Void = { shard in
            guard let session = shard.sessions[slot: target.slot], session.lifecycle.isMerging else { return }
            session.occasional.heldRedirections = HeldRedirections(shared: shard.shared)
        }
        guard Int(target.shard) != self.shard.index else { return hold(self.shard) }
        self.shard.shared.mailboxes[Int(target.shard)].post(.command(hold))
    }

    private func respond(_ claim: SessionClaim, _ reply: ClaimReply, group: StorageGroup?) {
        let target: Int = Int(claim.target.shard)
        guard target != self.shard.index else { return claim.reply(self.shard, reply) }
        self.shard.shared.mailboxes[target].post(
            .command { shard in
                if let group { shard.journal.join(group) }
                claim.reply(shard, reply)
            }
        )
    }

    // MARK: On the session's shard

    /// Adds residual messages: those that a lagging peer had sent to the source node.
    ///
    /// - Parameter place: the session's last known slot.
    /// - Returns: the session, or nil if it has moved to another slot.
    func add(
        _ residual: SessionQueue,
        ofMigration migration: UInt64,
        _ clientID: ClientID,
        at place: SubscriberID?
    ) -> Session? {
        guard place == self.shard.shared.laggingPeers.place(of: migration),
            let session = place.map({ self.shard.sessions[slot: $0.slot] }) ?? self.shard.sessions[clientID],
            session.clientID == clientID
        else { return nil }
        self.shard.beginTick()
        let holdsJournal: Bool = self.shard.pending.arriving.contains(session.slot)
        // The publisher is on another node, so backpressure does not apply here.
        var context = PublishContext()
        residual.forEachWaiting { entry, record in
            guard let message = MessageRecord.read(record), self.shard.mayRead(message.topic, session) else { return }
            if self.shard.wills.drops(message.id) { return }
            self.shard.delivery.publishSerial &+= 1
            self.shard.delivery.beginMessage()
            var options: SendOptions = entry.options
            options.share = 0
            if let cutover = session.cutover, cutover.side == .departing, cutover.isCaptured {
                cutover.residual.append(message, options)
                if let added = cutover.residual.last { self.storeOutsideQueue(message, added, session, cutover) }
                return
            }
            let cutover: MigrationCutover? = session.cutover.take()
            self.shard.delivery.enqueue(message, for: session, options, &context)
            session.cutover = cutover
        }
        // A session that was found by its client ID may be waiting for pages. Let the journal resume its writes, so
        // that those pages can be stored.
        if place == nil, !holdsJournal { self.shard.journal.onArrivalStored(session) }
        self.shard.flushes.flushOverdue()
        return session
    }

    /// Delays a client's QoS 2 messages until the resumed session, which may have just migrated, is replicated.
    ///
    /// If this node fails, the replica recognizes a retransmitted message. Without the replica the session would
    /// continue on the source node, which would publish the message twice.
    func awaitReplica(of session: Session) {
        guard session.state.storedNumber != 0, self.shard.shared.storage?.hasReplicas == true else { return }
        session.occasional.replicaAwaitedUntil = self.shard.now + Self.replicaTimeout
        self.shard.journal.whenStored { session.occasional.replicaAwaitedUntil = .distantPast }
    }
}
