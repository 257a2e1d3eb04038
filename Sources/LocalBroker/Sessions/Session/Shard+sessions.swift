import NIOCore
import Protocol
import Synchronization

/// Finding, moving and ending sessions.
extension Shard {
    private static let storageTimeout = TimeAmount.seconds(1)

    /// The session parameters of a CONNECT.
    struct SessionRequest {
        var clientID: ClientID
        var isCleanStart: Bool
        var expirySeconds: UInt32
        /// The client's user. It cannot resume the sessions of other users.
        var userName: String?
    }

    /// Gives a connection its session: a new one, or the one that this or another shard has.
    ///
    /// Calls `Connection.onSession`, now or later.
    func attach(_ connection: Connection, _ request: SessionRequest) {
        guard self.allowsConnect(of: connection, request) else { return }
        var request = request
        let userName = request.userName.map { UserName($0) }
        guard
            let (location, previous) = self.shared.directory.claim(
                request.clientID,
                shard: self.index,
                userName: userName,
                isClaiming: self.migration.sessionClaims(for: connection) != nil
            )
        else {
            connection.refuse(.notAuthorized, Connection.otherUserRefusal)
            return
        }
        guard let previous else {
            guard self.migration.sessionClaims(for: connection) == nil else {
                let session = self.makeSession(request.clientID, location: location, SessionLifecycle(.arriving))
                return self.migration.claimElsewhere(session, connection, request, isPresent: false)
            }
            self.limitSessions(connection, &request)
            let session = self.makeSession(request.clientID, location: location, SessionLifecycle(.arriving))
            self.onArrived(session, connection, request, isPresent: false, nil)
            return
        }
        // The request goes through the mailbox even if this shard has the session, so that requests are served in
        // order.
        let session = self.makeSession(request.clientID, location: location, SessionLifecycle(.arriving))
        let bound = NIOLoopBound(
            (connection: connection, session: session, request: request),
            eventLoop: self.eventLoop
        )
        let mailbox = self.shared.mailboxes[self.index]
        let shardTransfer = ShardTransferRequest(
            clientID: request.clientID,
            previous: previous,
            target: session.subscriberID,
            discards: request.isCleanStart,
            userName: userName,
            requester: .client(connection.remoteAddress)
        ) { state in
            mailbox.post(
                .command { shard in
                    let (connection, session, request) = bound.value
                    shard.arrive(state, session: session, connection: connection, request)
                }
            )
        }
        self.shared.mailboxes[previous.shard].post(.command { $0.transferSession(shardTransfer) })
    }

    func makeSession(_ clientID: ClientID, location: SessionShardMap.Location, _ lifecycle: SessionLifecycle) -> Session
    {
        let session = self.makeInSlot(clientID, location: location, lifecycle)
        self.sessions.makeCurrent(session)
        return session
    }

    /// Creates a session that cannot be found by its client ID, because it will move to another slot.
    func makeTransient(_ clientID: ClientID) -> Session {
        self.makeInSlot(
            clientID,
            location: SessionShardMap.Location(shard: self.index, token: 0),
            SessionLifecycle(.arriving)
        )
    }

    private func makeInSlot(
        _ clientID: ClientID,
        location: SessionShardMap.Location,
        _ lifecycle: SessionLifecycle
    ) -> Session {
        let session: Session = self.sessions.create(clientID, location: location, lifecycle)
        session.since = self.shared.wallClock()
        if session.isBridge { session.bridge = BridgeSession(clientID, registry: self.shared.bridges) }
        return session
    }

    /// Continues CONNECT with the state from the session's previous shard; nil if the old session has ended.
    private func arrive(_ state: SessionState?, session: Session, connection: Connection, _ request: SessionRequest) {
        self.migration.adopt(state ?? SessionState(), into: session)
        self.migration.claimElsewhere(session, connection, request, isPresent: state != nil)
    }

