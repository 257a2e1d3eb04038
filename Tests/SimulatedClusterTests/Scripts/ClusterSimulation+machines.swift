@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// The `machines` profile: the cluster's machines come and go.
extension ClusterSimulation {
    private enum MachineOutcome: CaseIterable {
        case sameNameAndAddress
        case sameName
        case sameAddress
        case newNameAndAddress
        case forgotten
    }

    func playMachineChanges() {
        self.ledger.reportsAllAnomalies = true
        self.hasUnresponsiveLinks = true
        let roaming = self.clients.filter { _ in self.chance(70) }
        _ = self.connectOutageClients(host: self.pick(self.nodes))
        for client in roaming { self.keepRoaming(client, until: .max) }
        for _ in 0..<Int.random(in: 1...3, using: &self.generator) {
            self.runFor(300...1_500)
            self.waitForRedundancy()
            guard self.broken == nil else { return }
            self.plan(in: 0...5_000) { [unowned self] in self.breakLink() }
            let node = self.pick(self.living)
            switch Int.random(in: 0..<3, using: &self.generator) {
            case 0:
                self.stopGracefully(node)
                self.apply(self.pickOutcome(), to: node)
            case 1:
                self.powerOff([node])
                self.apply(self.pickOutcome(), to: node)
            default: self.changeMachines(duringOutageOf: self.withReplicas(node))
            }
        }
        self.runFor(1_000...3_000)
    }

    /// Adds, and sometimes retires, a machine while the `failed` nodes are powered off. Their sessions may exist only
    /// on their disks, with which they return.
    private func changeMachines(duringOutageOf failed: [VirtualNode]) {
        self.powerOff(failed)
        let old = self.pick(self.living)
        self.joinNewNode()
        guard self.broken == nil, let new = self.nodes.last else { return }
        for client in self.regularClients
        where !self.publishing[client.index].isEmpty && self.waitedFor(by: client) == nil {
            self.connect(client, to: new, closingFirst: true)
        }
        self.runFor(1_000...3_000)
        if self.chance(50) {
            self.waitForReplicas()
            self.retire(old)
            self.runFor(300...2_000)
        }
        for node in failed {
            self.network.unresponsive.remove(node.site)
            self.start(node)
        }
        self.wait("the failed nodes accept clients", milliseconds: 20_000) { failed.allSatisfy(\.isServing) }
    }

    /// Returns `node` followed by the nodes that hold its in-sync replicas. The list is cut short so that it never
    /// includes every running node.
    private func withReplicas(_ node: VirtualNode) -> [VirtualNode] {
        let names = node.process?.links.replication?.inSync.map(\.name) ?? []
        return Array(([node] + self.living.filter { names.contains($0.name) }).prefix(self.living.count - 1))
    }

    private func powerOff(_ nodes: [VirtualNode]) {
        for node in nodes {
            self.end(node, notifiesPeers: false)
            node.clock.restart()
        }
        self.runFor(self.chance(50) ? 0...1_000 : 1_000...6_000)
    }

    private func pickOutcome() -> MachineOutcome {
        self.pick(MachineOutcome.allCases.filter { $0 != .forgotten || self.living.count > 2 })
    }

    /// Replaces or forgets a stopped node whose disk is lost.
    private func apply(_ outcome: MachineOutcome, to node: VirtualNode) {
        guard self.broken == nil else { return }
        self.log("\(node.name) is gone for good: \(outcome)")
        switch outcome {
        case .sameName, .sameNameAndAddress:
            if outcome == .sameName { node.host = 100 + self.faults.starts.count }
            node.replaceDisk(with: VirtualDisk())
            self.network.unresponsive.remove(node.site)
            self.startAndWait(node)
        case .sameAddress, .newNameAndAddress:
            node.isRetired = true
            self.joinNewNode(atAddressOf: outcome == .sameAddress ? node : nil)
        case .forgotten:
            node.isRetired = true
            self.waitUntilDeclaredDead(NodeID(name: node.name, epoch: node.epoch))
            // Only one node is told to forget the member. The others must learn of that from their peer.
            guard let process = self.pick(self.living).process else { return }
            self.time.plan(at: self.time.now, on: process.loop) { process.failover.forget(node.name) }
        }
    }

    private func waitForRedundancy() {
        self.wait("all sessions are adopted", milliseconds: 60_000, stepMilliseconds: 50) {
            self.membership.isComplete && self.isFullyLinked
                && self.living.allSatisfy { node in
                    // An empty promoted replica stays open while an unreachable node may still send it messages.
                    guard let failover = node.process?.failover else { return false }
                    return failover.core.pendingPromotions == Set(failover.core.promotedReplicaRecords.keys)
                        && failover.core.promotedReplicaRecords.keys.allSatisfy { primary in
                            failover.core.members.register.entries[primary.name].map {
                                $0.epoch != primary.epoch || $0.isAdopted
                            } != false
                        }
                        && failover.promotions?.promoted.values.allSatisfy {
                            $0.isServing && $0.promotedReplica?.sessionCount == 0
                        } != false
                }
        }
        self.waitForReplicas()
    }

    // MARK: Alerts

    /// Destroys more disks than the cluster may survive. Every node must then name the members whose sessions are gone.
    func destroyMachines() {
        guard self.broken == nil else { return }
        let devices = self.living.filter { _ in self.chance(85) }.map {
            (home: $0, client: self.join($0, subscribing: ["t/0"]))
        }
        for device in devices { device.client.drop() }
        self.runUntilViolation(milliseconds: 1_500)
        self.waitForRedundancy()
        guard self.broken == nil else { return }
        let destroyed = self.withReplicas(self.pick(self.living))
        self.powerOff(destroyed)
        var forgotten: Set<String> = []
        for node in destroyed {
            let outcome = self.pickOutcome()
            if outcome == .forgotten { forgotten.insert(node.name) }
            self.apply(outcome, to: node)
        }
        self.runUntilViolation(milliseconds: 5_000)
        self.waitForRedundancy()
        let lost = devices.filter { device in
            !self.living.contains { $0.process?.session(of: device.client.clientID) != nil }
        }
        let missing = Set(lost.map(\.home.name)).subtracting(forgotten)
        self.tally.missingMembers.checked += missing.count
        self.expectMissingSessions(of: missing)
        let restarted = self.pick(self.living)
        self.stopGracefully(restarted)
        self.startAndWait(restarted)
        self.waitForRedundancy()
        self.expectMissingSessions(of: missing)
    }

    func expectMissingSessions(of members: Set<String>) {
        self.runUntilViolation(milliseconds: 1_500)
        for node in self.living {
            let absences = node.process?.failover.members.absences.filter { $0.sessions == .missing } ?? []
            let named = Set(absences.map { $0.directoryMember ?? $0.name })
            if named != members {
                self.reportViolation(
                    "\(node.name) misses the sessions of \(named.sorted()) instead of \(members.sorted())"
                )
            }
        }
    }
}
