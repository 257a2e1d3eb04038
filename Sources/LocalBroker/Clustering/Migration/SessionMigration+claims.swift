import NIOCore
import Protocol
import Synchronization

/// Creates claims and applies their replies, on the destination shard that will own the session.
///
/// A *claim* asks the other nodes for any session that they have for a client. This shard first reserves a slot for the
/// session, and then passes a `SessionClaim` to the cluster. `MigrationCore` carries out the migration. The result
/// returns as a `ClaimReply` with zero or more session states, newest first. There are several only if a failure or a
/// network partition has left copies on several nodes.
///
/// There are three reasons for a claim:
///
/// ```text
/// reason                               creates the claim   applies the reply   phase while the claim is open
/// a client connects                    claimElsewhere      onClaimed           arriving: CONNACK waits
/// a node offers an offline session     adopt               onAdopted           arriving: there is no client
/// a peer has an older duplicate        mergeDecision       onMerged            present, and merging
/// ```
///
/// Each reply is applied in the same steps:
///
/// 1. `prepare` combines the reply with any pages of the queue that preceded it. For a merge, it also finds out which
///    deliveries the local session has in its *tail*, the part of its queue that is only in storage.
/// 2. If the local session is new, it adopts the first state. Every other state is merged into it (`QueueMerge`).
/// 3. The result is stored, and only then is `ClaimReply.onTaken` called. The source keeps its session until that call,
///    so a failure in between leaves two copies, which are merged later.
/// 4. Requests for the session that arrived in the meantime (`Session.occasional.heldShardTransfers`) are resumed in order.
///
/// If no state arrives, a connecting client keeps its local session or gets a new one, and the empty session of an
/// adoption is removed. If the reply has a refusal, the client is disconnected, and any session that was found stays
/// here, offline.
extension SessionMigration {
    // MARK: Connecting clients

    /// The service that claims sessions from other nodes, or nil if this connection needs no claim.
    func sessionClaims(for connection: Connection) -> (any SessionClaims)? {
        guard
            self.shard.shared.peerCount.load(ordering: .relaxed) > 0
                || self.shard.shared.alwaysClaims.load(ordering: .relaxed)
        else { return nil }
        // This process has just assigned the client ID, so no other node can have a session for it.
        if connection.connect.assignedClientID != nil, !connection.listener.configuration.usesUserNameAsClientID {
            return nil
        }
        return self.shard.shared.sessionClaims.withLock { $0 }
    }

    /// Claims the client's session from other nodes, after any local session has been moved to this shard.
    ///
    /// A node that resumes after a stall may read the CONNECT of a client that has given up, and only then see that the
    /// connection is closed. The claim is deferred until after that second read. Otherwise it would take the session
    /// from the client's newer connection.
    ///
    /// - Parameter isPresent: this node already had a session for the client.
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
        // An abandoned CONNECT must not raise the epoch, or this node's session would win a merge with the session that
        // the client is using elsewhere.
        if connection.isOpen || !isPresent { session.state.epoch = self.shard.shared.makeEpoch() }
        let claims: (any SessionClaims)? = self.sessionClaims(for: connection)
        guard connection.isOpen, let claims else {
            var request: Shard.SessionRequest = request
            // The client disconnected before the other nodes were asked. One of them may have its session, so a new
            // session must not persist here.
            if !isPresent, claims != nil { request.expirySeconds = 0 }
            return self.shard.authorize(session, connection, request, isPresent: isPresent)
        }
        let bound = NIOLoopBound(
            (session: session, connection: connection, request: request),
            eventLoop: self.shard.eventLoop
        )
        // The journal submits no writes while an arriving session has queued messages that it has not stored. A claim
        // for a paged queue needs such writes, and could wait for ever. A session that is already stored has added
        // those messages to the journal, so submissions can resume now.
        if session.state.storedNumber != 0 { self.shard.journal.onArrivalStored(session) }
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

    /// Calls `body` with the reply, including any pages that preceded it, and the deliveries in the session's tail.
    private func prepare(_ reply: ClaimReply, for session: Session, _ body: @escaping (ClaimReply, NumberRuns) -> Void)
    {
        if let sink = session.occasional.sink { return sink.finish(reply, body) }
        MergePreparation(shard: self.shard).readTail(of: session, for: reply) { body(reply, $0) }
    }

