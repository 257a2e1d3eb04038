/// The peers' claims that this node is serving, at most one per client, and those that it is about to retry.
package struct OutgoingMigrationTable: Sendable {
    private var migrations: [ClaimKey: OutgoingMigration] = [:]
    private var keysByClient: [String: ClaimKey] = [:]
    /// The keys of the migrations, by the number of the earlier migration that brought each session here.
    private var keysByMigration: [UInt64: ClaimKey] = [:]
    /// Claims that arrived while their clients were connecting here. `localEpoch` is 0 until the local connection has
    /// its session, and is then the epoch of that connection.
    private var retries: [ClaimKey: (clientID: String, localEpoch: UInt64)] = [:]

    var count: Int { self.migrations.count }
    var sortedKeys: [ClaimKey] { self.migrations.keys.sorted(by: ClaimKey.order) }
    package var values: Dictionary<ClaimKey, OutgoingMigration>.Values { self.migrations.values }

    /// Changes a migration in place. Only `insert` and `remove` may add or remove one.
    package internal(set) subscript(key: ClaimKey) -> OutgoingMigration? {
        get { self.migrations[key] }
        _modify { yield &self.migrations[key] }
    }

    func migration(of clientID: String) -> OutgoingMigration? {
        self.keysByClient[clientID].flatMap { self.migrations[$0] }
    }

    func contains(client clientID: String) -> Bool { self.keysByClient[clientID] != nil }

    mutating func insert(_ migration: OutgoingMigration) {
        self.migrations[migration.key] = migration
        self.keysByClient[migration.claim.clientID] = migration.key
    }

    mutating func remove(_ key: ClaimKey) -> OutgoingMigration? {
        guard let migration = self.migrations.removeValue(forKey: key) else { return nil }
        self.keysByClient[migration.claim.clientID] = nil
        if let earlier = migration.session?.earlier { self.keysByMigration[earlier] = nil }
        return migration
    }

    mutating func onFound(
        _ key: ClaimKey,
        _ session: OutgoingMigration.Session,
        awaited: Set<String>,
        deferred: Set<NodeID>
    ) {
        self.migrations[key]?.onFound(session, awaitedMarkers: awaited, deferred: deferred)
        if let earlier = session.earlier { self.keysByMigration[earlier] = key }
    }

    /// The node's backlog from an earlier migration has arrived.
    mutating func onSettled(_ node: NodeID, migration: UInt64) {
        if let key = self.keysByMigration[migration] { self.migrations[key]?.onSettled(node) }
    }

    // MARK: Retries

    func retryKeys(of clientID: String) -> [ClaimKey] {
        self.retries.filter { $0.value.clientID == clientID }.keys.sorted(by: ClaimKey.order)
    }

    mutating func addRetry(of migration: OutgoingMigration) {
        self.retries[migration.key] = (migration.claim.clientID, 0)
    }

    /// - Returns: the epoch that the claim must exceed.
    mutating func removeRetry(_ key: ClaimKey) -> UInt64 { self.retries.removeValue(forKey: key)?.localEpoch ?? 0 }

    /// Records that a client's connection to this node has its session. A retried claim must have a higher epoch to
    /// close that connection.
    mutating func onConnected(_ clientID: String, epoch: UInt64) {
        for (key, retry) in self.retries where retry.clientID == clientID { self.retries[key]?.localEpoch = epoch }
    }

    var violatedInvariant: String? {
        var chained: Int = 0
        for (key, migration) in self.migrations {
            if self.keysByClient[migration.claim.clientID] != key { return "a departure is not indexed by its client" }
            guard let earlier = migration.session?.earlier else { continue }
            if self.keysByMigration[earlier] != key { return "a departure is not indexed by its earlier migration" }
            chained += 1
        }
        let isExact: Bool = self.keysByClient.count == self.count && self.keysByMigration.count == chained
        return isExact ? nil : "an index refers to a finished departure"
    }
}
