import DunlinClusterTypes
import NIOCore

/// Waiting for unresponsive nodes that may have a session.
///
/// A claim normally waits `responseTimeout` for its responses. A stalled node is not dead, however, and its sessions
/// are intact. The claim therefore waits longer for the last two nodes that `ClientLocationTable` lists for the client,
/// and is addressed to them even if their links are down.
///
/// The longer wait ends when the node responds or is declared dead, or after `holderTimeout`, which is gossip's maximum
/// detection time. It counts from when the node lost its link or left a claim unanswered, not from when the client
/// connected. A node that is never declared dead thus cannot keep clients out forever.
///
/// The longer wait does not apply if the client requests a clean start, if this node already has a session for the
/// client, or once the most recent holder has sent its session. A transfer always uses it.
extension MigrationCore {
    /// The nodes that may have a client's session, and until when to wait for each.
    func likelyHolders(of clientID: String, _ now: NIODeadline) -> [String: NIODeadline] {
        guard let holders = self.directory.holders(of: clientID) else { return [:] }
        var deadlines: [String: NIODeadline] = [:]
        for node in [holders.last, holders.previous].compactMap(\.self) {
            guard self.peers.isMember(node) else { continue }
            let deadline: NIODeadline = self.peers.unresponsiveSince(node, now: now) + self.settings.holderTimeout
            if deadline > now { deadlines[node] = deadline }
        }
        return deadlines
    }

    /// A peer has the session. Unless the client has connected elsewhere since, no other node can have it, so the claim
    /// stops waiting for unresponsive nodes.
    mutating func onFound(_ number: UInt64, epoch: UInt64, at peer: String) {
        guard let clientID = self.claims[number]?.message.clientID,
            let holders = self.directory.holders(of: clientID), holders.last == peer || epoch >= holders.epoch
        else { return }
        self.claims[number]?.holders = [:]
    }

    /// Some nodes have not responded in time. From now on the claim waits only for those that may have the session.
    mutating func onUnresponsive(_ number: UInt64, _ claim: Claim, _ now: NIODeadline) -> [Action] {
        guard claim.awaitedUntil.map({ $0 <= now }) == true else { return [] }
        self.claims[number]?.isOverdue = true
        let unresponsive = claim.awaited.filter { claim.holders[$0] != nil }.sorted()
        var actions: [Action] = []
        for node in unresponsive {
            let isOver = claim.holders[node].map { $0 <= now } == true
            if isOver { self.claims[number]?.holders[node] = nil }
            if claim.paging.wasHeld, !isOver { continue }
            if self.peers.setLoggedUnresponsive(!isOver, node) {
                actions.append(.noteUnresponsive(of: node, isOver: isOver))
            }
        }
        return actions
    }

    /// A peer has listed its sessions.
    mutating func onOwned(_ sessions: [HeldSession], from peer: String, now: NIODeadline) -> [Action] {
        for session in sessions { self.directory.note(session.clientID, at: peer, epoch: session.epoch) }
        // A session that came from that peer may have returned to it, without a claim that this node has seen.
        if let node = self.id(of: peer) {
            for session in sessions { self.recentMigrations.forget(session.clientID, from: node) }
        }
        self.noteOvertaken(sessions, by: peer)
        // Confirm the listed migrations even if this node's link to the peer is not up yet, because the peer sends its
        // list only once.
        let taken = self.onListedByDestination(sessions, by: peer, now: now)
        guard self.peers.isReachable(peer, now: now) else {
            for session in sessions { self.peers.compareLater(session.clientID, epoch: session.epoch, at: peer) }
            return taken
        }
        return taken
            + sessions.filter { !self.isClaimed($0, from: peer) }.map { .compare($0, peer: peer) }
    }

    /// Whether a pending claim has asked the peer for the session and will get a response. A peer that was declared
    /// dead in the meantime will not respond, and keeps the session.
    private func isClaimed(_ session: HeldSession, from peer: String) -> Bool {
        guard let claim = self.claims.connection(of: session.clientID) else { return false }
        // If the peer's session is newer, the peer may refuse this node's claim, which can still obtain a session from
        // a third node. The two sessions must then be compared, because the peer's own claim does not fetch that
        // session if the peer has declared this node dead in the meantime.
        if (session.epoch, peer) > (claim.message.epoch, self.name) { return false }
        // The peer has taken its paged session back, and a claim for a merge does not start again.
        if !claim.isNew, claim.paging.involves(peer) { return false }
        // A peer that has sent the whole session sends nothing more about the claim, even if it takes the session back.
        return claim.awaited.contains(peer) || claim.incoming[peer]?.isReceived == false
    }
}

extension MigrationCore.Claim {
    /// The claim is not waiting for any further response.
    var hasAllResponses: Bool {
        self.replicas.isEmpty
            && (self.awaited.isEmpty || (self.isOverdue && !self.awaited.contains { self.holders[$0] != nil }))
    }

    /// When the wait for the next unresponsive node ends.
    var awaitedUntil: NIODeadline? {
        guard !self.awaited.isEmpty else { return nil }
        return self.isOverdue ? self.awaited.compactMap { self.holders[$0] }.min() : self.deadline
    }

    /// When to call `onTime` for this claim; nil if it has no deadline.
    var nextDeadline: NIODeadline? {
        var first = [self.awaitedUntil, self.replicas.values.min()].compactMap(\.self).min()
        for incoming in self.incoming.values where !incoming.isDone {
            first = min(first ?? incoming.deadline, incoming.deadline)
        }
        return first
    }
}
