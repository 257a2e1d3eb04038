import NIOCore
import Protocol
import Synchronization

extension Shard {
    /// Two nodes have a session of one client, and the one here may be the newer. If so, makes the claim for the other
    /// one. The client stays connected meanwhile; other claims wait.
    func union(
        _ clientID: ClientID,
        _ owner: SessionDirectory.Owner,
        isNewer: (_ epoch: UInt64) -> Bool
    ) -> Union {
        guard let session = self.sessions[clientID], session.owner == owner, session.phase == .present,
            !session.isUniting
        else { return .later }
        guard isNewer(session.state.epoch) else {
            return .older(HeldSession(clientID: clientID.text, epoch: session.state.epoch))
        }
        self.beginTick()
        session.isUniting = true
        let bound = NIOLoopBound(session, eventLoop: self.eventLoop)
        let claim = SessionClaim(
            clientID: clientID.text,
            userName: session.state.userName?.text,
            discards: false,
            epoch: session.state.epoch,
            target: session.subscriberID,
            filters: session.state.settledFilters,
            lineage: self.reconciler.lineage(of: session),
            isNew: false
        ) { shard, reply in
            shard.reconciler.readTail(of: bound.value, for: reply) { shard.onUnited(bound.value, reply, tail: $0) }
        }
        return .claim(claim)
    }
}

/// Sessions that move between nodes. Everything runs on the link loop's shard, except `claimElsewhere` and what follows
/// from it.
extension Shard {
    // MARK: Away

    /// Takes a client's session from its shard, as a new connection here would, and keeps it for another node.
    func fence(
        _ clientID: ClientID,
        _ userName: UserName?,
        discards: Bool,
        by newcomer: Newcomer,
        isTransfer: Bool = false,
        _ done: @escaping (FenceOutcome) -> Void
    ) {
        self.beginTick()
        let owner: SessionDirectory.Owner
        let previous: SessionDirectory.Owner
        switch self.shared.directory.take(clientID, shard: self.index, userName: userName) {
        case .none: return done(.none)
        case .claiming: return done(.claiming)
        case .otherUser: return done(.notAuthorized)
        case .taken(let taken, let from): (owner, previous) = (taken, from)
        }
        let session = self.makeSession(clientID, owner: owner, phase: .arriving)
        let bound = NIOLoopBound((session: session, done: done), eventLoop: self.eventLoop)
        let mailbox = self.shared.mailboxes[self.index]
        let handOver = HandOver(
            clientID: clientID,
            previous: previous,
            target: session.subscriberID,
            discards: discards,
            userName: userName,
            newcomer: newcomer,
            isTransfer: isTransfer
        ) { state in
            mailbox.post(
                .command { shard in
                    let (session, done) = bound.value
                    shard.onFenced(session, state, done)
                }
            )
        }
        self.shared.mailboxes[previous.shard].post(.command { $0.handOver(handOver) })
    }

    private func onFenced(_ session: Session, _ state: SessionState?, _ done: (FenceOutcome) -> Void) {
        guard let state else {
            session.phase = .departing
            self.shared.directory.release(session.clientID, owner: session.owner)
            self.onArrivalStored(session)
            self.retire(session, []) { self.forget($0) }
            return done(.none)
        }
        self.adopt(state, into: session)
        self.setAwayInGroups(session, true)
        self.storeEarly(session)
        self.onArrivalStored(session)
        session.phase = .departing
        self.reconciler.onDeparting(session)
        let crossing = Crossing(.departing)
        session.crossing = crossing
        done(.held(DepartingSession(session, crossing, shard: self)))
    }

    /// Has a moving session leave out a message. The new owner delivers it; this node keeps a copy in case that node
    /// dies.
    func leave(
        _ message: MessageView,
        to crossing: Crossing,
        _ session: Session,
        _ qos: QoS,
        _ retain: Bool,
        _ subscriptionIdentifier: UInt32,
        _ share: UInt16
    ) {
        guard crossing.side == .departing,
            crossing.keptCount < self.shared.configuration.maximumQueuedMessages,
            crossing.keptBytes + message.payload.count < self.limits.queuedBytesMax
        else { return }
        let isRest = crossing.isOfStraggler(
            self.delivery.nodeAtHand,
            fanOut: self.delivery.fanOutAtHand,
            isShared: share != 0
        )
        guard isRest || share != 0 || !crossing.isLeft else { return }
        let log = isRest ? \Crossing.rest : \Crossing.copies
        crossing[keyPath: log].append(
            message,
            qos: qos,
            retain: retain,
            subscriptionIdentifier: subscriptionIdentifier,
            share: share
        )
        if let entry = crossing[keyPath: log].last { self.storeBeside(message, entry, session, crossing) }
    }

