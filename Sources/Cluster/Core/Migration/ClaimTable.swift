/// This node's unfinished claims, by number and by client.
package struct ClaimTable: Sendable {
    package typealias Claim = MigrationCore.Claim

    private var claims: [UInt64: Claim] = [:]
    /// The latest claim for each connecting client.
    private var connections: [String: UInt64] = [:]
    /// The latest adoption or merge of each client's session.
    private var transfers: [String: UInt64] = [:]

    var count: Int { self.claims.count }
    var values: Dictionary<UInt64, Claim>.Values { self.claims.values }
    var sortedNumbers: [UInt64] { self.claims.keys.sorted() }

    /// Changes a claim in place. Only `insert` and `remove` may add or remove one.
    package internal(set) subscript(number: UInt64) -> Claim? {
        get { self.claims[number] }
        _modify { yield &self.claims[number] }
    }

    func sortedNumbers(where isIncluded: (Claim) -> Bool) -> [UInt64] {
        self.claims.compactMap { isIncluded($0.value) ? $0.key : nil }.sorted()
    }

    /// The claim for which a connecting client waits.
    func connection(of clientID: String) -> Claim? { self.connections[clientID].flatMap { self.claims[$0] } }

    package func isForConnection(_ number: UInt64) -> Bool { self.claims[number]?.message.isTransfer == false }

    func transfer(of clientID: String) -> Claim? { self.transfers[clientID].flatMap { self.claims[$0] } }

    func contains(client clientID: String) -> Bool {
        self.connections[clientID] != nil || self.transfers[clientID] != nil
    }

    /// - Parameter isNew: true for adoptions, false for merges.
    package func hasTransfer(isNew: Bool) -> Bool { self.transfers.values.contains { self.claims[$0]?.isNew == isNew } }

    mutating func insert(_ claim: Claim) {
        self.claims[claim.number] = claim
        if claim.message.isTransfer {
            self.transfers[claim.message.clientID] = claim.number
        } else {
            self.connections[claim.message.clientID] = claim.number
        }
    }

    /// - Returns: whether a connecting client was waiting for this claim.
    mutating func remove(_ claim: Claim) -> Bool {
        let clientID: String = claim.message.clientID
        self.claims[claim.number] = nil
        if self.transfers[clientID] == claim.number { self.transfers[clientID] = nil }
        guard self.connections[clientID] == claim.number else { return false }
        self.connections[clientID] = nil
        return true
    }

    var violatedInvariant: String? {
        var indexed: Int = 0
        for (number, claim) in self.claims {
            let index: [String: UInt64] = claim.message.isTransfer ? self.transfers : self.connections
            if index[claim.message.clientID] == number { indexed += 1 }
        }
        return indexed == self.connections.count + self.transfers.count ? nil : "a client refers to a finished claim"
    }
}
