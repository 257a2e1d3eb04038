import Protocol

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// Maintains the fault history, and derives from it what a node was able to know.
extension ClusterSimulation {
    private static let failoverTime = FaultWindows.recoveryTime
    /// How long an idle link takes at most to report a new connection.
    private static let announcementTime: UInt64 = 1_500_000_000

    // MARK: Recording

    func sampleSeparations() {
        guard self.startedAt > 0 else { return }
        let now = self.time.now
        for observer in self.nodes where observer.isServing {
            for target in self.nodes where target !== observer && !target.isClosingLinks {
                guard let own = observer.process, let other = target.process else { continue }
                let isKnown: Bool = own.hub.peers[target.name]?.epoch == other.epoch
                let isMutual: Bool = isKnown && other.hub.peers[observer.name]?.epoch == own.epoch
                if isMutual, self.hasWorkingLink(observer, target), self.hasWorkingLink(target, observer) { continue }
                self.faults.noteSeparation(of: observer.index, from: target.index, isDeclared: !isMutual, at: now)
            }
        }
    }

    private func hasWorkingLink(_ node: VirtualNode, _ other: VirtualNode) -> Bool {
        guard let process = node.process, let peer = process.hub.peers[other.name] else { return false }
        guard process.loop.pausedUntil <= self.time.now, peer.epoch == other.epoch else { return false }
        return peer.outgoing.phase == .up && peer.incoming != nil && !self.network.isPartitioned(node.site, other.site)
    }

    /// The boot epochs of a node and of the nodes that it can hear from now.
    func processes(reachableFrom node: VirtualNode) -> [UInt64] {
        self.living.filter { $0 === node || self.hasWorkingLink($0, node) }.map(\.epoch)
    }

    /// Whether some session may have no replica now. This is true only if the brokers report a missing replica and an
    /// injected fault explains it, so that a broker's own report can never excuse a loss.
    var mayLackReplica: Bool {
        let since: UInt64 = max(self.startedAt, self.time.now - Self.failoverTime)
        let isExplained: Bool =
            !self.network.unresponsive.isEmpty || self.faults.wasDisturbed(during: since..<self.time.now + 1)
        let isDegraded = self.living.count == 1 || !self.ledger.windows.overlapping(from: self.time.now).isEmpty
        // A node with a disk replicates only to another node with a disk.
        let hasOneDisk = self.living.count(where: { $0.disk != nil }) == 1
        return (isExplained || isDegraded || hasOneDisk) && self.lacksReplicas
    }

    func noteExit(of node: VirtualNode, _ process: VirtualNode.Process, wasReplicated: Bool) {
        self.sampleSeparations()
        let inSync: [String] = process.links.replication?.inSync.map(\.name) ?? []
        var exit = FaultHistory.Exit(
            node: node.index,
            time: self.time.now,
            isGraceful: node.hasLeft,
            replicas: self.living.filter { inSync.contains($0.name) }.map(\.index),
            clients: [],
            otherReplicas: [:],
            epoch: process.epoch,
            wasReplicated: wasReplicated
        )
        for client in self.clients where client.isPersistent {
            if let session = process.session(of: client.clientID), session.state.provisional == nil {
                exit.clients.insert(client.index)
            }
            let others = self.members.filter { (other: VirtualNode) -> Bool in
                guard other !== node else { return false }
                guard other.isServing, let running = other.process else { return other.disk != nil }
                if running.session(of: client.clientID) != nil { return true }
                return running.failover.promotedReplicas.values.contains { !$0.isOver }
            }
            exit.otherReplicas[client.index] = Set(others.map(\.index))
        }
        self.faults.exits.append(exit)
    }

    // MARK: Conclusions

    /// Returns the reason why the session that delivered `second` may not have known that `first` was delivered, or nil
    /// if it must have known.
    ///
    /// A session's history follows its client from node to node, and passes to the replicas of a node that fails. A
    /// fault of a node that never had the history is not accepted as a reason.
    func historyGap(of client: Int, _ first: ClusterLedger.Receipt, _ second: ClusterLedger.Receipt) -> Finding.Cause? {
        guard first.visit != second.visit, !self.ledger.areAllNodesAlive else { return nil }
        let visits = self.ledger.clients[client].visits
        let path = Array(visits[first.visit...second.visit])
        var holders = Set(path.map(\.node))
        // A stalled node can still claim the session for a connection that the client has abandoned.
        for visit in visits where !visit.isConnected && visit.time + Self.failoverTime > first.time {
            holders.insert(visit.node)
        }
        var inheritedAt: [Int: UInt64] = [:]
        for exit in self.faults.exits where exit.time >= first.time {
            if let time = inheritedAt[exit.node], exit.time < time + Self.failoverTime { return .historyLost }
            guard exit.clients.contains(client) || (holders.contains(exit.node) && !exit.isGraceful) else { continue }
            holders.insert(exit.node)
            if self.faults.diskReplacements[exit.node, default: 0] >= exit.time { return .historyLost }
            let heirs = exit.replicas.filter {
                !self.faults.wasSeparated(exit.node, $0, from: exit.time - FaultHistory.second, to: exit.time)
            }
            let later = path.filter { ($0.connectedAt ?? 0) > exit.time }
            let usesSameDisk: Bool = self.nodes[exit.node].disk != nil && later.first?.node == exit.node
            if heirs.isEmpty, !later.isEmpty, !usesSameDisk { return .historyLost }
            // Without a replica, an unfinished QoS 2 exchange is forgotten: the disk has no record of it, and a merge
            // into an old replica renumbers the message. The exchange is also unfinished if the node fails just as its
            // PUBREL arrives, because the node has not received PUBCOMP.
            let isUnfinished: Bool = first.qos == .exactlyOnce && (first.releasedAt ?? UInt64.max) >= exit.time
            let wasPromoted: Bool = exit.node == path[0].node && self.ledger.opened.contains(path[0].epoch)
            if heirs.isEmpty, isUnfinished, wasPromoted { return .historyLost }
            if let next = later.first, next.time < exit.time + Self.failoverTime {
                let reachable: [Int] = next.reachable.compactMap { self.faults.starts[$0]?.node }
                if !exit.otherReplicas[client, default: []].isDisjoint(with: reachable) { return .failoverPending }
            }
            holders.formUnion(heirs)
            for heir in heirs { inheritedAt[heir] = exit.time }
        }
        for visit in path.dropFirst() {
            let gaps = self.faults.separated(
                from: visit.time - Self.discoveryTime,
                to: visit.connectedAt ?? second.time
            )
            if gaps.contains(where: { $0.observer == visit.node && holders.contains($0.target) }) { return .otherSide }
        }
        return nil
    }

    /// Whether the node that accepted the connection `visit` could, at that time, hear from a process that knew of the
    /// connection `earlier`.
    func couldKnow(of earlier: ClusterLedger.Visit, at visit: ClusterLedger.Visit) -> Bool {
        let announcedAt: UInt64 = (earlier.connectedAt ?? earlier.time) + Self.announcementTime
        return visit.reachable.contains { (epoch: UInt64) -> Bool in
            guard let witness = self.faults.starts[epoch], witness.time <= earlier.time else { return false }
            let acceptedAt: UInt64 = visit.connectedAt ?? visit.time
            if self.faults.wasSeparated(visit.node, witness.node, from: visit.time, to: acceptedAt) { return false }
            if epoch == earlier.epoch { return true }
            guard self.ledger.deaths[earlier.epoch, default: .max] > announcedAt else { return false }
            return !self.faults.wasSeparated(earlier.node, witness.node, from: earlier.time, to: announcedAt)
        }
    }
}
