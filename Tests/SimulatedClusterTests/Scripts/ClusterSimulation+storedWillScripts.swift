@testable import Cluster
@testable import DunlinClusterCore

/// Scripts that endanger the will of a device that never returns.
extension ClusterSimulation {
    func losePowerAfterConnAck(_ roles: Roles) {
        let device = self.addWatchedDevice(roles)
        roles.owner.drive.inject(.hung)
        self.plan(in: 300...400) { roles.owner.drive.repair() }
        self.move(device, to: roles.owner)
        self.end(roles.owner, isTold: false)
        self.runWhileSound(milliseconds: 3_000)
        self.startAndWait(roles.owner)
    }

    func losePowerWithUnconfirmedWill(_ roles: Roles) {
        let device = self.addWatchedDevice(roles)
        self.move(device, to: roles.owner)
        self.network.cut(roles.owner.site, roles.third.site)
        device.drop()
        self.runWhileSound(milliseconds: 300)
        self.end(roles.owner, isTold: false)
        self.healPartition()
        self.runWhileSound(milliseconds: 5_000)
    }

    func publishWillFromOldReplica(_ roles: Roles) {
        let device = self.addWatchedDevice(roles)
        self.move(device, to: roles.owner)
        self.runWhileSound(milliseconds: 1_500)
        roles.third.process?.failover.hostedReplicas?.spaceMonitor = ReplicaSpaceMonitor(always: .diskShort)
        self.end(roles.replicaNode, isTold: true)
        self.runWhileSound(milliseconds: 3_000)
        self.move(self.clients[0], to: roles.owner)
        self.runWhileSound(milliseconds: 3_000)
        self.start(roles.replicaNode)
        self.wait("the replica node can prove a death", stepMilliseconds: 0.02) {
            roles.replicaNode.process?.failover.isLinked(roles.owner.name) == true
        }
        self.end(roles.owner, isTold: true)
        self.wait("the old replica is promoted") { self.ledger.opened.contains(roles.owner.epoch) }
        self.runWhileSound(milliseconds: 3_000)
        roles.third.process?.failover.hostedReplicas?.spaceMonitor = ReplicaSpaceMonitor(always: nil)
        self.startAndWait(roles.owner)
        self.waitForRecovery()
    }

    private func addWatchedDevice(_ roles: Roles) -> VirtualClient {
        self.ledger.owedByAllNodes = [self.join(roles.third, subscribing: ["\(Self.willTopic)#"]).index]
        self.runWhileSound(milliseconds: 1_500)
        let device = self.addClient(isKept: true)
        device.neverReturns = true
        device.willDelaySeconds = 0
        return device
    }
}