    /// The new owner has the session.
    ///
    /// - Parameter keepsRoutes: stragglers may still send messages for it here.
    func leaveDeparted(_ session: Session, _ crossing: Crossing, keepsRoutes: Bool) {
        self.beginTick()
        crossing.isLeft = true
        crossing.earlyRest = OutboundLog()
        self.forgetStoredBeside(session, crossing)
        self.forgetStored(session, hasEnded: false)
        self.shared.directory.release(session.clientID, owner: session.owner)
        if keepsRoutes { self.hide(session) }
        let from = session.subscriberID
        let filters = session.state.subscriptions.keys.filter { !keepsRoutes || $0.isShared }
        self.retire(session, filters.map { .unsubscribe(filter: $0.bytes, from) }) { session in
            // Messages that it took for its share groups have gone with it. Those it was given since are for other
            // members.
            session.state.log = crossing.copies
            crossing.copies = OutboundLog()
            self.delivery.redistribute(session)
            session.state.log = OutboundLog()
            if !keepsRoutes { self.forget(session) }
        }
    }

    /// Removes the session from those that clients can find here.
    private func hide(_ session: Session) {
        if self.sessions[session.clientID] === session { self.sessions[session.clientID] = nil }
        self.leavingSessions[session.owner.token] = nil
        for handOver in session.heldHandOvers { handOver.reply(nil) }
        session.heldHandOvers = []
    }

    /// Nothing more will come here for a session that has left.
    func forgetLeft(_ session: Session) {
        self.beginTick()
        let from = session.subscriberID
        let filters = session.state.subscriptions.keys.filter { !$0.isShared }
        self.retire(session, filters.map { .unsubscribe(filter: $0.bytes, from) }) { self.forget($0) }
    }

    /// The move has come to nothing: the session stays here, without a client.
    func takeBack(_ session: Session, _ crossing: Crossing) {
        self.beginTick()
        session.crossing = nil
        session.phase = .present
        session.lacksEarlier(self.shared)
        self.forgetStoredBeside(session, crossing)
        // Of each node's messages `copies` has the newer ones, so `rest` comes first.
        self.appendEarly(crossing.earlyRest, to: session)
        self.appendEarly(crossing.rest, to: session)
        self.appendEarly(crossing.copies, to: session)
        self.keepAway(session)
        self.storeEarly(session)
        self.goOn(withHeldHandOversOf: session)
    }

    // MARK: Here

    /// Makes an arriving session. It has its routes, and takes no message before the markers.
    func receive(
        _ clientID: ClientID,
        _ subscriptions: ByteBuffer,
        _ published: @escaping @Sendable () -> Void
    ) -> ArrivingSession? {
        self.beginTick()
        guard let subscriptions = SessionImage.decodeSubscriptions(subscriptions) else { return nil }
        let session = self.makeTransient(clientID)
        let crossing = Crossing(.arriving)
        session.crossing = crossing
        session.wasSubscribed = true
        session.state.isAwayInGroups = true
        var operations: [RouteOperation] = []
        for (filter, held) in subscriptions {
            let isNew = session.state.subscriptions.updateValue(held, forKey: FilterKey(filter)) == nil
            if isNew { session.state.filterBytes += filter.count }
            var route = Route(
                subscriber: session.subscriberID,
                options: held.options,
                subscriptionIdentifier: held.identifier
            )
            route.options.isStored = self.shared.storage != nil
            // How long it is kept is known only when the session is here. Until then no message may be dropped or
            // acknowledged too early.
            route.options.isKept = true
            if filter.starts(with: "$share/".utf8),
                let share = session.state.shares.assign(filter)
            {
                route.share = share
                operations.append(.subscribe(filter: filter, route))
                operations.append(.setAway(filter: filter, session.subscriberID, true))
            } else {
                operations.append(.subscribe(filter: filter, route))
            }
        }
        self.shared.routes.apply(operations, published: published)
        return ArrivingSession(session, crossing, shard: self)
    }

    /// A session on its way here will not come.
    func abandon(_ session: Session) {
        session.phase = .departing
        let from = session.subscriberID
        self.retire(session, session.state.subscriptions.keys.map { .unsubscribe(filter: $0.bytes, from) }) { session in
            // Messages for its share groups have no other receiver yet.
            self.delivery.redistribute(session)
            self.forget(session)
        }
    }

