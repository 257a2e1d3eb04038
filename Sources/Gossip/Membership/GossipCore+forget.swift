internal import NIOCore

/// What one node knows about a member that an operator wants to remove.
package enum MemberPresence: Sendable, Equatable {
    /// The member is alive or suspect, or is the local node.
    case live
    /// The member is dead, has left, or has not responded since the local node restarted.
    case departed
    case unknown
}

/// Removal of departed members by `node forget`.
///
/// A removed member's last entry becomes a tombstone, so that stale gossip cannot add the member again. Push/pull
/// exchanges include the tombstones. Nodes that do not know the member ignore them, while the member itself, if it
/// returns, learns which incarnation and boot epoch it must exceed.
extension GossipCore {
    /// The maximum number of tombstones. At this limit, the oldest one is discarded.
    static let tombstonesMax: Int = 256
    static let tombstoneLifetime: TimeAmount = .hours(24)

    func presence(of name: String) -> MemberPresence {
        if name == self.name { return .live }
        if let peer: Peer = self.peers[name] { return peer.isActive ? .live : .departed }
        return self.departedMembers[name] == nil && !self.stopped.contains { $0.name == name } ? .unknown : .departed
    }

    /// Removes a member from the table and stops probing it. Does nothing unless the member has departed.
    mutating func removeDeparted(_ name: String, now: NIODeadline) -> [Directive] {
        self.now = now
        guard self.presence(of: name) == .departed else { return [] }
        if var tombstone: Peer = self.peers[name] {
            tombstone.since = now
            if self.tombstones.count >= Self.tombstonesMax { self.tombstones.removeFirst() }
            self.tombstones.append(tombstone)
        }
        self.stopped.removeAll { $0.name == name }
        self.forget(name)
        return self.finish()
    }

    func tombstone(of name: String) -> Peer? {
        self.tombstones.first(where: { $0.name == name })
    }

    /// Whether an alive message describes a removed member as it was before its removal.
    func predatesRemoval(_ claim: Peer) -> Bool {
        guard let tombstone: Peer = self.tombstone(of: claim.name) else { return false }
        // Accept the maximum incarnation, because a member that has reached it cannot exceed its tombstone.
        if claim.incarnation == Self.incarnationMax { return false }
        if claim.incarnation != tombstone.incarnation { return claim.incarnation < tombstone.incarnation }
        return (claim.bootEpoch ?? 0) <= (tombstone.bootEpoch ?? 0)
    }

    mutating func expireTombstones() {
        let now: NIODeadline = self.now
        self.tombstones.removeAll(where: { now - $0.since > Self.tombstoneLifetime })
    }
}
