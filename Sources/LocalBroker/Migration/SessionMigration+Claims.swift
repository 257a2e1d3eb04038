import NIOCore
import Protocol
import Synchronization

/// The destination side, on the shard that will own the session: creating claims and applying their replies.
extension SessionMigration {
    // MARK: Connecting clients

    /// The service that claims sessions from other nodes, or nil if this connection needs no claim.
    func sessionClaims(for connection: Connection) -> (any SessionClaims)? {
        guard
            self.shard.shared.peerCount.load(ordering: .relaxed) > 0
                || self.shard.shared.alwaysClaims.load(ordering: .relaxed)
        else { return nil }
        // This process has just made the client identifier, so no other node can have a session for it.
        if connection.connect.assignedClientID != nil, !connection.listener.configuration.usesUserNameAsClientID {
            return nil
        }
        return self.shard.shared.sessionClaims.withLock { $0 }
    }

    /// Claims the client's session from other nodes, once this node's state for it has been collected.
    ///
    /// A node that resumes after a stall reads the CONNECT of a client that has given up, and then the end of its
    /// connection. The claim waits for that read, or it would take the session from the client's newer connection.
    func claimElsewhere(_ session: Session, _ connection: Connection, _ request: Shard.SessionRequest, isPresent: Bool)
    {
        guard self.sessionClaims(for: connection) != nil else {
            return self.claimIfConnected(session, connection, request, isPresent: isPresent)
        }
        self.shard.eventLoop.assumeIsolated().execute { [shard = self.shard] in
            shard.beginTick()
            shard.migration.claimIfConnected(session, connection, request, isPresent: isPresent)
        }
    }

    private func claimIfConnected(
        _ session: Session,
        _ connection: Connection,
        _ request: Shard.SessionRequest,
        isPresent: Bool
    ) {
        // An abandoned CONNECT must not make this node's session win a merge with the one that its client is using.
        if connection.isOpen || !isPresent { session.state.epoch = self.shard.shared.makeEpoch() }
        let claims: (any SessionClaims)? = self.sessionClaims(for: connection)
        guard connection.isOpen, let claims else {
            var request: Shard.SessionRequest = request
            // The client has gone before other nodes were asked. One of them may have its session, so none is begun
            // here.
            if !isPresent, claims != nil { request.expirySeconds = 0 }
            return self.shard.authorize(session, connection, request, isPresent: isPresent)
        }
        let bound = NIOLoopBound(
            (session: session, connection: connection, request: request),
            eventLoop: self.shard.eventLoop
        )
        // A claim can wait behind pages, which need the journal. A stored session has journalled its early messages.
        if session.state.storedNumber != 0 { self.shard.onArrivalStored(session) }
        claims.claim(
            SessionClaim(
                clientID: session.clientID.text,
                userName: request.userName,
                deletionStamp: self.shard.shared.access.directory.account(named: request.userName)?.deletionStamp,
                discards: request.isCleanStart,
                epoch: session.state.epoch,
                target: session.subscriberID,
                filters: session.state.settledFilters,
                lineage: self.shard.reconciler.lineage(of: session),
                connection: NIOLoopBound(connection, eventLoop: self.shard.eventLoop),
                isNew: !isPresent
            ) { shard, reply in
                let (session, connection, request) = bound.value
                shard.migration.prepare(reply, for: session) { reply, tail in
                    shard.migration.onClaimed(session, connection, request, isPresent: isPresent, reply, tail: tail)
                }
            }
        )
    }

    /// Calls `body` with the reply including any pages that preceded it, and the deliveries in the session's tail.
    private func prepare(_ reply: ClaimReply, for session: Session, _ body: @escaping (ClaimReply, NumberRuns) -> Void)
    {
        if let sink = session.sink { return sink.finish(reply, body) }
        self.shard.reconciler.readTail(of: session, for: reply) { body(reply, $0) }
    }

