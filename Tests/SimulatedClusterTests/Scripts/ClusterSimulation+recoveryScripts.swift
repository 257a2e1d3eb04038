import Protocol

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// Scripts for the cases of `RecoveryBranch` that random faults seldom reach.
extension ClusterSimulation {
    func arriveBetweenRestarts(_ roles: Roles) {
        let subscriber = self.join(roles.replicaNode, subscribing: ["t/0"])
        let publisher = self.join(roles.primary)
        self.network.partition(roles.primary.site, roles.replicaNode.site)
        self.send(1, by: publisher)
        self.runUntilViolation(milliseconds: 100)
        for _ in 0..<2 {
            self.end(roles.primary, notifiesPeers: true)
            self.network.healAll()
            self.switchOn(roles.primary)
            self.move(subscriber, to: roles.primary)
            self.runUntilViolation(milliseconds: 1_500)
        }
        if !subscriber.lastValues.isEmpty { self.reportViolation("the message has arrived without its retransmission") }
        self.move(publisher, to: roles.primary)
        self.wait("the message arrives") { !subscriber.lastValues.isEmpty }
    }

    func migrateWithUnstoredReceipt(_ roles: Roles) {
        self.join(roles.primary, subscribing: ["t/0"]).drop()
        let publisher = self.join(roles.primary)
        roles.primary.drive.inject(.writeErrors)
        self.send(1, by: publisher)
        self.runUntilViolation(milliseconds: 200)
        self.move(publisher, to: roles.third)
        self.waitForAcknowledgements(publisher)
        self.end(roles.primary, notifiesPeers: true)
        roles.primary.drive.repair()
    }

    func restartWithDelayedWill(_ roles: Roles) {
        self.join(roles.replicaNode, subscribing: ["\(Self.willTopic)#"])
        let device = self.addClient(isPersistent: true)
        device.neverReturns = true
        device.willDelaySeconds = 1
        self.move(device, to: roles.primary)
        self.runUntilViolation(milliseconds: 1_500)
        self.ledger.owedByAllNodes = [0]
        for node in self.nodes { self.end(node, notifiesPeers: true) }
        for node in self.nodes { self.startAndWait(node) }
        self.waitForRecovery()
    }

    func promoteOnFailingDisk(_ roles: Roles) {
        self.join(roles.primary, subscribing: ["t/0"]).drop()
        let publisher = self.join(roles.third, isPersistent: false)
        self.send(3, by: publisher)
        self.runUntilViolation(milliseconds: 2_000)
        roles.replicaNode.drive.inject(.writeErrors)
        self.end(roles.primary, notifiesPeers: true)
        roles.primary.replaceDisk(with: VirtualDisk())
        self.send(3, by: publisher)
        self.runUntilViolation(milliseconds: 3_000)
        roles.replicaNode.drive.repair()
    }

    func returnToFailingDisk(_ roles: Roles) {
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        let publisher = self.join(roles.replicaNode, isPersistent: false)
        self.runUntilViolation(milliseconds: 1_000)
        roles.primary.drive.inject(.writeErrors)
        self.move(subscriber, to: roles.replicaNode)
        subscriber.drop()
        self.runUntilViolation(milliseconds: 3_000)
        self.send(3, by: publisher)
        self.wait("the messages are acknowledged") { !publisher.hasUnacknowledged }
        // A queue that is transferred in pages waits for the disk, so the client may not get CONNACK.
        self.connect(subscriber, to: roles.primary, closingFirst: true)
        self.runUntilViolation(milliseconds: 2_000)
        subscriber.drop()
        self.end(roles.primary, notifiesPeers: true)
        roles.primary.drive.repair()
        self.runUntilViolation(milliseconds: 5_000)
    }

    func restartDuringPromotion(_ roles: Roles) {
        self.join(roles.primary, subscribing: ["t/0"]).drop()
        self.ledger.owedByAllNodes = [0]
        let publisher = self.join(roles.third, isPersistent: false)
        self.send(3, by: publisher)
        self.runUntilViolation(milliseconds: 2_000)
        roles.replicaNode.drive.inject(.hung)
        self.end(roles.primary, notifiesPeers: true)
        self.wait("the promotion begins") { roles.replicaNode.process?.failover.core.promoting.isEmpty == false }
        self.startAndWait(roles.primary)
        for client in [publisher, self.join(roles.primary, isPersistent: false)] { self.send(3, by: client) }
        self.runUntilViolation(milliseconds: 1_000)
        roles.replicaNode.drive.repair()
        self.waitForRecovery()
    }

