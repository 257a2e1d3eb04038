import Protocol

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// Scripts in which an outbox or a promoted replica has the only copy of acknowledged messages.
/// The third node holds no replica of the subscriber's session.
extension ClusterSimulation {
    static let smallLinkBytes = 4_096

    func restartOneByOne() {
        let subscribers = self.nodes.map { self.join($0, subscribing: ["t/0"]) }
        self.ledger.owedByAllNodes = Set(subscribers.map(\.index))
        for subscriber in subscribers { subscriber.drop() }
        for node in self.nodes { self.stopGracefully(node) }
        for node in self.nodes.dropLast() {
            self.startAndWait(node)
            self.fillOutbox(of: node)
        }
        self.startAndWait(self.nodes[2])
        self.waitForRecovery()
    }

    func restartBehindPartition(_ roles: Roles) {
        self.subscribeAndIsolate(roles)
        for isGraceful in [false, true] {
            self.fillOutbox(of: roles.third)
            self.switchOff(roles.third, gracefully: isGraceful)
            self.switchOn(roles.third)
        }
        self.healWhilePublishing(self.fillOutbox(of: roles.third))
    }

    func exceedLinkBacklog(_ roles: Roles, seconds: Double) {
        self.subscribeAndIsolate(roles)
        let publisher = self.fillOutbox(of: roles.third)
        for _ in 0..<20 { self.sendAndWait(10, by: publisher) }
        self.runUntilViolation(milliseconds: 1_000 * seconds)
        self.sendAndWait(3, by: publisher)
        self.healWhilePublishing(publisher)
    }

    func healAfterExpiredBacklog(_ roles: Roles) {
        self.ledger.reportsAllAnomalies = true
        self.stopGracefully(roles.third)
        self.join(roles.primary, subscribing: ["t/0"])
        let publisher = self.join(roles.replicaNode, isPersistent: false)
        self.waitForReplicas()
        self.isolate(roles.primary)
        self.runUntilViolation(milliseconds: 8_000)
        self.time.skip(nanoseconds: 3_600 * FaultHistory.second)
        self.runUntilViolation(milliseconds: 2_000)
        self.sendAndWait(3, by: publisher)
        self.healPartition()
        for _ in 0..<100 {
            self.send(1, by: publisher)
            self.runUntilViolation(milliseconds: 10)
        }
        self.runUntilViolation(milliseconds: 3_000)
        self.switchOn(roles.third)
    }

    func healDuringResumedAdoption(_ roles: Roles) {
        self.ledger.reportsAllAnomalies = true
        self.stopGracefully(roles.third)
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        self.waitForReplicas()
        self.isolate(roles.primary)
        self.wait("the promotion is known", stepMilliseconds: 0.05) {
            roles.replicaNode.process?.failover.core.promotedReplicas.isEmpty == false
        }
        self.end(roles.replicaNode, notifiesPeers: true)
        self.startAndWait(roles.replicaNode)
        let publisher = self.addClient(isPersistent: false)
        self.move(publisher, to: roles.replicaNode)
        self.wait("the promoted replica is linked", stepMilliseconds: 0.05) {
            roles.replicaNode.process?.hub.peers.values.contains(where: \.isInSync) == true
        }
        self.sendAndWait(3, by: publisher)
        // A migration that is cancelled midway may reorder messages.
        self.wait("no migration is in progress", stepMilliseconds: 0.05) {
            roles.replicaNode.process?.session(of: subscriber.clientID)?.phase ?? .present == .present
        }
        // The promoted replica confirms no further messages, so its link still has them when the primary returns.
        roles.replicaNode.promotedReplicaLoop?.pausedUntil = self.time.now + FaultHistory.second
        self.send(3, by: publisher)
        self.healPartition()
        self.runUntilViolation(milliseconds: 500)
        self.send(3, by: publisher)
        self.runUntilViolation(milliseconds: 3_000)
        self.switchOn(roles.third)
    }

    func migrateBeforeOutboxDrains(_ roles: Roles) {
        let subscriber = self.subscribeAndIsolate(roles)
        self.fillOutbox(of: roles.third)
        self.switchOff(roles.third, gracefully: false)
        self.move(subscriber, to: roles.replicaNode)
        self.switchOn(roles.third)
        self.healPartition()
        self.waitForRecovery()
    }

