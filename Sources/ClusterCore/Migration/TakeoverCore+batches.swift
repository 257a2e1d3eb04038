package import NIOCore

/// Shortcuts for the common case in which a peer has nothing to do with a claimed session.
extension TakeoverCore {
    /// Whether the answer to a claim for this client depends only on the broker.
    package func isUninvolved(with clientID: String) -> Bool {
        self.offers == nil && self.givenAway[clientID] == nil && self.claimsByClient[clientID] == nil
            && self.transfersByClient[clientID] == nil && self.departuresByClient[clientID] == nil
            && self.bypassingClaims[clientID] == nil && !self.stragglings.hasMigration(of: clientID)
    }

    /// Replaces `onMessage` and `onFenced` if this node is uninvolved and has no session. The caller sends the answer.
    package mutating func onUnrelatedClaim(_ claim: TakeoverMessage.Claim, from peer: NodeID) {
        self.endings.onAskedAgain(ClaimKey(newOwner: peer.name, number: claim.number))
        self.directory.note(claim.clientID, at: peer.name, epoch: claim.epoch)
        self.moves.forget(claim.clientID, from: peer)
    }

    /// Equivalent to the answer `none` for each claim.
    package mutating func onNoSessions(_ numbers: [UInt64], from peer: String, now: NIODeadline) -> [Action] {
        self.onHeard(peer)
        let node: NodeID = NodeID(name: peer, epoch: self.known[peer] ?? 0)
        var actions: [Action] = []
        for number in numbers {
            if self.claims[number]?.takeEarlyAnswer(of: node) == true { continue }
            actions += self.onAnswer(number, .none, epoch: 0, from: peer, now: now)
        }
        return actions
    }
}

extension TakeoverCore.Claim {
    /// Records the answer `none` if several others are outstanding, so that it cannot decide anything.
    fileprivate mutating func takeEarlyAnswer(of node: NodeID) -> Bool {
        guard self.awaited.count > 2, !self.isOverdue, self.arrivals.isEmpty, self.copies.isEmpty,
            !self.paging.isActive
        else { return false }
        if self.answered.isEmpty { self.answered.reserveCapacity(self.awaited.count) }
        self.answered.insert(node)
        self.awaited.remove(node.name)
        return true
    }
}