    private func onClaimed(
        _ session: Session,
        _ connection: Connection,
        _ request: Shard.SessionRequest,
        isPresent: Bool,
        _ reply: ClaimReply,
        tail: NumberRuns
    ) {
        var request: Shard.SessionRequest = request
        let isFound: Bool = isPresent || !reply.states.isEmpty
        for (index, state) in reply.states.enumerated() {
            if index == 0, !isPresent {
                self.adopt(state, into: session)
            } else {
                var state: SessionState = state
                self.shard.reconciler.prefer(&state, over: session)
                self.unite(state, into: session, tail: tail)
            }
            session.isUnstored = true
        }
        if !reply.states.isEmpty {
            session.wasSubscribed = true
            self.shard.noteEarly(session)
            self.shard.reconciler.histories.onArrived(session)
        }
        if !isFound { self.shard.limitSessions(connection, &request) }
        // The client has gone and does not know of a new session. It may find its old one when it comes again.
        if !isFound, !connection.isOpen { request.expirySeconds = 0 }
        if let reason = reply.refusal, connection.isOpen {
            // The session here, if there is one, stays as it was.
            request.expirySeconds = isFound ? session.state.expirySeconds : 0
            connection.refuseTakeover(of: session, reason)
        }
        self.shard.authorize(session, connection, request, isPresent: isFound, onTaken: reply.onTaken)
    }

    // MARK: Offered sessions

    /// Creates an empty session for one that another node offers, and the claim that fills it.
    ///
    /// - Returns: nil if the client already has a session here.
    func adopt(_ offered: OfferedSession) -> SessionClaim? {
        self.shard.beginTick()
        let clientID: ClientID = ClientID(text: offered.clientID)
        let userName: UserName? = offered.userName.map { UserName($0) }
        guard let owner = self.shard.shared.directory.claimFree(clientID, shard: self.shard.index, userName: userName)
        else {
            return nil
        }
        let session: Session = self.shard.makeSession(clientID, owner: owner, phase: .arriving)
        let bound: NIOLoopBound<Session> = NIOLoopBound(session, eventLoop: self.shard.eventLoop)
        return SessionClaim(
            clientID: offered.clientID,
            userName: offered.userName,
            deletionStamp: self.shard.offlineAccess?.directory.appliedStamp(of: userName),
            discards: false,
            // If the client connects anywhere meanwhile, that claim is higher and wins.
            epoch: offered.epoch,
            target: session.subscriberID,
            filters: [],
            isNew: true
        ) { shard, reply in
            shard.migration.prepare(reply, for: bound.value) { reply, _ in
                shard.migration.onAdopted(bound.value, userName, epoch: offered.epoch, reply)
            }
        }
    }

    func onAdopted(_ session: Session, _ userName: UserName?, epoch: UInt64, _ reply: ClaimReply) {
        for (index, state) in reply.states.enumerated() {
            if index == 0 { self.adopt(state, into: session) } else { self.unite(state, into: session) }
        }
        guard !reply.states.isEmpty else {
            // Another node has claimed it first.
            session.phase = .departing
            self.shard.shared.directory.release(session.clientID, owner: session.owner)
            return self.shard.retire(session, []) { self.shard.forget($0) }
        }
        session.state.userName = userName
        session.state.epoch = epoch
        session.isUnstored = true
        session.wasSubscribed = true
        self.shard.noteEarly(session)
        session.phase = .present
        self.shard.shared.directory.settle(session.clientID, owner: session.owner)
        self.keepAway(session)
        self.shard.storeEarly(session)
        self.shard.shrinkQueue(of: session)
        self.shard.evictQueue(of: session)
        self.shard.onArrivalStored(session)
        self.shard.whenStored(session, reply.onTaken)
        self.shard.reconciler.review(session)
        self.shard.goOn(withHeldHandOversOf: session)
    }

    // MARK: Duplicate sessions