    /// Adds messages to a session that a straggler had sent to its old owner.
    ///
    /// - Parameter place: the slot that the session was in a moment ago, if that is known.
    /// - Returns: false if the session is in another slot by now.
    func add(_ rest: OutboundLog, ofMove move: UInt64, _ clientID: ClientID, at place: SubscriberID?) -> Bool {
        guard place == self.shared.stragglers.place(of: move),
            let session = place.map({ self.delivery.slots[Int($0.slot)] }) ?? self.sessions[clientID],
            session.clientID == clientID
        else { return false }
        self.beginTick()
        rest.forEachWaiting { entry, record in
            guard let message = MessageRecord.read(record), self.mayRead(message.topic, session) else { return }
            self.delivery.publishSerial &+= 1
            self.delivery.beginMessage()
            if let crossing = session.crossing, crossing.side == .departing, crossing.isCaptured {
                crossing.rest.append(
                    message,
                    qos: entry.qos,
                    retain: entry.retain,
                    subscriptionIdentifier: entry.subscriptionIdentifier,
                    share: 0
                )
                return
            }
            let crossing = session.crossing.take()
            self.delivery.enqueue(
                message,
                for: session,
                qos: entry.qos,
                retain: entry.retain,
                subscriptionIdentifier: entry.subscriptionIdentifier
            )
            session.crossing = crossing
        }
        self.flushOverdue()
        // The publisher is at another node, so there is nobody to slow down here.
        self.delivery.stallRequest = nil
        return true
    }

    /// Hands the arrived sessions to the client's shard, one after the other, and then answers the claim.
    func finish(_ claim: SessionClaim, _ arrived: ArraySlice<ArrivingSession>, _ reply: ClaimReply) {
        self.beginTick()
        guard let session = arrived.first?.session else {
            return self.answer(claim, reply, group: nil)
        }
        session.phase = .departing
        let from = session.subscriberID
        // An earlier one of them may have brought the same subscription.
        var known = reply.states.reduce(into: claim.filters) { $0.formUnion($1.subscriptions.keys) }
        let lineage: [SessionHome] = claim.lineage + reply.states.flatMap { $0.ledger?.homes ?? [] }
        known.formUnion(session.state.supersede(by: lineage, settled: known))
        let operations = session.state.subscriptions.keys.map { filter -> RouteOperation in
            known.contains(filter)
                ? .unsubscribe(filter: filter.bytes, from)
                : .retarget(filter: filter.bytes, from: from, to: claim.target)
        }
        self.retire(session, operations) { session in
            var reply = reply
            // Their routes were just removed, so the merge must not add these subscriptions.
            for filter in known { session.state.subscriptions[filter] = nil }
            reply.states.append(session.state)
            self.forget(session)
            let group = self.leaveArrived(session, to: Int(claim.target.shard))
            let rest = arrived.dropFirst()
            if rest.isEmpty {
                self.answer(claim, reply, group: group)
            } else {
                // Several nodes had a session of the client, as after a partition.
                if let group { self.join(group) }
                self.finish(claim, rest, reply)
            }
        }
    }

    private func answer(_ claim: SessionClaim, _ reply: ClaimReply, group: StorageGroup?) {
        let target = Int(claim.target.shard)
        guard target != self.index else { return claim.reply(self, reply) }
        self.shared.mailboxes[target].post(
            .command { shard in
                if let group { shard.join(group) }
                claim.reply(shard, reply)
            }
        )
    }

    // MARK: The client's shard

    /// What claims sessions from other nodes; nil if that is not needed.
    func sessionClaims(for connection: Connection) -> (any SessionClaims)? {
        guard self.shared.peerCount.load(ordering: .relaxed) > 0 || self.shared.alwaysClaims.load(ordering: .relaxed)
        else { return nil }
        // This process has just made the client identifier, so no other node can have a session for it.
        if connection.connect.assignedClientID != nil, !connection.listener.configuration.usesUserNameAsClientID {
            return nil
        }
        return self.shared.sessionClaims.withLock { $0 }
    }

