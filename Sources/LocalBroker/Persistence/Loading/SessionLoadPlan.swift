import Protocol

/// Decides what becomes of the sessions that an earlier process has stored. It has no I/O and no clock.
///
/// The plan gets the stored tables in the order of its methods, so that no table is in memory twice. Its result is the
/// sessions for each shard, the wills to publish at once, and the `changes` that make storage agree with them.
struct SessionLoadPlan {
    /// What is known about this process and the earlier one.
    struct Start {
        var nowMilliseconds: UInt64
        /// How far the wall clock is ahead of the broker's. Sessions of one client are ordered by the wall clock.
        var wallLead: Int64 = 0
        /// Downtime that does not count towards expiry until the date is confirmed.
        var unconfirmedDowntime: UInt64 = 0
        var lastBootEpoch: UInt64 = 0
        var lastBatch: UInt64?
        var hadReplicas: Bool = false
        /// Other nodes have adopted all sessions, so they are deleted here.
        var areAdopted: Bool = false
        /// Another node has promoted an older replica of the sessions, and may have their clients.
        var hasPromotedReplica: Bool = false
        var configuration: BrokerConfiguration = BrokerConfiguration()
    }

    /// A session that is being loaded. This is a class because a large dictionary value would be copied on each change.
    final class Item {
        var session: LoadedSession
        var location: SessionShardMap.Location?
        /// The session was stored as provisional, so the stored time of its will already includes the postponement.
        fileprivate var wasProvisional: Bool = false
        let isOutbox: Bool

        fileprivate init(_ session: LoadedSession) {
            self.session = session
            self.isOutbox = session.clientID.text.hasPrefix(StoredOutbox.clientPrefix)
        }

        var isResidualQueue: Bool { self.session.state.provisional?.isResidualQueue == true }
    }

    /// What one shard gets. Each residual queue adds its messages to one of the sessions.
    struct Share {
        var sessions: [Item] = []
        var residualQueues: [LoadedSession] = []
    }

    private static let mergeSecondsMax: UInt32 = 60

    var changes: [JournalEntry] = []
    /// The sessions that continue, by number.
    private(set) var sessions: [UInt64: Item] = [:]
    private(set) var outbox: StoredOutbox = StoredOutbox()
    private(set) var adoptedCount: Int = 0
    /// The wills to publish at once.
    private(set) var dueWills: [WillStore.Orphan] = []
    /// The highest session number of any will; 0 if there is none.
    private(set) var lastWill: UInt64 = 0
    private let start: Start
    private var expired: [UInt64: Stored.Session] = [:]
    /// The values of the `SessionMark`s that no session has taken yet, by name.
    private var marks: [String: String] = [:]
    private var histories: StoredHistories = StoredHistories()
    private var fingerprints: StoredFingerprints = StoredFingerprints()
    private var releases: StoredReleases = StoredReleases()

    init(_ start: Start) {
        self.start = start
    }

    private var now: UInt64 { self.start.nowMilliseconds }
    private var promotion: PromotionSettings? { self.start.configuration.promotion }
    private var hadPeers: Bool { self.start.hadReplicas || !self.outbox.settings.isEmpty }
    private var willDelaySeconds: UInt32? { self.start.configuration.failoverWillDelay.map { UInt32(intervalOf: $0) } }

    // MARK: Settings and sessions

    mutating func add(_ setting: Stored.Setting) {
        self.histories.add(setting)
        self.fingerprints.add(setting)
        self.releases.add(setting)
        self.outbox.add(setting)
        if setting.name.hasPrefix(SessionMark.prefix) { self.marks[setting.name] = setting.value }
    }

