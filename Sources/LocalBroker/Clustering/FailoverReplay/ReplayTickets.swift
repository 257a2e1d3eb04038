/// Tracks the subscribers of all nodes, and matches new connections with interrupted ones. A value without I/O or
/// clock. The work for one client does not grow with the number of clients.
///
/// A client that keeps its ID is the *owner* of its ticket. Any other client is matched *by alias*, so it may be any of
/// several similar clients, or one that has already returned. In doubt, it gets less rather than a duplicate:
///
/// - It can use only a ticket of the latest interruption, and starts at the furthest position of all similar clients.
/// - It cannot use the ticket of an interruption after which a similar connection has ended without a ticket.
/// - It cannot use a ticket while a similar connection has been open for `returnMilliseconds` on a node that has not
///   failed, because that may be its own half-open connection (`OpenSubscribers`).
/// - When a connection ends, the unused tickets from before it began are *retired*, because its client could take one.
/// - They are also retired `returnMilliseconds` after a match by alias, because that client may reconnect to a node
///   that does not know of its connection.
/// - A ticket that arrives only after such a connection has ended, as after a network partition, is retired at once.
///
/// A client that abandons a connection within `returnMilliseconds` can still take the ticket of a similar client. The
/// nodes see the same as when two similar clients return in turn, so preventing it would leave a replay to only one.
///
/// Retired tickets count as used, and the nodes exchange all uses. On a new link, they also exchange the tickets of
/// other processes, because the peer may be the only node that knows of a client's return.
package struct ReplayTickets: Sendable {
    package typealias Key = ReplaySubscriber.Key
    /// The time of the last contact with each unresponsive or ended process.
    package typealias Failures = [ReplaySubscriber.Process: UInt64]

    /// How a client was matched with a ticket. A match by alias leaves the ticket available to its owner.
    package enum Use: Int, Codable, Sendable {
        case byAlias, byOwner
    }

    /// Tickets outlast the replay time, so that a client that returns too late is counted.
    package static let lifetimeMilliseconds: Int64 = 2 * 3_600_000
    /// `expire` keeps at most this many tickets, and as many uses.
    private static let countMax: Int = 50_000
    /// The number of entries in `returnTimes`. Hashes that share an entry can only retire a late ticket needlessly.
    private static let returnTimeSlots: UInt64 = 16_381
    /// For how long after the first match by alias the similar clients can still use their tickets.
    static let returnMilliseconds: Int64 = 5_000

    /// For each peer, the time before which it has delivered all of this node's messages to its clients.
    package var confirmations: [ReplaySubscriber.Process: UInt64] = [:]
    private var subscribers: [Key: ReplaySubscriber] = [:]
    private var identities: [UInt64: [Key]] = [:]
    private var aliases: [UInt64: SimilarSubscribers] = [:]
    private var open: OpenSubscribers = OpenSubscribers()
    /// When each peer sent its latest whole list, on its own clock, and when the list arrived.
    private var listTimes: [ReplaySubscriber.Process: (sent: UInt64, arrived: UInt64)] = [:]
    private var uses: [Key: (use: Use, time: UInt64)] = [:]
    private var unreportedUses: [Key: Use] = [:]
    /// For each identity and alias, the time before which its tickets are retired.
    private var returnTimes: [UInt64: UInt64] = [:]
    /// The matches by alias that have not yet retired the remaining tickets, oldest first.
    private var aliasMatches: [(aliases: [UInt64], time: UInt64)] = []
    /// Uses before this time are forgotten, so earlier tickets are invalid.
    private var horizon: UInt64 = 0
    /// When each open connection was first reported.
    private var reportTimes: [Key: UInt64] = [:]
    private var openCounts: [ReplaySubscriber.Process: Int] = [:]

    package init() {}

    package var hasOpenSubscribers: Bool { !self.openCounts.isEmpty }
    package var allUses: [Key: Use] { self.uses.mapValues(\.use) }

    /// The interrupted connections that `process` reports on a new link. An unreachable node may still have its
    /// connections, so a failure counts only once the node has restarted.
    ///
    /// - Parameter earliest: the connections of other processes that ended before this time are omitted.
    package func toReport(
        by process: ReplaySubscriber.Process,
        peers: Set<ReplaySubscriber.Process>,
        contacts: Failures,
        earliest: UInt64
    ) -> [ReplaySubscriber] {
        let (running, failures) = (peers.union([process]), self.confirmed(contacts))
        return self.subscribers.keys.compactMap { key in
            guard self.uses[key]?.use != .byOwner, var subscriber = self.interrupted(key, failures: failures),
                let ticket = subscriber.ticket
            else { return nil }
            // The peer may not know of the connections that have ended since.
            subscriber.aliases.removeAll { self.aliases[$0]?.isOutdated(ticket) == true }
            guard key.process != process else { return subscriber }
            let hasRestarted = running.contains { $0.name == key.process.name && $0 != key.process }
            return ticket.time >= earliest && (ticket.failed == nil || hasRestarted) ? subscriber : nil
        }
    }

    package func hasOpenSubscribers(at process: ReplaySubscriber.Process) -> Bool { self.openCounts[process] != nil }

    func hasCandidates(for client: ReplaySubscriber) -> Bool {
        self.identities[client.identity] != nil || client.aliases.contains { self.aliases[$0] != nil }
    }

    /// The times of the last contacts, moved back for the peers that were behind with their deliveries.
    package func confirmed(_ contacts: Failures) -> Failures {
        var result = contacts
        for (process, time) in contacts {
            guard let limit = self.confirmations[process]?.shifted(by: ReplayTicket.overlapMilliseconds) else {
                continue
            }
            result[process] = max(min(time, limit), time.shifted(by: -ReplayTicket.lagMillisecondsMax))
        }
        return result
    }

    // MARK: Subscribers

    /// - Parameter shift: converts the sender's times to this node's.
    package mutating func add(_ subscriber: ReplaySubscriber, shift: Int64 = 0) {
        let key = subscriber.key
        // Each node decides for itself whether a process that it knows has failed.
        if let known = self.subscribers[key], known.ticket != nil || subscriber.ticket?.failed != nil { return }
        self.remove(key)
        var subscriber = subscriber
        subscriber.subscribedAt = subscriber.subscribedAt?.shifted(by: shift)
        if let ticket = subscriber.ticket {
            let time = ticket.time.shifted(by: shift)
            subscriber.ticket?.time = time
            subscriber.ticket?.since = ticket.since.shifted(by: shift)
            guard time >= self.horizon else { return }
            // Only a client's latest ticket is kept.
            for other in self.identities[subscriber.identity] ?? [] {
                guard let otherTime = self.subscribers[other]?.ticket?.time else { continue }
                guard otherTime <= time else { return }
                self.remove(other)
            }
        } else {
            self.openCounts[key.process, default: 0] += 1
        }
        self.subscribers[key] = subscriber
        self.identities[subscriber.identity, default: []].append(key)
        let isUsed = self.uses[key] != nil
        for alias in subscriber.aliases {
            self.aliases[alias, default: SimilarSubscribers()].insert(subscriber, isUsed: isUsed)
        }
    }

    /// Adds a subscriber that a peer has reported, perhaps long after its connection ended.
    package mutating func addReported(_ subscriber: ReplaySubscriber, shift: Int64, now: UInt64) {
        if self.subscribers[subscriber.key] == nil, let time = subscriber.ticket?.time.shifted(by: shift) {
            if self.hasSuccessor(subscriber.identity, after: time) {
                self.use([subscriber.key], .byOwner, now: now)
            } else if subscriber.aliases.contains(where: { self.hasSuccessor($0, after: time) }) {
                self.use([subscriber.key], .byAlias, now: now)
            }
        }
        let (process, reportTime) = (subscriber.key.process, self.reportTimes[subscriber.key] ?? now)
        // Nothing is confirmed while a peer has no subscribers. Its first one cannot have missed earlier messages.
        if subscriber.isOpen, !self.hasOpenSubscribers(at: process), let time = subscriber.subscribedAt {
            self.confirmations[process] = max(self.confirmations[process] ?? 0, time.shifted(by: shift))
        }
        self.add(subscriber, shift: shift)
        guard self.subscribers[subscriber.key]?.isOpen == true else { return self.open.remove(subscriber.key) }
        self.reportTimes[subscriber.key] = reportTime
        if subscriber.isOpen { self.onSubscribed(subscriber, at: subscriber.subscribedAt?.shifted(by: shift) ?? now) }
    }

    /// Records an open connection. A client that has returned under its ID is left out, as it takes only its own tickets.
    mutating func onSubscribed(_ subscriber: ReplaySubscriber, at time: UInt64) {
        guard self.identities[subscriber.identity]?.contains(where: { $0 != subscriber.key }) != true else { return }
        self.open.insert(subscriber, since: time)
    }

    /// Prepares for a peer's update. The first update of a whole list replaces the peer's open connections.
    ///
    /// - Returns: false if a later list has overtaken the update, which must then be ignored. A starting node handles
    ///   an update that has timed out at the same time as the list that replaces it.
    package mutating func beginUpdate(
        from process: ReplaySubscriber.Process,
        sentAt time: UInt64,
        isFirst: Bool,
        now: UInt64
    ) -> Bool {
        guard time >= self.listTimes[process]?.sent ?? 0 else { return false }
        guard isFirst else { return true }
        self.listTimes[process] = (time, now)
        self.removeOpen { $0 == process }
        return true
    }

    /// Removes a peer's connection that has ended without a ticket.
    package mutating func onClosed(_ key: Key, now: UInt64) {
        self.open.remove(key)
        guard let subscriber = self.subscribers[key], let time = self.reportTimes[key] else { return self.remove(key) }
        self.remove(key)
        self.onEnded(subscriber, subscribedAt: time, now: now)
    }

    private func hasSuccessor(_ hash: UInt64, after time: UInt64) -> Bool {
        self.returnTimes[hash % Self.returnTimeSlots] ?? 0 > time
    }

    private mutating func remove(_ key: Key) {
        guard let subscriber = self.subscribers.removeValue(forKey: key) else { return }
        self.reportTimes[key] = nil
        if subscriber.isOpen, let count = self.openCounts[key.process] {
            self.openCounts[key.process] = count > 1 ? count - 1 : nil
        }
        self.identities[subscriber.identity]?.removeAll { $0 == key }
        if self.identities[subscriber.identity]?.isEmpty == true { self.identities[subscriber.identity] = nil }
        for alias in subscriber.aliases {
            self.aliases[alias]?.remove(subscriber)
            if self.aliases[alias]?.count == 0 { self.aliases[alias] = nil }
        }
    }

    package mutating func removeOpen(where isObsolete: (ReplaySubscriber.Process) -> Bool) {
        for (key, subscriber) in self.subscribers where subscriber.ticket == nil && isObsolete(key.process) {
            self.open.remove(key)
            self.remove(key)
        }
    }

    /// Records the end of a connection, with its ticket if it was interrupted.
    mutating func onEnded(_ subscriber: ReplaySubscriber, subscribedAt: UInt64, now: UInt64) {
        self.open.remove(subscriber.key)
        let own = self.identities[subscriber.identity] ?? []
        self.use(own.filter { self.hasEnded($0, by: subscribedAt) }, .byOwner, now: now)
        self.noteReturn(of: subscriber.identity, at: subscribedAt)
        self.retire(subscriber.aliases, endedBy: subscribedAt, now: now)
        guard subscriber.isOpen else { return self.add(subscriber) }
        for alias in subscriber.aliases {
            self.aliases[alias]?.lastClosed = (now, subscriber.key.process)
            self.noteReturn(of: alias, at: now)
        }
    }

    /// Retires the tickets that similar clients have not used within `returnMilliseconds`. Call it regularly.
    ///
    /// - Returns: whether there are uses to report.
    @discardableResult
    package mutating func retireLeftovers(now: UInt64) -> Bool {
        let due = Array(self.aliasMatches.prefix { $0.time.shifted(by: Self.returnMilliseconds) <= now })
        self.aliasMatches.removeFirst(due.count)
        for match in due { self.retire(match.aliases, endedBy: match.time, now: now) }
        return !self.unreportedUses.isEmpty
    }

    private mutating func retire(_ aliases: [UInt64], endedBy time: UInt64, now: UInt64) {
        for alias in aliases {
            let keys = self.aliases[alias]?.unused { _, key in key.map { self.hasEnded($0, by: time) } ?? true }
            self.use(keys ?? [], .byAlias, now: now)
            self.noteReturn(of: alias, at: time)
        }
    }

    private mutating func noteReturn(of hash: UInt64, at time: UInt64) {
        if !self.hasSuccessor(hash, after: time) { self.returnTimes[hash % Self.returnTimeSlots] = time }
    }

    private func hasEnded(_ key: Key, by time: UInt64) -> Bool { self.subscribers[key]?.ticket?.time ?? .max <= time }

    package mutating func expire(now: UInt64) {
        self.horizon = max(self.horizon, now.shifted(by: -Self.lifetimeMilliseconds))
        for times in [self.subscribers.values.compactMap(\.ticket?.time), self.uses.values.map(\.time)]
        where times.count > Self.countMax {
            self.horizon = max(self.horizon, times.sorted(by: >)[Self.countMax].shifted(by: 1))
        }
        let limit = self.horizon
        for (key, subscriber) in self.subscribers where subscriber.ticket?.time ?? .max < limit { self.remove(key) }
        self.uses = self.uses.filter { $0.value.time >= limit }
        self.returnTimes = self.returnTimes.filter { $0.value >= limit }
        self.listTimes = self.listTimes.filter { $0.value.arrived >= limit }
        self.confirmations = self.confirmations.filter { $0.value >= limit }
    }

    // MARK: Uses

    package mutating func note(_ uses: [Key: Use], now: UInt64) {
        for (key, use) in uses { _ = self.note(use, of: key, now: now) }
    }

    /// The uses on this node since the last call, which the other nodes must pass to `note`.
    package mutating func takeUnreportedUses() -> [Key: Use] { exchange(&self.unreportedUses, with: [:]) }

    /// - Returns: whether the use is new.
    private mutating func note(_ use: Use, of key: Key, now: UInt64) -> Bool {
        if let known = self.uses[key]?.use, known == use || known == .byOwner { return false }
        self.uses[key] = (use, now)
        for alias in self.subscribers[key]?.aliases ?? [] { self.aliases[alias]?.onUsed(key) }
        return true
    }

    private mutating func use(_ keys: [Key], _ use: Use, now: UInt64) {
        for key in keys where self.note(use, of: key, now: now) { self.unreportedUses[key] = use }
    }

    // MARK: Matching

    /// The interrupted connections that the clients would continue, at most one for each.
    ///
    /// - Parameter earliest: a connection that ended before this time counts only if it had the same client ID.
    package func candidates(
        for clients: [ReplaySubscriber],
        failures: Failures,
        earliest: UInt64,
        now: UInt64
    ) -> [ReplaySubscriber] {
        var taken: Set<Key> = []
        return clients.compactMap { client in
            guard self.identities[client.identity] == nil else {
                return self.ownTickets(of: client, failures: failures).last
            }
            let match = self.matchByAlias(client, failures: failures, earliest: earliest, now: now, excluding: taken)
            guard let match, var subscriber = self.interrupted(match.key, failures: failures) else { return nil }
            taken.insert(match.key)
            // The asking node may not know the latest interruption, so it must not get the position of an earlier one.
            if subscriber.ticket?.time ?? 0 < match.ticket.since { subscriber.ticket = match.ticket }
            return subscriber
        }
    }

    /// - Returns: the client's ticket, and the uses that the other nodes must pass to `note`.
    package mutating func take(
        for client: ReplaySubscriber,
        failures: Failures,
        earliest: UInt64,
        now: UInt64
    ) -> (ticket: ReplayTicket, uses: [Key: Use])? {
        self.retireLeftovers(now: now)
        // A client that keeps its ID does not take the tickets of others.
        guard self.identities[client.identity] == nil else {
            let own = self.ownTickets(of: client, failures: failures)
            self.use(own.map(\.key), .byOwner, now: now)
            return own.last?.ticket.map { ($0, Dictionary(uniqueKeysWithValues: own.map { ($0.key, Use.byOwner) })) }
        }
        // The time that the request has waited does not count, or the client's own connection could cost it the ticket.
        let time = client.subscribedAt ?? now
        guard let match = self.matchByAlias(client, failures: failures, earliest: earliest, now: time) else {
            return nil
        }
        let latest = match.key.process
        for alias in client.aliases {
            // Retire the earlier interruptions, because a node that restarts may never learn of the latest.
            self.use(self.aliases[alias]?.unused { process, _ in process != latest } ?? [], .byAlias, now: now)
        }
        self.use([match.key], .byAlias, now: now)
        self.aliasMatches.append((client.aliases, now))
        return (match.ticket, [match.key: .byAlias])
    }

    /// The client's tickets that it has not used, oldest first.
    private func ownTickets(of client: ReplaySubscriber, failures: Failures) -> [ReplaySubscriber] {
        let keys = (self.identities[client.identity] ?? []).filter { self.uses[$0]?.use != .byOwner }
        return keys.compactMap { self.interrupted($0, failures: failures) }.sorted {
            ($0.ticket?.time ?? 0, $0.key.connection) < ($1.ticket?.time ?? 0, $1.key.connection)
        }
    }

    private func matchByAlias(
        _ client: ReplaySubscriber,
        failures: Failures,
        earliest: UInt64,
        now: UInt64,
        excluding taken: Set<Key> = []
    ) -> (ticket: ReplayTicket, key: Key)? {
        let groups = client.aliases.compactMap { self.aliases[$0] }
        var latest: (ticket: ReplayTicket, process: ReplaySubscriber.Process)?
        for (ticket, process) in groups.compactMap({ $0.latest(failures: failures) }) {
            latest = SimilarSubscribers.merge(latest, with: ticket, of: process)
        }
        guard let (ticket, process) = latest, ticket.time >= max(earliest, self.horizon),
            !groups.contains(where: { $0.isOutdated(ticket) })
        else { return nil }
        for alias in client.aliases where self.aliases[alias] != nil {
            if self.open.hasSurvivor(alias, of: process, at: ticket.time, failures: failures, now: now) { return nil }
        }
        for group in groups {
            if let key = group.unused(of: process, hasFailed: failures[process] != nil, excluding: taken) {
                return (ticket, key)
            }
        }
        return nil
    }

    /// The subscriber with its ticket; nil if its connection is still open.
    private func interrupted(_ key: Key, failures: Failures) -> ReplaySubscriber? {
        guard var subscriber = self.subscribers[key] else { return nil }
        if subscriber.ticket == nil, let time = failures[key.process], time >= self.horizon {
            subscriber.ticket = ReplayTicket(failureOf: key.process, at: time)
        }
        return subscriber.ticket == nil ? nil : subscriber
    }
}