    /// Checks whether the client may keep its subscriptions, once all parts of the session have arrived, and then
    /// continues CONNECT.
    ///
    /// - Parameter onTaken: called when the session is stored in its new form, or has ended.
    func authorize(
        _ session: Session,
        _ connection: Connection,
        _ request: SessionRequest,
        isPresent: Bool,
        onTaken: (@Sendable () -> Void)? = nil
    ) {
        // The client may have lost permissions since it subscribed.
        guard connection.isOpen else {
            return self.onArrived(session, connection, request, isPresent: false, isKnown: isPresent, onTaken)
        }
        connection.authorizeSubscriptions(of: session) { isDecided in
            var request = request
            if !isDecided {
                // A timeout is not a denial: the session stays unchanged, and the client can try again.
                request.expirySeconds = session.state.expirySeconds
                if connection.isOpen {
                    connection.refuse(.serverBusy, "client refused: authorization of its subscriptions timed out")
                }
            }
            self.onArrived(session, connection, request, isPresent: isPresent, onTaken)
        }
    }

    /// - Parameter isKnown: whether the client has been told of the session before. If nil, `isPresent` is used.
    private func onArrived(
        _ session: Session,
        _ connection: Connection,
        _ request: SessionRequest,
        isPresent: Bool,
        isKnown: Bool? = nil,
        _ onTaken: (@Sendable () -> Void)?
    ) {
        if exchange(&session.state.expirySeconds, with: request.expirySeconds) != request.expirySeconds {
            // The deadlines apply again if the client disconnects before CONNACK, and must fit the new interval.
            let end: UInt64 = self.nowMilliseconds + UInt64(request.expirySeconds) * 1_000
            session.state.occasional.offlineDeadlines = session.state.occasional.offlineDeadlines?.ending(at: end)
        }
        session.state.userName = request.userName.map { UserName($0) }
        // A new session needs retransmitted messages only if it may replace an old session that could not be found.
        // That case requires replication and a CONNECT without Clean Start.
        if !isPresent, request.isCleanStart || self.shared.storage?.hasReplicas != true {
            session.state.needsNoRepeated = true
        }
        guard connection.isOpen else {
            return self.settle(session, onTaken) {
                self.keepOffline(session, isKnown: isKnown ?? isPresent)
                self.storeEarly(session)
            }
        }
        if session.state.epoch == 0 {
            session.state.epoch = self.shared.makeEpoch()
        }
        if isPresent { self.reconciler.onResumed(session) }
        if !isPresent, !request.isCleanStart { self.reconciler.onNotFound(session) }
        session.window = connection.connect.window
        self.storeSession(session, disconnectedAt: 0)
        self.storeEarly(session)
        self.wills.identify(connection, of: session)
        if let will = connection.will { self.storeWill(will, of: session) }
        if isPresent { self.migration.awaitReplica(of: session) }
        session.lifecycle.join()
        self.journal.onArrivalStored(session)
        let finish: () -> Void = {
            self.settle(session, onTaken) {
                guard connection.isOpen else {
                    // The client has disconnected before CONNACK. It never learned of a new session, so such a session
                    // is not kept.
                    if !isPresent { session.state.expirySeconds = 0 }
                    self.forgetWill(of: session)
                    return self.keepOffline(session, isKnown: isPresent)
                }
                session.state.occasional.offlineDeadlines = nil
                session.connection = connection
                session.delayedWill = nil
                self.setOfflineInGroups(session, false)
                self.shared.connectedSubscribers.onConnected(session)
                connection.onSession(session, isPresent: isPresent)
            }
        }
        self.whenConnectionIsStored(connection, of: session) { self.wills.accept(connection, of: session, finish) }
    }

    /// Keeps a session offline because its client disconnected before CONNACK.
    private func keepOffline(_ session: Session, isKnown: Bool) {
        guard !isKnown, session.state.expirySeconds == 0 else { return self.migration.keepOffline(session) }
        // The session was never announced, so its end is not reported either.
        self.end(session, nil)
    }

    /// Makes the session present, runs `body`, and then resumes the requests that have waited for the session.
    private func settle(_ session: Session, _ onTaken: (@Sendable () -> Void)?, _ body: () -> Void) {
        session.lifecycle.settle()
        self.shared.directory.settle(session.clientID, location: session.location)
        body()
        self.journal.onArrivalStored(session)
        if let onTaken { self.journal.whenStored(session, onTaken) }
        self.resume(heldShardTransfersOf: session)
    }

