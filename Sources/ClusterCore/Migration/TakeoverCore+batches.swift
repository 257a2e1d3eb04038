package import NIOCore

/// Shortcuts for the common case in which a peer has nothing to do with a claimed session.
extension TakeoverCore {
    /// Whether the answer to a claim for this client depends only on the broker.
    func isUninvolved(with clientID: String) -> Bool {
        self.offers == nil && self.givenAway[clientID] == nil && self.claimsByClient[clientID] == nil
            && self.transfersByClient[clientID] == nil && self.departuresByClient[clientID] == nil
            && self.bypassingClaims[clientID] == nil && !self.stragglings.hasMigration(of: clientID)
    }

    /// Replaces `onMessage` and `onFenced` if this node has no session. The caller sends the answer.
    ///
    /// - Returns: false, without any effect, if this node is involved. A separate query would make the shell copy the core.
    package mutating func takeUnrelatedClaim(_ claim: TakeoverMessage.Claim, from peer: NodeID) -> Bool {
        guard self.isUninvolved(with: claim.clientID) else { return false }
        self.endings.onAskedAgain(ClaimKey(newOwner: peer.name, number: claim.number))
        self.directory.note(claim.clientID, at: peer.name, epoch: claim.epoch)
        self.moves.forget(claim.clientID, from: peer)
        return true
    }

    /// Equivalent to the answer `none` for each claim.
    package mutating func onNoSessions(_ numbers: [UInt64], from peer: String, now: NIODeadline) -> [Action] {
        self.onHeard(peer)
        let node: NodeID = NodeID(name: peer, epoch: self.known[peer] ?? 0)
        var actions: [Action] = []
        var answer: EarlyAnswer = EarlyAnswer(node: node, sharesSets: numbers.count >= EarlyAnswer.sharingClaimsMin)
        for number in numbers {
            if let index = self.claims.index(forKey: number), answer.record(in: &self.claims.values[index]) { continue }
            actions += self.onAnswer(number, .none, epoch: 0, from: peer, now: now)
        }
        return actions
    }
}

/// One peer's answer `none` to a batch of claims.
///
/// These usually await the same peers, so they can share the storage of their sets, which also makes comparisons cheap.
private struct EarlyAnswer {
    typealias Sets = (awaited: Set<String>, answered: Set<NodeID>)

    /// Sharing costs one copy of the sets per batch.
    static let sharingClaimsMin: Int = 8

    let node: NodeID
    let sharesSets: Bool
    var lastChange: (old: Sets, new: Sets)?

    /// Records the answer if several others are outstanding, so that it cannot decide anything.
    mutating func record(in claim: inout TakeoverCore.Claim) -> Bool {
        guard claim.awaited.count > 2, !claim.isOverdue, claim.arrivals.isEmpty, claim.copies.isEmpty,
            !claim.paging.isActive
        else { return false }
        if let change = self.lastChange, claim.awaited == change.old.awaited, claim.answered == change.old.answered {
            claim.awaited = change.new.awaited
            claim.answered = change.new.answered
            return true
        }
        let old: Sets? = self.sharesSets ? (claim.awaited, claim.answered) : nil
        if claim.answered.isEmpty { claim.answered.reserveCapacity(claim.awaited.count) }
        claim.answered.insert(self.node)
        claim.awaited.remove(self.node.name)
        if let old { self.lastChange = (old, (claim.awaited, claim.answered)) }
        return true
    }
}
