import Protocol

@testable import Cluster
@testable import DunlinClusterCore
@testable import DunlinStorage
@testable import LocalBroker

/// Scripts in which a failure leaves a node or replica without data that another disk has.
extension ClusterSimulation {
    /// The replica lacks a session, because its host was down or the primary had stopped using it.
    func promoteOldReplica(_ roles: Roles, isRestarted: Bool) {
        roles.third.process?.failover.hostedReplicas?.spaceMonitor = ReplicaSpaceMonitor(always: .diskShort)
        let publisher = self.join(roles.third, isPersistent: false)
        if isRestarted { self.end(roles.replicaNode, notifiesPeers: true) } else { self.forceRelay(roles) }
        self.join(roles.primary, subscribing: ["t/0", "$share/g/s/#"]).drop()
        self.end(roles.primary, notifiesPeers: true)
        self.network.healAll()
        self.start(roles.replicaNode)
        for _ in 0..<40 {
            for topic in ["t/0", "s/0"] { self.send(1, on: topic, by: publisher) }
            self.runUntilViolation(milliseconds: 150)
        }
        if !self.ledger.opened.contains(roles.primary.epoch) {
            self.reportViolation("the old replica was not promoted")
        }
        roles.third.process?.failover.hostedReplicas?.spaceMonitor = ReplicaSpaceMonitor(always: nil)
        self.startAndWait(roles.primary)
        self.waitForRecovery()
    }

    /// The primary discards its adopted session, and the adopting node dies before it has sent its routes.
    func restartAfterAdoption(_ roles: Roles) {
        self.stopGracefully(roles.third)
        self.waitForReplicas()
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        self.ledger.owedByAllNodes.insert(subscriber.index)
        self.end(roles.primary, notifiesPeers: true)
        self.runUntilViolation(milliseconds: 2_000)
        self.start(roles.primary)
        self.wait("the primary hears of the adoption", stepMilliseconds: 0.005) {
            roles.primary.process?.failover.startupCheck?.failoverRecord != nil
        }
        self.end(roles.replicaNode, notifiesPeers: true)
        self.wait("the primary accepts clients") { roles.primary.isServing }
        let publisher = self.join(roles.primary, isPersistent: false)
        self.send(3, by: publisher)
        self.wait("the messages are acknowledged") { !publisher.hasUnacknowledged }
        for node in [roles.replicaNode, roles.third] { self.startAndWait(node) }
        self.waitForRecovery()
    }

    /// A missing marker delays the migration of a group's only member, whose session queues messages at its
    /// destination.
    func dieWithArrivingMember(_ roles: Roles) {
        let member = self.join(roles.primary, subscribing: ["$share/g/s/#"])
        let publisher = self.join(roles.replicaNode, isPersistent: false)
        self.network.partition(roles.third.site, roles.primary.site)
        self.connect(member, to: roles.replicaNode, closingFirst: true)
        self.run(milliseconds: 400)
        self.send(3, on: "s/0", by: publisher)
        self.wait("the messages are acknowledged") { !publisher.hasUnacknowledged }
        if member.isOnline { self.reportViolation("the migration is over already") }
        self.end(roles.replicaNode, notifiesPeers: true)
        self.network.healAll()
        self.runUntilViolation(milliseconds: 1_000)
        self.startAndWait(roles.replicaNode)
        self.waitForRecovery()
    }

    func dieWithDepartingMember(_ roles: Roles) {
        let member = self.join(roles.primary, subscribing: ["$share/g/s/#"])
        let publisher = self.join(roles.primary, isPersistent: false)
        // The destination confirms the migration only when it has stored the session.
        roles.third.drive.inject(.hung)
        self.connect(member, to: roles.third, closingFirst: true)
        for _ in 0..<200 {
            self.send(1, on: "s/0", by: publisher)
            self.runUntilViolation(milliseconds: 0.5)
        }
        self.runUntilViolation(milliseconds: 300)
        self.end(roles.primary, notifiesPeers: true)
        roles.third.drive.repair()
        self.runUntilViolation(milliseconds: 5_000)
    }

    func acknowledgeBesideUnresponsiveNode(_ roles: Roles) {
        self.membership.ignoresPartitions = true
        self.join(roles.primary, subscribing: ["t/0"])
        let publisher = self.join(roles.primary, isPersistent: false)
        self.isolate(roles.third)
        self.send(3, by: publisher)
        self.runUntilViolation(milliseconds: 2_500)
        self.expectStoredHistory(true, at: roles.primary)
        self.healPartition()
    }

    func acknowledgeAfterMigration(_ roles: Roles) {
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        self.queueMessages(for: subscriber, by: self.join(roles.third, isPersistent: false))
        self.expectStoredHistory(false, at: roles.replicaNode)
        self.move(subscriber, to: roles.replicaNode)
        self.runUntilViolation(milliseconds: 700)
        self.expectStoredHistory(true, at: roles.replicaNode)
    }

    /// A client reconnects to a node that fails before any peer has heard of that connection.
    func restartWithUnannouncedConnection(_ roles: Roles) {
        let device = self.join(roles.primary, hasWill: true)
        let earlier = roles.primary.process?.session(of: device.clientID)?.connection?.will?.id
        self.isolate(roles.primary)
        self.move(device, to: roles.primary)
        self.runUntilViolation(milliseconds: 3_000)
        self.end(roles.primary, notifiesPeers: true)
        self.startAndWait(roles.primary)
        if earlier.flatMap({ roles.primary.process?.broker.shared.wills.isSuperseded($0, asOf: .max) }) != true {
            self.reportViolation("the restarted node would deliver the will of an earlier connection")
        }
        self.healPartition()
        self.waitForRecovery()
    }

    func expectStoredHistory(_ isExpected: Bool, at node: VirtualNode) {
        guard let process = node.process, let disk = node.disk else {
            return self.reportViolation("the node has no storage")
        }
        Task(executorPreference: process.executor) {
            do {
                let isStored = try await disk.read(.settings, after: nil, limit: 1_000).contains {
                    if case .setting(let name) = $0.key { name.hasPrefix("ledger/") } else { false }
                }
                if isStored != isExpected {
                    self.reportViolation("\(node.name) has \(isStored ? "a" : "no") stored history")
                }
            } catch {
                self.reportViolation("cannot read the settings: \(error)")
            }
        }
        self.run(milliseconds: 1)
    }

    /// Replication does not use relays, so the primary continues without its replica.
    private func forceRelay(_ roles: Roles) {
        self.hasUnresponsiveLinks = true
        self.network.partition(roles.primary.site, roles.replicaNode.site)
        self.network.partition(roles.replicaNode.site, roles.primary.site)
        self.wait("the link is relayed") {
            let link = roles.replicaNode.process?.hub.peers[roles.primary.name]?.outgoing
            return link?.phase == .up && link?.via != nil
        }
    }
}
