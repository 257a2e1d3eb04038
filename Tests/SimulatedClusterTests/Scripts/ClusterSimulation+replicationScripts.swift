import Protocol

@testable import Cluster
@testable import LocalBroker

/// Scripts that each interrupt one step of replication or failover. The usual rules then check that the subscriber
/// keeps its session and receives every acknowledged message exactly once.
extension ClusterSimulation {
    func dieBeforeDelivery(_ roles: Roles) {
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        let publisher = self.join(roles.third, isPersistent: false)
        self.network.partition(roles.primary.site, roles.replicaNode.site)
        self.send(3, by: publisher)
        self.run(milliseconds: 500)
        if !self.ledger.received(by: subscriber.index).isEmpty {
            self.reportViolation("a QoS 2 message was delivered before it was replicated")
        }
        self.failOver(subscriber, roles)
    }

    func dieBeforeRelease(_ roles: Roles) {
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        self.send(1, by: self.join(roles.third, isPersistent: false))
        self.wait("the message arrives", stepMilliseconds: 0.005) { !subscriber.unreleased.isEmpty }
        self.network.partition(roles.primary.site, roles.replicaNode.site)
        self.run(milliseconds: 500)
        if subscriber.unreleased.isEmpty { self.reportViolation("PUBREL was sent before PUBREC was replicated") }
        self.failOver(subscriber, roles)
    }

    /// A session with queued messages migrates to a node, which then cannot reach `peer` and dies.
    func dieAfterMigration(_ roles: Roles, partitionedFrom peer: VirtualNode) {
        let subscriber = self.join(roles.third, subscribing: ["t/0"])
        let publisher = self.join(roles.replicaNode, isPersistent: false)
        self.queueMessages(for: subscriber, by: publisher)
        self.connect(subscriber, to: roles.primary, closingFirst: true)
        self.wait("the session arrives", stepMilliseconds: 0.005) {
            roles.primary.process?.session(of: subscriber.clientID)?.connection != nil
        }
        self.network.partition(roles.primary.site, peer.site)
        self.run(milliseconds: 500)
        self.failOver(subscriber, roles)
    }

    /// A migration is rolled back while the client still holds the packet identifier that the source would use next.
    func rollBackAfterDelivery(_ roles: Roles) {
        let subscriber = self.join(roles.third, subscribing: ["t/0"])
        let near = self.join(roles.primary, isPersistent: false)
        let far = self.join(roles.third, isPersistent: false)
        self.connect(subscriber, to: roles.primary, closingFirst: true)
        self.wait("the session arrives", stepMilliseconds: 0.005) {
            roles.primary.process?.session(of: subscriber.clientID)?.connection != nil
        }
        self.network.partition(roles.primary.site, roles.third.site)
        self.send(1, by: near)
        self.wait("the message arrives", stepMilliseconds: 0.005) { !subscriber.unreleased.isEmpty }
        self.end(roles.primary, notifiesPeers: true)
        self.runUntilViolation(milliseconds: 5_000)
        self.move(subscriber, to: roles.third)
        self.send(3, by: far)
        self.network.healAll()
    }

    /// The publisher's node holds messages for a dead node, and learns late that its replica was promoted.
    func promoteUnseen(_ roles: Roles, _ script: Script) {
        self.membership.ignoresPartitions = script != .deathInPartition
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        let publisher = self.join(roles.third, isPersistent: false)
        self.queueMessages(for: subscriber, by: publisher)
        self.network.partition(roles.replicaNode.site, roles.third.site)
        self.end(roles.primary, notifiesPeers: true)
        self.send(3, by: publisher)
        self.wait("the replica is promoted") { roles.replicaNode.process?.failover.promotedReplicas.isEmpty == false }
        if script == .restartBeforeLink {
            self.start(roles.primary)
        } else {
            self.connect(subscriber, to: roles.replicaNode, closingFirst: true)
        }
        self.time.run(until: self.time.now + self.random(300...900))
        self.network.healAll()
    }

    func returnDuringClaim(_ roles: Roles) {
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        self.queueMessages(for: subscriber, by: self.join(roles.third, isPersistent: false))
        self.isolate(roles.primary)
        self.runUntilViolation(milliseconds: 5_000)
        // The promoted replica cannot serve the session until it is linked with the third node.
        self.network.partition(roles.third.site, roles.replicaNode.site)
        self.connect(subscriber, to: roles.replicaNode, closingFirst: true)
        self.wait("the replica is promoted") { self.ledger.opened.contains(roles.primary.epoch) }
        self.network.heal(roles.primary.site, roles.replicaNode.site)
        self.network.heal(roles.replicaNode.site, roles.primary.site)
        self.membership.updateAllViews()
        self.wait("the client is connected") { subscriber.isOnline }
        self.network.healAll()
        self.membership.updateAllViews()
    }

    /// QoS 1 messages may be repeated here. The QoS 2 messages on the same link may not.
    func dieDuringDeferral(_ roles: Roles) {
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        subscriber.pubAckDelayMilliseconds = self.pick([0, 5, 15, 50])
        let publisher = self.join(roles.third, isPersistent: false)
        self.stream(200, by: publisher)
        self.send(self.pick([0, 1]), by: publisher)
        self.stream(self.pick([0, 5, 20]), by: publisher)
        self.network.partition(roles.primary.site, .client(subscriber.index))
        self.stream(self.pick([2, 10, 50]), by: publisher)
        self.failOver(subscriber, roles)
    }

    func dieAfterLazyWrite(_ roles: Roles) {
        self.ledger.reportsAllAnomalies = true
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        // The PUBACK delay is longer than any deferred write waits, so every delivery is stored and must be deleted.
        subscriber.pubAckDelayMilliseconds = 50
        self.stream(5, by: self.join(roles.third, isPersistent: false))
        self.wait("all messages arrive", stepMilliseconds: 1) { self.ledger.received(by: subscriber.index).count == 5 }
        self.time.run(until: self.time.now + self.settlingTime(of: subscriber.index))
        self.failOver(subscriber, roles)
    }

    /// Publishes about 500 QoS 1 messages per second, without waiting for acknowledgements.
    private func stream(_ count: Int, by publisher: VirtualClient) {
        for _ in 0..<count {
            self.publish(publisher, topic: "t/0", qos: .atLeastOnce, retain: false)
            self.time.run(until: self.time.now + self.random(1...3))
        }
    }

    func queueMessages(for subscriber: VirtualClient, by publisher: VirtualClient) {
        subscriber.drop()
        self.run(milliseconds: 200)
        self.send(3, by: publisher)
        self.wait("all messages are acknowledged") { !publisher.hasUnacknowledged }
    }

    private func failOver(_ client: VirtualClient, _ roles: Roles) {
        self.end(roles.primary, notifiesPeers: true)
        self.network.healAll()
        self.move(client, to: roles.third)
    }
}