    mutating func add(_ stored: Stored.Session) {
        var stored: Stored.Session = stored
        let item = Item(LoadedSession(stored, nowMilliseconds: self.now, wallLead: self.start.wallLead))
        self.applyMark(to: item)
        if let provisional: ProvisionalSession = self.makeProvisional(item) ?? item.session.state.provisional {
            (item.session.state.provisional, item.session.state.epoch) = (provisional, provisional.sessionEpoch)
        }
        if self.start.unconfirmedDowntime > 0, !item.session.wasConnected, stored.expirySeconds != .max {
            // `DowntimeReview` subtracts this time again once the date is confirmed.
            stored.disconnectedAt = min(item.session.disconnectedAt + self.start.unconfirmedDowntime, self.now)
            item.session.disconnectedAt = stored.disconnectedAt
            self.changes.append(.put(.session(stored)))
        }
        guard item.session.state.awaitsOriginal || item.session.endsAt ?? .max > self.now else {
            self.expired[stored.number] = stored
            return
        }
        self.sessions[stored.number] = item
        guard stored.disconnectedAt == 0 else { return }
        // The disconnect is stored now, so that the session expires on time even if the broker keeps restarting.
        stored.disconnectedAt = self.now
        self.changes.append(.put(.session(stored)))
    }

    private func applyMark(to item: Item) {
        guard !self.marks.isEmpty, let value = self.marks[SessionMark.name(session: item.session.state.storedNumber)]
        else { return }
        switch (SessionMark(value: value, client: item.session.clientID), item.session.wasConnected) {
        case (.imported(let mark), _): item.session.state.occasional.importMark = mark
        case (.provisional(let mark), false): (item.session.state.provisional, item.wasProvisional) = (mark, true)
        case (.resumed(let epoch), true): item.session.state.epoch = epoch
        default: break
        }
    }

    /// A session becomes provisional if its client may be connected to another copy of it.
    private func makeProvisional(_ item: Item) -> ProvisionalSession? {
        let (number, wasConnected) = (item.session.state.storedNumber, item.session.wasConnected)
        if !item.wasProvisional, let promotion, promotion.willsHeldSeconds > 0 {
            return ProvisionalSession(
                original: SessionHome(node: promotion.failedPrimaries.node, number: number, batch: promotion.batch),
                willPostponedSeconds: promotion.willsHeldSeconds,
                // The expiry is postponed too, because the end of the session would publish its will early.
                expiryPostponedSeconds: wasConnected ? max(promotion.willsHeldSeconds, self.willDelaySeconds ?? 0) : 0
            )
        }
        guard self.start.hasPromotedReplica, wasConnected else { return nil }
        // The session's will must wait for the merge, which shows whether the client has reconnected elsewhere.
        return ProvisionalSession(
            original: SessionHome(node: self.start.lastBootEpoch, number: number, batch: self.start.lastBatch ?? .max),
            willPostponedSeconds: Self.mergeSecondsMax,
            expiryPostponedSeconds: Self.mergeSecondsMax
        )
    }

    mutating func endSessions() {
        guard self.start.areAdopted else { return }
        self.adoptedCount = self.sessions.values.count { !$0.isOutbox }
        self.changes += exchange(&self.sessions, with: [:]).keys.map { .delete(.session($0)) }
    }

    // MARK: Subscriptions and receipts

    mutating func add(_ subscription: Stored.Subscription) {
        let isValid: Bool = subscription.filter.withUnsafeBytes { TopicFilter.isValid($0, shared: true) }
        let ended: Stored.Session? = self.expired[subscription.session]
        if isValid, self.start.areAdopted {
            self.outbox.add(adopted: subscription)
        } else if isValid, subscription.share != 0 || ended == nil {
            if let ended, self.sessions[ended.number] == nil { self.keepJobs(of: ended) }
            if let item: Item = self.sessions[subscription.session] { return item.session.add(subscription) }
        }
        self.changes.append(.delete(StoredValue.subscription(subscription).key))
    }

    /// Turns the expired session of a share group's member into `OrphanedJobs`.
    private mutating func keepJobs(of ended: Stored.Session) {
        let stored = Stored.Session(
            number: ended.number,
            clientID: OrphanedJobs.clientID(for: ClientID(text: ended.clientID), storedAs: ended.number).text,
            userName: nil,
            expirySeconds: .max,
            disconnectedAt: max(1, self.now)
        )
        self.changes.append(.put(.session(stored)))
        self.sessions[ended.number] = Item(
            LoadedSession(stored, nowMilliseconds: self.now, wallLead: self.start.wallLead)
        )
    }