    /// Compares the local session with another node's session for the same client, and returns a claim for the other one
    /// if the local one is newer. The client stays connected during the merge; other claims wait.
    func union(
        _ clientID: ClientID,
        _ owner: SessionDirectory.Owner,
        otherEpoch: UInt64,
        isNewer: (_ epoch: UInt64) -> Bool
    ) -> Union {
        guard let session = self.shard.sessions[clientID], session.owner == owner, session.phase == .present,
            !session.isUniting, session.jobsInTransit == nil
        else { return .later }
        if session.connection?.isOpen == true, LoadedEpoch.isEstimate(otherEpoch), otherEpoch >= session.state.epoch {
            session.state.epoch = otherEpoch + 1
            self.shard.shared.observe(epoch: session.state.epoch)
        }
        guard isNewer(session.state.epoch) else {
            return .older(HeldSession(clientID: clientID.text, epoch: session.state.epoch))
        }
        self.shard.beginTick()
        session.isUniting = true
        let bound: NIOLoopBound<Session> = NIOLoopBound(session, eventLoop: self.shard.eventLoop)
        let claim: SessionClaim = SessionClaim(
            clientID: clientID.text,
            userName: session.state.userName?.text,
            deletionStamp: self.shard.offlineAccess?.directory.appliedStamp(of: session.state.userName),
            discards: false,
            epoch: session.state.epoch,
            target: session.subscriberID,
            filters: session.state.settledFilters,
            lineage: self.shard.reconciler.lineage(of: session),
            isNew: false
        ) { shard, reply in
            shard.migration.prepare(reply, for: bound.value) { reply, tail in
                shard.migration.onUnited(bound.value, reply, tail: tail)
            }
        }
        return .claim(claim)
    }

    /// Completes the claim for another node's older session, whether or not one arrived.
    private func onUnited(_ session: Session, _ reply: ClaimReply, tail: NumberRuns) {
        let redirections = session.heldRedirections.take()
        guard session.phase == .present, self.shard.sessions.contains(session) else {
            // The session here has ended meanwhile, and the other node's ends with it.
            let from: SubscriberID = session.subscriberID
            session.wasSubscribed = true
            let filters: [FilterKey] = reply.states.flatMap(\.subscriptions.keys)
            reply.onTaken()
            return self.shard.retire(session, filters.map { .unsubscribe(filter: $0.bytes, from) }) { session in
                session.isUniting = false
                self.shard.forget(session)
            }
        }
        session.isUniting = false
        for state in reply.states {
            self.unite(state, into: session, tail: tail)
            session.isUnstored = true
            // A provisional or restored copy cannot know that the will was published or withdrawn.
            guard session.state.provisional != nil || session.mayLackWill, session.delayedWill == nil,
                let absence: Absence = state.absence
            else { continue }
            self.restoreWill(of: absence, in: session)
            self.shard.scheduleTimer(of: session)
        }
        if !reply.states.isEmpty {
            session.hasMergedCopy = true
            session.wasSubscribed = true
            // Its new shared subscriptions do not know yet whether the client is connected.
            session.state.isAwayInGroups = true
            self.shard.setAwayInGroups(session, session.connection == nil)
            self.shard.storeEarly(session)
            if session.connection == nil {
                self.shard.shrinkQueue(of: session)
                self.shard.evictQueue(of: session)
            }
            // The other session may be from a time when the client had more rights.
            if session.connection == nil { session.readable = .unknown }
            session.connection?.reauthorizeTopics()
            BridgeQueue(session, shard: self.shard)?.missedRetained.correctPresumedWills()
            session.connection?.pump()
        }
        redirections?.deliver(to: session, on: self.shard)
        if session.connection == nil, !session.state.shares.isEmpty { self.shard.jobs.review(session) }
        self.shard.whenStored(session, reply.onTaken)
        self.shard.goOn(withHeldHandOversOf: session)
    }

    /// Merges the same client's state from another node into a session.
    private func unite(_ state: SessionState, into session: Session, tail: NumberRuns = NumberRuns()) {
        self.shard.reconciler.histories.willMerge(state, into: session)
        if let source: UInt64 = state.ledger?.homes.last?.node, source != state.former?.node {
            session.state.noteRunning(process: source)
        }
        let missing: OutboundLog = session.state.unite(state, tail: tail, isBridge: session.isBridge)
        BridgeQueue(session, shard: self.shard)?.missedRetained.onArrived(state)
        let messages: OutboundLog = self.shard.wills.withoutSuperseded(missing)
        self.shard.retainedCatchUp.onMerged(messages, into: session)
        // No client has read from a provisional copy, or from one that arrived without its state.
        if state.provisional == nil, state.expirySeconds > 0 {
            session.state.mergeEpoch = self.shard.shared.makeEpoch()
        }
        session.mayBeReplaying = true
        session.connection?.sendOwedReleases()
        if session.state.log.tail.count > 0 {
            // They come after what is in the storage only.
            self.shard.appendEarly(messages, to: session)
        } else {
            session.state.log.appendWaiting(of: messages)
        }
        session.connection?.restoreWillGate(of: session)
    }
}