    /// Delays CONNACK until the will is stored and replicated, together with the fact that queued QoS 2 messages may
    /// now be sent (`StoredIdentifiers`). The wait is limited, because a failing disk must not keep clients from
    /// connecting.
    private func whenConnectionIsStored(_ connection: Connection, of session: Session, _ body: @escaping () -> Void) {
        let sendsExactlyOnce: Bool = session.state.queue.staysInRange && session.state.queue.waitingCount > 0
        guard connection.will != nil || sendsExactlyOnce, self.shared.storage != nil else { return body() }
        var isDone = false
        let resume = {
            guard !isDone else { return }
            isDone = true
            self.beginTick()
            body()
        }
        self.journal.whenStored(resume)
        self.eventLoop.assumeIsolated().scheduleTask(in: Self.storageTimeout, resume)
    }

    func resume(heldShardTransfersOf session: Session) {
        let held = session.occasional.heldShardTransfers
        session.occasional.heldShardTransfers = []
        for shardTransfer in held { self.transferSession(shardTransfer) }
    }

    // MARK: Handing over

    /// Another connection or node takes over a session of this shard.
    func transferSession(_ request: ShardTransferRequest) {
        guard let session = self.sessions.find(request.clientID, request.previous) else {
            request.reply(nil)
            return
        }
        if case .application(let action) = request.requester, session.phase == .present {
            return self.perform(action, on: session)
        }
        self.provisional.endIfObsolete(session)
        // A closed connection is still attached while its last messages are being authorized, or it awaits its turn.
        let isFinishing: Bool = request.isForLocalClient && session.connection?.isEnding == true
        guard session.lifecycle.isSettled, !isFinishing, session.jobsInTransit == nil else {
            session.occasional.heldShardTransfers.append(request)
            if request.isForLocalClient, let onWanted = session.occasional.onWanted.take() { onWanted() }
            return
        }
        var request = request
        // A new connection can overtake the last packets of the old one. Discarding them would lose messages and
        // acknowledgements, and publish the will of a client that sent DISCONNECT.
        if request.readMillisecondsLeft > 0, let connection = session.connection, connection.hasUnreadInput {
            let (start, received): (NIODeadline, NIODeadline) = (self.eventLoop.now, connection.timer.lastReceived)
            func awaitRead(_ request: ShardTransferRequest, delay: TimeAmount) {
                let waited = Int((self.eventLoop.now - start).nanoseconds / 1_000_000)
                if delay < .seconds(5), connection.timer.lastReceived == received, connection.hasUnreadInput {
                    // The delay doubles, because a loop polls its sockets only when no task is ready.
                    self.eventLoop.assumeIsolated().scheduleTask(in: delay) { awaitRead(request, delay: delay * 2) }
                    return
                }
                var next: ShardTransferRequest = request
                next.readMillisecondsLeft -= max(1, waited)
                self.shared.mailboxes[self.index].post(.command { [next] in $0.transferSession(next) })
            }
            return awaitRead(request, delay: .milliseconds(1))
        }
        let discardReason: DiscardReason? = self.reasonToDiscard(session, for: request)
        request.discards = request.discards || discardReason != nil
        // The client of a provisional session may still be connected to its own node.
        let staysPostponed: Bool = request.isTransfer && session.state.willPostponedSeconds > 0
        let ends = request.discards || session.state.expirySeconds == 0 && !staysPostponed
        if let connection = session.connection {
            connection.jobs.noteUnfinishedJob(of: session)
            session.connection = nil
            connection.onTakenOver(session, continues: !ends, by: request.requester)
        } else if ends || session.timers.heldWillDue <= self.now && !staysPostponed {
            if session.state.provisional != nil, session.delayedWill != nil {
                self.shared.reconciliation.releasedWills.add(1, ordering: .relaxed)
            }
            self.publishWill(ofEnding: session)
        }
        if !ends, session.disconnectedAt != 0 || session.timers.endDue < .distantFuture || session.delayedWill != nil {
            if !staysPostponed { session.timers.endWillPostponement() }
            session.state.occasional.offlineDeadlines = self.migration.offlineDeadlines(of: session)
        }
        session.delayedWill = nil
        self.forgetWill(of: session)
        if !ends { self.retainedCatchUp.onDeparting(session) }
        if ends, let reason: DiscardReason = request.discards ? discardReason : .sessionExpired {
            self.drops.noteDiscardedQueue(of: session, reason)
        }
        self.relinquish(session, request, ends: ends)
    }

