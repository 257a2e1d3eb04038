import NIOCore
import Protocol

@testable import Cluster
@testable import DunlinClusterCore

/// Injects the random faults of each fault profile.
extension ClusterSimulation {
    func planFaults(milliseconds: Double) {
        if let packets = self.secondDeathAfter {
            return self.plan(in: 1_000...2_000) { [unowned self] in self.killNodeAndReplicaNode(after: packets) }
        }
        guard !self.migratesAtDeath else {
            return self.plan(in: 1_000...2_000) { [unowned self] in self.killAndMigrate() }
        }
        self.planClocks(milliseconds: milliseconds)
        for _ in 0..<Int.random(in: 0...8, using: &self.generator) {
            self.plan(in: 0...milliseconds) { [unowned self] in self.breakLink() }
        }
        for _ in 0..<Int.random(in: 1...3, using: &self.generator) {
            self.plan(in: 0...milliseconds) { [unowned self] in self.disturb() }
        }
    }

    private func disturb() {
        guard self.isBusy else { return }
        switch self.profile {
        case .links, .outages, .sites, .pair, .machines: self.breakLink()
        case .pauses: if self.chance(60) { self.pause() } else { self.declareDeadFalsely() }
        case .crashes: if !self.living.isEmpty { self.crash(self.pick(self.living)) }
        case .partitions: self.partition()
        case .all:
            switch Int.random(in: 0..<4, using: &self.generator) {
            case 0: self.pause()
            case 1: self.declareDeadFalsely()
            case 2: if !self.living.isEmpty { self.crash(self.pick(self.living)) }
            default: self.partition()
            }
        }
    }

    /// Resets a connection between two nodes, and notifies one or both ends.
    func breakLink() {
        guard self.isBusy else { return }
        let links = self.network.live.filter { connection in
            if case .node = connection.initiator { true } else { false }
        }
        guard !links.isEmpty else { return }
        let link = self.pick(links)
        // These profiles have no half-open links.
        let kind = Int.random(
            in: 0..<([.links, .outages, .machines].contains(self.profile) ? 8 : 10),
            using: &self.generator
        )
        self.log("the connection from \(link.initiator) to \(link.acceptor) is reset, \(kind)")
        self.faults.linkResets.append(self.time.now)
        if kind >= 8 {
            self.hasUnresponsiveLinks = true
            let ends = self.nodes.filter { [link.initiator, link.acceptor].contains($0.site) }
            self.noteUnreachable(ends, nanoseconds: 5 * FaultHistory.second)
        }
        link.reset(initiator: kind != 8, acceptor: kind != 9)
    }

    private func pause() {
        guard let node = self.living.randomElement(using: &self.generator) else { return }
        self.stall(node, nanoseconds: self.random(self.chance(50) ? 10...1_000 : 1_000...6_500))
    }

    func stall(_ node: VirtualNode, nanoseconds time: UInt64) {
        guard let process = node.process else { return }
        self.noteUnreachable([node], nanoseconds: time)
        self.faults.pauses.append(
            FaultHistory.Pause(epoch: process.epoch, start: self.time.now, end: self.time.now + time)
        )
        self.log("\(node.name) stops for \(time / 1_000_000) ms")
        process.loop.pausedUntil = max(process.loop.pausedUntil, self.time.now + time)
        // One side closes a link that is unresponsive for too long.
        self.hasUnresponsiveLinks = true
        self.membership.updateAllViews()
        self.time.plan(at: self.time.now + time) { [unowned self] in self.membership.updateAllViews() }
    }

    private func declareDeadFalsely() {
        guard let node = self.living.randomElement(using: &self.generator) else { return }
        let time = Double.random(in: 50...3_000, using: &self.generator)
        self.log("\(node.name) is taken for dead")
        self.membership.declareDeadFalsely(node, milliseconds: time)
    }

    /// Publishes to share groups, so that messages are in flight when the members' node dies, or are sent before the
    /// other nodes know of its death.
    private func publishToGroups(than dying: VirtualNode) {
        for publisher in self.clients where publisher.isOnline && publisher.node !== dying {
            guard !self.publishing[publisher.index].isEmpty else { continue }
            for milliseconds in [0.0...0, 0...1, 1...100, 100...1_000] {
                self.plan(in: milliseconds) { [unowned self] in
                    self.publish(publisher, topic: self.pick(["s/0", "s/1"]), qos: .atLeastOnce, retain: false)
                }
            }
        }
    }

