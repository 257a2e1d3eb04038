import Protocol

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// The `outages` profile: an operator works on the cluster while one host is unreachable.
extension ClusterSimulation {
    private enum OperatorAction: CaseIterable {
        case restart
        case kill
        case drain
        case join
        case replace
    }

    private enum OutageEnding {
        /// The host is only isolated. In all other cases it loses power.
        case heals
        case returnsWithDisk
        case restored
        /// The host is restored before it is declared dead.
        case restoredQuickly
        case returnsEmpty
        case neverReturns
    }

    func playOutage() {
        self.ledger.reportsAllAnomalies = true
        let host = self.pick(self.nodes)
        let failed = NodeID(name: host.name, epoch: host.epoch)
        let endings: [OutageEnding] = [.returnsWithDisk, .restored, .restoredQuickly, .returnsEmpty, .neverReturns]
        let ending: OutageEnding = self.seed % 3 == 0 ? .heals : self.pick(endings)
        let roaming = self.clients.filter { _ in self.chance(70) }
        let offline = self.connectOutageClients(host: host)
        self.runFor(300...1_000)
        let backup = host.makeBackup()
        self.runFor(300...1_500)
        self.waitForReplicas()
        guard self.broken == nil else { return }

        self.beginOutage(of: host, ending, backup: backup)
        for client in roaming { self.keepRoaming(client, until: .max) }
        for _ in 0..<Int.random(in: 0...4, using: &self.generator) {
            self.plan(in: 0...15_000) { [unowned self] in self.breakLink() }
        }
        self.runFor(self.chance(50) ? 0...1_000 : 1_000...6_000)
        for _ in 0..<Int.random(in: 1...3, using: &self.generator) where self.broken == nil {
            self.operate(duringOutageOf: failed)
            self.runFor(300...1_500)
            self.waitForReplicas()
        }
        self.waitUntilDeclaredDead(failed)
        self.runFor(1_000...3_000)

        // `endFaults` heals the network and starts the host, unless it is retired.
        switch ending {
        case .heals, .returnsWithDisk, .restoredQuickly: break
        case .restored: host.replaceDisk(with: backup)
        case .returnsEmpty: host.replaceDisk(with: VirtualDisk())
        case .neverReturns: host.isRetired = true
        }
        // Some offline subscribers return together with the host, the others in `finishOutage`.
        for client in offline where self.chance(30) {
            client.offlineUntil = 0
            self.plan(in: 0...1_000) { [unowned self] in self.reconnect(client) }
        }
    }

    /// Once all links are up again, all clients return and may use any node.
    func finishOutage() {
        self.isolatedHost = nil
        for client in self.clients {
            client.offlineUntil = 0
            self.reconnect(client)
        }
    }

    /// Connects and subscribes all clients, and starts the publishers.
    ///
    /// - Returns: the subscribers that stay offline during the outage.
    func connectOutageClients(host: VirtualNode) -> [VirtualClient] {
        let offline = self.subscribeOperatedClients(host: host)
        for client in offline { self.keepOffline(client) }
        for client in self.clients where !self.publishing[client.index].isEmpty {
            self.keepPublishing(client, until: .max)
        }
        self.planExtraWork()
        for node in [host, self.pick(self.nodes)] { self.addDoomedDevice(at: node) }
        return offline
    }

    /// The client stays offline until `finishOutage`.
    func keepOffline(_ client: VirtualClient) {
        client.offlineUntil = .max
        client.drop()
    }

    /// - Returns: two persistent subscribers that can stay offline.
    func subscribeOperatedClients(host: VirtualNode) -> [VirtualClient] {
        self.wait("all nodes accept clients") { self.nodes.allSatisfy(\.isServing) }
        for client in self.clients {
            // A member with a clean session or QoS 0 may lose a shared message, which would hide other losses.
            self.wishes[client.index].removeAll {
                $0.filter.hasPrefix("$share/") && (!client.isPersistent || $0.qos == .atMostOnce)
            }
            self.connect(client, to: self.pick(self.nodes), closingFirst: true)
        }
        let offline = [self.addSubscriber(at: host), self.addSubscriber(at: self.pick(self.nodes))]
        // This subscriber leaves its node only when it is disconnected.
        if self.pair == nil { _ = self.addSubscriber(at: self.chance(50) ? host : self.pick(self.nodes)) }
        self.addWillSubscriber()
        self.ledger.owedByAllNodes = Set(self.clients.filter(\.isPersistent).map(\.index))
        self.wait("all clients are subscribed") {
            self.clients.allSatisfy(\.isOnline) && self.ledger.subscriptions.allSatisfy { $0.acknowledgedAt != nil }
        }
        return offline
    }