    /// Why the session's contents are discarded; nil if the session continues, here or in a newer copy.
    private func reasonToDiscard(_ session: Session, for request: ShardTransferRequest) -> DiscardReason? {
        if case .earlier = request.requester { return nil }
        if request.discards { return .cleanStart }
        if self.shared.configuration.promotion?.access?.isDeleted(session.state.userName) == true { return .deleted }
        if !request.isTransfer, session.hasExpired(at: self.now) { return .sessionExpired }
        guard session.state.userName != request.userName else { return nil }
        if session.state.expirySeconds == 0 { return .sessionExpired }
        // A device keeps its session when its site adds logins. But if anonymous clients are admitted alongside users,
        // one of them could have prepared the session for that user.
        return session.state.userName == nil && !self.shared.configuration.mixesAnonymousClientsAndUsers
            ? nil : .userChanged
    }

    /// Retargets or removes the session's routes, and replies once no message can arrive by the old ones.
    private func relinquish(_ session: Session, _ request: ShardTransferRequest, ends: Bool) {
        session.lifecycle.depart()
        let from = session.subscriberID
        if !ends { self.shared.laggingPeers.follow(from: from, to: request.target) }
        let operations = session.state.subscriptions.keys.map { filter -> RouteOperation in
            ends
                ? .unsubscribe(filter: filter.bytes, from)
                : .retarget(filter: filter.bytes, from: from, to: request.target)
        }
        let isStoredEnd = ends && session.state.storedNumber != 0
        var movedThrough: UInt64 = 0
        if case .earlier = request.requester, let replicated = self.delivery.replicatedShares {
            // These jobs have migrated with the session.
            movedThrough = replicated.lastMessage(of: session.clientID)
            session.state.queue.forgetShares(through: movedThrough)
        } else if isStoredEnd, request.discards, !request.isTransfer {
            self.provisional.onCleanStart(of: session.clientID)
        }
        if ends { self.events.noteEnded(session, request.discards ? .cleanStart : .disconnected) }
        if ends, !OrphanedJobs(shard: self).areOrphaned(by: session) { self.forgetStored(session) }
        // The events must be reported before the client gets CONNACK elsewhere.
        self.events.submit()
        self.retire(session, operations) { session in
            let reply: () -> Void = {
                // Reply only when the end is stored: after a crash the session must not come back.
                self.journal.afterStorage(ifNeeded: isStoredEnd) {
                    self.noteBridgeTransfer(of: session, isPending: !ends)
                    request.reply(ends ? nil : session.state)
                    self.forget(session)
                }
            }
            self.journal.storeChanges(of: session)
            guard !ends else { return self.reassignJobs(of: session, after: movedThrough, reply) }
            self.journal.leaveStored(session, to: Int(request.target.shard))
            reply()
        }
    }

    /// Gives the jobs of a session that has ended to other members. Its routes must be gone.
    private func reassignJobs(of session: Session, after number: UInt64 = 0, _ done: @escaping () -> Void) {
        guard session.state.storedNumber == 0 else {
            return OrphanedJobs(shard: self).adopt(from: session, after: number, done)
        }
        self.delivery.redistribute(session)
        done()
    }

    /// Ends a session that is not being taken over.
    ///
    /// - Parameters:
    ///   - ending: the reason for the event; nil to report no event.
    ///   - done: called when the session has been removed completely.
    func end(_ session: Session, _ ending: SessionEnding?, then done: @escaping () -> Void = {}) {
        if let ending {
            self.events.noteEnded(session, ending)
            self.drops.noteDiscardedQueue(of: session, DiscardReason(ending))
        }
        // The events must be reported before the client can connect to another shard without involving this one.
        self.events.submit()
        self.publishWill(ofEnding: session)
        let isStoredEnd = session.state.storedNumber != 0
        if !OrphanedJobs(shard: self).areOrphaned(by: session) { self.forgetStored(session) }
        // If the session was stored, a client that reconnects waits until its deletion is stored too.
        if !isStoredEnd { self.shared.directory.release(session.clientID, location: session.location) }
        session.lifecycle.depart()
        let from = session.subscriberID
        self.retire(session, session.state.subscriptions.keys.map { .unsubscribe(filter: $0.bytes, from) }) { session in
            self.reassignJobs(of: session) {
                self.journal.afterStorage(ifNeeded: isStoredEnd) {
                    self.shared.directory.release(session.clientID, location: session.location)
                    self.forget(session)
                    done()
                }
            }
        }
    }

