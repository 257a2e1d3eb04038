@testable import Cluster
@testable import DunlinClusterCore

/// Scripts in which a node starts while a subscriber's session exists only in a promoted replica. The primary has
/// restarted, so the starting node can learn the subscription only from that replica's subscription table.
extension ClusterSimulation {
    func startBesidePromotedReplica(_ roles: Roles, stallSeconds: UInt64) {
        guard let promotion = self.leaveSessionInPromotedReplica(roles) else { return }
        let node = self.addNode()
        self.stallPromotedReplica(at: roles.replicaNode, seconds: stallSeconds)
        self.start(node)
        self.publishAfterStartup(of: node, thenAdopt: promotion, roles)
    }

    func findPromotedReplicaDuringStartup(_ roles: Roles) {
        guard let promotion = self.leaveSessionInPromotedReplica(roles) else { return }
        let node = self.addNode()
        self.membership.delayedNews = [node.index, roles.replicaNode.index]
        // Hold back the responses to the node's request for stored routes, so that it is still waiting for them when it
        // finds the replica node.
        self.network.onPacketBetweenNodes = { [unowned self] in
            guard node.process?.failover.outbox?.routeExchange.isWaiting == true else { return }
            for peer in [roles.primary, roles.third] { self.network.partition(peer.site, node.site) }
            self.network.onPacketBetweenNodes = nil
        }
        self.start(node)
        self.wait("the node asks for stored routes") { !self.network.cuts.isEmpty }
        self.stallPromotedReplica(at: roles.replicaNode)
        self.membership.delayedNews = []
        self.membership.updateAllViews(fast: true)
        self.wait("the node knows of the promoted replica") {
            node.process?.failover.hasPromotedReplica(promotion) == true
        }
        self.healPartition()
        self.publishAfterStartup(of: node, thenAdopt: promotion, roles)
    }

    /// A new node accepts messages in three phases: before it finds the promoted replica's host, while it links to that
    /// host, and while it lacks only the promoted replica's subscription table.
    func findPromotedReplicaAfterStartup(_ roles: Roles) {
        guard let promotion = self.leaveSessionInPromotedReplica(roles) else { return }
        let node = self.addNode()
        self.membership.delayedNews = [node.index, roles.replicaNode.index]
        self.startAndWait(node)
        let publisher = self.join(node, isPersistent: false)
        self.sendAndWait(3, by: publisher)
        self.stallPromotedReplica(at: roles.replicaNode)
        self.membership.delayedNews = []
        self.membership.updateAllViews(fast: true)
        for _ in 0..<40 {
            self.send(1, by: publisher)
            self.runUntilViolation(milliseconds: 3)
        }
        self.wait("the node knows of the promoted replica") {
            node.process?.failover.hasPromotedReplica(promotion) == true
        }
        self.runUntilViolation(milliseconds: 2_000)
        self.publishAfterStartup(of: node, thenAdopt: promotion, roles)
    }

    /// - Returns: the process whose replica is promoted; nil after a violation.
    private func leaveSessionInPromotedReplica(_ roles: Roles) -> NodeID? {
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        self.ledger.owedByAllNodes.insert(subscriber.index)
        self.keepOffline(subscriber)
        self.hasUnresponsiveLinks = true
        self.waitForReplicas()
        guard let process = self.killAndDelayAdoption(roles) else { return nil }
        self.startAndWait(roles.primary)
        self.runUntilViolation(milliseconds: 2_000)
        if self.living.contains(where: { $0.process?.session(of: subscriber.clientID) != nil }) {
            self.reportViolation("the session is not only in the promoted replica")
        }
        return process
    }

    /// By default, the stall outlasts a starting node's first sync, but not its wait for a failover.
    private func stallPromotedReplica(at host: VirtualNode, seconds: UInt64 = 7) {
        host.promotedReplicaLoop?.pausedUntil = self.time.now + seconds * FaultHistory.second
    }

    private func publishAfterStartup(of node: VirtualNode, thenAdopt process: NodeID, _ roles: Roles) {
        self.wait("\(node.name) accepts clients") { node.isServing }
        self.sendAndWait(3, by: self.join(node, isPersistent: false))
        self.runUntilViolation(milliseconds: 7_000)
        self.resumeAdoption(of: process, roles)
        self.waitForRecovery()
    }
}