    /// Deletes the expired sessions, and prepares the others for their messages, which a `QueueLoader` adds next.
    mutating func endSubscriptions() {
        for (number, ended) in self.expired.sorted(by: { $0.key < $1.key }) {
            if self.sessions[number] == nil { self.changes.append(.delete(.session(number))) }
            // The will of a session that is not persistent stays stored until it is published.
            if ended.expirySeconds != 0 { self.changes.append(.delete(.will(session: number))) }
        }
        let windowMax: Int = self.start.configuration.maximumInflight
        for (number, item) in self.sessions {
            item.session.add(self.releases.takeIdentifiers(session: number), windowMax: windowMax)
        }
    }

    mutating func add(_ receipt: Stored.Receipt) {
        if let item: Item = self.sessions[receipt.session] {
            item.session.add(receipt)
            // An unconfirmed receipt is deleted. Otherwise the next process would assume that all stored sessions have
            // the receipt's message, even sessions that arrive after this start.
            guard self.hadPeers, self.promotion == nil, item.session.state.unconfirmed.contains(receipt.packetID)
            else { return }
        }
        self.changes.append(.delete(StoredValue.receipt(receipt).key))
    }

    // MARK: Wills

    /// Gives a will to its session, unless it is due. If the client was connected, the will's delay begins now.
    mutating func add(_ will: Stored.Will) {
        var stored: Stored.Will = will
        self.lastWill = max(self.lastWill, will.session)
        // The adopting nodes have taken over the wills too.
        guard !self.start.areAdopted else { return self.changes.append(.delete(.will(session: will.session))) }
        let item: Item? = self.sessions[will.session].flatMap { $0.session.clientID.holdsJobs ? nil : $0 }
        if let item, !item.wasProvisional, let limit: UInt32 = self.promotion?.willsHeldSeconds {
            let seconds: UInt32 =
                self.willDelaySeconds.map { max(1, $0) }
                ?? ProvisionalSession.failoverSeconds(keepAlive: StoredWill(will)?.keepAliveSeconds ?? 0, atMost: limit)
            item.session.state.provisional = item.session.state.provisional?.postponingWill(by: seconds)
        }
        // The delay ends when the session expires, even if a provisional session is kept for longer.
        let latest: UInt64 = self.now + UInt64(min(will.delaySeconds, item?.session.state.expirySeconds ?? .max)) * 1000
        let postponement: UInt64 = UInt64(item?.session.state.willPostponedSeconds ?? 0) * 1000
        if item?.wasProvisional == true { stored.dueAt -= min(stored.dueAt, postponement) }
        // An overdue will must migrate with its session, as a promoted replica publishes none without proof of death.
        if postponement > 0, self.promotion != nil { stored.dueAt = max(stored.dueAt, self.now) }
        let wasConnected: Bool = will.dueAt == 0
        stored.dueAt = (wasConnected ? latest : min(stored.dueAt, latest)) + postponement
        guard let item, stored.dueAt > self.now, let delayed = StoredWill(stored) else {
            return self.dueWills.append((stored, self.owner(ofSession: will.session)))
        }
        item.session.will = (delayed, stored.dueAt)
        if wasConnected || postponement > 0 { self.changes.append(.put(.will(stored))) }
    }

    private func owner(ofSession number: UInt64) -> OfflineAccess.Owner? {
        guard let ended: Stored.Session = self.expired[number] else {
            return self.sessions[number].map {
                .init(clientID: $0.session.clientID, userName: $0.session.state.userName)
            }
        }
        return OfflineAccess.Owner(
            clientID: ClientID(text: ended.clientID),
            userName: ended.userName.map { UserName($0) }
        )
    }

    // MARK: Shards

