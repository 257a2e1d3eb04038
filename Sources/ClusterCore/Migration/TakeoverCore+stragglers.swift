import DunlinClusterTypes
package import NIOCore

/// Nodes that are out of reach while a session moves: *stragglers*.
///
/// A move does not wait for their markers. A straggler does not know yet that the session has moved, so it still
/// publishes to the old owner. That one keeps the session's routes and passes the messages on: the *rest*. Meanwhile
/// the session refuses messages that come from the straggler directly.
///
/// When the old owner is linked with the straggler again, it tells the new owner, which asks the straggler for its
/// marker. When the marker has come to the old owner, that one sends the rest. The new owner has the straggler's
/// messages wait behind the marker until the rest is here. So these messages too are taken once, and in order.
///
/// The session may move on meanwhile. The rest then follows it from node to node: each one's rest ends only when it has
/// that of the node before.
extension TakeoverCore {
    package struct MoveKey: Hashable, Sendable {
        package var number: UInt64
        package var oldOwner: String

        package init(number: UInt64, oldOwner: String) {
            self.number = number
            self.oldOwner = oldOwner
        }

        static func order(_ left: MoveKey, _ right: MoveKey) -> Bool {
            (left.number, left.oldOwner) < (right.number, right.oldOwner)
        }
    }

    struct Rest {
        var bytes: ByteBuffer
        var isLast: Bool
        var isMarked: Bool
    }

    // MARK: Who is there

    package func id(of name: String) -> NodeID? { self.peers.id(of: name) }

    func isAmong(_ nodes: Set<NodeID>, _ name: String) -> Bool { self.id(of: name).map(nodes.contains) ?? false }

    package func isKnown(_ node: NodeID) -> Bool { self.id(of: node.name) == node }

    /// A node has become a member, for the first time or again.
    package mutating func onKnown(_ peer: String, epoch: UInt64, now: NIODeadline) -> [Action] {
        let node = NodeID(name: peer, epoch: epoch)
        let isNew = !self.isKnown(node)
        var actions = isNew ? self.onLost(peer, now: now) : []
        self.peers.onJoined(node)
        actions += isNew ? self.takeFromOthers(than: node, now: now) : self.awaitWord(of: peer, now: now)
        // The broker has given the node a new slot, so tell it again which sessions have the node's marker. Where a
        // session has left, a restarted node needs none: before it publishes anything it learns of both owners'
        // subscriptions, and the new owner takes its messages.
        for key in self.departures.sortedKeys {
            if isNew { self.departures[key]?.onNodeStarted(node) }
            guard self.departures[key]?.isPastMarker(of: node) == true else { continue }
            actions.append(.markerForDeparting(key, origin: peer))
        }
        for key in self.leftovers.sortedKeys where self.leftovers[key]?.nodes.contains(node) == false {
            actions.append(.markerForDeparting(key, origin: peer))
        }
        for number in self.claims.sortedNumbers {
            for oldOwner in self.claims[number]?.arrivals.keys.sorted() ?? [] {
                if isNew { self.claims[number]?.arrivals[oldOwner]?.onNodeStarted(node) }
                guard self.claims[number]?.arrivals[oldOwner]?.marked.contains(node) == true else { continue }
                actions.append(.markerForArriving(number, oldOwner: oldOwner, origin: peer))
            }
        }
        return actions
    }

    /// Sessions refuse stragglers by their names. Those that do so for another process of a node must not refuse this one.
    private mutating func takeFromOthers(than node: NodeID, now: NIODeadline) -> [Action] {
        var actions: [Action] = []
        for key in self.stragglings.sortedKeys {
            let leftOut = self.stragglings[key]?.nodes.filter { $0.key.name == node.name && $0.value.isLeftOut } ?? [:]
            for other in leftOut.keys.sorted() where other != node { actions += self.takeFrom(key, other, now: now) }
        }
        return actions
    }

    /// The node's process is dead, or away for too long: nothing more comes from it.
    package mutating func onLost(_ peer: String, now: NIODeadline) -> [Action] {
        guard let node = self.id(of: peer) else { return [] }
        self.peers.onLost(peer)
        for key in self.departures.sortedKeys where key.newOwner == peer { self.departures[key]?.isNewOwnerLost = true }
        var actions: [Action] = []
        for key in self.leftovers.sortedKeys {
            if key.newOwner == peer { self.orphanRoutes(of: key, now: now) }
            // The node that had the session before may still have some of its messages.
            if self.leftovers[key]?.unsettled.contains(node) == false { actions += self.takeRest(key, node) }
        }
        for key in self.stragglings.sortedKeys {
            guard key.oldOwner != peer else {
                actions += self.endStraggling(key, now: now)
                RecoveryBranch.sourceFailsWithBacklog.mark()
                continue
            }
            actions += self.takeFrom(key, node, now: now)
        }
        return actions
    }