    /// Applies the reply to the claim of a connecting client, and continues its CONNECT.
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
                MergePreparation(shard: self.shard).prefer(&state, over: session)
                self.merge(state, into: session, tail: tail)
            }
            session.lifecycle.onStateReceived()
        }
        if !reply.states.isEmpty {
            self.shard.journal.noteEarly(session)
            self.shard.reconciler.histories.onArrived(session)
        }
        if !isFound { self.shard.limitSessions(connection, &request) }
        // The client disconnected without learning of the new session, so the session must not persist. The client may
        // still find its old session when it reconnects.
        if !isFound, !connection.isOpen { request.expirySeconds = 0 }
        if let reason = reply.refusal, connection.isOpen {
            // A refused CONNECT must not change the expiry interval of an existing session.
            request.expirySeconds = isFound ? session.state.expirySeconds : 0
            connection.refuseFailedMigration(of: session, reason)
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
        guard
            let location = self.shard.shared.directory.claimFree(clientID, shard: self.shard.index, userName: userName)
        else {
            return nil
        }
        let session: Session = self.shard.makeSession(clientID, location: location, SessionLifecycle(.arriving))
        let bound: NIOLoopBound<Session> = NIOLoopBound(session, eventLoop: self.shard.eventLoop)
        return SessionClaim(
            clientID: offered.clientID,
            userName: offered.userName,
            deletionStamp: self.shard.offlineAccess?.directory.appliedStamp(of: userName),
            discards: false,
            // The session keeps its epoch. If the client connects anywhere meanwhile, its claim is higher and wins.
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

    /// Applies the reply to the claim for an offered session, which stays offline here.
    func onAdopted(_ session: Session, _ userName: UserName?, epoch: UInt64, _ reply: ClaimReply) {
        for (index, state) in reply.states.enumerated() {
            if index == 0 { self.adopt(state, into: session) } else { self.merge(state, into: session) }
        }
        guard !reply.states.isEmpty else {
            // Another node has claimed the session first, so the empty one is removed.
            session.lifecycle.depart()
            self.shard.shared.directory.release(session.clientID, location: session.location)
            return self.shard.retire(session, []) { self.shard.forget($0) }
        }
        session.state.userName = userName
        session.state.epoch = epoch
        session.lifecycle.onStateReceived()
        self.shard.journal.noteEarly(session)
        session.lifecycle.settle()
        self.shard.shared.directory.settle(session.clientID, location: session.location)
        self.keepOffline(session)
        self.shard.storeEarly(session)
        self.shard.tails.shrinkQueue(of: session)
        self.shard.tails.evictQueue(of: session)
        self.shard.journal.onArrivalStored(session)
        self.shard.journal.whenStored(session, reply.onTaken)
        self.shard.provisional.review(session)
        self.shard.resume(heldShardTransfersOf: session)
    }

    // MARK: Duplicate sessions

    /// Compares the local session with another node's session for the same client. If the local session is newer,
    /// returns a claim for the other node's session. The client stays connected during the merge; other claims wait.
    func mergeDecision(
        _ clientID: ClientID,
        _ location: SessionShardMap.Location,
        otherEpoch: UInt64,
        isNewer: (_ epoch: UInt64) -> Bool
    ) -> MergeDecision {
        guard let session = self.shard.sessions[clientID], session.location == location, session.lifecycle.isSettled,
            session.jobsInTransit == nil
        else { return .later }
        if session.connection?.isOpen == true, LoadedEpoch.isEstimate(otherEpoch), otherEpoch >= session.state.epoch {
            session.state.epoch = otherEpoch + 1
            self.shard.shared.observe(epoch: session.state.epoch)
        }
        guard isNewer(session.state.epoch) else {
            return .older(HeldSession(clientID: clientID.text, epoch: session.state.epoch))
        }
        self.shard.beginTick()
        session.lifecycle.beginMerge()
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
                shard.migration.onMerged(bound.value, reply, tail: tail)
            }
        }
        return .claim(claim)
    }

    /// Completes the claim for another node's older session, whether or not one arrived.
    private func onMerged(_ session: Session, _ reply: ClaimReply, tail: NumberRuns) {
        let redirections = session.occasional.heldRedirections.take()
        guard session.phase == .present, self.shard.sessions.contains(session) else {
            // The local session ended during the claim. The older copy is discarded with it, and the routes that
            // already lead to this slot are removed.
            let from: SubscriberID = session.subscriberID
            session.lifecycle.onRouted()
            let filters: [FilterKey] = reply.states.flatMap(\.subscriptions.keys)
            reply.onTaken()
            return self.shard.retire(session, filters.map { .unsubscribe(filter: $0.bytes, from) }) { session in
                session.lifecycle.endMerge()
                self.shard.forget(session)
            }
        }
        session.lifecycle.endMerge()
        for state in reply.states {
            self.merge(state, into: session, tail: tail)
            session.lifecycle.onStateReceived()
            // A provisional or restored session may lack the will, so it takes the will of the other copy. If any other
            // kind of session has no will, the will has already been published or withdrawn.
            guard session.state.provisional != nil || session.mayLackWill, session.delayedWill == nil,
                let deadlines: OfflineDeadlines = state.occasional.offlineDeadlines
            else { continue }
            self.restoreWill(of: deadlines, in: session)
            self.shard.scheduleTimer(of: session)
        }
        if !reply.states.isEmpty {
            session.lifecycle.onCopyMerged()
            // The routes of the merged shared subscriptions are marked offline, whether or not the client is connected.
            session.state.isOfflineInGroups = true
            self.shard.setOfflineInGroups(session, session.connection == nil)
            self.shard.storeEarly(session)
            if session.connection == nil {
                self.shard.tails.shrinkQueue(of: session)
                self.shard.tails.evictQueue(of: session)
            }
            // The other copy may date from a time when the client had more permissions.
            if session.connection == nil { session.readable = .unknown }
            session.connection?.reauthorizeTopics()
            BridgeQueue(session, shard: self.shard)?.missedRetained.correctPresumedWills()
            session.connection?.pump()
        }
        redirections?.deliver(to: session, on: self.shard)
        if session.connection == nil, !session.state.shares.isEmpty { self.shard.jobs.review(session) }
        self.shard.journal.whenStored(session, reply.onTaken)
        self.shard.resume(heldShardTransfersOf: session)
    }

    /// Merges another node's state for the same client into a session, and appends the messages that the session lacks.
    ///
    /// - Parameter tail: the session's deliveries that are only in storage.
    private func merge(_ state: SessionState, into session: Session, tail: NumberRuns = NumberRuns()) {
        self.shard.reconciler.histories.willMerge(state, into: session)
        if let source: UInt64 = state.ledger?.homes.last?.node, source != state.failedPrimary?.node {
            session.state.noteRunning(process: source)
        }
        let missing: SessionQueue = session.state.merge(state, tail: tail, isBridge: session.isBridge)
        BridgeQueue(session, shard: self.shard)?.missedRetained.onArrived(state)
        let wills: WillOrdering = self.shard.wills
        let messages: SessionQueue = wills.filterMerged(
            missing,
            isFromSoleLostPeer: wills.isAdoptedBySoleLostPeer(state)
        )
        self.shard.retainedCatchUp.onMerged(messages, into: session)
        // The client may have received newer messages from the other copy, so superseded wills in this queue must not
        // follow them. No client has read from a provisional copy, or from one that arrived without its state.
        if state.provisional == nil, state.expirySeconds > 0 {
            session.state.occasional.mergeEpoch = self.shard.shared.makeEpoch()
        }
        session.mayBeReplaying = true
        session.connection?.sendOwedReleases()
        if session.state.queue.tail.count > 0 {
            // The merged messages must follow the tail, which is only in storage.
            self.shard.tails.appendEarly(messages, to: session)
        } else {
            session.state.queue.appendWaiting(of: messages)
        }
        session.connection?.wills.restoreGate(of: session)
    }
}
