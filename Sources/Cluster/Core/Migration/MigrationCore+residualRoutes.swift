import DunlinClusterTypes
package import NIOCore

/// The source's handling of lagging peers: it forwards the messages that they still send here for sessions that have
/// left. `LaggingPeerTracker` describes the protocol.
extension MigrationCore {
    package var isAtResidualRouteLimit: Bool { self.residualRoutes.isFull }

    /// Whether any known node may still send messages to this node for a session that has left.
    package func awaitsBacklog(_ key: ClaimKey) -> Bool {
        self.residualRoutes[key]?.nodes.contains { self.isKnown($0) } ?? false
    }

    /// The nodes whose markers have not arrived, or must not be requested yet.
    func laggingPeers(of key: ClaimKey, _ session: OutgoingMigration.Session) -> Set<NodeID> {
        self.peers.known.subtracting(session.marked).filter { $0.name != key.destination }.union(session.unsettled)
    }

    /// The destination has stored the session.
    mutating func onTaken(_ key: ClaimKey, _ laggingPeers: [NodeID], now: NIODeadline) -> [Action] {
        guard let outgoing = self.outgoing[key], case .sent(let session, _, let wait) = outgoing.phase else {
            // The destination has repeated its `taken`, or this node has taken the session back.
            guard self.residualRoutes[key] == nil, self.outgoing[key] == nil else { return [] }
            return self.emptyResiduals(key, laggingPeers)
        }
        let clientID = outgoing.claim.clientID
        let wasOffered = self.offers?.open[clientID] != nil
        if wasOffered { self.handedOff.note(clientID, at: self.id(of: key.destination)) }
        if self.offers != nil { self.lastOfferTakenAt = now }
        // Tell the nodes whose claims wait here where the session has gone, because they may never have asked the
        // destination. Do so at once, because this node may stop after its last offer, before it responds to them.
        func hint(_ claim: UInt64, _ holder: NodeID) -> MigrationMessage {
            wasOffered ? .handedOff(claim: claim, holder: holder) : .replica(claim: claim, primary: holder)
        }
        var actions: [Action] =
            self.id(of: key.destination).map { destination in
                outgoing.held.filter { $0.from != key.destination }.map {
                    .send(hint($0.claim.number, destination), to: $0.from)
                }
            } ?? []
        let nodes = Set(laggingPeers).subtracting(wait.earlyBacklogs)
        let keepsRoutes: Bool = !nodes.isEmpty && self.residualRoutes.hasRoom(for: clientID)
        actions.append(.leave(key, keepsRoutes: keepsRoutes))
        guard keepsRoutes else { return actions + self.emptyResiduals(key, nodes.sorted()) + self.end(key, now: now) }
        self.residualRoutes.insert(key, clientID: clientID, session: session, laggingPeers: nodes)
        if outgoing.awaitsPromotedReplica {
            self.orphanRoutes(of: key, now: now)
            // Send empty backlogs if the destination may still be alive. It would otherwise reject these nodes'
            // messages while it waits for their backlogs.
            if !outgoing.isDestinationLost { actions += self.emptyResiduals(key, nodes.sorted()) }
        }
        for node in nodes.sorted() {
            let isOver = outgoing.isPastMarker(of: node) || !self.isKnown(node)
            let isSettled = !session.unsettled.contains(node)
            actions += isOver && isSettled ? self.takeResidual(key, node) : self.notifyIfReady(key, node)
        }
        return actions + self.end(key, now: now)
    }

    private func emptyResiduals(_ key: ClaimKey, _ laggingPeers: [NodeID]) -> [Action] {
        laggingPeers.map {
            .send(
                .residual(claim: key.number, laggingPeer: $0, isMarked: false, isLast: true, ByteBuffer()),
                to: key.destination
            )
        }
    }

    /// Tells the destination to request a lagging peer's marker, if this node is linked with both and has all of the
    /// peer's earlier messages.
    func notifyIfReady(_ key: ClaimKey, _ node: NodeID) -> [Action] {
        guard let routes = self.residualRoutes[key], routes.nodes.contains(node), !routes.unsettled.contains(node),
            !routes.isOrphaned, self.isKnown(node), self.peers.linked.contains(node.name),
            self.peers.linked.contains(key.destination)
        else { return [] }
        return [.send(.ready(claim: key.number, laggingPeer: node), to: key.destination)]
    }

    mutating func onResidualRouteMarker(_ key: ClaimKey, _ origin: String) -> [Action] {
        guard let node = self.id(of: origin), let routes = self.residualRoutes[key] else { return [] }
        self.residualRoutes.onMarker(of: node, key)
        let marker = Action.markerForDeparting(key, origin: origin)
        // An unsettled peer's earlier messages are still to come. The destination has requested its marker early
        // because it considered this node dead.
        return [marker] + (routes.unsettled.contains(node) ? [] : self.takeResidual(key, node))
    }

    mutating func takeResidual(_ key: ClaimKey, _ node: NodeID) -> [Action] {
        guard self.residualRoutes.requestBacklog(of: node, key) else { return [] }
        return [
            self.residualRoutes[key]?.isOrphaned == true
                ? .redirectResidual(key, node: node) : .takeResidual(key, node: node)
        ]
    }

    /// The broker has encoded the messages that a lagging peer sent before its marker.
    package mutating func onResidualTaken(_ key: ClaimKey, node: NodeID, _ image: ByteBuffer) -> [Action] {
        guard let routes = self.residualRoutes[key], routes.nodes.contains(node) else { return [] }
        let actions: [Action] = Self.sendResidual(key, of: node, image, isMarked: routes.marked.contains(node))
        return actions + (self.residualRoutes.remove(node, from: key) ? [.forget(key)] : [])
    }

    static func sendResidual(_ key: ClaimKey, of node: NodeID, _ image: ByteBuffer, isMarked: Bool) -> [Action] {
        let parts = MigrationMessage.parts(of: image)
        return parts.enumerated().map { index, part in
            .send(
                .residual(
                    claim: key.number,
                    laggingPeer: node,
                    isMarked: isMarked,
                    isLast: index == parts.count - 1,
                    part
                ),
                to: key.destination
            )
        }
    }

    /// All messages that a lagging peer sent to the session's previous source have arrived here.
    mutating func onSettled(_ number: UInt64, _ node: NodeID) -> [Action] {
        self.outgoing.onSettled(node, migration: number)
        guard let key = self.residualRoutes.onSettled(node, migration: number) else { return [] }
        RecoveryBranch.backlogFollowsSecondMigration.mark()
        let isOver = self.residualRoutes[key]?.marked.contains(node) == true || !self.isKnown(node)
        return isOver ? self.takeResidual(key, node) : self.notifyIfReady(key, node)
    }

    // MARK: Orphaned routes

    mutating func orphanRoutes(of key: ClaimKey, now: NIODeadline) {
        if self.residualRoutes[key]?.isOrphaned == false {
            self.residualRoutes.orphan(key, number: self.nextNumber(), now: now)
        }
    }

    mutating func onOrphanTime(_ now: NIODeadline) -> [Action] {
        self.residualRoutes.takeMarkerRequests(linked: self.peers.linked, now: now).filter { self.isKnown($0.node) }
            .map { .send(.markerRequest(claim: $0.number, source: self.name, tableSequence: 0), to: $0.node.name) }
    }

    /// The broker has redirected a peer's backlog.
    package mutating func onResidualRedirected(_ key: ClaimKey, node: NodeID) -> [Action] {
        RecoveryBranch.orphanedBacklogRedirected.mark()
        return self.residualRoutes.remove(node, from: key) ? [.forget(key)] : []
    }
}
