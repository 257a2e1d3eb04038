import DunlinClusterTypes
import NIOCore

/// Finishes claims without the response of one unresponsive peer that cannot have the session.
extension MigrationCore {
    /// Exempts a claim from bypasses, for a reason that the client location table does not show.
    package mutating func requireAllResponses(to number: UInt64) {
        self.claims[number]?.requiresAllResponses = true
    }

    /// Whether to schedule a call of `onResponseCheck`.
    package var needsResponseCheck: Bool {
        self.bypass.hasSuspects || self.claims.values.contains { $0.mayRequestBypass }
    }

    /// Checks for unresponsive peers and requests bypasses. A bypass is announced even for claims that cannot use it,
    /// because after `responseTimeout` these claims also finish without the peer's response.
    package mutating func onResponseCheck() -> [Action] {
        var unresponsive: Set<String> = []
        for claim in self.claims.values where claim.awaited.count == 1 && claim.mayRequestBypass {
            unresponsive.formUnion(claim.awaited)
        }
        return self.bypass.onCheck(unresponsive: unresponsive)
    }

    mutating func onBypassMessage(_ message: BypassMessage, from peer: String, now: NIODeadline) -> [Action] {
        let actions: [Action] = self.bypass.onMessage(message, from: peer)
        guard message.step == .grant else { return actions }
        let ready: [UInt64] = self.claims.sortedNumbers(where: self.canBypass)
        return actions + ready.flatMap { self.finishIfDone($0, now: now) }
    }

    /// Whether the claim may finish without the response of a bypassed peer. All other members must have responded.
    ///
    /// A claim does not use a bypass if:
    ///
    /// - a promoted replica exists, or the session is arriving from another node or expected from a replica;
    /// - the peer is one of the client's last two nodes, or the last one is gone;
    /// - the session belongs to a bridge, or this node has recently published the client's will; or
    /// - this node has no session for the client, and the `ClientLocationTable` may have missed one. That is so if the
    ///   table has evicted any entry since the node started, if the client reuses an identifier that a node may have
    ///   assigned, or if the client is known at two other nodes and does not request a clean start.
    func canBypass(_ claim: Claim) -> Bool {
        guard !self.bypass.isIdle, claim.awaited.count == 1, let peer = claim.awaited.first,
            self.bypass.isBypassed(peer), !claim.requiresAllResponses
        else { return false }
        // Every live member must have been asked, because any of them could be the witness through which the peer is
        // bypassing this node.
        guard claim.queried.count > 1, !self.peers.hasLiveMember(outside: claim.queried) else { return false }
        guard self.promotedReplicas.isEmpty, claim.replicas.isEmpty, claim.incoming.isEmpty, claim.holders[peer] == nil,
            !claim.isOvertaken, !claim.paging.isActive
        else { return false }
        return self.isUnrelated(peer, to: claim)
    }

    private func isUnrelated(_ peer: String, to claim: Claim) -> Bool {
        let clientID: String = claim.message.clientID
        if SpecialClientID.isBridge(clientID) { return false }
        // A node makes no claim for an identifier that it has just assigned, so the table may lack such a client.
        if claim.isNew, self.directory.hasEvicted || SpecialClientID.mayBeAssigned(clientID) { return false }
        guard let holders = self.directory.holders(of: clientID) else { return true }
        // Two refused connections are enough to displace the session's node from the client location table.
        if claim.isNew, !claim.message.discards, holders.previous != nil { return false }
        // If the client's last node is gone, the peer may have adopted the session, so its response is needed.
        return holders.last != peer && holders.previous != peer && claim.queried.contains(holders.last)
    }

    /// The epoch of a newer claim that bypassed the peer and crossed the peer's claim.
    ///
    /// The peer defers the newer claim until its own has finished. If this node also yielded to the peer's claim, both
    /// connections would be closed.
    func bypassingEpoch(superseding claim: MigrationMessage.Claim, from peer: String) -> UInt64? {
        guard !claim.isTransfer, let epoch = self.late.epoch(of: claim.clientID, bypassing: peer) else { return nil }
        return (epoch, self.name) > (claim.epoch, peer) ? epoch : nil
    }
}

extension MigrationCore.Claim {
    fileprivate var mayRequestBypass: Bool { !self.isOverdue && !self.awaited.isEmpty && self.queried.count > 1 }
}
