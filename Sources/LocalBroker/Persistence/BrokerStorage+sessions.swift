import Logging
import NIOCore
import Protocol
import Support
import Synchronization

/// Loads the sessions of an earlier process.
extension BrokerStorage {
    /// How many queued messages are read at startup. The others are read when their clients connect.
    static let loadedCountMax = 20_000
    private static let loadedBytesMax: Int = 4 << 20
    private static let mergeSecondsMax: UInt32 = 60
    /// How many sessions are passed to a shard at a time.
    private static let installedCountMax: Int = 256

    /// A session that is being loaded. This is a class because a large dictionary value would be copied on each change.
    private final class Loading {
        var session: LoadedSession
        /// The session was stored as provisional, so the stored time of its will already includes the postponement.
        var wasProvisional: Bool = false
        let isOutbox: Bool

        init(_ session: LoadedSession) {
            self.session = session
            self.isOutbox = session.clientID.text.hasPrefix(StoredOutbox.clientPrefix)
        }

        var isResidualQueue: Bool { self.session.state.provisional?.isResidualQueue == true }
    }

    /// Assigns every stored session to a shard. When this returns, their routes are in effect.
    ///
    /// - Parameter areAdopted: other nodes have adopted all sessions, so they are deleted here.
    /// - Parameter hasPromotedReplica: another node has promoted an older replica of the sessions, and may have their
    ///   clients.
    /// - Returns: how many sessions were deleted because of `areAdopted`.
    /// - Throws: `BrokerError` if the storage cannot be read.
    @discardableResult
    func loadSessions(
        into shards: [NIOLoopBound<Shard>],
        _ shared: BrokerShared,
        areAdopted: Bool = false,
        hasPromotedReplica: Bool = false
    ) async throws -> Int {
        let nowMilliseconds = self.clock.startMilliseconds
        var wallLead = Int64(clamping: shared.wallClock()) - Int64(clamping: nowMilliseconds)
        wallLead -= Int64(clamping: self.downtime.untrustedMilliseconds)
        if shared.configuration.promotion != nil { wallLead -= PromotionSettings.clockError }
        let promotion: PromotionSettings? = shared.configuration.promotion
        var histories: StoredHistories = StoredHistories()
        var fingerprints: StoredFingerprints = StoredFingerprints()
        var releases: StoredReleases = StoredReleases()
        var outbox = StoredOutbox()
        var marks: [String: String] = [:]
        try await self.forEach(.settings) { value in
            if case .setting(let setting) = value {
                histories.add(setting)
                fingerprints.add(setting)
                releases.add(setting)
                outbox.add(setting)
                shared.absence.endedSessions.withLock { $0.load(setting) }
            }
            guard case .setting(let mark) = value, mark.name.hasPrefix(ProvisionalSession.settingPrefix) else { return }
            marks[mark.name] = mark.value
        }
        var (sessions, expired) = try await self.readSessions(
            nowMilliseconds: nowMilliseconds,
            wallLead: wallLead,
            marks: marks,
            promotion: promotion,
            willDelaySeconds: shared.configuration.failoverWillDelay.map { UInt32(intervalOf: $0) },
            hasPromotedReplica: hasPromotedReplica
        )
        let adoptedCount = areAdopted ? sessions.values.count(where: { !$0.isOutbox }) : 0
        if areAdopted {
            for number in sessions.keys { self.submit(.delete(.session(number))) }
            sessions = [:]
        }
        try await self.forEach(.subscriptions) { value in
            guard case .subscription(let subscription) = value else { return }
            let isValid = subscription.filter.withUnsafeBytes { TopicFilter.isValid($0, shared: true) }
            if isValid, !areAdopted, subscription.share != 0, sessions[subscription.session] == nil,
                let ended: Stored.Session = expired[subscription.session]
            {
                sessions[ended.number] = self.keepJobs(of: ended, nowMilliseconds: nowMilliseconds, wallLead: wallLead)
            }
            if isValid, sessions[subscription.session] != nil,
                subscription.share != 0 || expired[subscription.session] == nil
            {
                sessions[subscription.session]?.session.add(subscription)
            } else {
                // The subscription's session has been adopted, or the database is corrupt.
                if isValid, areAdopted { outbox.add(adopted: subscription) }
                self.submit(.delete(value.key))
            }
        }
        var willOwners: [UInt64: OfflineAccess.Owner] = [:]
        for (number, ended) in expired.sorted(by: { $0.key < $1.key }) {
            if sessions[number] == nil { self.submit(.delete(.session(number))) }
            // The will of a session that is not persistent stays stored until it is published.
            if ended.expirySeconds != 0 { self.submit(.delete(.will(session: number))) }
            willOwners[number] = OfflineAccess.Owner(
                clientID: ClientID(text: ended.clientID),
                userName: ended.userName.map { UserName($0) }
            )
        }
        for (number, loading) in sessions {
            loading.session.add(
                releases.takeIdentifiers(session: number),
                windowMax: shared.configuration.maximumInflight
            )
        }
        let (last, lastOrphan) = try await self.readMessages(into: sessions)
        let hadPeers: Bool = self.hadReplicas || !outbox.settings.isEmpty
        try await self.forEach(.receipts) { value in
            guard case .receipt(let receipt) = value else { return }
            guard let loading: Loading = sessions[receipt.session] else { return self.submit(.delete(value.key)) }
            loading.session.add(receipt)
            // Delete an unconfirmed receipt. Otherwise the next process would assume that all stored sessions have the
            // receipt's message, even sessions that arrive after this start.
            if hadPeers, promotion == nil, loading.session.state.unconfirmed.contains(receipt.packetID) {
                self.submit(.delete(value.key))
            }
        }
        var (wills, lastWill) = try await self.readWills(
            into: sessions,
            shared,
            nowMilliseconds: nowMilliseconds,
            isPromoted: promotion != nil
        )
        if areAdopted {
            // The adopting nodes have taken over the wills too.
            for will in wills { self.submit(.delete(.will(session: will.session))) }
            wills = []
        }
        for will in wills where willOwners[will.session] == nil {
            guard let session: LoadedSession = sessions[will.session]?.session else { continue }
            willOwners[will.session] = OfflineAccess.Owner(clientID: session.clientID, userName: session.state.userName)
        }
        shared.lastSessionNumber.store(max(sessions.keys.max() ?? 0, lastWill, lastOrphan), ordering: .relaxed)
        for (number, loading) in sessions.filter(\.value.isOutbox).sorted(by: { $0.key < $1.key }) {
            outbox.add(loading.session.state)
            sessions[number] = nil
        }
        let servedGroups = Set(sessions.values.lazy.flatMap(\.session.servedGroups))
        var parts = [[(Loading, SessionShardMap.Location)]](repeating: [], count: shards.count)
        shared.directory.reserveCapacity(sessions.count)
        var residualQueues: [[LoadedSession]] = Array(repeating: [], count: shards.count)
        // If a client has two sessions, the later one wins: the end of the earlier one was not stored in time. Residual
        // queues come last, and add their messages to the session that has won.
        let ordered: [UInt64] = sessions.keys.sorted(by: >)
        for number in ordered.filter({ sessions[$0]?.isResidualQueue == false })
            + ordered.filter({ sessions[$0]?.isResidualQueue == true })
        {
            // From here on, only `parts` refers to the session, so that `install` can free it.
            guard let loading: Loading = sessions.removeValue(forKey: number) else { continue }
            var session = loading.session
            let existing: SessionShardMap.Location? = shared.directory.location(of: session.clientID)
            if loading.isResidualQueue { Self.noteResidualQueue(session, shared) }
            if loading.isResidualQueue, let existing {
                residualQueues[existing.shard].append(session)
                marks[ProvisionalSession.settingName(ofSession: number)] = nil
                continue
            }
            // A residual queue's messages do not count as inherited, because neither the client nor the original
            // session has received them.
            let known: SessionQueue = loading.isResidualQueue ? SessionQueue() : session.state.queue
            if !loading.wasProvisional || loading.isResidualQueue {
                // If this replica was promoted before, it has also queued messages that its primary never had, so none
                // of its queue counts as inherited.
                let wasPromoted: Bool = promotion != nil && self.lastBootEpoch != 0
                session.state.provisional = session.state.provisional?.inheriting(wasPromoted ? SessionQueue() : known)
            }
            session.state.history = histories.take(session: number, client: session.clientID)
            if hadPeers || promotion != nil || session.state.hasHistory {
                // With stored identifiers, all messages that may have been sent are already marked as in flight, so the
                // ledger does not need the queue.
                session.state.ledger = SessionLedger(restoring: session.identifiers == nil ? known : SessionQueue())
                session.state.ledger?.addHome(
                    SessionHome(
                        node: promotion?.failedPrimaries.node ?? self.lastBootEpoch,
                        number: number,
                        batch: promotion?.batch ?? self.lastPosition?.number ?? 0
                    )
                )
            }
            let shard = Int(number % UInt64(shards.count))
            if existing == nil,
                let claim = shared.directory.claim(session.clientID, shard: shard, userName: session.state.userName)
            {
                if let stored = fingerprints.take(session: number, receipts: session.state.received) {
                    session.state.fingerprints = stored.fingerprints
                    for change in stored.changes { self.submit(change) }
                }
                session.state.owedReleases = releases.take(session: number)
                loading.session = session
                parts[shard].append((loading, claim.location))
                if let mark = session.state.provisional?.setting(ofSession: number, client: session.clientID),
                    marks.removeValue(forKey: mark.name) != mark.value
                {
                    self.submit(.put(.setting(mark)))
                }
                if session.state.importMark != 0 { marks[ProvisionalSession.settingName(ofSession: number)] = nil }
            } else {
                for message in session.state.queue.storedMessages {
                    self.submit(.delete(.delivery(session: number, message: message)))
                }
                let rows: [JournalEntry] = session.state.history?.takeDeletions(session: number) ?? []
                for row in rows { self.submit(row) }
                self.submit(.delete(.setting(StoredIdentifiers.name(session: number))))
                self.submit(session.state.queue.endOfSession(number))
            }
        }
        for name in histories.unusedNames + fingerprints.unusedNames { self.submit(.delete(.setting(name))) }
        for name in releases.unusedNames { self.submit(.delete(.setting(name))) }
        for name in marks.keys { self.submit(.delete(.setting(name))) }
        for (index, shard) in shards.enumerated() {
            try await shard.eventLoop.submit { [count = parts[index].count] in
                shard.value.continueMessages(from: last)
                shard.value.delivery.groupsServedBefore = servedGroups
                shard.value.sessions.reserveCapacity(count)
            }.get()
            try await Self.install(&parts[index], in: shard, shared)
        }
        let lacksWills: Bool = lastWill == 0
        shared.wills.awaitsRoutes.store(true, ordering: .relaxed)
        // A will that is due must not be published before the routes of all shards exist.
        for (shard, folded) in zip(shards, residualQueues) {
            try await shard.eventLoop.submit {
                for residualQueue in folded.reversed() { shard.value.migration.fold(residualQueue) }
                for session in shard.value.sessions.values {
                    session.mayLackWill = session.origin == .loadedConnected && lacksWills
                    shard.value.scheduleTimer(of: session)
                }
            }.get()
        }
        if let shard = shards.first {
            let left: [WillStore.Orphan] = wills.map { ($0, willOwners[$0.session]) }
            try await shard.eventLoop.submit { [outbox] in
                shard.value.willStore.load(left)
                shard.value.loadedOutbox = outbox
            }.get()
        }
        shared.downtime.begin(self.downtime, lastMessage: last)
        shared.abandoned.outages = self.outages
        self.noteUse()
        return adoptedCount
    }

