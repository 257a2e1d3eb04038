import LocalBroker
package import NIOCore

/// The routes that a node keeps for sessions that have left. Stragglers do not know yet that these sessions have moved,
/// and still send their messages here.
extension TakeoverCore {
    /// How many are kept in all. Beyond that, stragglers' messages are lost.
    private static let leftoversMax = 100_000
    /// How many are kept for one client, not counting orphans. Beyond that, a backlog is redirected to the session.
    private static let leftoversOfClientMax = 16

    /// A session that has left and whose routes are still here.
    struct Leftover: Sendable {
        let clientID: String
        /// Stragglers whose messages from before the marker have not been passed on yet.
        var nodes: Set<NodeID>
        /// Nodes whose markers have come.
        var marked: Set<NodeID> = []
        /// Nodes whose messages the broker is asked for.
        var taking: Set<NodeID> = []
        /// The move that brought the session here, if it is not over, and the stragglers whose earlier messages have
        /// not come yet.
        let earlier: UInt64?
        var unsettled: Set<NodeID>
        /// The destination has stopped or failed; see `OrphanedRoutes`.
        var isOrphaned: Bool = false
    }

    package var isAtLeftoverLimit: Bool { self.leftovers.count >= Self.leftoversMax }

    /// Whether a node that this one knows may still send messages here for a session that has left.
    package func awaitsBacklog(_ key: ClaimKey) -> Bool {
        self.leftovers[key]?.nodes.contains { self.isKnown($0) } ?? false
    }

    /// Nodes whose markers have not come, or must not come yet.
    func stragglers(of key: ClaimKey, _ session: Departure.Session) -> Set<NodeID> {
        self.knownNodes.subtracting(session.marked).filter { $0.name != key.newOwner }.union(session.unsettled)
    }

    /// The new owner has the session.
    mutating func onTaken(_ key: ClaimKey, _ stragglers: [NodeID], now: NIODeadline) -> [Action] {
        guard let departure = self.departures[key], case .sent(let session, _, let wait) = departure.phase else {
            // The new owner was told already, or the session is here again.
            guard self.leftovers[key] == nil, self.departures[key] == nil else { return [] }
            return self.restsOfNothing(key, stragglers)
        }
        let clientID = departure.claim.clientID
        let wasOffered = self.offers?.open[clientID] != nil
        if wasOffered { self.givenAway[clientID] = self.id(of: key.newOwner) }
        // Who waits here for the session may never have asked where it is now. Tell them at once: after its last offer this
        // node may stop before it has answered them.
        func hint(_ claim: UInt64, _ owner: NodeID) -> TakeoverMessage {
            wasOffered ? .givenAway(claim: claim, owner: owner) : .copy(claim: claim, owner: owner)
        }
        var actions: [Action] =
            self.id(of: key.newOwner).map { newOwner in
                departure.held.filter { $0.from != key.newOwner }.map {
                    .send(hint($0.claim.number, newOwner), to: $0.from)
                }
            } ?? []
        let nodes = Set(stragglers).subtracting(wait.earlyBacklogs)
        let isKept =
            !nodes.isEmpty && !self.isAtLeftoverLimit
            && self.leftoversOfClient[clientID, default: 0] < Self.leftoversOfClientMax
        actions.append(.leave(key, keepsRoutes: isKept))
        guard isKept else { return actions + self.restsOfNothing(key, nodes.sorted()) + self.end(key, now: now) }
        self.leftovers[key] = Leftover(
            clientID: clientID,
            nodes: nodes,
            marked: session.marked,
            earlier: session.earlier,
            unsettled: session.unsettled
        )
        self.leftoversOfClient[clientID, default: 0] += 1
        if departure.awaitsStandIn {
            self.orphanRoutes(of: key, now: now)
            // A destination that is still alive would refuse these nodes' messages and wait for their backlogs.
            if !departure.isNewOwnerLost { actions += self.restsOfNothing(key, nodes.sorted()) }
        }
        if let earlier = session.earlier { self.leftoversByMove[earlier] = key }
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

    /// Has the new owner ask a straggler for its marker, if this node is linked with the straggler and has all earlier
    /// messages of it.
    func tellIfReady(_ key: ClaimKey, _ node: NodeID) -> [Action] {
        guard let leftover = self.leftovers[key], leftover.nodes.contains(node), !leftover.unsettled.contains(node),
            !leftover.isOrphaned, self.isKnown(node), self.linked.contains(node.name),
            self.linked.contains(key.newOwner)
        else { return [] }
        return [.send(.ready(claim: key.number, straggler: node), to: key.newOwner)]
    }

    mutating func onLeftoverMarker(_ key: ClaimKey, _ origin: String) -> [Action] {
        guard let node = self.id(of: origin), let leftover = self.leftovers[key] else { return [] }
        self.leftovers[key]?.marked.insert(node)
        let marker = Action.markerForDeparting(key, origin: origin)
        // The new owner has asked for it without this node, as it took this one for dead. Earlier messages are still to come.
        return [marker] + (leftover.unsettled.contains(node) ? [] : self.takeRest(key, node))
    }

    mutating func takeRest(_ key: ClaimKey, _ node: NodeID) -> [Action] {
        guard self.leftovers[key]?.nodes.contains(node) == true,
            self.leftovers[key]?.taking.insert(node).inserted == true
        else { return [] }
        return [self.leftovers[key]?.isOrphaned == true ? .redirectRest(key, node: node) : .takeRest(key, node: node)]
    }

    /// The broker hands out what a straggler has sent before its marker.
    package mutating func onRestTaken(_ key: ClaimKey, node: NodeID, _ image: ByteBuffer) -> [Action] {
        guard self.leftovers[key]?.nodes.remove(node) != nil else { return [] }
        let isMarked = self.leftovers[key]?.marked.contains(node) == true
        var actions = Self.sendRest(key, of: node, image, isMarked: isMarked)
        if self.leftovers[key]?.nodes.isEmpty == true {
            actions.append(self.endLeftover(key))
        }
        return actions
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

    mutating func endLeftover(_ key: ClaimKey) -> Action {
        if let leftover = self.leftovers.removeValue(forKey: key) {
            if let earlier = leftover.earlier { self.leftoversByMove[earlier] = nil }
            if !leftover.isOrphaned { self.uncountLeftover(of: leftover.clientID) }
        }
        return .forget(key)
    }

    mutating func uncountLeftover(of clientID: String) {
        let count: Int = self.leftoversOfClient[clientID, default: 0] - 1
        self.leftoversOfClient[clientID] = count > 0 ? count : nil
    }

    /// Everything that a straggler had sent to where the session was before has come here.
    mutating func onSettled(_ number: UInt64, _ node: NodeID) -> [Action] {
        if let key = self.departuresByMove[number] { self.departures[key]?.onSettled(node) }
        guard let key = self.leftoversByMove[number], self.leftovers[key]?.unsettled.remove(node) != nil else {
            return []
        }
        let isOver = self.leftovers[key]?.marked.contains(node) == true || !self.isKnown(node)
        return isOver ? self.takeRest(key, node) : self.tellIfReady(key, node)
    }
}
