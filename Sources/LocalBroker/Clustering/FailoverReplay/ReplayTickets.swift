/// Tracks the subscribers of all nodes, and matches new connections with interrupted ones. A value without I/O or
/// clock.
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

    private var subscribers: [Key: ReplaySubscriber] = [:]
    /// The subscribers' keys, indexed by identity and by alias.
    private var index: [UInt64: Set<Key>] = [:]
    private var uses: [Key: (use: Use, time: UInt64)] = [:]

    package init() {}

    package func unused(of process: ReplaySubscriber.Process) -> [ReplaySubscriber] {
        self.subscribers.values.filter { $0.key.process == process && self.uses[$0.key] == nil }
    }

    func hasCandidates(for client: ReplaySubscriber) -> Bool {
        self.index[client.identity] != nil || client.aliases.contains { self.index[$0] != nil }
    }

    /// - Parameter shift: converts the sender's times to this node's.
    package mutating func add(_ subscriber: ReplaySubscriber, shift: Int64 = 0) {
        let key = subscriber.key
        // Each node decides for itself whether a process that it knows has failed.
        if let known = self.subscribers[key], known.ticket != nil || subscriber.ticket?.failed != nil { return }
        self.remove(key)
        self.subscribers[key] = subscriber
        if let ticket = subscriber.ticket {
            self.subscribers[key]?.ticket?.time = ticket.time.shifted(by: shift)
            self.subscribers[key]?.ticket?.since = ticket.since.shifted(by: shift)
        }
        for hash in [subscriber.identity] + subscriber.aliases { self.index[hash, default: []].insert(key) }
    }

    package mutating func remove(_ key: Key) {
        guard let subscriber = self.subscribers.removeValue(forKey: key) else { return }
        for hash in [subscriber.identity] + subscriber.aliases {
            self.index[hash]?.remove(key)
            if self.index[hash]?.isEmpty == true { self.index[hash] = nil }
        }
    }

    package mutating func removeOpen(where isObsolete: (ReplaySubscriber.Process) -> Bool) {
        for (key, subscriber) in self.subscribers where subscriber.ticket == nil && isObsolete(key.process) {
            self.remove(key)
        }
    }

    package mutating func expire(now: UInt64) {
        let limit = now.shifted(by: -Self.lifetimeMilliseconds)
        for (key, subscriber) in self.subscribers where subscriber.ticket?.time ?? .max < limit { self.remove(key) }
        self.uses = self.uses.filter { $0.value.time >= limit }
    }

    package mutating func note(_ uses: [Key: Use], now: UInt64) {
        for (key, use) in uses where self.uses[key]?.use != .byOwner { self.uses[key] = (use, now) }
    }

    /// The interrupted connections that the client may continue, oldest first.
    ///
    /// - Parameter earliest: a connection that ended before this time counts only if it had the same client ID.
    package func candidates(for client: ReplaySubscriber, failures: Failures, earliest: UInt64) -> [ReplaySubscriber] {
        func interrupted(_ keys: Set<Key>) -> [ReplaySubscriber] {
            keys.compactMap { key -> ReplaySubscriber? in
                guard var subscriber = self.subscribers[key] else { return nil }
                if subscriber.ticket == nil, let time = failures[key.process] {
                    subscriber.ticket = ReplayTicket(
                        time: time,
                        since: ReplayTicket.start(afterContactAt: time),
                        failed: key.process
                    )
                }
                return subscriber.ticket == nil ? nil : subscriber
            }.sorted { ($0.ticket?.time ?? 0, $0.key.connection) < ($1.ticket?.time ?? 0, $1.key.connection) }
        }
        // A client that keeps its ID does not take the tickets of others.
        if let own = self.index[client.identity] { return interrupted(own.filter { self.uses[$0]?.use != .byOwner }) }
        let similar = Set(client.aliases.flatMap { self.index[$0] ?? [] }).filter { self.uses[$0] == nil }
        return interrupted(similar).filter { $0.ticket?.time ?? 0 >= earliest }
    }

    /// - Returns: the client's ticket, and the uses that the other nodes must pass to `note`.
    package mutating func take(
        for client: ReplaySubscriber,
        failures: Failures,
        earliest: UInt64,
        now: UInt64
    ) -> (ticket: ReplayTicket, uses: [Key: Use])? {
        let candidates = self.candidates(for: client, failures: failures, earliest: earliest)
        guard let first = candidates.first, let last = candidates.last else { return nil }
        let isOwner = last.identity == client.identity
        // Clients matched by alias cannot be told apart. Each gets the oldest ticket but marks the newest as used, so
        // that the oldest remains available to the others.
        guard let ticket = isOwner ? last.ticket : first.ticket else { return nil }
        let uses =
            isOwner ? Dictionary(uniqueKeysWithValues: candidates.map { ($0.key, Use.byOwner) }) : [last.key: .byAlias]
        self.note(uses, now: now)
        return (ticket, uses)
    }
}