    /// Moves sessions to their shard, and waits until their routes are in effect.
    ///
    /// They move a few at a time, and each loaded form is freed as it goes. Otherwise all sessions would be in memory
    /// twice, and the shard's event loop would be blocked until the last one is installed.
    private static func install(
        _ sessions: inout [(Loading, SessionShardMap.Location)],
        in shard: NIOLoopBound<Shard>,
        _ shared: BrokerShared
    ) async throws {
        sessions.reverse()
        while !sessions.isEmpty {
            let part = sessions.suffix(Self.installedCountMax).reversed().map { ($0.0.session, $0.1) }
            sessions.removeLast(part.count)
            let operations: [RouteOperation] = try await shard.eventLoop.submit {
                shard.value.beginTick()
                return part.flatMap { shard.value.adopt($0.0, location: $0.1) }
            }.get()
            await withCheckedContinuation { continuation in
                shared.routes.apply(operations, published: { continuation.resume() })
            }
        }
    }

    /// Turns the expired session of a share group's member into `OrphanedJobs`.
    private func keepJobs(of ended: Stored.Session, nowMilliseconds: UInt64, wallLead: Int64) -> Loading {
        let stored = Stored.Session(
            number: ended.number,
            clientID: OrphanedJobs.clientID(for: ClientID(text: ended.clientID), storedAs: ended.number).text,
            userName: nil,
            expirySeconds: .max,
            disconnectedAt: max(1, nowMilliseconds)
        )
        self.submit(.put(.session(stored)))
        return Loading(LoadedSession(stored, nowMilliseconds: nowMilliseconds, wallLead: wallLead))
    }

