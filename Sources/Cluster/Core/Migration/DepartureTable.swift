/// The peers' claims that this node is serving, at most one per client, and those that it is about to retry.
package struct DepartureTable: Sendable {
    private var departures: [ClaimKey: Departure] = [:]
    private var keysByClient: [String: ClaimKey] = [:]
    /// By the number of the earlier migration that brought the session here.
    private var keysByMigration: [UInt64: ClaimKey] = [:]
    /// Claims that arrived while their clients were connecting here. The epoch is that of the local connection once it
    /// has its session, and 0 before.
    private var retries: [ClaimKey: (clientID: String, localEpoch: UInt64)] = [:]

    var count: Int { self.departures.count }
    var sortedKeys: [ClaimKey] { self.departures.keys.sorted(by: ClaimKey.order) }
    package var values: Dictionary<ClaimKey, Departure>.Values { self.departures.values }

    /// Changes a departure in place. Only `insert` and `remove` may add or remove one.
    package internal(set) subscript(key: ClaimKey) -> Departure? {
        get { self.departures[key] }
        _modify { yield &self.departures[key] }
    }

    func departure(of clientID: String) -> Departure? { self.keysByClient[clientID].flatMap { self.departures[$0] } }

    func contains(client clientID: String) -> Bool { self.keysByClient[clientID] != nil }

    mutating func insert(_ departure: Departure) {
        self.departures[departure.key] = departure
        self.keysByClient[departure.claim.clientID] = departure.key
    }

    mutating func remove(_ key: ClaimKey) -> Departure? {
        guard let departure = self.departures.removeValue(forKey: key) else { return nil }
        self.keysByClient[departure.claim.clientID] = nil
        if let earlier = departure.session?.earlier { self.keysByMigration[earlier] = nil }
        return departure
    }

    mutating func onFound(_ key: ClaimKey, _ session: Departure.Session, awaited: Set<String>, deferred: Set<NodeID>) {
        self.departures[key]?.onFound(session, awaitedMarkers: awaited, deferred: deferred)
        if let earlier = session.earlier { self.keysByMigration[earlier] = key }
    }

    /// The node's backlog from an earlier migration has arrived.
    mutating func onSettled(_ node: NodeID, migration: UInt64) {
        if let key = self.keysByMigration[migration] { self.departures[key]?.onSettled(node) }
    }

    // MARK: Retries

    func retryKeys(of clientID: String) -> [ClaimKey] {
        self.retries.filter { $0.value.clientID == clientID }.keys.sorted(by: ClaimKey.order)
    }

    mutating func addRetry(of departure: Departure) { self.retries[departure.key] = (departure.claim.clientID, 0) }

    /// - Returns: the epoch that the claim must exceed.
    mutating func removeRetry(_ key: ClaimKey) -> UInt64 { self.retries.removeValue(forKey: key)?.localEpoch ?? 0 }

    /// A client has its session here. A retried claim must be newer to close its connection.
    mutating func onConnected(_ clientID: String, epoch: UInt64) {
        for (key, retry) in self.retries where retry.clientID == clientID { self.retries[key]?.localEpoch = epoch }
    }

    var violatedInvariant: String? {
        var chained: Int = 0
        for (key, departure) in self.departures {
            if self.keysByClient[departure.claim.clientID] != key { return "a departure is not indexed by its client" }
            guard let earlier = departure.session?.earlier else { continue }
            if self.keysByMigration[earlier] != key { return "a departure is not indexed by its earlier migration" }
            chained += 1
        }
        let isExact: Bool = self.keysByClient.count == self.count && self.keysByMigration.count == chained
        return isExact ? nil : "an index refers to a finished departure"
    }
}
