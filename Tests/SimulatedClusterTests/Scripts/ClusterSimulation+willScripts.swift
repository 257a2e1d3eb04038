/// Scripts in which a node has the will of a client that has reconnected elsewhere. Clocks are accurate, and nothing
/// excuses a stale, duplicated or missing will.
extension ClusterSimulation {
    private struct Fleet {
        var watchers: [VirtualClient]
        /// The devices that fail over.
        var returning: [VirtualClient]
        /// The devices that stay offline.
        var offline: [VirtualClient]

        var devices: [VirtualClient] { self.returning + self.offline }
    }

    func resumeWithWills(_ roles: Roles) {
        let fleet = self.addFleet(at: roles.primary, watchedFrom: self.nodes)
        self.stall(roles.primary, nanoseconds: 10 * FaultHistory.second)
        self.reconnectDevices(of: fleet, roles)
        self.expectPresence(of: fleet)
    }

    func publishWillsBehindPartition(_ roles: Roles) {
        let fleet = self.addFleet(at: roles.primary, watchedFrom: self.nodes)
        self.isolate(roles.primary)
        // The isolated node notices the closed connections only after the new birth messages.
        for device in fleet.devices { self.network.partition(.client(device.index), roles.primary.site) }
        self.reconnectDevices(of: fleet, roles)
        for device in fleet.devices { self.network.heal(.client(device.index), roles.primary.site) }
        self.runUntilViolation(milliseconds: 1_000)
        self.healPartition()
        self.expectPresence(of: fleet)
    }

    func restartWithWills(_ roles: Roles) {
        let fleet = self.addFleet(at: roles.primary, watchedFrom: [roles.replicaNode, roles.third])
        self.hasUnresponsiveLinks = true
        self.end(roles.primary, notifiesPeers: self.seed % 2 == 0)
        self.reconnectDevices(of: fleet, roles)
        self.network.unresponsive.remove(roles.primary.site)
        self.startAndWait(roles.primary)
        self.expectPresence(of: fleet)
    }

    /// A takeover waits for a will that is briefly delayed. After a long delay, the will may be dropped instead.
    func delayWillDuringTakeover(_ roles: Roles) {
        self.ledger.reportsAllAnomalies = true
        self.membership.ignoresPartitions = true
        let watcher = self.join(roles.third, isPersistent: false, subscribing: ["\(Self.willTopic)#"])
        for isBrief in [true, false] {
            let device = self.addDevice(at: roles.primary, isPersistent: false)
            let will = self.latestWill(of: device)
            self.network.partition(roles.primary.site, roles.third.site)
            self.connect(device, to: roles.replicaNode, closingFirst: self.seed % 2 == 0)
            self.run(milliseconds: isBrief ? 150 : 1_500)
            self.network.healAll()
            self.wait("the device is connected") { device.isOnline }
            self.waitForRecovery()
            if isBrief { self.waitForWill(will, at: [watcher]) }
        }
    }

    func refuteWillsLate(_ roles: Roles) {
        let watchers = [true, false].map {
            self.join(roles.third, isPersistent: $0, subscribing: ["\(Self.willTopic)#"])
        }
        let devices = [true, false].map { self.addDevice(at: roles.primary, isPersistent: $0) }
        let wills = devices.compactMap { self.latestWill(of: $0) }
        self.runUntilViolation(milliseconds: 1_500)
        self.isolate(roles.replicaNode)
        self.wait("the wills are published", stepMilliseconds: 50) {
            devices.allSatisfy { self.presence(of: $0, at: roles.replicaNode).map(wills.contains) == true }
        }
        // The primary's links are delayed, but no node declares it dead.
        self.membership.ignoresPartitions = true
        self.healPartition()
        for other in [roles.replicaNode, roles.third] {
            self.network.partition(roles.primary.site, other.site)
            self.network.partition(other.site, roles.primary.site)
        }
        self.runUntilViolation(milliseconds: 5_000)
        self.healPartition()
        self.waitForRecovery()
        self.finalCheck = { [unowned self] in
            for watcher in watchers where !self.ledger.received(by: watcher.index).isDisjoint(with: wills) {
                self.reportViolation("\(watcher.name) has received the will of a connected device")
            }
        }
    }

    func reconnectAtOnce(_ roles: Roles) {
        self.ledger.reportsAllAnomalies = true
        let watcher = self.join(roles.third, subscribing: ["\(Self.willTopic)#"])
        let devices = (0..<8).map { self.addDevice(at: self.pick(self.nodes), isPersistent: $0 % 2 == 0) }
        for node in [roles.primary, roles.replicaNode] {
            for device in devices { self.connect(device, to: node, closingFirst: self.chance(50)) }
            self.wait("all devices are online") { devices.allSatisfy { $0.isOnline && !$0.hasUnacknowledged } }
        }
        self.expectPresence(of: Fleet(watchers: [watcher], returning: devices, offline: []))
    }

    private func addDevice(at node: VirtualNode, isPersistent: Bool) -> VirtualClient {
        let device = self.join(node, isPersistent: isPersistent, hasWill: true, reportsPresence: true)
        self.wait("the birth message is acknowledged") { !device.hasUnacknowledged }
        return device
    }

    private func addFleet(at node: VirtualNode, watchedFrom nodes: [VirtualNode]) -> Fleet {
        self.ledger.reportsAllAnomalies = true
        // Without replication, a persistent session cannot fail over.
        let persistence: [Bool] = [self.hasReplicas, false]
        return Fleet(
            watchers: nodes.map { self.join($0, subscribing: ["\(Self.willTopic)#"]) },
            returning: persistence.map { self.addDevice(at: node, isPersistent: $0) },
            offline: persistence.map { self.addDevice(at: node, isPersistent: $0) }
        )
    }

    private func reconnectDevices(of fleet: Fleet, _ roles: Roles) {
        for device in fleet.devices { device.drop() }
        self.runUntilViolation(milliseconds: 5_000)
        for device in fleet.returning { self.move(device, to: self.pick([roles.replicaNode, roles.third])) }
        self.runUntilViolation(milliseconds: 500)
    }

    private func expectPresence(of fleet: Fleet) {
        self.waitForRecovery()
        for device in fleet.offline {
            let will = self.latestWill(of: device)
            self.wait("all nodes retain the will of \(device.name)", stepMilliseconds: 50) {
                self.nodes.allSatisfy { self.presence(of: device, at: $0) == will }
            }
            // Without replication, the restarted node may publish the will before it has found every peer.
            if self.hasReplicas { self.waitForWill(will, at: fleet.watchers) }
        }
        for device in fleet.returning where !device.isOnline { self.reportViolation("\(device.name) was disconnected") }
        self.checkRetainedBirths()
    }

    private func waitForWill(_ will: Int?, at watchers: [VirtualClient]) {
        guard let will else { return self.reportViolation("the device has no will") }
        for watcher in watchers {
            self.wait("\(watcher.name) receives \(self.ledger.description(will))", stepMilliseconds: 50) {
                self.ledger.received(by: watcher.index).contains(will)
            }
        }
    }
}