    /// Assigns the sessions to shards, and deletes the settings that none of them has taken.
    ///
    /// If a client has two sessions, the later one wins: the end of the earlier one was not stored in time. Residual
    /// queues come last, so that they find the session that has won.
    mutating func finish(shardCount: Int) -> [Share] {
        let items: [Item] = exchange(&self.sessions, with: [:]).sorted { $0.key > $1.key }.map(\.value)
        for item in items.reversed() where item.isOutbox { self.outbox.add(item.session.state) }
        var shares: [Share] = Array(repeating: Share(), count: shardCount)
        var shards: [ClientID: Int] = [:]
        for item in items.filter({ !$0.isResidualQueue }) + items.filter(\.isResidualQueue) where !item.isOutbox {
            let number: UInt64 = item.session.state.storedNumber
            switch shards[item.session.clientID] {
            case nil:
                shards[item.session.clientID] = Int(number % UInt64(shardCount))
                shares[Int(number % UInt64(shardCount))].sessions.append(item)
                self.restoreLineage(of: item)
                self.takeSettings(of: &item.session)
            case let shard? where item.isResidualQueue:
                shares[shard].residualQueues.append(item.session)
                self.marks[SessionMark.name(session: number)] = nil
            case _?: self.delete(item.session)
            }
        }
        let unused: [String] =
            self.histories.unusedNames + self.fingerprints.unusedNames + self.releases.unusedNames + self.marks.keys
        self.changes += unused.map { .delete(.setting($0)) }
        return shares
    }

    /// Restores what a later merge with another copy of the session needs.
    private mutating func restoreLineage(of item: Item) {
        let number: UInt64 = item.session.state.storedNumber
        // A residual queue's messages do not count as inherited, because neither the client nor the original session
        // has received them.
        let known: SessionQueue = item.isResidualQueue ? SessionQueue() : item.session.state.queue
        if !item.wasProvisional || item.isResidualQueue {
            // If this replica was promoted before, it has also queued messages that its primary never had, so none of
            // its queue counts as inherited.
            let inherited: SessionQueue =
                self.promotion != nil && self.start.lastBootEpoch != 0 ? SessionQueue() : known
            item.session.state.provisional = item.session.state.provisional?.inheriting(inherited)
        }
        item.session.state.history = self.histories.take(session: number, client: item.session.clientID)
        guard self.hadPeers || self.promotion != nil || item.session.state.hasHistory else { return }
        // With stored identifiers, all messages that may have been sent are already marked as in flight, so the ledger
        // does not need the queue.
        item.session.state.ledger = SessionLedger(restoring: item.session.identifiers == nil ? known : SessionQueue())
        let node: UInt64 = self.promotion?.failedPrimaries.node ?? self.start.lastBootEpoch
        let batch: UInt64 = self.promotion?.batch ?? self.start.lastBatch ?? 0
        item.session.state.ledger?.addHome(SessionHome(node: node, number: number, batch: batch))
    }

    private mutating func takeSettings(of session: inout LoadedSession) {
        let number: UInt64 = session.state.storedNumber
        if let stored = self.fingerprints.take(session: number, receipts: session.state.received) {
            session.state.fingerprints = stored.fingerprints
            self.changes += stored.changes
        }
        session.state.occasional.owedReleases = self.releases.take(session: number)
        guard let mark = SessionMark(session.state)?.setting(session: number, client: session.clientID) else { return }
        if self.marks.removeValue(forKey: mark.name) != mark.value { self.changes.append(.put(.setting(mark))) }
    }

    private mutating func delete(_ session: LoadedSession) {
        let number: UInt64 = session.state.storedNumber
        self.changes += session.state.queue.storedMessages.map { .delete(.delivery(session: number, message: $0)) }
        var history: DeliveryHistory? = self.histories.take(session: number, client: session.clientID)
        self.changes += history?.takeDeletions(session: number) ?? []
        self.changes.append(.delete(.setting(StoredIdentifiers.name(session: number))))
        self.changes.append(session.state.queue.endOfSession(number))
    }
}