    // MARK: Sessions that have come

    /// Notes which nodes may still have messages for a session that is about to be used.
    mutating func noteStragglers(
        _ number: UInt64,
        _ oldOwner: String,
        _ claim: Claim,
        now: NIODeadline
    ) -> [Action] {
        guard let arrival = claim.arrivals[oldOwner], !arrival.isPartial, let transfer = arrival.transfer,
            let receipt = arrival.receipt
        else { return [] }
        // An old owner that was taken for gone may be back, or come back: it still gets what is for the session.
        let isThere = !arrival.isOldOwnerGone || self.peers.isMember(oldOwner)
        guard isThere || self.id(of: oldOwner) != nil else { return [] }
        let missing = self.peers.known.subtracting(arrival.marked).union(transfer.stragglers)
            .subtracting(receipt.receivedBacklogs.intersection(arrival.marked)).filter { $0.name != oldOwner }
        let isLeftOut = claim.isNew && claim.arrivals.count == 1 && isThere
        var nodes: [NodeID: StragglerTracker.Straggler] = [:]
        for node in missing {
            // A process that has ended sends no further marker. One that this node has not met yet may.
            let hasEnded = !self.isKnown(node) && (self.id(of: node.name) != nil || arrival.marked.contains(node))
            let state = StragglerTracker.Straggler(
                isLeftOut: isLeftOut && !hasEnded && node.name != self.name,
                isGiven: receipt.receivedBacklogs.contains(node)
            )
            if state.isLeftOut || !state.isGiven { nodes[node] = state }
        }
        guard !nodes.isEmpty else { return [] }
        let key = MoveKey(number: number, oldOwner: oldOwner)
        let migration: StragglerTracker.Migration = StragglerTracker.Migration(
            clientID: claim.message.clientID,
            tableSequence: transfer.tableSequence,
            nodes: nodes
        )
        self.stragglings.insert(migration, for: key, rejectsMessages: isLeftOut)
        if self.keepsRemnants, let source = self.id(of: oldOwner) {
            self.moves.postpone(claim.message.clientID, from: source, move: number)
        }
        for node in missing where self.peers.linked.contains(node.name) {
            self.stragglings.setDeadline(now + self.settings.stragglerTimeout, of: node, key)
        }
        guard isLeftOut else { return [] }
        let names = Set(nodes.filter(\.value.isLeftOut).keys.map(\.name))
        // The old owner's link may have broken after a marker had come here. What is behind the marker must wait as well.
        // A restarted node has sent none: if the old owner knew it before the session left, it waits for one.
        let early = missing.intersection(arrival.marked).subtracting(receipt.restarted).sorted()
        return [.leaveOut(number, oldOwner: oldOwner, names)]
            + early.flatMap { self.onStragglerMarker(key, $0.name, now: now) }
    }

    /// A straggler claims the session itself. It would then send its marker for this new move too early, so its claim
    /// waits until the session takes its messages.
    mutating func holdsBack(_ claim: TakeoverMessage.Claim, from peer: String) -> Bool {
        guard let node = self.id(of: peer) else { return false }
        return self.stragglings.hold(claim, from: node)
    }

    mutating func onReady(_ key: MoveKey, _ node: NodeID) -> [Action] {
        guard let straggling = self.stragglings[key], straggling.nodes[node] != nil else { return [] }
        self.stragglings.onReady(node, key)
        return self.askForMarker(key, node)
    }

    private func askForMarker(_ key: MoveKey, _ node: NodeID) -> [Action] {
        guard let straggling = self.stragglings[key], let state = straggling.nodes[node],
            self.isKnown(node), self.peers.linked.contains(node.name)
        else { return [] }
        // An old owner that is ready has not got the marker, even if it has come here.
        // One that is taken for dead says nothing. Its stand-in does not have this session's routes, so from now on nobody else may
        // get the straggler's messages.
        let isForsaken = state.isLeftOut && !state.isMarked && !self.peers.isMember(key.oldOwner)
        // If the backlog has arrived, only the marker is missing, and it may have been lost with an earlier link.
        guard state.isReady || state.isGiven || isForsaken else { return [] }
        return [
            .send(
                .cut(claim: key.number, oldOwner: key.oldOwner, tableSequence: straggling.tableSequence),
                to: node.name
            )
        ]
    }

    mutating func onStragglerMarker(_ key: MoveKey, _ origin: String, now: NIODeadline) -> [Action] {
        guard let node = self.id(of: origin), let found = self.stragglings[key]?.nodes[node], found.isLeftOut,
            !found.isMarked
        else { return [] }
        // Do not wait for a rest that will not come.
        guard self.peers.isReachable(key.oldOwner, now: now) || found.isGiven else {
            return self.takeFrom(key, node, now: now)
        }
        self.stragglings.onMarker(of: node, key, until: now + self.settings.holdTimeout)
        // Also if the rest is here: it may still be on its way to the session's shard.
        return [.hold(origin)] + (found.isGiven ? self.takeFrom(key, node, now: now) : [])
    }

