/// Claims that have finished without some peers' responses. If such a peer has a session after all, it is merged.
package struct LateClaims: Sendable {
    private var claims: [UInt64: (clientID: String, awaited: Set<String>)] = [:]

    var count: Int { self.claims.count }

    package func awaitedPeers(of number: UInt64) -> Set<String>? { self.claims[number]?.awaited }

    /// Has no effect if all peers have responded.
    mutating func onFinished(_ claim: MigrationCore.Claim) {
        guard !claim.awaited.isEmpty else { return }
        self.claims[claim.number] = (claim.message.clientID, claim.awaited)
    }

    /// - Returns: the client, if the claim had stopped waiting for this peer.
    @discardableResult
    mutating func onResponse(to number: UInt64, from peer: String) -> String? {
        guard self.claims[number]?.awaited.remove(peer) != nil, let claim = self.claims[number] else { return nil }
        if claim.awaited.isEmpty { self.claims[number] = nil }
        return claim.clientID
    }

    mutating func onPeerAbsent(_ peer: String) {
        for number in self.claims.keys { self.onResponse(to: number, from: peer) }
    }

    var violatedInvariant: String? {
        self.claims.values.contains { $0.awaited.isEmpty } ? "a late claim awaits no peer" : nil
    }
}