    func missDeparture(_ roles: Roles) {
        self.holdJobsInIsolation(roles)
        self.stopGracefully(roles.primary)
        self.runUntilViolation(milliseconds: 2_000)
        self.stopGracefully(roles.replicaNode)
        // Delete the member records, to simulate release 0.4.0, which stores none, or a repair, which discards them.
        let disk = roles.replicaNode.disk
        Task(executorPreference: roles.third.process?.executor) {
            try? await disk?.write([.delete(.setting(Stored.Setting.memberRecordsName))], isDurable: true)
        }
        self.runUntilViolation(milliseconds: 10)
        self.startAndWait(roles.replicaNode)
        self.healPartition()
        self.waitForJobs()
    }

    func loseWitnessesOfDeparture(_ roles: Roles) {
        self.holdJobsInIsolation(roles)
        self.retire(roles.primary)
        self.runUntilViolation(milliseconds: 2_000)
        let successor = self.addNode()
        self.isolate(roles.third)
        self.startAndWait(successor)
        self.runUntilViolation(milliseconds: 2_000)
        self.retire(roles.replicaNode)
        self.stopGracefully(successor)
        self.startAndWait(successor)
        self.healPartition()
        self.waitForJobs()
    }

    func missFailover(_ roles: Roles) {
        self.holdJobsInIsolation(roles)
        self.end(roles.primary, notifiesPeers: true)
        self.runUntilViolation(milliseconds: 8_000)
        roles.primary.replaceDisk(with: VirtualDisk())
        self.startAndWait(roles.primary)
        self.healPartition()
        self.waitForJobs()
    }

    func sendJobsToUnreachablePromotion(_ roles: Roles) {
        self.join(roles.primary, subscribing: ["$share/g/s/#"]).drop()
        let publisher = self.join(roles.third, isPersistent: false)
        self.runUntilViolation(milliseconds: 1_000)
        self.end(roles.primary, notifiesPeers: true)
        self.wait("the session is adopted", stepMilliseconds: 0.02) {
            roles.replicaNode.process?.session(of: self.clients[0].clientID)?.phase == .present
        }
        self.isolate(roles.third)
        self.send(8, on: "s/0", by: publisher)
        for _ in 0..<40 {
            self.send(1, on: "s/0", by: publisher)
            self.runUntilViolation(milliseconds: 200)
        }
        self.healPartition()
        self.waitForJobs()
    }

    func forwardJobsWithoutMember(_ roles: Roles) {
        let member = self.holdJobsInIsolation(roles)
        for node in [roles.primary, roles.third] {
            node.process?.failover.hostedReplicas?.spaceMonitor = ReplicaSpaceMonitor(always: .diskShort)
        }
        self.move(member, to: roles.replicaNode)
        self.runUntilViolation(milliseconds: 1_000)
        self.end(roles.primary, notifiesPeers: true)
        self.end(roles.replicaNode, notifiesPeers: true)
        self.healPartition()
        self.startAndWait(roles.primary)
        self.runUntilViolation(milliseconds: 3_000)
        roles.third.process?.failover.hostedReplicas?.spaceMonitor = ReplicaSpaceMonitor(always: nil)
        self.startAndWait(roles.replicaNode)
        self.waitForRecovery()
    }

    func sendJobsToRestartedNode(_ roles: Roles) {
        self.join(roles.primary, subscribing: ["$share/g/s/#"]).neverReturns = true
        self.join(roles.third, subscribing: ["$share/g/s/#"]).drop()
        let publisher = self.join(roles.replicaNode, isPersistent: false)
        self.switchOff(roles.primary, gracefully: false)
        self.send(3, on: "s/0", by: publisher)
        self.runUntilViolation(milliseconds: 100)
        self.network.partition(roles.third.site, roles.primary.site)
        self.time.plan(inMilliseconds: 700) { [unowned self] in self.network.healAll() }
        self.switchOn(roles.primary)
        self.runUntilViolation(milliseconds: 5_000)
    }

