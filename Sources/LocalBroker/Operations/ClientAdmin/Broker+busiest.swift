import NIOCore

/// The measure by which clients are ranked, highest first.
package enum ClientRanking: String, Sendable, CaseIterable {
    /// Bytes received from the client.
    case received
    /// Bytes sent to the client.
    case sent
    /// Messages queued for the client.
    case queued
    /// Messages dropped for the client since it connected.
    case dropped
}

/// A client with its traffic.
package struct BusyClient: Sendable, Equatable {
    package var client: ClientStatus
    /// Nil while the client is offline.
    package var traffic: ClientTraffic?

    package func amount(_ order: ClientRanking) -> Double {
        Self.amount(order, self.traffic, queuedMessages: self.client.queuedMessages)
    }

    fileprivate static func amount(_ order: ClientRanking, _ traffic: ClientTraffic?, queuedMessages: Int) -> Double {
        switch order {
        case .received: traffic?.receivedBytes ?? 0
        case .sent: traffic?.sentBytes ?? 0
        case .queued: Double(queuedMessages)
        case .dropped: Double(traffic?.droppedMessages ?? 0)
        }
    }

    /// Whether this client ranks before `other`. Ties are broken by client identifier.
    package func precedes(_ other: BusyClient, _ order: ClientRanking) -> Bool {
        let (own, others) = (self.amount(order), other.amount(order))
        return own == others ? self.client.id < other.client.id : own > others
    }
}

/// Collects the top clients of a ranking.
private struct BusiestClients: Sendable {
    let order: ClientRanking
    let countMax: Int
    private(set) var clients: [BusyClient] = []
    /// The lowest-ranked client of the top list so far; nil while the list has room.
    private var last: (amount: Double, id: ClientID)?

    init(_ order: ClientRanking, countMax: Int) {
        self.order = order
        self.countMax = countMax
    }

    /// Whether a client with this amount may reach the top list. Most cannot, so their status need not be built.
    func mayTake(_ amount: Double, _ id: ClientID) -> Bool {
        guard let last else { return true }
        return amount == last.amount ? !(last.id < id) : amount > last.amount
    }

    mutating func add(_ clients: [BusyClient]) {
        self.clients += clients
        // Sorting costs more than searching, so it is done only occasionally.
        if self.clients.count >= 2 * self.countMax { self.reduce() }
    }

    mutating func add(_ others: Self) {
        self.clients += others.clients
        self.reduce()
    }

    private mutating func reduce() {
        // A client that has reconnected on another event loop meanwhile may appear twice.
        var seen: Set<String> = []
        let each = self.clients.reversed().filter { seen.insert($0.client.id).inserted }
        self.clients = Array(each.sorted { $0.precedes($1, self.order) }.prefix(self.countMax))
        guard self.clients.count == self.countMax, let last = self.clients.last else { return }
        self.last = (last.amount(self.order), ClientID(text: last.client.id))
    }
}

extension Broker {
    /// The top clients of this node in a ranking. Takes time proportional to the number of sessions, but blocks no
    /// event loop.
    ///
    /// - Parameter query: which clients count, and how many to return.
    package func busiest(_ order: ClientRanking, _ query: ClientQuery) async throws(BrokerStopped) -> [BusyClient] {
        let filter = ClientSelection(query).filter
        let none = BusiestClients(order, countMax: max(1, query.countMax))
        let parts = await withTaskGroup(of: BusiestClients?.self) { group in
            for shard in self.shards.indices { group.addTask { await self.busiest(none, filter, of: shard) } }
            return await group.reduce(into: []) { $0.append($1) }
        }
        var first = none
        for part in parts {
            guard let part else { throw BrokerStopped() }
            first.add(part)
        }
        return first.clients
    }

    /// Searches one shard.
    private func busiest(
        _ none: BusiestClients,
        _ filter: ClientSelection.Filter,
        of shard: Int
    ) async -> BusiestClients? {
        var first = none
        var next: Int? = 0
        while let slot = next {
            let known = first
            let part = await self.search(shard, from: slot) { $0.findBusiest(known, fromSlot: $1, filter) }
            guard let part else { return nil }
            first.add(part.clients)
            next = part.next
        }
        return first
    }
}

extension Shard {
    fileprivate func findBusiest(
        _ known: BusiestClients,
        fromSlot start: Int,
        _ filter: ClientSelection.Filter
    ) -> (clients: [BusyClient], next: Int?) {
        var clients: [BusyClient] = []
        let next = self.walkSessions(from: start, stepsMax: Self.listingStep) { session in
            let traffic = self.traffic(of: session)
            let queued = session.state.queue.waitingCount + session.state.queue.unfinishedCount
            let amount = BusyClient.amount(known.order, traffic, queuedMessages: queued)
            guard known.mayTake(amount, session.clientID), let client = self.describe(session, filter) else { return 0 }
            clients.append(BusyClient(client: client, traffic: traffic))
            return Self.descriptionCost
        }
        return (clients, next)
    }

    /// Nil while the client is offline.
    func traffic(of session: Session) -> ClientTraffic? {
        guard let connection = session.connection else { return nil }
        let now = self.shared.wallClock()
        let age = Int64(clamping: now - min(session.since, now))
        return connection.traffic.traffic(
            sentBytes: connection.progress.bytes,
            since: self.now - .milliseconds(age),
            now: self.now
        )
    }
}