    /// The session has all that this node had of it: claims what other nodes have.
    func claimElsewhere(_ session: Session, _ connection: Connection, _ request: SessionRequest, isPresent: Bool) {
        session.state.epoch = self.shared.makeEpoch()
        let claims = self.sessionClaims(for: connection)
        guard connection.isOpen, let claims else {
            var request = request
            // The client has gone before other nodes were asked. One of them may have its session, so none is begun
            // here.
            if !isPresent, claims != nil { request.expirySeconds = 0 }
            return self.authorize(session, connection, request, isPresent: isPresent)
        }
        let bound = NIOLoopBound(
            (session: session, connection: connection, request: request),
            eventLoop: self.eventLoop
        )
        claims.claim(
            SessionClaim(
                clientID: session.clientID.text,
                userName: request.userName,
                discards: request.isCleanStart,
                epoch: session.state.epoch,
                target: session.subscriberID,
                filters: session.state.settledFilters,
                lineage: self.reconciler.lineage(of: session),
                isNew: !isPresent
            ) { shard, reply in
                let (session, connection, request) = bound.value
                shard.reconciler.readTail(of: session, for: reply) { tail in
                    shard.onClaimed(session, connection, request, isPresent: isPresent, reply, tail: tail)
                }
            }
        )
    }

    private func onClaimed(
        _ session: Session,
        _ connection: Connection,
        _ request: SessionRequest,
        isPresent: Bool,
        _ reply: ClaimReply,
        tail: NumberRuns
    ) {
        var request = request
        let isFound = isPresent || !reply.states.isEmpty
        for (index, state) in reply.states.enumerated() {
            if index == 0, !isPresent {
                self.adopt(state, into: session)
            } else {
                var state: SessionState = state
                self.reconciler.prefer(&state, over: session)
                self.unite(state, into: session, tail: tail)
            }
            session.isUnstored = true
        }
        if !reply.states.isEmpty {
            session.wasSubscribed = true
            self.noteEarly(session)
        }
        if !isFound { self.limitSessions(connection, &request) }
        // The client has gone and does not know of a new session. It may find its old one when it comes again.
        if !isFound, !connection.isOpen { request.expirySeconds = 0 }
        if let reason = reply.refusal, connection.isOpen {
            // The session here, if there is one, stays as it was.
            request.expirySeconds = isFound ? session.state.expirySeconds : 0
            connection.refuseTakeover(of: session, reason)
        }
        self.authorize(session, connection, request, isPresent: isFound, onTaken: reply.onTaken)
    }

    var heldSessions: [HeldSession] {
        self.sessions.values.compactMap { session in
            guard session.phase != .departing, session.crossing == nil else { return nil }
            return HeldSession(clientID: session.clientID.text, epoch: session.state.epoch)
        }
    }

    /// The claim for another node's older session is over, with or without one.
    fileprivate func onUnited(_ session: Session, _ reply: ClaimReply, tail: NumberRuns) {
        guard session.phase == .present, self.delivery.slots[Int(session.slot)] === session else {
            // The session here has ended meanwhile, and the other node's ends with it.
            let from = session.subscriberID
            session.wasSubscribed = true
            let filters = reply.states.flatMap(\.subscriptions.keys)
            reply.onTaken()
            return self.retire(session, filters.map { .unsubscribe(filter: $0.bytes, from) }) { session in
                session.isUniting = false
                self.forget(session)
            }
        }
        session.isUniting = false
        for state in reply.states {
            self.unite(state, into: session, tail: tail)
            session.isUnstored = true
        }
        if !reply.states.isEmpty {
            session.wasSubscribed = true
            // Its new shared subscriptions do not know yet whether the client is connected.
            session.state.isAwayInGroups = true
            self.setAwayInGroups(session, session.connection == nil)
            self.storeEarly(session)
            if session.connection == nil { self.shrinkQueue(of: session) }
            // The other session may be from a time when the client had more rights.
            if session.connection == nil { session.readable = .unknown }
            session.connection?.reauthorizeTopics()
            session.connection?.pump()
        }
        self.whenStored(session, reply.onTaken)
        self.goOn(withHeldHandOversOf: session)
    }

    /// Adds to a session what the same client had at another node.
    func unite(_ state: SessionState, into session: Session, tail: NumberRuns = NumberRuns()) {
        let messages = session.state.unite(state, tail: tail)
        session.mayBeReplaying = true
        session.connection?.sendOwedReleases()
        if session.state.log.tail.count > 0 {
            // They come after what is in the storage only.
            self.appendEarly(messages, to: session)
        } else {
            session.state.log.appendWaiting(of: messages)
        }
    }

    /// Gives a session the state that it had elsewhere. Messages that have come for it here meanwhile go behind those
    /// of that state.
    func adopt(_ state: SessionState, into session: Session) {
        let early = session.state.log
        let epoch = session.state.epoch
        session.state = state
        session.mayBeReplaying = true
        session.state.epoch = max(epoch, state.epoch)
        session.wasSubscribed = session.wasSubscribed || !state.subscriptions.isEmpty
        // Messages that were routed to this session are newer than all that were queued elsewhere.
        self.appendEarly(early, to: session)
    }
}