    func crash(_ node: VirtualNode) {
        guard self.living.count > 1, node.isAlive else { return }
        if self.killsOneAtATime, self.lacksReplicas {
            self.time.plan(inMilliseconds: 100) { [unowned self] in if self.isBusy { self.crash(node) } }
            return
        }
        let notifiesPeers = self.chance(70)
        if !notifiesPeers { self.hasUnresponsiveLinks = true }
        if self.chance(50) { self.publishToGroups(than: node) }
        self.end(node, notifiesPeers: notifiesPeers)
        self.plan(in: self.chance(30) ? 5...100 : 500...6_000) { [unowned self] in
            guard self.isBusy else { return }
            self.network.unresponsive.remove(node.site)
            self.start(node)
        }
    }

    /// Kills the node with the most persistent sessions, and then its first replica node after `packets` packets
    /// between nodes.
    private func killNodeAndReplicaNode(after packets: Int) {
        let persistentCount = { (node: VirtualNode) in self.clients.count { $0.isPersistent && $0.node === node } }
        guard let node = self.living.max(by: { persistentCount($0) < persistentCount($1) }),
            let replicaNodes = node.process?.links.replication?.inSync, replicaNodes.count == 2,
            let replicaNode = self.nodes.first(where: { $0.name == replicaNodes[0].name })
        else { return self.reportViolation("a node has no two backups") }
        let primary = NodeID(name: node.name, epoch: node.epoch)
        self.ledger.hasSecondDeath = true
        self.end(node, notifiesPeers: true)
        var left = packets
        self.network.onPacketBetweenNodes = { [unowned self] in
            left -= 1
            self.wasFailoverOver = !self.isBusy || replicaNode.process?.failover.hasFailedOver(primary) == true
            guard left <= 0 || self.wasFailoverOver else { return }
            self.network.onPacketBetweenNodes = nil
            self.time.plan(inMilliseconds: 0) { if self.isBusy { self.end(replicaNode, notifiesPeers: true) } }
        }
    }

    /// Kills a node, whose clients connect elsewhere. The sessions of the other nodes are migrating when its replica is
    /// promoted.
    private func killAndMigrate() {
        let dying = self.pick(self.living)
        let notifiesPeers = self.chance(70)
        if !notifiesPeers { self.hasUnresponsiveLinks = true }
        self.end(dying, notifiesPeers: notifiesPeers)
        for client in self.clients {
            guard let home = client.node else { continue }
            self.plan(in: 0...60) { [unowned self] in
                if home === dying { client.drop() }
                self.connect(client, to: self.pick(self.living.filter { $0 !== home }), closingFirst: true)
                guard home !== dying, !notifiesPeers || self.chance(50) else { return }
                self.keepMigrating(client, until: self.time.now + (notifiesPeers ? 500_000_000 : 4_000_000_000))
            }
        }
    }

    /// The client changes nodes again soon after each CONNACK.
    private func keepMigrating(_ client: VirtualClient, until end: UInt64) {
        self.plan(in: 0...100) { [unowned self] in
            guard self.time.now < end, self.isBusy else { return }
            if client.isOnline {
                self.connect(client, to: self.pick(self.living.filter { $0 !== client.node }), closingFirst: true)
            }
            self.keepMigrating(client, until: end)
        }
    }

    private func partition() {
        var cuts: [(VirtualSite, VirtualSite)] = []
        switch Int.random(in: 0..<3, using: &self.generator) {
        case 0:
            let side = self.nodes.filter { _ in self.chance(50) }.map(\.site)
            let other = self.nodes.map(\.site).filter { !side.contains($0) }
            for one in side { for two in other { cuts += [(one, two), (two, one)] } }
        case 1:
            let one = self.pick(self.nodes).site
            let two = self.pick(self.nodes).site
            if one != two { cuts = [(one, two), (two, one)] }
        default:
            let one = self.pick(self.nodes).site
            let two = self.pick(self.nodes).site
            if one != two { cuts = [(one, two)] }
        }
        guard !cuts.isEmpty else { return }
        self.log("paths are cut: \(cuts)")
        self.hasUnresponsiveLinks = true
        for (one, two) in cuts { self.network.partition(one, two) }
        self.membership.updateAllViews()
        let time = self.random(100...7_000)
        self.time.plan(at: self.time.now + time) { [unowned self] in
            self.log("paths are whole: \(cuts)")
            for (one, two) in cuts { self.network.heal(one, two) }
            self.membership.updateAllViews()
        }
    }
}
