import Support

/// The sessions of one shard, by client ID and by slot. Routes refer to a session by its slot.
///
/// Owned by the shard's event loop.
final class SessionTable {
    /// Needs no exclusivity check, because no other code runs while it is being changed.
    @exclusivity(unchecked) private(set) var slots: [Session?] = []
    private var freeSlots: [UInt32] = []
    private var byClient: [ClientID: Session] = [:]
    /// Sessions that have yet to be handed over although their clients have reconnected to this shard, keyed by token.
    private var superseded: [UInt64: Session] = [:]
    /// The sessions of bridges.
    private(set) var bridges: [Session] = []
    /// Listings of clients that are in progress, and must learn of new sessions.
    private(set) var listings: [ClientListing] = []

    /// The current session of each client.
    var values: Dictionary<ClientID, Session>.Values { self.byClient.values }
    var count: Int { self.byClient.count }
    var isEmpty: Bool { self.byClient.isEmpty && self.superseded.isEmpty }

    subscript(clientID: ClientID) -> Session? { self.byClient[clientID] }

    @inline(__always)
    subscript(slot slot: UInt32) -> Session? { self.slots[Int(slot)] }

    /// Also finds a session that a later connection has superseded.
    func find(_ clientID: ClientID, _ location: SessionShardMap.Location) -> Session? {
        if let session: Session = self.byClient[clientID], session.location == location { return session }
        return self.superseded[location.token]
    }

    /// Whether the session still has its slot.
    func contains(_ session: Session) -> Bool { self[slot: session.slot] === session }

    func reserveCapacity(_ count: Int) { self.byClient.reserveCapacity(count) }

    /// Creates a session in a free slot. It can be found by its client ID only after `makeCurrent`.
    func create(_ clientID: ClientID, location: SessionShardMap.Location, _ lifecycle: SessionLifecycle) -> Session {
        let slot: UInt32 = self.freeSlots.popLast() ?? UInt32(self.slots.count)
        let session = Session(clientID: clientID, slot: slot, location: location, lifecycle)
        if Int(slot) == self.slots.count { self.slots.append(session) } else { self.slots[Int(slot)] = session }
        if session.isBridge { self.bridges.append(session) }
        for listing in self.listings { listing.newSessions.append(session) }
        return session
    }

    /// Makes the session the current one for its client ID. The client's earlier session keeps its slot until it is
    /// handed over.
    func makeCurrent(_ session: Session) {
        guard let earlier: Session = self.byClient.updateValue(session, forKey: session.clientID) else { return }
        self.superseded[earlier.location.token] = earlier
    }

    /// Makes the session reachable only through its slot. Requests that are waiting for it get nil.
    func hide(_ session: Session) {
        self.superseded[session.location.token] = nil
        if self.byClient[session.clientID] === session { self.byClient[session.clientID] = nil }
        self.byClient.shrinkIfSparse()
        for shardTransfer in exchange(&session.occasional.heldShardTransfers, with: []) { shardTransfer.reply(nil) }
    }

    func remove(_ session: Session) {
        if self.contains(session) { self.slots[Int(session.slot)] = nil }
        if session.isBridge { self.bridges.removeAll { $0 === session } }
        // Routes of the copy that is being merged may still refer to this slot. `remove` is called again after the
        // merge.
        if session.lifecycle.releaseSlot() { self.freeSlots.append(session.slot) }
        self.hide(session)
    }

    func begin(_ listing: ClientListing) { self.listings.append(listing) }

    func end(_ listing: ClientListing) { self.listings.removeAll { $0 === listing } }
}

@available(*, unavailable)
extension SessionTable: Sendable {}
