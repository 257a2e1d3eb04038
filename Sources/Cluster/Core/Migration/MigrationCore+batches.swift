package import NIOCore

/// Shortcuts for the common case in which a peer has nothing to do with a claimed session.
extension MigrationCore {
    /// Whether the response to a claim for this client depends only on the broker.
    func isUninvolved(with clientID: String) -> Bool {
        self.offers == nil && !self.handedOff.contains(clientID) && !self.claims.contains(client: clientID)
            && !self.outgoing.contains(client: clientID) && !self.laggingPeerTracker.hasMigration(of: clientID)
    }

    /// Handles a claim for which the broker has no session, in place of `onMessage` and `onFenced`. The caller sends
    /// the response.
    ///
    /// - Returns: false, without any effect, unless `isUninvolved` is true for the client. That check is made here
    ///   because a separate call would make the shell copy the core.
    package mutating func takeUnrelatedClaim(_ claim: MigrationMessage.Claim, from peer: NodeID) -> Bool {
        guard self.isUninvolved(with: claim.clientID) else { return false }
        self.outcomes.onClaimRepeated(ClaimKey(destination: peer.name, number: claim.number))
        self.directory.note(claim.clientID, at: peer.name, epoch: claim.epoch)
        self.recentMigrations.forget(claim.clientID, from: peer)
        return true
    }

    /// Handles the response `none` from one peer to each of these claims.
    package mutating func onNoSessions(_ numbers: [UInt64], from peer: String, now: NIODeadline) -> [Action] {
        self.peers.onResponse(from: peer)
        let node: NodeID = self.peers.presumedID(of: peer)
        var actions: [Action] = []
        var response: EarlyResponse = EarlyResponse(
            node: node,
            sharesSets: numbers.count >= EarlyResponse.sharingClaimsMin
        )
        for number in numbers {
            if self.claims[number]?.record(&response) == true { continue }
            actions += self.onResponse(number, .none, epoch: 0, from: peer, now: now)
        }
        return actions
    }
}

/// One peer's response `none` to a batch of claims.
///
/// The claims of a batch usually await the same peers, so they can share the storage of their sets, which also makes
/// comparisons cheap.
private struct EarlyResponse {
    typealias Sets = (awaited: Set<String>, responded: Set<NodeID>)

    /// Smaller batches do not share their sets, because sharing costs one copy of the sets per batch.
    static let sharingClaimsMin: Int = 8

    let node: NodeID
    let sharesSets: Bool
    var lastChange: (old: Sets, new: Sets)?
}

extension MigrationCore.Claim {
    /// Records the response if several other responses are outstanding, in which case it cannot finish the claim.
    /// Otherwise returns false.
    fileprivate mutating func record(_ response: inout EarlyResponse) -> Bool {
        guard self.awaited.count > 2, !self.isOverdue, self.incoming.isEmpty, self.replicas.isEmpty,
            !self.paging.isActive
        else { return false }
        if let change = response.lastChange, self.awaited == change.old.awaited, self.responded == change.old.responded
        {
            (self.awaited, self.responded) = change.new
            return true
        }
        let old: EarlyResponse.Sets? = response.sharesSets ? (self.awaited, self.responded) : nil
        if self.responded.isEmpty { self.responded.reserveCapacity(self.awaited.count) }
        self.responded.insert(response.node)
        self.awaited.remove(response.node.name)
        if let old { response.lastChange = (old, (self.awaited, self.responded)) }
        return true
    }
}
