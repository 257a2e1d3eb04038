import Protocol

@testable import LocalBroker

/// Scripts in which an older copy of a session returns with messages that the client has acknowledged. Nothing excuses
/// a duplicate.
extension ClusterSimulation {
    /// Longer than a healthy cluster keeps a delivery history.
    private static let longWaitMilliseconds: Double = 300_000

    func acknowledgeBeforeDetection(_ roles: Roles) {
        self.ledger.reportsAllAnomalies = true
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        // The backlog for this second subscriber also reaches the provisional copy of the first.
        self.join(roles.replicaNode, subscribing: ["t/0"])
        let publisher = self.join(roles.primary, isPersistent: false)
        self.isolate(roles.primary)
        // Unlike QoS 2, QoS 1 is delivered without waiting for the replica.
        for _ in 0..<3 { self.publish(publisher, topic: "t/0", qos: .atLeastOnce, retain: false) }
        self.send(3, by: publisher)
        self.waitForProvisionalSessions(of: [subscriber])
        self.healPartition()
        self.waitForRecovery()
    }

    func drainDuringStall(_ roles: Roles) {
        let subscriber = self.addOfflineSubscriber(at: roles.primary, publishingAt: roles.third)
        self.stall(roles.primary, nanoseconds: 10 * FaultHistory.second)
        self.waitForProvisionalSessions(of: [subscriber])
        self.drainQueue(of: subscriber, at: roles.replicaNode)
        self.waitForRecovery()
    }

    func failAfterDrain(_ roles: Roles) {
        let subscriber = self.drainBehindPartition(roles)
        self.end(roles.replicaNode, notifiesPeers: true)
        self.move(subscriber, to: roles.third)
        self.startAndWait(roles.replicaNode)
        self.endIsolation()
    }

    func joinDuringLongOutage(_ roles: Roles) {
        let subscriber = self.drainBehindPartition(roles)
        self.joinNewNode()
        self.runUntilViolation(milliseconds: 3_000)
        self.move(subscriber, to: self.nodes[self.nodes.count - 1])
        self.runUntilViolation(milliseconds: Self.longWaitMilliseconds)
        self.endIsolation()
    }

    /// The replica node stops first and starts first, so it promotes a replica from before the queue was drained.
    func restartInOrder(_ roles: Roles, isSlow: Bool) {
        let delay: Double = isSlow ? Self.longWaitMilliseconds : 500
        self.stopGracefully(roles.third)
        self.waitForReplicas()
        let subscriber = self.addOfflineSubscriber(at: roles.primary, publishingAt: roles.primary)
        self.stopGracefully(roles.replicaNode)
        self.runUntilViolation(milliseconds: delay)
        self.drainQueue(of: subscriber, at: roles.primary)
        subscriber.drop()
        self.runUntilViolation(milliseconds: delay)
        self.stopGracefully(roles.primary)
        self.startAndWait(roles.primary)
        self.stopGracefully(roles.primary)
        self.startAndWait(roles.replicaNode)
        self.runUntilViolation(milliseconds: 7_000)
        self.startAndWait(roles.primary)
        self.startAndWait(roles.third)
        self.waitForRecovery()
    }

    func stayHealthy(_ node: VirtualNode, _ partner: VirtualNode) {
        self.waitForReplicas()
        let subscriber = self.addOfflineSubscriber(at: node, publishingAt: partner)
        self.drainQueue(of: subscriber, at: node)
        if node.process?.session(of: subscriber.clientID)?.state.ledger != nil {
            self.reportViolation("a session has a ledger although nothing has failed")
        }
        self.expectStoredHistory(false, at: node)
    }

    private func addOfflineSubscriber(at node: VirtualNode, publishingAt source: VirtualNode) -> VirtualClient {
        self.ledger.reportsAllAnomalies = true
        let subscriber = self.join(node, subscribing: ["t/0"])
        self.queueMessages(for: subscriber, by: self.join(source, isPersistent: false))
        return subscriber
    }

    private func drainQueue(of subscriber: VirtualClient, at node: VirtualNode) {
        self.move(subscriber, to: node)
        self.wait("the queue is drained") {
            self.ledger.received(by: subscriber.index).count == self.ledger.messages.count
                && subscriber.unreleased.isEmpty
        }
        self.runUntilViolation(milliseconds: 1_000)
    }

    /// The client receives messages that are also in its isolated original session, or in a backlog for it.
    private func drainBehindPartition(_ roles: Roles) -> VirtualClient {
        let subscriber = self.addOfflineSubscriber(at: roles.primary, publishingAt: roles.third)
        let publisher = self.join(roles.third, isPersistent: false)
        self.isolatedHost = roles.primary
        self.isolate(roles.primary)
        self.waitForProvisionalSessions(of: [subscriber])
        self.send(3, by: publisher)
        self.drainQueue(of: subscriber, at: roles.replicaNode)
        self.waitForReplicas()
        return subscriber
    }

    private func endIsolation() {
        self.isolatedHost = nil
        self.healPartition()
        self.waitForRecovery()
    }
}
