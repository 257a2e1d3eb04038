/// Claims that have finished without some peers' responses. If such a peer has a session after all, it is merged.
package struct LateClaims: Sendable {
    private var claims: [UInt64: (clientID: String, awaited: Set<String>)] = [:]
    /// The claims that were finished by a bypass, by client.
    private var bypassing: [String: (number: UInt64, epoch: UInt64)] = [:]

    var count: Int { self.claims.count }

    package func awaitedPeers(of number: UInt64) -> Set<String>? { self.claims[number]?.awaited }

    func hasBypass(for clientID: String) -> Bool { self.bypassing[clientID] != nil }

    /// The epoch of the client's claim, if that claim has bypassed the peer.
    func epoch(of clientID: String, bypassing peer: String) -> UInt64? {
        self.bypassing[clientID].flatMap { self.claims[$0.number]?.awaited.contains(peer) == true ? $0.epoch : nil }
    }

    /// Has no effect if all peers have responded.
    mutating func onFinished(_ claim: MigrationCore.Claim) {
        guard !claim.awaited.isEmpty else { return }
        self.claims[claim.number] = (claim.message.clientID, claim.awaited)
        guard !claim.hasAllResponses, claim.refusal == nil else { return }
        self.bypassing[claim.message.clientID] = (claim.number, claim.message.epoch)
    }

    /// - Returns: the client, if the claim had stopped waiting for this peer.
    @discardableResult
    mutating func onResponse(to number: UInt64, from peer: String) -> String? {
        guard self.claims[number]?.awaited.remove(peer) != nil, let claim = self.claims[number] else { return nil }
        if claim.awaited.isEmpty { self.claims[number] = nil }
        if self.bypassing[claim.clientID]?.number == number { self.bypassing[claim.clientID] = nil }
        return claim.clientID
    }

    mutating func onPeerAbsent(_ peer: String) {
        for number in self.claims.keys { self.onResponse(to: number, from: peer) }
    }

    var violatedInvariant: String? {
        if self.claims.values.contains(where: { $0.awaited.isEmpty }) { return "a late claim awaits no peer" }
        return self.bypassing.allSatisfy { self.claims[$1.number]?.clientID == $0 } ? nil : "a bypass has no late claim"
    }
}
