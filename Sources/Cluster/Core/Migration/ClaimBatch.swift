/// Consecutive claims that go to the same peers, and can therefore be encoded once.
package struct ClaimBatch: Sendable {
    /// Batches are limited by size, because a client identifier and a user name can each be 64 KiB long.
    private static let bytesMax: Int = 16 << 10
    private static let overheadBytes: Int = 26

    package private(set) var claims: [MigrationMessage.Claim] = []
    package private(set) var peers: [String] = []
    private var bytes: Int = 0

    package init() {}

    /// Takes over the actions with which the core has started one claim.
    ///
    /// - Returns: false if the batch is full, or the actions do anything but send the claim to the batch's peers.
    package mutating func add(_ actions: [MigrationCore.Action]) -> Bool {
        guard self.bytes < Self.bytesMax, case .send(.claim(let claim), _)? = actions.first else { return false }
        var peers: [String] = []
        peers.reserveCapacity(actions.count)
        for action in actions {
            guard case .send(.claim(let other), let peer) = action, other.number == claim.number else { return false }
            peers.append(peer)
        }
        guard self.claims.isEmpty || peers == self.peers else { return false }
        self.peers = peers
        self.claims.append(claim)
        self.bytes += Self.overheadBytes + claim.clientID.utf8.count + (claim.userName?.utf8.count ?? 0)
        return true
    }
}