    func migrateToReleasedMember(_ roles: Roles) {
        let isolated =
            self.nodes.first { node in self.nodes.count { self.replicaNode(of: $0) === node } == 1 }
            ?? roles.replicaNode
        guard let released = self.nodes.first(where: { self.replicaNode(of: $0) === isolated }),
            let source = self.nodes.first(where: { $0 !== isolated && $0 !== released })
        else { return self.reportViolation("no node holds just one replica") }
        self.join(released, subscribing: ["t/1"])
        let subscriber = self.join(source, subscribing: ["t/0"])
        self.ledger.owedByAllNodes.insert(subscriber.index)
        self.isolate(isolated)
        self.runUntilViolation(milliseconds: 8_000)
        self.move(subscriber, to: released)
        self.switchOff(isolated, gracefully: true)
        self.switchOn(isolated)
        self.fillOutbox(of: isolated)
        self.membership.delayedNews = [isolated.index, released.index]
        self.healPartition()
        self.runUntilViolation(milliseconds: 2_000)
        self.membership.delayedNews = []
        self.membership.updateAllViews()
        self.waitForRecovery()
    }

    func restartBesideUnseenPromotion(_ roles: Roles) {
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        self.ledger.owedByAllNodes.insert(subscriber.index)
        self.join(roles.replicaNode, subscribing: ["t/1"])
        let publisher = self.join(roles.third, isPersistent: false)
        self.hasUnresponsiveLinks = true
        self.membership.delayedNews = [roles.third.index, roles.replicaNode.index]
        self.membership.suspectFalsely(roles.replicaNode, by: roles.third)
        self.runUntilViolation(milliseconds: 10)
        self.end(roles.primary, notifiesPeers: true)
        self.runUntilViolation(milliseconds: 500)
        self.send(3, by: publisher)
        self.switchOn(roles.primary)
        self.wait("the messages are acknowledged") { !publisher.hasUnacknowledged }
        self.membership.delayedNews = []
        self.healWhilePublishing(publisher)
    }

    func returnBriefly(_ roles: Roles) {
        let isAwaited = { roles.third.process?.failover.outbox?.members.gaps.contains(.member(roles.primary.name)) }
        self.join(roles.primary, subscribing: ["t/0"]).drop()
        self.runUntilViolation(milliseconds: 1_000)
        self.end(roles.primary, notifiesPeers: true)
        self.runUntilViolation(milliseconds: 4_000)
        self.membership.delayedNews = [roles.primary.index, roles.third.index]
        self.start(roles.primary)
        self.wait("the third node expects the member to return") { isAwaited() == true }
        self.membership.delayedNews = []
        self.membership.updateAllViews(fast: true)
        self.waitForRecovery()
        self.stopGracefully(roles.primary)
        self.runUntilViolation(milliseconds: 4_000)
        if isAwaited() == true { self.reportViolation("the outbox waits for a member that has returned and left") }
        self.startAndWait(roles.primary)
        self.waitForRecovery()
    }

    /// The subscriber's node and its replica node lose power. A new node replicates the third node's outbox, and then
    /// the third node's disk is lost.
    func loseDiskWithOutbox(_ roles: Roles) {
        self.join(roles.primary, subscribing: ["t/0", "$share/g/s/#"]).drop()
        self.hasUnresponsiveLinks = true
        for node in [roles.primary, roles.replicaNode] { self.switchOff(node, gracefully: false) }
        self.joinNewNode()
        self.waitForReplicas()
        self.sendAndWait(3, on: "s/0", by: self.fillOutbox(of: roles.third))
        self.end(roles.third, notifiesPeers: true)
        roles.third.replaceDisk(with: VirtualDisk())
        self.wait("the replica node has the outbox") { self.outboxCount(of: self.nodes[3]) >= 6 }
        for node in [roles.primary, roles.replicaNode, roles.third] { self.switchOn(node) }
        self.waitForRecovery()
    }

    /// The replica is promoted a second time, and merged into the original session.
    func dieBeforeAdoption(_ roles: Roles) {
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        subscriber.drop()
        let publisher = self.join(roles.third, isPersistent: false)
        self.end(roles.primary, notifiesPeers: true)
        self.publish(publisher, topic: "t/0", qos: .atLeastOnce, retain: false)
        self.wait("the promotion is known", stepMilliseconds: 0.02) {
            roles.third.process?.failover.core.promotedReplicas.isEmpty == false
        }
        // Pausing the host's loop delays the adoption but not the promoted replica, which has its own loop.
        roles.replicaNode.process?.loop.pausedUntil = self.time.now + FaultHistory.second
        self.wait("the message is acknowledged", stepMilliseconds: 0.05) { !publisher.hasUnacknowledged }
        if roles.replicaNode.process?.session(of: subscriber.clientID)?.phase == .present {
            self.reportViolation("the session is adopted already")
        }
        for node in [roles.replicaNode, roles.third] { self.end(node, notifiesPeers: true) }
        for node in [roles.primary, roles.replicaNode, roles.third] { self.switchOn(node) }
        self.waitForRecovery()
    }

