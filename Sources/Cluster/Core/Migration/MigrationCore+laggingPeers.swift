import DunlinClusterTypes
package import NIOCore

/// The handling of lagging peers, mostly at the destination. `LaggingPeerTracker` describes the protocol.
extension MigrationCore {
    package struct MigrationKey: Hashable, Sendable {
        package var number: UInt64
        package var source: String

        package init(number: UInt64, source: String) {
            self.number = number
            self.source = source
        }

        static func order(_ left: MigrationKey, _ right: MigrationKey) -> Bool {
            (left.number, left.source) < (right.number, right.source)
        }
    }

    struct Residual {
        var bytes: ByteBuffer
        var isLast: Bool
        var isMarked: Bool
    }

    // MARK: Known processes

    package func id(of name: String) -> NodeID? { self.peers.id(of: name) }

    func isAmong(_ nodes: Set<NodeID>, _ name: String) -> Bool { self.id(of: name).map(nodes.contains) ?? false }

    package func isKnown(_ node: NodeID) -> Bool { self.id(of: node.name) == node }

    /// Records that a node has joined or rejoined the cluster.
    package mutating func onKnown(_ peer: String, epoch: UInt64, now: NIODeadline) -> [Action] {
        let node = NodeID(name: peer, epoch: epoch)
        let isNew = !self.isKnown(node)
        var actions = isNew ? self.onLost(peer, now: now) : []
        self.peers.onJoined(node)
        actions += isNew ? self.acceptFromOthers(than: node, now: now) : self.awaitSessionList(of: peer, now: now)
        // The broker has given the node a new slot, so tell it again which sessions have the node's marker. A session
        // that has already left needs no marker from a restarted node: that node learns the subscriptions of both ends
        // before it publishes anything, and the destination queues its messages.
        for key in self.outgoing.sortedKeys {
            if isNew { self.outgoing[key]?.onNodeStarted(node) }
            guard self.outgoing[key]?.isPastMarker(of: node) == true else { continue }
            actions.append(.markerForDeparting(key, origin: peer))
        }
        for key in self.residualRoutes.sortedKeys where self.residualRoutes[key]?.nodes.contains(node) == false {
            actions.append(.markerForDeparting(key, origin: peer))
        }
        for number in self.claims.sortedNumbers {
            for source in self.claims[number]?.incoming.keys.sorted() ?? [] {
                if isNew { self.claims[number]?.incoming[source]?.onNodeStarted(node) }
                guard self.claims[number]?.incoming[source]?.marked.contains(node) == true else { continue }
                actions.append(.markerForArriving(number, source: source, origin: peer))
            }
        }
        return actions
    }

    /// Ends the rejections that were meant for another process with this node's name. Sessions reject lagging peers by
    /// name, so they would otherwise reject the new process too.
    private mutating func acceptFromOthers(than node: NodeID, now: NIODeadline) -> [Action] {
        var actions: [Action] = []
        for key in self.laggingPeerTracker.sortedKeys {
            let leftOut =
                self.laggingPeerTracker[key]?.nodes.filter { $0.key.name == node.name && $0.value.isRejected } ?? [:]
            for other in leftOut.keys.sorted() where other != node { actions += self.acceptFrom(key, other, now: now) }
        }
        return actions
    }

    /// The node's process is dead or has been absent for too long, so no more messages will come from it.
    package mutating func onLost(_ peer: String, now: NIODeadline) -> [Action] {
        guard let node = self.id(of: peer) else { return [] }
        self.peers.onLost(peer)
        for key in self.outgoing.sortedKeys where key.destination == peer {
            self.outgoing[key]?.isDestinationLost = true
        }
        var actions: [Action] = []
        for key in self.residualRoutes.sortedKeys {
            if key.destination == peer { self.orphanRoutes(of: key, now: now) }
            // The session's previous source may still have some of this node's messages.
            if self.residualRoutes[key]?.unsettled.contains(node) == false { actions += self.takeResidual(key, node) }
        }
        for key in self.laggingPeerTracker.sortedKeys {
            guard key.source != peer else {
                actions += self.endLagging(key, now: now)
                RecoveryBranch.sourceFailsWithBacklog.mark()
                continue
            }
            actions += self.acceptFrom(key, node, now: now)
        }
        return actions
    }

    // MARK: Sessions that have arrived