    /// Applies a session's last route changes. Calls `body` once no message can arrive by the old routes, so that
    /// `body` can hand over the session or pass it to `forget`.
    func retire(_ session: Session, _ operations: [RouteOperation], _ body: @escaping (Session) -> Void) {
        let bound = NIOLoopBound((session: session, body: body), eventLoop: self.eventLoop)
        let mailbox = self.shared.mailboxes[self.index]
        let finish: @Sendable () -> Void = {
            mailbox.post(
                .command { shard in
                    shard.delivery.afterFanOuts {
                        let (session, body) = bound.value
                        body(session)
                    }
                }
            )
        }
        if !session.lifecycle.hadRoutes {
            finish()
        } else {
            // Wait for the routes even if there are no operations. A message may still use routes that were removed
            // earlier, and must not find another client in the slot.
            self.shared.routes.apply(operations, published: nil, quiesced: finish)
        }
    }

    func forget(_ session: Session) {
        self.shared.laggingPeers.forget(session.subscriberID)
        self.sessions.remove(session)
    }

    // MARK: Disconnects

    /// Keeps or ends the session of a client that has disconnected, and publishes or delays its will.
    func onDisconnected(_ session: Session, will: StoredWill?) {
        session.connection?.jobs.noteUnfinishedJob(of: session)
        session.connection = nil
        session.timers.invalidate()
        session.since = self.shared.wallClock()
        let expiry = session.state.expirySeconds
        self.publishOrDelay(will, of: session)
        guard expiry > 0 else {
            self.end(session, .disconnected)
            return
        }
        self.storeSession(session, disconnectedAt: self.nowMilliseconds)
        self.storeConfirmation(of: session)
        self.tails.shrinkQueue(of: session)
        session.state.releaseEmptyBuffers()
        self.setOfflineInGroups(session, true)
        if expiry != .max { session.timers.end(at: self.due(afterSeconds: expiry)) }
        self.scheduleTimer(of: session)
    }

    /// Converts a time of the broker's clock (`nowMilliseconds`) to a deadline of the event loop's clock.
    func due(at time: UInt64) -> NIODeadline {
        time > self.nowMilliseconds ? self.now + .milliseconds(Int64(clamping: time - self.nowMilliseconds)) : self.now
    }

    /// The deadline that is `seconds` from the current time, not from the beginning of the tick. [MQTT-3.1.2-8],
    /// [MQTT-4.1.0-2]
    func due(afterSeconds seconds: some BinaryInteger) -> NIODeadline {
        self.eventLoop.now + .seconds(Int64(clamping: seconds))
    }

    /// Expires an offline session or publishes its will, if either is due.
    func onTimer(of session: Session) {
        if session.delayedWill != nil, self.shared.wills.awaitsRoutes.load(ordering: .relaxed) {
            RecoveryBranch.willWaitsForRoutes.mark()
            return self.scheduleTimer(of: session)
        }
        if self.now >= session.timers.nextDue, session.state.willPostponedSeconds > 0 {
            session.delayedWill?.id.markPresumed()
        }
        if self.now >= session.timers.endDue { self.provisional.extendIfAwaited(session) }
        if self.now >= session.timers.endDue {
            self.statistics.sessionsExpired += 1
            self.end(session, .expired)
            return
        }
        self.publishDueWill(of: session)
        self.scheduleTimer(of: session)
    }

    func scheduleTimer(of session: Session) {
        DirectorySweep.endIfUserIsDeleted(session, on: self)
        // A restored or migrated session has routes for all of its shared subscriptions.
        if !session.state.shares.isEmpty {
            self.onRulesChanged(for: session)
            self.jobs.review(session)
        }
        let due = session.timers.nextDue
        guard due < .distantFuture else { return }
        self.schedule(
            .session(token: session.location.token, generation: session.timers.generation, slot: session.slot),
            at: session.timerReach.next(until: due, now: self.now)
        )
    }

    /// Tells a session's share groups whether its client is connected.
    func setOfflineInGroups(_ session: Session, _ isOffline: Bool) {
        guard session.state.isOfflineInGroups != isOffline else { return }
        session.state.isOfflineInGroups = isOffline
        let shares = session.state.subscriptions.keys.filter { session.state.shares.number(of: $0.bytes) != nil }
        let operations = shares.map { RouteOperation.setOffline(filter: $0.bytes, session.subscriberID, isOffline) }
        if !operations.isEmpty { self.shared.routes.apply(operations) }
    }
}
