import NIOCore
import Protocol

/// Sessions that outlive the process. Each is stored under a number.
extension Shard {
    /// Stores a session's current state, or deletes it from storage if it ends with its connection.
    ///
    /// A session with a tail stays in storage until it ends, even if its expiry interval is 0. If the process ends
    /// first, the next process drops the session.
    ///
    /// - Parameter disconnectedAt: by the broker's clock; 0 while the client is connected.
    func storeSession(_ session: Session, disconnectedAt: UInt64) {
        session.disconnectedAt = disconnectedAt
        guard self.shared.storage != nil else { return }
        guard session.state.expirySeconds > 0 || session.state.queue.tail.count > 0 || session.state.provisional != nil
        else {
            return self.forgetStored(session)
        }
        if session.state.storedNumber == 0 {
            session.state.storedNumber = self.shared.makeSessionNumber()
            session.lifecycle.onNumbered()
        }
        if disconnectedAt != 0, session.state.hasResumeMark { self.provisional.deleteMark(of: session) }
        self.provisional.storeMark(of: session)
        self.storeIdentifiers(of: session)
        self.journal.store(
            .put(
                .session(
                    Stored.Session(
                        number: session.state.storedNumber,
                        clientID: session.clientID.text,
                        userName: session.state.userName?.text,
                        expirySeconds: session.state.expirySeconds,
                        disconnectedAt: disconnectedAt
                    )
                )
            )
        )
    }

    private func storeIdentifiers(of session: Session) {
        guard session.state.queue.staysInRange else { return }
        let unreceived: Int = session.state.queue.entries.prefix(session.state.queue.inFlight).count {
            $0.state == .awaitingReceived
        }
        let isOffline: Bool = session.connection == nil && session.phase == .present
        let identifiers = StoredIdentifiers(
            range: IdentifierRange(containing: session.state.queue.lastPacketID),
            possiblySent: max(unreceived, isOffline ? 0 : session.connection?.connect.window ?? session.window)
        )
        self.journal.store(.put(.setting(identifiers.setting(ofSession: session.state.storedNumber))))
    }

    /// Deletes the settings that storage has for a session: its marks, history, fingerprints, owed releases and
    /// identifier range.
    func deleteExchanges(of session: Session) {
        self.provisional.deleteMark(of: session)
        self.reconciler.histories.deleteRows(of: session)
        PublisherReceipts(shard: self, session: session).deleteAllStored()
        OwedReleases(shard: self, session: session).deleteAllStored()
        guard session.state.queue.staysInRange else { return }
        self.journal.store(.delete(.setting(StoredIdentifiers.name(session: session.state.storedNumber))))
    }

    /// Removes a session from the storage.
    ///
    /// - Parameter hasEnded: false if the session continues elsewhere.
    func forgetStored(_ session: Session, hasEnded: Bool = true) {
        guard session.state.storedNumber != 0 else { return }
        if hasEnded { self.provisional.onEnded(session, storedAs: session.state.storedNumber) }
        self.deleteExchanges(of: session)
        self.journal.storeChanges(of: session)
        for message in session.state.queue.storedMessages {
            self.journal.store(.delete(.delivery(session: session.state.storedNumber, message: message)))
        }
        self.journal.store(session.state.queue.endOfSession(session.state.storedNumber))
        session.state.queue.forgetNumbers()
        session.state.storedNumber = 0
        session.state.isConfirmationStored = false
    }

    /// - Parameter cursor: how far the subscription's retained messages have been sent; nil if none are left.
    func storeSubscription(
        _ filter: [UInt8],
        _ held: HeldSubscription,
        of session: Session,
        retainedFrom cursor: RetainedCursor?
    ) {
        guard session.state.storedNumber != 0 else { return }
        // A bridge needs no identifier range, because it releases the identifiers that its remote broker holds.
        if held.options.qos == 2, !session.isBridge, !exchange(&session.state.queue.staysInRange, with: true) {
            self.storeIdentifiers(of: session)
        }
        self.journal.store(
            .put(
                .subscription(
                    Stored.Subscription(
                        session: session.state.storedNumber,
                        filter: filter,
                        options: held.options.rawValue & 0b1111,
                        identifier: held.identifier,
                        share: session.state.shares.number(of: filter) ?? 0,
                        retainedFrom: cursor?.key
                    )
                )
            )
        )
    }

    func forgetSubscription(_ filter: [UInt8], of session: Session) {
        guard session.state.storedNumber != 0 else { return }
        self.reconciler.onUnsubscribed(filter, of: session)
        self.journal.store(.delete(.subscription(session: session.state.storedNumber, filter: filter)))
    }

    /// Installs a session that an earlier process has stored. The caller starts its timer.
    ///
    /// - Returns: the session's routes.
    func adopt(_ loaded: LoadedSession, location: SessionShardMap.Location) -> [RouteOperation] {
        let lifecycle = SessionLifecycle(.present, origin: loaded.wasConnected ? .loadedConnected : .loadedOffline)
        let session = self.makeSession(loaded.clientID, location: location, lifecycle)
        session.state = loaded.state
        session.lacksEarlier(self.shared)
        session.disconnectedAt = loaded.disconnectedAt
        session.since = self.wallTime(ago: self.nowMilliseconds - min(loaded.disconnectedAt, self.nowMilliseconds))
        if !loaded.state.subscriptions.isEmpty { session.lifecycle.onRouted() }
        session.state.isOfflineInGroups = true
        if let promotion = self.shared.configuration.promotion {
            let replicated = loaded.state.unconfirmed.all
            session.state.failedPrimary = promotion.failedPrimaries.failedPrimary(
                of: loaded.state.storedNumber,
                replicated: replicated
            )
            self.delivery.replicatedShares?.add(loaded.state, of: loaded.clientID)
        }
        self.reconciler.onLoaded(session, identifiers: loaded.identifiers)
        if let endsAt = loaded.endsAt { session.timers.end(at: self.due(at: endsAt)) }
        if session.state.awaitsOriginal {
            session.timers.end(at: max(session.timers.endDue, self.now + ProvisionalSession.extensionTime))
        }
        if let (will, dueAt) = loaded.will {
            session.delayedWill = will
            session.storedWill = WillStore.Record(number: loaded.state.storedNumber)
            session.timers.publishWill(at: self.due(at: dueAt), postponedSeconds: session.state.willPostponedSeconds)
        }
        return self.routes(ofOffline: session)
    }

    /// Completes the loaded sessions, once the routes of all shards exist.
    func beginTimers(folding residualQueues: [LoadedSession], lacksWills: Bool) {
        for residualQueue in residualQueues.reversed() { self.migration.fold(residualQueue) }
        for session in self.sessions.values {
            session.mayLackWill = session.lifecycle.origin == .loadedConnected && lacksWills
            self.scheduleTimer(of: session)
        }
    }

    /// The routes of a persistent session whose client is offline.
    func routes(ofOffline session: Session) -> [RouteOperation] {
        var operations: [RouteOperation] = []
        for (filter, held) in session.state.subscriptions {
            let share = session.state.shares.number(of: filter.bytes)
            var route = Route(
                subscriber: session.subscriberID,
                options: held.options,
                subscriptionIdentifier: held.identifier,
                share: share ?? 0
            )
            route.options.isStored = self.shared.storage != nil
            route.options.isPersistent = true
            route.options.needsNoRepeated = true
            operations.append(.subscribe(filter: filter.bytes, route))
            if share != nil { operations.append(.setOffline(filter: filter.bytes, session.subscriberID, true)) }
        }
        return session.marked(operations)
    }
}