    /// Records the lagging peers of a session that is about to be used.
    mutating func noteLaggingPeers(
        _ number: UInt64,
        _ source: String,
        _ claim: Claim,
        now: NIODeadline
    ) -> [Action] {
        guard let incoming = claim.incoming[source], !incoming.isPartial, let transfer = incoming.transfer,
            let receipt = incoming.receipt
        else { return [] }
        // A source that was declared dead may have returned, or may still return. It still receives the session's
        // messages.
        let isPresent = !incoming.isSourceDead || self.peers.isMember(source)
        guard isPresent || self.id(of: source) != nil else { return [] }
        let missing = self.peers.known.subtracting(incoming.marked).union(transfer.laggingPeers)
            .subtracting(receipt.receivedBacklogs.intersection(incoming.marked)).filter { $0.name != source }
        let isRejected = claim.isNew && claim.incoming.count == 1 && isPresent
        var nodes: [NodeID: LaggingPeerTracker.LaggingPeer] = [:]
        for node in missing {
            // A process that has ended sends no further marker, but a process that this node has not met yet may send
            // one.
            let hasEnded = !self.isKnown(node) && (self.id(of: node.name) != nil || incoming.marked.contains(node))
            let state = LaggingPeerTracker.LaggingPeer(
                isRejected: isRejected && !hasEnded && node.name != self.name,
                isBacklogEnded: receipt.receivedBacklogs.contains(node)
            )
            if state.isRejected || !state.isBacklogEnded { nodes[node] = state }
        }
        guard !nodes.isEmpty else { return [] }
        let key = MigrationKey(number: number, source: source)
        let migration: LaggingPeerTracker.Migration = LaggingPeerTracker.Migration(
            clientID: claim.message.clientID,
            tableSequence: transfer.tableSequence,
            nodes: nodes
        )
        self.laggingPeerTracker.insert(migration, for: key, rejectsMessages: isRejected)
        if self.keepsResidualQueues, let sourceID = self.id(of: source) {
            self.recentMigrations.postpone(claim.message.clientID, from: sourceID, migration: number)
        }
        for node in missing where self.peers.linked.contains(node.name) {
            self.laggingPeerTracker.setDeadline(now + self.settings.laggingPeerTimeout, of: node, key)
        }
        guard isRejected else { return [] }
        let names = Set(nodes.filter(\.value.isRejected).keys.map(\.name))
        // The source's link may have broken after a marker arrived here. The messages behind that marker must wait too.
        // A restarted node has sent no marker; the source waits for one if it knew that node before the session left.
        let early = missing.intersection(incoming.marked).subtracting(receipt.restarted).sorted()
        return [.rejectFrom(number, source: source, names)]
            + early.flatMap { self.onLaggingPeerMarker(key, $0.name, now: now) }
    }

    /// Defers a lagging peer's own claim until the session accepts its messages. The peer would otherwise send its
    /// marker for the new migration too early.
    mutating func defers(_ claim: MigrationMessage.Claim, from peer: String) -> Bool {
        guard let node = self.id(of: peer) else { return false }
        return self.laggingPeerTracker.hold(claim, from: node)
    }

    mutating func onReady(_ key: MigrationKey, _ node: NodeID) -> [Action] {
        guard let migration = self.laggingPeerTracker[key], migration.nodes[node] != nil else { return [] }
        self.laggingPeerTracker.onReady(node, key)
        return self.requestMarker(key, node)
    }

    private func requestMarker(_ key: MigrationKey, _ node: NodeID) -> [Action] {
        guard let migration = self.laggingPeerTracker[key], let state = migration.nodes[node],
            self.isKnown(node), self.peers.linked.contains(node.name)
        else { return [] }
        // After `ready`, request the marker even if it has arrived here, because the source lacks it. If the source is
        // declared dead, request the marker without `ready`, which will never come. The source's promoted replica lacks
        // this session's routes, so possibly no other node is receiving the lagging peer's messages.
        let isAbandoned = state.isRejected && !state.isMarked && !self.peers.isMember(key.source)
        // If the backlog has arrived, only the marker is missing, and it may have been lost with an earlier link.
        guard state.isReady || state.isBacklogEnded || isAbandoned else { return [] }
        return [
            .send(
                .markerRequest(claim: key.number, source: key.source, tableSequence: migration.tableSequence),
                to: node.name
            )
        ]
    }

    mutating func onLaggingPeerMarker(_ key: MigrationKey, _ origin: String, now: NIODeadline) -> [Action] {
        guard let node = self.id(of: origin), let found = self.laggingPeerTracker[key]?.nodes[node], found.isRejected,
            !found.isMarked
        else { return [] }
        // Do not wait for a backlog that will not arrive.
        guard self.peers.isReachable(key.source, now: now) || found.isBacklogEnded else {
            return self.acceptFrom(key, node, now: now)
        }
        self.laggingPeerTracker.onMarker(of: node, key, until: now + self.settings.holdTimeout)
        // Pause even if the backlog has arrived, because it may not have reached the session's shard yet.
        return [.hold(origin)] + (found.isBacklogEnded ? self.acceptFrom(key, node, now: now) : [])
    }

    /// Ends the rejection of a node's messages if its marker is for a merge into the rejecting session.
    mutating func acceptIfMerging(_ key: MigrationKey, _ node: NodeID, now: NIODeadline) -> [Action] {
        let claim = self.claims[key.number]
        let isMerging = claim?.isNew == false && claim?.incoming[key.source] != nil
        guard let clientID = isMerging ? claim?.message.clientID : self.laggingPeerTracker.acceptingClient(of: key)
        else { return [] }
        return self.laggingPeerTracker.unmarkedKeys(of: clientID, rejecting: node).flatMap {
            self.acceptFrom($0, node, now: now)
        }
    }