    mutating func onRest(
        _ key: MoveKey,
        _ node: NodeID,
        _ rest: Rest,
        now: NIODeadline
    ) -> [Action] {
        guard let straggling = self.stragglings[key] else { return self.onEarlyRest(key, node, rest, now: now) }
        guard let found = straggling.nodes[node] else { return [] }
        let add = Action.addRest(
            key.number,
            oldOwner: key.oldOwner,
            clientID: straggling.clientID,
            rest.bytes,
            isLast: rest.isLast
        )
        guard rest.isLast else { return [add] }
        self.stragglings.onBacklogEnded(of: node, key)
        let isOver = found.isMarked || !found.isLeftOut || !rest.isMarked
        return [add] + (isOver ? self.takeFrom(key, node, now: now) : [])
    }

    /// The session takes a node's messages from now on. The old owner may still pass on earlier ones.
    private mutating func takeFrom(_ key: MoveKey, _ node: NodeID, now: NIODeadline) -> [Action] {
        guard let found = self.stragglings[key]?.nodes[node] else { return [] }
        var actions: [Action] = []
        let held = self.stragglings[key]?.held.filter { $0.from == node.name } ?? []
        if found.isLeftOut {
            actions.append(.takeFrom(key.number, node: node.name))
            if self.stragglings.accept(node, key) { actions.append(.release(node.name)) }
        }
        if found.isGiven, let clientID = self.stragglings[key]?.clientID {
            let wasLast: Bool = self.stragglings.remove(node, from: key)
            // An old owner that is no longer known has died without forwarding everything.
            if wasLast, let session = self.moves.takePostponed(clientID, key), let source = self.id(of: key.oldOwner) {
                self.moves.note(session, from: source, now: now)
            }
            actions += self.onSettled(key.number, node)
            if wasLast { actions.append(.endMove(key.number, oldOwner: key.oldOwner)) }
        }
        for held in held { actions += self.onClaim(held.claim, from: held.from, now: now) }
        return actions
    }

    /// The old owner is dead, and with it the rest.
    private mutating func endStraggling(_ key: MoveKey, now: NIODeadline) -> [Action] {
        var actions: [Action] = []
        for node in self.stragglings[key]?.nodes.keys.sorted() ?? [] {
            self.stragglings.onBacklogEnded(of: node, key)
            actions += self.takeFrom(key, node, now: now)
        }
        return actions
    }

    // MARK: Links and time

    mutating func onStragglerLink(_ peer: String, now: NIODeadline) -> [Action] {
        var actions: [Action] = []
        for key in self.leftovers.sortedKeys {
            let nodes =
                key.newOwner == peer ? self.leftovers[key]?.nodes ?? [] : Set(self.id(of: peer).map { [$0] } ?? [])
            for node in nodes.sorted() { actions += self.tellIfReady(key, node) }
        }
        for key in self.stragglings.sortedKeys {
            guard let node = self.id(of: peer), self.stragglings[key]?.nodes[node] != nil else { continue }
            self.stragglings.setDeadline(now + self.settings.stragglerTimeout, of: node, key)
            actions += self.askForMarker(key, node)
        }
        return actions
    }

    mutating func onStragglerLinkDown(_ peer: String) {
        guard let node = self.id(of: peer) else { return }
        self.stragglings.onLinkDown(node)
    }

    /// An old owner is declared dead: messages that wait for its rest go on.
    mutating func onOldOwnerGone(_ peer: String, now: NIODeadline) -> [Action] {
        var actions: [Action] = []
        for key in self.stragglings.sortedKeys where key.oldOwner == peer {
            for (name, node) in self.stragglings[key]?.nodes.sorted(by: { $0.key < $1.key }) ?? [] {
                actions += node.isMarked ? self.takeFrom(key, name, now: now) : self.askForMarker(key, name)
            }
        }
        return actions
    }

    mutating func onStragglerTime(_ now: NIODeadline) -> [Action] {
        let due: [(key: MoveKey, node: NodeID)] = self.stragglings.due(at: now)
        var actions: [Action] = []
        for (key, node) in due {
            let wasHeld = self.stragglings[key]?.nodes[node].map { $0.isMarked && $0.isLeftOut } == true
            actions += self.takeFrom(key, node, now: now)
            guard wasHeld else { continue }
            RecoveryBranch.forwardedBacklogTimesOut.mark()
            // The old owner does not answer. Do not have the node's messages wait as long again for its other sessions.
            for other in self.stragglings.sortedTimedKeys where other.oldOwner == key.oldOwner {
                actions += self.takeFrom(other, node, now: now)
            }
        }
        return actions
    }
}
