@testable import Cluster
@testable import DunlinClusterCore

/// Scripts that endanger the will of a device that never returns.
extension ClusterSimulation {
    func losePowerAfterConnAck(_ roles: Roles) {
        let device = self.addWatchedDevice(roles)
        roles.primary.drive.inject(.hung)
        self.plan(in: 300...400) { roles.primary.drive.repair() }
        self.move(device, to: roles.primary)
        self.end(roles.primary, notifiesPeers: false)
        self.runUntilViolation(milliseconds: 3_000)
        self.startAndWait(roles.primary)
    }

    func losePowerWithUnconfirmedWill(_ roles: Roles) {
        let device = self.addWatchedDevice(roles)
        self.move(device, to: roles.primary)
        self.network.partition(roles.primary.site, roles.third.site)
        device.drop()
        self.runUntilViolation(milliseconds: 300)
        self.end(roles.primary, notifiesPeers: false)
        self.healPartition()
        self.runUntilViolation(milliseconds: 5_000)
    }

    func publishWillFromOldReplica(_ roles: Roles, killsHost: Bool = false) {
        let device = self.addWatchedDevice(roles)
        self.move(device, to: roles.primary)
        self.runUntilViolation(milliseconds: 1_500)
        roles.third.process?.failover.hostedReplicas?.spaceMonitor = ReplicaSpaceMonitor(always: .diskShort)
        self.end(roles.replicaNode, notifiesPeers: true)
        self.runUntilViolation(milliseconds: 3_000)
        self.move(self.clients[0], to: roles.primary)
        self.runUntilViolation(milliseconds: 3_000)
        self.start(roles.replicaNode)
        self.wait("the replica node can prove a death", stepMilliseconds: 0.02) {
            roles.replicaNode.process?.failover.isLinked(roles.primary.name) == true
        }
        self.end(roles.primary, notifiesPeers: true)
        if killsHost { self.killHostDuringAdoption(of: device, roles) }
        self.wait("the old replica is promoted") { self.ledger.opened.contains(roles.primary.epoch) }
        self.runUntilViolation(milliseconds: 3_000)
        roles.third.process?.failover.hostedReplicas?.spaceMonitor = ReplicaSpaceMonitor(always: nil)
        self.startAndWait(roles.primary)
        self.waitForRecovery()
    }

    func dieWhileAdoptingWill(_ roles: Roles) {
        let device = self.addWatchedDevice(roles)
        device.willDelaySeconds = 10
        self.move(device, to: roles.primary)
        self.runUntilViolation(milliseconds: 1_500)
        self.end(roles.primary, notifiesPeers: true)
        self.killHostDuringAdoption(of: device, roles)
        self.runUntilViolation(milliseconds: 3_000)
        self.startAndWait(roles.primary)
        self.waitForRecovery()
        self.runUntilViolation(milliseconds: 12_000)
        if self.latestWill(of: device).map({ self.ledger.received(by: 0).contains($0) }) != true {
            self.reportViolation("the subscriber has not received the will of \(device.name)")
        }
    }

    private func killHostDuringAdoption(of device: VirtualClient, _ roles: Roles) {
        self.wait("the adoption begins", stepMilliseconds: 0.02) {
            self.living.contains { $0.process?.session(of: device.clientID) != nil }
        }
        // The migration waits for the third node's marker.
        self.membership.ignoresPartitions = true
        self.network.partition(roles.third.site, roles.replicaNode.site)
        self.runUntilViolation(milliseconds: 200)
        self.end(roles.replicaNode, notifiesPeers: true)
        self.healPartition()
        self.startAndWait(roles.replicaNode)
    }

    private func addWatchedDevice(_ roles: Roles) -> VirtualClient {
        self.ledger.owedByAllNodes = [self.join(roles.third, subscribing: ["\(Self.willTopic)#"]).index]
        self.runUntilViolation(milliseconds: 1_500)
        let device = self.addClient(isPersistent: true)
        device.neverReturns = true
        device.willDelaySeconds = 0
        return device
    }
}