    private static func noteResidualQueue(_ residualQueue: LoadedSession, _ shared: BrokerShared) {
        let clientID: String = residualQueue.clientID.text
        shared.reconciliation.loadedResidualQueues.withLock { _ = $0.insert(clientID) }
        shared.configuration.logger.debug(
            "session remnant loaded",
            metadata: ["client": "\(clientID.logged)", "count": "\(residualQueue.state.queue.waitingCount)"]
        )
    }

    /// Assigns delayed wills to their sessions. If a client was connected when the last process ended, its delay begins
    /// now.
    ///
    /// - Returns: the wills to publish at once, and the highest session number of any will.
    private func readWills(
        into sessions: [UInt64: Loading],
        _ shared: BrokerShared,
        nowMilliseconds: UInt64,
        isPromoted: Bool
    ) async throws -> (due: [Stored.Will], last: UInt64) {
        var due: [Stored.Will] = []
        var last: UInt64 = 0
        try await self.forEach(.wills) { value in
            guard case .will(var stored) = value else { return }
            last = max(last, stored.session)
            // The node may have failed before it announced the connection, and a peer may still send an earlier will.
            if let id: MessageID = stored.record.withUnsafeBytes({ MessageRecord.read($0)?.id }), id.isWill {
                shared.observe(epoch: id.connection.epoch)
                shared.wills.note([id.connection], nowSeconds: 0)
            }
            let wasConnected = stored.dueAt == 0
            let loading: Loading? = sessions[stored.session].flatMap { $0.session.clientID.holdsJobs ? nil : $0 }
            if let loading, !loading.wasProvisional,
                let limit: UInt32 = shared.configuration.promotion?.willsHeldSeconds
            {
                let seconds: UInt32 =
                    shared.configuration.failoverWillDelay.map { max(1, UInt32(intervalOf: $0)) }
                    ?? ProvisionalSession.failoverSeconds(
                        keepAlive: StoredWill(stored)?.keepAliveSeconds ?? 0,
                        atMost: limit
                    )
                loading.session.state.provisional = loading.session.state.provisional?.postponingWill(by: seconds)
            }
            // The delay ends when the session expires, even if a provisional session is kept for longer.
            let delaySeconds: UInt32 = min(stored.delaySeconds, loading?.session.state.expirySeconds ?? .max)
            let latest = nowMilliseconds + UInt64(delaySeconds) * 1000
            let heldSeconds: UInt32 = loading?.session.state.provisional?.willPostponedSeconds ?? 0
            let postponement: UInt64 = UInt64(heldSeconds) * 1000
            if loading?.wasProvisional == true { stored.dueAt -= min(stored.dueAt, postponement) }
            // An overdue will must migrate with its session, as a promoted replica publishes none without proof of
            // death.
            if heldSeconds > 0, isPromoted { stored.dueAt = max(stored.dueAt, nowMilliseconds) }
            stored.dueAt = (wasConnected ? latest : min(stored.dueAt, latest)) + postponement
            guard loading != nil, stored.dueAt > nowMilliseconds, let will = StoredWill(stored) else {
                due.append(stored)
                return
            }
            sessions[stored.session]?.session.will = (will, stored.dueAt)
            if wasConnected || heldSeconds > 0 { self.submit(.put(.will(stored))) }
        }
        return (due, last)
    }