    private func addSubscriber(at node: VirtualNode) -> VirtualClient {
        let client = self.addClient(isPersistent: true)
        // Different filters keep one session's routes from hiding that another session's are missing.
        let filters: [String] = self.pick([["t/0", "t/1"], ["w/#"], ["t/1", "w/a/+"], ["s/+", "w/b/x"]])
        self.wishes[client.index] = filters.map { ($0, .exactlyOnce) }
        self.connect(client, to: node, closingFirst: true)
        return client
    }

    private func beginOutage(of host: VirtualNode, _ ending: OutageEnding, backup: VirtualDisk) {
        self.log("the outage of \(host.name) begins; planned ending: \(ending)")
        self.hasUnresponsiveLinks = true
        guard ending != .heals else {
            self.isolatedHost = host
            return self.isolate(host)
        }
        self.end(host, notifiesPeers: false)
        host.clock.restart()
        guard ending == .restoredQuickly else { return }
        self.plan(in: 50...500) { [unowned self] in
            guard self.isBusy else { return }
            host.replaceDisk(with: backup)
            self.network.unresponsive.remove(host.site)
            self.start(host)
        }
    }

    // MARK: Operator actions

    /// Performs one action and returns when it is complete.
    private func operate(duringOutageOf failed: NodeID) {
        let candidates = self.connectable.filter { $0.name != failed.name }
        let canDrain = candidates.count > 1
        let node = self.pick(candidates)
        let action = self.pick(OperatorAction.allCases.filter { canDrain || $0 != .drain })
        self.log("operator action: \(action)")
        switch action {
        case .restart:
            self.stopGracefully(node)
            self.runFor(100...2_000)
            self.startAndWait(node)
        case .kill:
            self.waitUntilDeclaredDead(failed)
            self.runUntilViolation(milliseconds: 2_000)
            // A quickly restored host has lost its replicas, and needs time to start and to rebuild them.
            if self.reachable.contains(where: { $0.name == failed.name }) {
                // Until its sessions are adopted, the promoted replica is their only copy.
                self.wait("the sessions of \(failed.name) are adopted", stepMilliseconds: 20) {
                    node.process?.failover.promotedReplicas[failed]?.isOver != false
                }
                self.waitForReplicas()
            }
            self.end(node, notifiesPeers: true)
            self.runFor(self.chance(30) ? 5...100 : 100...2_000)
            self.startAndWait(node)
        case .drain:
            self.retire(node)
        case .join:
            self.joinNewNode()
        case .replace:
            if canDrain, self.chance(50) {
                self.retire(node)
                self.joinNewNode()
            } else {
                self.joinNewNode()
                self.retire(node)
            }
        }
    }

    func stopGracefully(_ node: VirtualNode) {
        guard self.broken == nil, let loop = node.process?.loop else { return }
        node.beginGracefulStop()
        self.wait("\(node.name) has stopped", milliseconds: 45_000) { loop.isDead }
        self.end(node, notifiesPeers: true)
    }

    func retire(_ node: VirtualNode) {
        self.stopGracefully(node)
        node.isRetired = true
    }

    func joinNewNode(atAddressOf predecessor: VirtualNode? = nil) {
        let node = self.addNode()
        if let predecessor { node.host = predecessor.host }
        if let host = self.isolatedHost {
            self.network.partition(host.site, node.site)
            self.network.partition(node.site, host.site)
        }
        self.startAndWait(node)
    }

    func startAndWait(_ node: VirtualNode) {
        guard self.broken == nil else { return }
        self.start(node)
        self.wait("\(node.name) accepts clients", milliseconds: 20_000) { node.isServing }
    }

    // MARK: Waiting

    /// The running nodes on the surviving side.
    var reachable: [VirtualNode] { self.living.filter { $0 !== self.isolatedHost } }

    func runFor(_ milliseconds: ClosedRange<Double>) {
        guard self.broken == nil else { return }
        self.time.run(until: self.time.now + self.random(milliseconds))
    }

    func waitUntilDeclaredDead(_ failed: NodeID) {
        self.wait("\(failed.name) is declared dead", stepMilliseconds: 20) {
            self.reachable.allSatisfy { $0.process?.hub.peers[failed.name]?.epoch != failed.epoch }
        }
    }

    /// Waits until each reachable node has as many in-sync replicas on the others as it can have.
    func waitForReplicas() {
        self.wait("all replicas are in sync", stepMilliseconds: 20) {
            let nodes = self.reachable
            let names = Set(nodes.map(\.name))
            let wanted = min(self.replicas, nodes.count - 1)
            return nodes.allSatisfy { node in
                guard node.isServing, let inSync = node.process?.links.replication?.inSync else { return false }
                return inSync.count(where: { names.contains($0.name) }) >= wanted
            }
        }
    }
}
