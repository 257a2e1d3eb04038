import NIOCore
import Protocol

/// Sessions that outlive the process. Each is stored under a number.
extension Shard {
    /// Stores a session as it is now, or forgets it if it ends with its connection.
    ///
    /// A session with a tail stays in the storage until it ends, even if its expiry is 0. A later process then drops
    /// it.
    ///
    /// - Parameter disconnectedAt: by the broker's clock; 0 while the client is connected.
    func storeSession(_ session: Session, disconnectedAt: UInt64) {
        guard self.shared.storage != nil else { return }
        guard session.state.expirySeconds > 0 || session.state.log.tail.count > 0 || session.state.provisional != nil
        else {
            return self.forgetStored(session)
        }
        if session.state.storedNumber == 0 { session.state.storedNumber = self.shared.makeSessionNumber() }
        if disconnectedAt != 0, session.state.hasResumeMark { self.reconciler.deleteMark(of: session) }
        self.reconciler.storeMark(of: session)
        self.store(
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

    /// Removes a session from the storage.
    ///
    /// - Parameter hasEnded: false if it continues elsewhere.
    func forgetStored(_ session: Session, hasEnded: Bool = true) {
        guard session.state.storedNumber != 0 else { return }
        if hasEnded { self.reconciler.onEnded(session, storedAs: session.state.storedNumber) }
        self.reconciler.deleteMark(of: session)
        self.reconciler.histories.deleteRows(of: session)
        BridgeReceipts(shard: self, session: session).deleteAllStored()
        OwedReleases(shard: self, session: session).deleteAllStored()
        self.storeChanges(of: session)
        for message in session.state.log.storedMessages {
            self.store(.delete(.delivery(session: session.state.storedNumber, message: message)))
        }
        self.store(session.state.log.endOfSession(session.state.storedNumber))
        session.state.log.forgetNumbers()
        session.state.storedNumber = 0
        session.state.isConfirmationStored = false
    }

    /// - Parameter cursor: how far retained messages have been sent for it; nil if none are left.
    func storeSubscription(
        _ filter: [UInt8],
        _ held: HeldSubscription,
        of session: Session,
        retainedFrom cursor: RetainedCursor?
    ) {
        guard session.state.storedNumber != 0 else { return }
        self.store(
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
        self.store(.delete(.subscription(session: session.state.storedNumber, filter: filter)))
    }

    /// Takes in a stored session of an earlier process. The caller starts its timer.
    ///
    /// - Returns: its routes.
    func adopt(_ loaded: LoadedSession, owner: SessionDirectory.Owner) -> [RouteOperation] {
        let session = self.makeSession(loaded.clientID, owner: owner, phase: .present)
        session.state = loaded.state
        session.lacksEarlier(self.shared)
        session.since = self.wallTime(ago: self.nowMilliseconds - min(loaded.disconnectedAt, self.nowMilliseconds))
        session.wasSubscribed = !loaded.state.subscriptions.isEmpty
        session.state.isAwayInGroups = true
        if let standsIn = self.shared.configuration.standsIn {
            session.state.log.lastPacketID &+= standsIn.packetIDsAhead
            let copied = loaded.state.unconfirmed.all
            session.state.former = standsIn.former.former(of: loaded.state.storedNumber, copied: copied)
            self.delivery.copiedShares?.add(loaded.state, of: loaded.clientID)
        }
        self.reconciler.onLoaded(session)
        if let endsAt = loaded.endsAt { session.endDue = self.due(at: endsAt) }
        if let (will, dueAt) = loaded.will {
            session.delayedWill = will
            session.willNumber = loaded.state.storedNumber
            session.willDue = self.due(at: dueAt)
            session.noteWillPostponement()
        }
        var operations: [RouteOperation] = []
        for (filter, held) in loaded.state.subscriptions {
            let share = loaded.state.shares.number(of: filter.bytes)
            var route = Route(
                subscriber: session.subscriberID,
                options: held.options,
                subscriptionIdentifier: held.identifier,
                share: share ?? 0
            )
            route.options.isStored = true
            route.options.isKept = true
            route.options.needsNoRepeated = true
            operations.append(.subscribe(filter: filter.bytes, route))
            if share != nil { operations.append(.setAway(filter: filter.bytes, session.subscriberID, true)) }
        }
        return session.marked(operations)
    }
}

/// A session as it was stored by an earlier process.
struct LoadedSession: Sendable {
    var clientID: ClientID
    var state: SessionState
    /// By the broker's clock.
    var disconnectedAt: UInt64
    /// The client was connected when that process ended.
    let wasConnected: Bool
    /// The will whose delay runs, and when it is due.
    var will: (StoredWill, dueAt: UInt64)?
    /// Memory that its messages take so far.
    private var memory = 0
    /// The last message of the tail that the client is known to have received; 0 for none.
    private(set) var receivedThrough: UInt64 = 0

    /// - Parameters:
    ///   - nowMilliseconds: counts as the time of the disconnect if the client was connected until the end.
    ///   - wallLead: how far the wall clock is ahead of the broker's.
    init(_ stored: Stored.Session, nowMilliseconds: UInt64, wallLead: Int64) {
        self.clientID = ClientID(text: stored.clientID)
        self.state = SessionState()
        self.state.needsNoRepeated = true
        self.state.storedNumber = stored.number
        self.state.userName = stored.userName.map { UserName($0) }
        self.state.expirySeconds = stored.expirySeconds
        self.wasConnected = stored.disconnectedAt == 0
        // A clock that was set back must not prolong the session.
        self.disconnectedAt = self.wasConnected ? nowMilliseconds : min(stored.disconnectedAt, nowMilliseconds)
        self.state.epoch =
            self.wasConnected
            ? LoadedEpoch.unknown : LoadedEpoch.estimate(disconnectedAt: stored.disconnectedAt.shifted(by: wallLead))
    }

    mutating func add(_ stored: Stored.Subscription) {
        let held = HeldSubscription(
            options: SubscriptionOptions(rawValue: stored.options & 0b1111),
            identifier: stored.identifier
        )
        guard self.state.subscriptions.updateValue(held, forKey: FilterKey(stored.filter)) == nil else { return }
        self.state.filterBytes += stored.filter.count
        if stored.share != 0 { self.state.shares.restore(stored.filter, number: stored.share) }
        guard let topic = stored.retainedFrom else { return }
        self.state.retained.append(
            RetainedDelivery(
                filter: stored.filter,
                options: held.options,
                subscriptionIdentifier: held.identifier,
                cursor: RetainedCursor(key: topic),
                isStored: true
            )
        )
    }

    /// Whether the next message fits into memory, where waiting ones may take `memory` bytes. If so it is counted.
    mutating func takes(_ stored: Stored.Delivery, memory: Int) -> Bool {
        guard self.memory < memory || !self.state.shares.isEmpty else { return false }
        self.memory += Int(stored.size) + OutboundLog.entryBytes
        return true
    }

    /// Adds a message. They must come in the order of their numbers.
    ///
    /// - Returns: false if it is malformed.
    mutating func add(_ stored: Stored.Delivery, record: [UInt8]) -> Bool {
        guard let entry = OutboundLog.Entry(stored) else { return false }
        return record.withUnsafeBytes { record in
            guard MessageRecord.read(record) != nil else { return false }
            self.state.log.restore(record, entry)
            return true
        }
    }

    /// Adds a message that stays in the storage.
    mutating func addToTail(_ stored: Stored.Delivery) {
        self.state.log.restoreInTail(stored)
        if stored.isReceived { self.receivedThrough = stored.message }
    }

    /// Adds further messages that stay in the storage.
    mutating func addToTail(_ summary: TailSummary) {
        self.state.log.extendTail(summary)
        self.receivedThrough = max(self.receivedThrough, summary.receivedThrough)
    }

    /// Adds a receipt. They must come in the order of their packet identifiers.
    mutating func add(_ stored: Stored.Receipt) {
        guard stored.packetID != Shard.confirmationID else {
            self.state.isConfirmationStored = true
            return
        }
        _ = self.state.received.insert(stored.packetID)
        if !self.state.isConfirmationStored { _ = self.state.unconfirmed.insert(stored.packetID) }
    }

    /// Share groups with this client as a connected member.
    var servedGroups: [FilterKey] { self.wasConnected ? self.state.subscriptions.keys.filter(\.isShared) : [] }

    /// When the session ends, by the broker's clock; nil for never.
    var endsAt: UInt64? {
        guard self.state.expirySeconds != .max else { return nil }
        let seconds = UInt64(self.state.expirySeconds) + self.state.postponedEndSeconds
        let (end, isOver) = self.disconnectedAt.addingReportingOverflow(seconds * 1000)
        return isOver ? nil : end
    }
}