    func keepRetainedValueInQueue(_ roles: Roles) {
        let subscriber = self.join(roles.primary, subscribing: ["r/#"])
        let publisher = self.join(roles.primary, isPersistent: false)
        self.publish(publisher, topic: "r/0", qos: .atLeastOnce, retain: true)
        self.runUntilViolation(milliseconds: 1_000)
        subscriber.drop()
        // Replication has its own connection, which is opened after the links.
        let connections = self.network.live.filter { $0.initiator == roles.primary.site }
        let replication = connections.last { $0.acceptor == roles.replicaNode.site }
        for link in connections where link !== replication { link.reset(initiator: false, acceptor: false) }
        self.publish(publisher, topic: "r/0", qos: .atLeastOnce, retain: true)
        self.runUntilViolation(milliseconds: 500)
        self.end(roles.primary, notifiesPeers: true)
        roles.primary.replaceDisk(with: VirtualDisk())
        self.hasUnresponsiveLinks = true
        self.runUntilViolation(milliseconds: 6_000)
        self.move(subscriber, to: roles.replicaNode)
        for _ in 0..<80 {
            self.runUntilViolation(milliseconds: 100)
            self.wait("the recovered value is on all nodes", milliseconds: 500) {
                Set(self.living.compactMap { $0.process?.broker.retained.digests(nowMilliseconds: 0) }).count == 1
            }
        }
    }

    func promoteTwice(_ roles: Roles) {
        self.waitForReplicas()
        self.join(roles.primary, subscribing: ["t/0"]).drop()
        let publisher = self.join(roles.third, isPersistent: false)
        self.send(3, by: publisher)
        self.waitForAcknowledgements(publisher)
        self.isolate(roles.third)
        self.end(roles.primary, notifiesPeers: false)
        self.wait("both replicas are promoted", stepMilliseconds: 0.05) {
            // Hang each node's disk once it has promoted its replica, so that neither node can finish its adoption
            // before the partition heals.
            for node in self.living
            where node.drive.fault == nil
                && node.process?.failover.promotedReplicas.keys.contains(where: { $0.name == roles.primary.name })
                    == true
            {
                node.drive.inject(.hung)
            }
            return self.living.allSatisfy { $0.drive.fault != nil }
        }
        self.healPartition()
        self.runUntilViolation(milliseconds: 1_500)
        for node in self.nodes { node.drive.repair() }
        self.send(3, by: publisher)
        self.runUntilViolation(milliseconds: 8_000)
    }

    func replayAheadOfWill(_ roles: Roles) {
        guard let shard = roles.third.process?.shards[1], let loop = shard.eventLoop as? VirtualLoop else { return }
        let device = self.join(roles.primary, hasWill: true, reportsPresence: true)
        let subscriber = self.join(roles.third, isPersistent: false)
        while self.broken == nil, shard.sessions[subscriber.clientID]?.connection == nil {
            self.move(subscriber, to: roles.third)
        }
        self.wishes[subscriber.index] = [("\(Self.willTopic)#", .atMostOnce)]
        self.subscribe(subscriber)
        self.wait("the subscription is sent to the peers", stepMilliseconds: 0.01) {
            roles.third.process?.hub.ownTable.count == 1
        }
        loop.pausedUntil = self.time.now + 3 * FaultHistory.second
        self.runUntilViolation(milliseconds: 200)
        self.move(device, to: roles.primary)
    }

    /// Isolates the third node, which then accepts jobs for a group whose only member is offline at the primary.
    @discardableResult
    private func holdJobsInIsolation(_ roles: Roles) -> VirtualClient {
        let member = self.join(roles.primary, subscribing: ["$share/g/s/#"])
        let publisher = self.join(roles.third, isPersistent: false)
        member.drop()
        self.isolate(roles.third)
        self.send(3, on: "s/0", by: publisher)
        self.runUntilViolation(milliseconds: 6_000)
        self.send(3, on: "s/0", by: publisher)
        self.waitForAcknowledgements(publisher)
        return member
    }

    private func waitForJobs() {
        self.runUntilViolation(milliseconds: 5_000)
        self.move(self.clients[0], to: self.pick(self.living))
        self.wait("the member has all jobs", milliseconds: 10_000, stepMilliseconds: 100) {
            self.ledger.received(by: 0).count == self.ledger.messages.count
        }
    }

    private func waitForAcknowledgements(_ publisher: VirtualClient) {
        self.wait("the messages are acknowledged") { !publisher.hasUnacknowledged }
    }
}