    mutating func onResidual(
        _ key: MigrationKey,
        _ node: NodeID,
        _ residual: Residual,
        now: NIODeadline
    ) -> [Action] {
        guard let migration = self.laggingPeerTracker[key] else {
            return self.onEarlyResidual(key, node, residual, now: now)
        }
        guard let found = migration.nodes[node] else { return [] }
        let add = Action.addResidual(
            key.number,
            source: key.source,
            clientID: migration.clientID,
            residual.bytes,
            isLast: residual.isLast
        )
        guard residual.isLast else { return [add] }
        self.laggingPeerTracker.onBacklogEnded(of: node, key)
        let isOver = found.isMarked || !found.isRejected || !residual.isMarked
        return [add] + (isOver ? self.acceptFrom(key, node, now: now) : [])
    }

    /// Makes the session accept a node's messages from now on. The source may still forward earlier ones.
    private mutating func acceptFrom(_ key: MigrationKey, _ node: NodeID, now: NIODeadline) -> [Action] {
        guard let found = self.laggingPeerTracker[key]?.nodes[node] else { return [] }
        var actions: [Action] = []
        let held = self.laggingPeerTracker[key]?.held.filter { $0.from == node.name } ?? []
        if found.isRejected {
            actions.append(.acceptFrom(key.number, node: node.name))
            if self.laggingPeerTracker.accept(node, key) { actions.append(.release(node.name)) }
        }
        if found.isBacklogEnded, let clientID = self.laggingPeerTracker[key]?.clientID {
            let wasLast: Bool = self.laggingPeerTracker.remove(node, from: key)
            // Once all backlogs have ended, record the postponed migration. Skip that if the source is no longer known,
            // because it has then died without forwarding everything.
            if wasLast, let session = self.recentMigrations.takePostponed(clientID, key),
                let sourceID = self.id(of: key.source)
            {
                self.recentMigrations.note(session, from: sourceID, now: now)
            }
            actions += self.onSettled(key.number, node)
            if wasLast { actions.append(.endMigration(key.number, source: key.source)) }
        }
        for held in held { actions += self.onClaim(held.claim, from: held.from, now: now) }
        return actions
    }

    /// The source is dead, so it will forward no more backlogs.
    private mutating func endLagging(_ key: MigrationKey, now: NIODeadline) -> [Action] {
        var actions: [Action] = []
        for node in self.laggingPeerTracker[key]?.nodes.keys.sorted() ?? [] {
            self.laggingPeerTracker.onBacklogEnded(of: node, key)
            actions += self.acceptFrom(key, node, now: now)
        }
        return actions
    }

    // MARK: Links and time

    mutating func onLaggingPeerLink(_ peer: String, now: NIODeadline) -> [Action] {
        var actions: [Action] = []
        for key in self.residualRoutes.sortedKeys {
            let nodes =
                key.destination == peer
                ? self.residualRoutes[key]?.nodes ?? [] : Set(self.id(of: peer).map { [$0] } ?? [])
            for node in nodes.sorted() { actions += self.notifyIfReady(key, node) }
        }
        for key in self.laggingPeerTracker.sortedKeys {
            guard let node = self.id(of: peer), self.laggingPeerTracker[key]?.nodes[node] != nil else { continue }
            self.laggingPeerTracker.setDeadline(now + self.settings.laggingPeerTimeout, of: node, key)
            actions += self.requestMarker(key, node)
        }
        return actions
    }

    mutating func onLaggingPeerLinkDown(_ peer: String) {
        guard let node = self.id(of: peer) else { return }
        self.laggingPeerTracker.onLinkDown(node)
    }

    /// A source is declared dead, so the messages that wait for its backlogs are released.
    mutating func onSourceDead(_ peer: String, now: NIODeadline) -> [Action] {
        var actions: [Action] = []
        for key in self.laggingPeerTracker.sortedKeys where key.source == peer {
            for (name, node) in self.laggingPeerTracker[key]?.nodes.sorted(by: { $0.key < $1.key }) ?? [] {
                actions += node.isMarked ? self.acceptFrom(key, name, now: now) : self.requestMarker(key, name)
            }
        }
        return actions
    }

    mutating func onLaggingPeerTime(_ now: NIODeadline) -> [Action] {
        let due: [(key: MigrationKey, node: NodeID)] = self.laggingPeerTracker.due(at: now)
        var actions: [Action] = []
        for (key, node) in due {
            let wasHeld = self.laggingPeerTracker[key]?.nodes[node].map { $0.isMarked && $0.isRejected } == true
            actions += self.acceptFrom(key, node, now: now)
            guard wasHeld else { continue }
            RecoveryBranch.forwardedBacklogTimesOut.mark()
            // The source is unresponsive, so stop waiting for its other sessions too. Otherwise each of them would
            // pause the node's messages for another timeout.
            for other in self.laggingPeerTracker.sortedTimedKeys where other.source == key.source {
                actions += self.acceptFrom(other, node, now: now)
            }
        }
        return actions
    }
}