    /// Loads messages into their sessions' queues, and counts those that stay in the tails.
    ///
    /// The writer deletes deliveries without a session in the background. It needs those delivery rows to find their
    /// messages, so sessions that end during loading must not be removed with `deleteSession`.
    ///
    /// - Returns: the highest message number, and the highest session number of a delivery without a session.
    private func readMessages(into sessions: [UInt64: Loading]) async throws -> (last: UInt64, lastOrphan: UInt64) {
        var last: UInt64 = 0
        var counts: MessageCounts = MessageCounts()
        var orphans: Set<UInt64> = []
        var loadedCount = 0
        var loadedBytes: Int = 0
        // Deliveries are ordered by session.
        var current: (number: UInt64, loading: Loading?)?
        func loadingSession(of delivery: Stored.Delivery) -> Loading? {
            if current?.number != delivery.session { current = (delivery.session, sessions[delivery.session]) }
            return current?.loading
        }
        try await self.forEachDelivery { delivery in
            counts.add(delivery.message)
            last = max(last, delivery.message)
            if loadingSession(of: delivery)?.isOutbox == true { return false }
            // Always read a residual queue's messages, because they may have to move to another session.
            if loadingSession(of: delivery)?.isResidualQueue == true { return true }
            let hasRoom: Bool = loadedCount < Self.loadedCountMax && loadedBytes < Self.loadedBytesMax
            let memory = hasRoom ? self.queueMemoryBytes : 0
            guard loadingSession(of: delivery)?.session.takes(delivery, memory: memory) == true else { return false }
            loadedCount += 1
            loadedBytes += Int(delivery.size)
            return true
        } _: { delivery, message in
            guard let loading = loadingSession(of: delivery) else {
                orphans.insert(delivery.session)
                return
            }
            guard let message else { return loading.session.addToTail(delivery) }
            if loading.session.add(message) { return }
            self.submit(.delete(.delivery(session: delivery.session, message: delivery.message)))
        } isInTail: { session in
            sessions[session].map { $0.session.state.queue.tail.count > 0 } ?? true
        } onTail: { session, tail in
            for message in tail.messages { counts.add(message) }
            last = max(last, tail.messages.last ?? 0)
            sessions[session]?.session.addToTail(tail)
        }
        // If the client has received a message, the messages before it in the queue must have been sent too.
        for (number, loading) in sessions {
            if let identifiers: StoredIdentifiers = loading.session.finishQueue() {
                self.submit(.put(.setting(identifiers.setting(ofSession: number))))
            }
            guard loading.session.receivedThrough != 0 else { continue }
            let (after, through) = (loading.session.state.queue.tail.after, loading.session.receivedThrough)
            try await self.forEachMessage(of: number, after: after, through: through) { message in
                loading.session.state.queue.removeFromTail(message.delivery)
                if !loading.session.add(message) {
                    self.submit(.delete(.delivery(session: number, message: message.delivery.message)))
                }
            }
        }
        self.writer.onLoaded(counts, orphans: orphans)
        return (last, orphans.max() ?? 0)
    }

