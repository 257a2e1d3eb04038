import DunlinClusterTypes
package import NIOCore

/// The source's handling of lagging peers: it forwards the messages that they still send here for sessions that have
/// left. `StragglerTracker` describes the protocol.
extension TakeoverCore {
    package var isAtLeftoverLimit: Bool { self.leftovers.isFull }

    /// Whether a node that this one knows may still send messages here for a session that has left.
    package func awaitsBacklog(_ key: ClaimKey) -> Bool {
        self.leftovers[key]?.nodes.contains { self.isKnown($0) } ?? false
    }

    /// The nodes whose markers have not arrived, or must not be requested yet.
    func stragglers(of key: ClaimKey, _ session: Departure.Session) -> Set<NodeID> {
        self.peers.known.subtracting(session.marked).filter { $0.name != key.newOwner }.union(session.unsettled)
    }

    /// The destination has stored the session.
    mutating func onTaken(_ key: ClaimKey, _ stragglers: [NodeID], now: NIODeadline) -> [Action] {
        guard let departure = self.departures[key], case .sent(let session, _, let wait) = departure.phase else {
            // This is a repetition, or the session has been taken back.
            guard self.leftovers[key] == nil, self.departures[key] == nil else { return [] }
            return self.restsOfNothing(key, stragglers)
        }
        let clientID = departure.claim.clientID
        let wasOffered = self.offers?.open[clientID] != nil
        if wasOffered { self.givenAway[clientID] = self.id(of: key.newOwner) }
        if self.offers != nil { self.lastOfferTakenAt = now }
        // The nodes whose claims wait here may never have asked the destination. Tell them at once, because this node
        // may stop after its last offer, before it has responded to them.
        func hint(_ claim: UInt64, _ owner: NodeID) -> TakeoverMessage {
            wasOffered ? .givenAway(claim: claim, owner: owner) : .replica(claim: claim, owner: owner)
        }
        var actions: [Action] =
            self.id(of: key.newOwner).map { newOwner in
                departure.held.filter { $0.from != key.newOwner }.map {
                    .send(hint($0.claim.number, newOwner), to: $0.from)
                }
            } ?? []
        let nodes = Set(stragglers).subtracting(wait.earlyBacklogs)
        let isKept: Bool = !nodes.isEmpty && self.leftovers.hasRoom(for: clientID)
        actions.append(.leave(key, keepsRoutes: isKept))
        guard isKept else { return actions + self.restsOfNothing(key, nodes.sorted()) + self.end(key, now: now) }
        self.leftovers.insert(key, clientID: clientID, session: session, stragglers: nodes)
        if departure.awaitsPromotedReplica {
            self.orphanRoutes(of: key, now: now)
            // A destination that is still alive would refuse these nodes' messages and wait for their backlogs.
            if !departure.isNewOwnerLost { actions += self.restsOfNothing(key, nodes.sorted()) }
        }
        for node in nodes.sorted() {
            let isOver = departure.isPastMarker(of: node) || !self.isKnown(node)
            let isSettled = !session.unsettled.contains(node)
            actions += isOver && isSettled ? self.takeRest(key, node) : self.tellIfReady(key, node)
        }
        return actions + self.end(key, now: now)
    }

    private func restsOfNothing(_ key: ClaimKey, _ stragglers: [NodeID]) -> [Action] {
        stragglers.map {
            .send(
                .rest(claim: key.number, straggler: $0, isMarked: false, isLast: true, ByteBuffer()),
                to: key.newOwner
            )
        }
    }

    /// Tells the destination to request a lagging peer's marker, if this node is linked with both and has all of the
    /// peer's earlier messages.
    func tellIfReady(_ key: ClaimKey, _ node: NodeID) -> [Action] {
        guard let leftover = self.leftovers[key], leftover.nodes.contains(node), !leftover.unsettled.contains(node),
            !leftover.isOrphaned, self.isKnown(node), self.peers.linked.contains(node.name),
            self.peers.linked.contains(key.newOwner)
        else { return [] }
        return [.send(.ready(claim: key.number, straggler: node), to: key.newOwner)]
    }

    mutating func onLeftoverMarker(_ key: ClaimKey, _ origin: String) -> [Action] {
        guard let node = self.id(of: origin), let leftover = self.leftovers[key] else { return [] }
        self.leftovers.onMarker(of: node, key)
        let marker = Action.markerForDeparting(key, origin: origin)
        // An unsettled peer's earlier messages are still to come. The destination has requested its marker early
        // because it considered this node dead.
        return [marker] + (leftover.unsettled.contains(node) ? [] : self.takeRest(key, node))
    }

    mutating func takeRest(_ key: ClaimKey, _ node: NodeID) -> [Action] {
        guard self.leftovers.requestBacklog(of: node, key) else { return [] }
        return [self.leftovers[key]?.isOrphaned == true ? .redirectRest(key, node: node) : .takeRest(key, node: node)]
    }

    /// The broker has encoded the messages that a lagging peer sent before its marker.
    package mutating func onRestTaken(_ key: ClaimKey, node: NodeID, _ image: ByteBuffer) -> [Action] {
        guard let leftover = self.leftovers[key], leftover.nodes.contains(node) else { return [] }
        let actions: [Action] = Self.sendRest(key, of: node, image, isMarked: leftover.marked.contains(node))
        return actions + (self.leftovers.remove(node, from: key) ? [.forget(key)] : [])
    }

    static func sendRest(_ key: ClaimKey, of node: NodeID, _ image: ByteBuffer, isMarked: Bool) -> [Action] {
        let parts = TakeoverMessage.parts(of: image)
        return parts.enumerated().map { index, part in
            .send(
                .rest(claim: key.number, straggler: node, isMarked: isMarked, isLast: index == parts.count - 1, part),
                to: key.newOwner
            )
        }
    }

    /// All messages that a lagging peer sent to the session's previous source have arrived here.
    mutating func onSettled(_ number: UInt64, _ node: NodeID) -> [Action] {
        self.departures.onSettled(node, migration: number)
        guard let key = self.leftovers.onSettled(node, migration: number) else { return [] }
        RecoveryBranch.backlogFollowsSecondMigration.mark()
        let isOver = self.leftovers[key]?.marked.contains(node) == true || !self.isKnown(node)
        return isOver ? self.takeRest(key, node) : self.tellIfReady(key, node)
    }

    // MARK: Orphaned routes

    mutating func orphanRoutes(of key: ClaimKey, now: NIODeadline) {
        if self.leftovers[key]?.isOrphaned == false { self.leftovers.orphan(key, number: self.nextNumber(), now: now) }
    }

    mutating func onOrphanTime(_ now: NIODeadline) -> [Action] {
        self.leftovers.takeMarkerRequests(linked: self.peers.linked, now: now).filter { self.isKnown($0.node) }
            .map { .send(.cut(claim: $0.number, oldOwner: self.name, tableSequence: 0), to: $0.node.name) }
    }

    /// The broker has redirected a peer's backlog.
    package mutating func onRestRedirected(_ key: ClaimKey, node: NodeID) -> [Action] {
        RecoveryBranch.orphanedBacklogRedirected.mark()
        return self.leftovers.remove(node, from: key) ? [.forget(key)] : []
    }
}