    /// The sessions are only in the promoted replica, so adopting its host's own replica does not recover them.
    func loseHostDuringAdoption(_ roles: Roles) {
        let (host, isKilled) = (roles.replicaNode, self.seed % 4 == 0)
        self.stopGracefully(roles.third)
        let subscriber = self.join(roles.primary, subscribing: ["t/0", "$share/g/s/#"])
        self.ledger.owedByAllNodes.insert(subscriber.index)
        if self.seed % 3 != 0 { self.join(host, subscribing: ["t/1"]) }
        for client in self.clients { self.keepOffline(client) }
        self.waitForReplicas()
        guard let primary = self.killAndDelayAdoption(roles) else { return }
        self.startAndWait(roles.primary)
        self.wait("the host has a replica") { self.replicaNode(of: host) === roles.primary }
        self.runUntilViolation(milliseconds: 1_000)
        if [host, roles.primary].contains(where: { $0.process?.session(of: subscriber.clientID) != nil }) {
            return self.reportViolation("the session is not only in the promoted replica")
        }
        if isKilled { self.switchOff(host, gracefully: false) } else { self.isolate(roles.primary) }
        let publisher = self.join(roles.primary, isPersistent: false)
        // Publish before and after the links' backlogs expire, which takes 10 minutes for a promoted replica and 30
        // minutes for a member.
        for minutes: UInt64 in [0, 15, 25] {
            self.time.skip(nanoseconds: minutes * 60 * FaultHistory.second)
            self.runUntilViolation(milliseconds: 8_000)
            for topic in ["t/0", "s/0"] { self.sendAndWait(2, on: topic, by: publisher) }
        }
        self.healPartition()
        if !isKilled {
            self.runFor(0...2_000)
            self.resumeAdoption(of: primary, roles)
        }
        for node in isKilled ? [host, roles.third] : [roles.third] { self.switchOn(node) }
        self.waitForRecovery()
    }

    /// Kills the primary, and keeps its sessions in the promoted replica until `resumeAdoption` is called.
    ///
    /// - Returns: the killed process; nil after a violation.
    func killAndDelayAdoption(_ roles: Roles) -> NodeID? {
        self.end(roles.primary, notifiesPeers: true)
        let failover = roles.replicaNode.process?.failover
        let promotions = failover?.promotions
        self.wait("the promotion begins", stepMilliseconds: 0.005) { promotions?.promoted.isEmpty == false }
        guard let primary = promotions?.promoted.keys.first else { return nil }
        // A task that does nothing takes the place of a slow adoption.
        promotions?.promoted[primary]?.handoff = Task {}
        self.wait("the replica is promoted") { failover?.promotedReplicas.isEmpty == false }
        return primary
    }

    func resumeAdoption(of primary: NodeID, _ roles: Roles) {
        let promotions = roles.replicaNode.process?.failover.promotions
        promotions?.promoted[primary]?.handoff = nil
        self.time.onAllLoops { promotions?.adopt(primary) }
    }

    func joinBeforeDetection(_ roles: Roles) {
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        self.ledger.owedByAllNodes.insert(subscriber.index)
        self.hasUnresponsiveLinks = true
        self.membership.delayedNews = Set(self.nodes.map(\.index))
        self.switchOff(roles.primary, gracefully: false)
        self.joinNewNode()
        self.sendAndWait(3, by: self.join(self.nodes[3], isPersistent: false))
        self.membership.delayedNews = []
        self.membership.updateAllViews()
        self.runFor(0...8_000)
        self.switchOn(roles.primary)
        self.waitForRecovery()
    }

    @discardableResult
    private func subscribeAndIsolate(_ roles: Roles) -> VirtualClient {
        self.ledger.reportsAllAnomalies = true
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        self.ledger.owedByAllNodes.insert(subscriber.index)
        self.isolate(roles.third)
        return subscriber
    }

    /// - Returns: the publisher.
    @discardableResult
    private func fillOutbox(of node: VirtualNode) -> VirtualClient {
        let publisher = self.join(node, isPersistent: false)
        self.sendAndWait(3, by: publisher)
        if self.outboxCount(of: node) < 3 { self.reportViolation("the outbox of \(node.name) lacks the messages") }
        return publisher
    }

    private func outboxCount(of node: VirtualNode) -> Int {
        node.process?.failover.outbox?.queue.segments.reduce(0) { $0 + $1.count } ?? 0
    }

    func sendAndWait(_ count: Int, on topic: String = "t/0", by publisher: VirtualClient) {
        self.send(count, on: topic, by: publisher)
        self.wait("the messages are acknowledged") { !publisher.hasUnacknowledged }
    }

    private func healWhilePublishing(_ publisher: VirtualClient) {
        self.healPartition()
        for _ in 0..<50 {
            self.send(1, by: publisher)
            self.runUntilViolation(milliseconds: 20)
        }
        self.waitForRecovery()
    }
}