    /// Reads the sessions, keyed by number. The caller deletes the expired ones. If a client was connected when the
    /// last process ended, its disconnect is stored now, so that its session expires on time even if the broker keeps
    /// restarting.
    ///
    /// - Parameter wallLead: how far the wall clock is ahead of the broker's. Sessions of one client are ordered by the
    ///   wall clock.
    /// - Parameter marks: the settings of provisional sessions, by name.
    private func readSessions(
        nowMilliseconds: UInt64,
        wallLead: Int64,
        marks: [String: String],
        promotion: PromotionSettings?,
        willDelaySeconds: UInt32?,
        hasPromotedReplica: Bool
    ) async throws -> (sessions: [UInt64: Loading], expired: [UInt64: Stored.Session]) {
        var sessions: [UInt64: Loading] = [:]
        var expired: [UInt64: Stored.Session] = [:]
        try await self.forEach(.sessions) { value in
            guard case .session(var stored) = value else { return }
            var session = LoadedSession(stored, nowMilliseconds: nowMilliseconds, wallLead: wallLead)
            if !marks.isEmpty, let mark = marks[ProvisionalSession.settingName(ofSession: stored.number)] {
                session.state.importMark = ImportMark.mark(settingValue: mark, client: session.clientID)
                if !session.wasConnected {
                    session.state.provisional = ProvisionalSession(settingValue: mark, client: session.clientID)
                } else if let epoch: UInt64 = LoadedEpoch.resumedAt(settingValue: mark, client: session.clientID) {
                    session.state.epoch = epoch
                }
            }
            let wasProvisional: Bool = session.state.provisional != nil
            if !wasProvisional, let promotion, promotion.willsHeldSeconds > 0 {
                let postponedSeconds: UInt32 = max(promotion.willsHeldSeconds, willDelaySeconds ?? 0)
                session.state.provisional = ProvisionalSession(
                    original: SessionHome(
                        node: promotion.failedPrimaries.node,
                        number: stored.number,
                        batch: promotion.batch
                    ),
                    willPostponedSeconds: promotion.willsHeldSeconds,
                    // The expiry is postponed too, because the end of the session would publish its will early.
                    expiryPostponedSeconds: session.wasConnected ? postponedSeconds : 0
                )
            } else if hasPromotedReplica, session.wasConnected {
                // The session's will must wait for the merge, which shows whether the client has reconnected elsewhere.
                session.state.provisional = ProvisionalSession(
                    original: SessionHome(
                        node: self.lastBootEpoch,
                        number: stored.number,
                        batch: self.lastPosition?.number ?? .max
                    ),
                    willPostponedSeconds: Self.mergeSecondsMax,
                    expiryPostponedSeconds: Self.mergeSecondsMax
                )
            }
            if let provisional = session.state.provisional { session.state.epoch = provisional.sessionEpoch }
            let unconfirmed: UInt64 = promotion?.unconfirmedDowntime ?? self.downtime.unconfirmedMilliseconds
            if unconfirmed > 0, !session.wasConnected, stored.expirySeconds != .max {
                // `Shard.countDowntime` subtracts this time again once the date is confirmed.
                session.disconnectedAt = min(session.disconnectedAt + unconfirmed, nowMilliseconds)
                stored.disconnectedAt = session.disconnectedAt
                self.submit(.put(.session(stored)))
            }
            guard session.state.awaitsOriginal || session.endsAt ?? .max > nowMilliseconds else {
                expired[stored.number] = stored
                return
            }
            sessions[stored.number] = Loading(session)
            sessions[stored.number]?.wasProvisional = wasProvisional
            guard stored.disconnectedAt == 0 else { return }
            stored.disconnectedAt = nowMilliseconds
            self.submit(.put(.session(stored)))
        }
        return (sessions, expired)
    }
}
