@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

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

    func publishWillFromOldReplica(_ roles: Roles) {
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
        self.wait("the old replica is promoted") { self.ledger.opened.contains(roles.primary.epoch) }
        self.runUntilViolation(milliseconds: 3_000)
        roles.third.process?.failover.hostedReplicas?.spaceMonitor = ReplicaSpaceMonitor(always: nil)
        self.startAndWait(roles.primary)
        self.waitForRecovery()
    }

    func interruptPromotionAfterWill(_ roles: Roles) {
        let device = self.addDevice()
        self.move(device, to: roles.primary)
        self.runUntilViolation(milliseconds: 1_500)
        // Without further replicas, only the third node's disk will have the subscriber's session.
        for node in [roles.primary, roles.third] {
            node.process?.failover.hostedReplicas?.spaceMonitor = ReplicaSpaceMonitor(always: .diskShort)
        }
        self.end(roles.replicaNode, notifiesPeers: true)
        self.runUntilViolation(milliseconds: 3_000)
        let watcher = self.addWatcher(roles)
        self.end(roles.third, notifiesPeers: true)
        self.runUntilViolation(milliseconds: 3_000)
        self.start(roles.replicaNode)
        self.wait("the replica node can prove a death", stepMilliseconds: 0.02) {
            roles.replicaNode.process?.failover.isLinked(roles.primary.name) == true
        }
        self.end(roles.primary, notifiesPeers: true)
        // A promoted replica releases its sessions only after it has published its wills.
        self.wait("the session is adopted", stepMilliseconds: 0.02) {
            roles.replicaNode.process?.session(of: device.clientID)?.phase == .present
        }
        self.end(roles.replicaNode, notifiesPeers: true)
        self.startAndWait(roles.replicaNode)
        self.runUntilViolation(milliseconds: 3_000)
        self.startAndWait(roles.third)
        // The primary's own disk would supply the will.
        roles.primary.replaceDisk(with: VirtualDisk())
        self.startAndWait(roles.primary)
        self.waitForRecovery()
        self.move(watcher, to: roles.third)
        self.runUntilViolation(milliseconds: 3_000)
        self.expectWill(of: device, at: watcher)
    }

    func dieWhileAdoptingWill(_ roles: Roles) {
        let device = self.addWatchedDevice(roles)
        device.willDelaySeconds = 10
        self.move(device, to: roles.primary)
        self.runUntilViolation(milliseconds: 1_500)
        self.end(roles.primary, notifiesPeers: true)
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
        self.runUntilViolation(milliseconds: 3_000)
        self.startAndWait(roles.primary)
        self.waitForRecovery()
        self.runUntilViolation(milliseconds: 12_000)
        self.expectWill(of: device, at: self.clients[0])
    }

    private func expectWill(of device: VirtualClient, at watcher: VirtualClient) {
        if self.latestWill(of: device).map({ self.ledger.received(by: watcher.index).contains($0) }) != true {
            self.reportViolation("the subscriber has not received the will of \(device.name)")
        }
    }

    private func addWatchedDevice(_ roles: Roles) -> VirtualClient {
        _ = self.addWatcher(roles)
        return self.addDevice()
    }

    private func addWatcher(_ roles: Roles) -> VirtualClient {
        let watcher = self.join(roles.third, subscribing: ["\(Self.willTopic)#"])
        self.ledger.owedByAllNodes = [watcher.index]
        self.runUntilViolation(milliseconds: 1_500)
        return watcher
    }

    private func addDevice() -> VirtualClient {
        let device = self.addClient(isPersistent: true)
        device.neverReturns = true
        device.willDelaySeconds = 0
        return device
    }
}
