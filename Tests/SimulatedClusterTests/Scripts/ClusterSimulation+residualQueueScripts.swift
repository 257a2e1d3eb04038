@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// Scripts in which a session migrates from `primary` to `replicaNode` while `third` is isolated with a backlog for it.
/// Nothing excuses loss or duplicates, and only a further fault excuses reordering.
extension ClusterSimulation {
    func migrateBothWays(_ roles: Roles) {
        let other = self.join(roles.replicaNode, subscribing: ["t/0"])
        let (_, publisher) = self.buildBacklog(roles, path: [roles.replicaNode], allowsReordering: false)
        self.move(other, to: roles.primary)
        self.reunite()
        self.publishSteadily(by: [publisher], seconds: 3)
        self.waitForRecovery()
    }

    func migrateAroundHeal(_ roles: Roles) {
        let (subscriber, publisher) = self.buildBacklog(roles, path: [], allowsReordering: false)
        self.plan(in: 0...1_000) { [unowned self] in self.connect(subscriber, to: roles.replicaNode, closingFirst: true)
        }
        self.run(milliseconds: 500)
        self.reunite()
        self.publishSteadily(by: [publisher], seconds: 3)
        self.waitForRecovery()
    }

    func failWithResidualQueue(_ roles: Roles, path: [VirtualNode], restarts: Bool = false) {
        self.buildBacklog(roles, path: path).subscriber.drop()
        self.killSourceWithBacklog(roles, restarts: restarts)
    }

    /// Kills `replicaNode` as soon as `forwarder` has forwarded the backlog.
    func failWhileForwarding(_ roles: Roles, path: [VirtualNode], forwarder: VirtualNode) {
        self.buildBacklog(roles, path: path).subscriber.drop()
        self.reunite()
        self.wait("the backlog is forwarded", stepMilliseconds: 0.02) {
            forwarder.process?.links.migrations?.residualQueues.hasChunks == true
        }
        self.end(roles.replicaNode, notifiesPeers: true)
        self.runUntilViolation(milliseconds: 8_000)
    }

    func migrateBeyondResidualQueueLimit(_ roles: Roles) {
        let path: [VirtualNode] = (0..<20).flatMap { _ in [roles.replicaNode, roles.primary] }
        self.buildBacklog(roles, path: path)
        self.reunite()
        self.waitForRecovery()
    }

    func delayForwarding(_ roles: Roles) {
        let (_, publisher) = self.buildBacklog(roles, path: [roles.replicaNode])
        self.reunite()
        // The destination waits ten seconds if it has not requested a marker, and two seconds once the marker has
        // arrived. The seed chooses the case.
        if self.seed % 2 == 0 {
            self.wait("the marker is requested", stepMilliseconds: 0.02) {
                guard let tracker = roles.replicaNode.process?.links.migrations?.core.laggingPeerTracker,
                    let key = tracker.sortedKeys.first, let migration = tracker[key]
                else { return false }
                return migration.nodes.values.contains { $0.isReady }
            }
        }
        self.network.partition(roles.primary.site, roles.replicaNode.site)
        self.publishSteadily(by: [publisher], seconds: 14)
        self.healPartition()
        self.waitForRecovery()
    }

    func cleanStartWithResidualQueue(_ roles: Roles) {
        let (subscriber, _) = self.buildBacklog(roles, path: [roles.replicaNode])
        self.wishes[subscriber.index] = []
        subscriber.startsClean = true
        subscriber.expectsNewSession = true
        self.move(subscriber, to: roles.replicaNode)
        self.killSourceWithBacklog(roles, restarts: false)
        self.finalCheck = { [unowned self] in
            self.expectNothing(on: "t/0", at: [subscriber], "which belongs to a session that Clean Start ended")
        }
    }

    func stopWithResidualQueue(_ roles: Roles) {
        self.buildBacklog(roles, path: [roles.replicaNode])
        self.passBacklogToSource(roles)
        self.stopGracefully(roles.primary)
        self.reunite()
        self.wait("the backlog arrives without its source", milliseconds: 30_000) {
            self.ledger.received(by: 0).count == self.ledger.messages.count
        }
    }

    /// - Parameter path: the nodes that the subscriber connects to during the partition.
    @discardableResult
    private func buildBacklog(
        _ roles: Roles,
        path: [VirtualNode],
        allowsReordering: Bool = true
    ) -> (subscriber: VirtualClient, publisher: VirtualClient) {
        self.ledger.reportsAllAnomalies = true
        self.ledger.allowsReordering = allowsReordering
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        let publisher = self.join(roles.third, isPersistent: false)
        self.isolatedHost = roles.third
        self.isolate(roles.third)
        self.publishSteadily(by: [publisher], seconds: 6)
        self.waitForReplicas()
        for node in path { self.move(subscriber, to: node) }
        self.publishSteadily(by: [publisher], seconds: 1)
        self.wait("all messages are acknowledged") { !publisher.hasUnacknowledged }
        return (subscriber, publisher)
    }

    /// Heals only the path between the source and the third node. The destination still cannot request a marker, so the
    /// source cannot forward the backlog.
    private func passBacklogToSource(_ roles: Roles) {
        self.network.heal(roles.primary.site, roles.third.site)
        self.network.heal(roles.third.site, roles.primary.site)
        self.membership.updateAllViews()
        self.wait("the source has the backlog") {
            roles.primary.process?.links.migrations?.departing.values.contains { $0.hasResidual } == true
        }
        self.time.run(until: self.time.now + self.random(0...500))
    }

    private func killSourceWithBacklog(_ roles: Roles, restarts: Bool) {
        self.passBacklogToSource(roles)
        self.end(roles.primary, notifiesPeers: true)
        if restarts { self.start(roles.primary) }
        self.reunite()
        self.runUntilViolation(milliseconds: 8_000)
    }

    private func reunite() {
        self.isolatedHost = nil
        self.healPartition()
    }
}
