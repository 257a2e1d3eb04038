import NIOCore
import Protocol

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// The phases of a run: startup, the workload with its faults, recovery, and the final checks.
extension ClusterSimulation {
    /// - Returns: the first violation; nil if there was none.
    func run() -> String? {
        let isAlone = self.script == .deathAfterJoin
        self.watchIdentifiers()
        self.network.onPartition = { [unowned self] in self.notePartition(from: $0, to: $1) }
        for node in isAlone ? [self.nodes[0]] : self.nodes { self.start(node) }
        self.watch()
        self.run(milliseconds: 3_000)
        if self.fullyLinkedSince == nil, !isAlone { self.reportViolation("the links do not stand after three seconds") }
        self.startedAt = self.time.now
        self.ledger.hasReplicas = self.hasReplicas
        self.ledger.areDeathsCertain = self.profile == .crashes || self.profile == .links
        if let script = self.script {
            self.play(script)
        } else if self.profile == .outages {
            self.playOutage()
        } else if self.profile == .sites {
            self.playSiteFailures()
        } else if self.profile == .machines {
            self.playMachineChanges()
        } else if let pair = self.pair {
            self.playPair(pair)
        } else {
            self.playRandomly()
        }
        self.endFaults()
        self.runUntilFullyLinked()
        if self.profile.isOperated { self.finishOutage() }
        self.settle()
        self.probe()
        self.checkGuarantees()
        self.checkLossCounts()
        if self.profile == .machines { self.expectMissingSessions(of: []) }
        self.forgetRetiredNodes()
        self.checkWillsOfDoomedDevices()
        self.leave()
        if self.profile == .machines { self.destroyMachines() }
        self.end()
        return self.broken
    }

    private func playRandomly() {
        for client in self.clients {
            self.plan(in: 0...500) { [unowned self] in
                self.connect(client, to: self.pick(self.living), closingFirst: true)
            }
        }
        self.addWillSubscriber()
        self.run(milliseconds: 1_000)
        for node in self.nodes.prefix(3) where !self.migratesAtDeath { self.addDoomedDevice(at: node) }
        let seconds = Double(Int.random(in: 4...12, using: &self.generator))
        self.planWork(until: self.time.now + UInt64(seconds * 1e9))
        self.planExtraWork()
        self.planFaults(milliseconds: seconds * 1_000)
        self.runUntilViolation(milliseconds: seconds * 1_000)
    }

    /// Frees everything, in an order that releases nothing while it is still in use.
    private func end() {
        self.endClients()
        for node in self.nodes { node.end() }
        self.time.end()
        self.network.end()
        self.time.end()
        for node in self.nodes { node.forget() }
    }

    func runUntilViolation(milliseconds: Double) {
        let end = self.time.now + UInt64(milliseconds * 1e6)
        while self.time.now < end, self.broken == nil { self.run(milliseconds: min(100, milliseconds)) }
    }

    // MARK: Monitoring

    /// Every 100 ms, records whether all links are up and runs the periodic checks.
    private func watch() {
        if self.membership.isComplete, self.living.allSatisfy({ $0.process?.hub.isInSync ?? false }) {
            let since = self.fullyLinkedSince ?? self.time.now
            self.fullyLinkedSince = since
            if self.time.now - since > 1_500_000_000 { self.fullyLinkedAt = self.time.now }
        } else {
            self.fullyLinkedSince = nil
        }
        self.closeEndedFaults()
        self.watchSessions()
        self.watchJobs()
        self.checkPageWindows()
        self.sampleSeparations()
        self.time.plan(inMilliseconds: 100) { [unowned self] in self.watch() }
    }

    /// Detects clients that have two sessions at the same time.
    private func watchSessions() {
        for client in self.regularClients where client.isPersistent {
            let sessions = self.living.compactMap { $0.process?.session(of: client.clientID) }
                .filter { $0.state.provisional == nil }
            if sessions.count(where: { $0.phase == .present && $0.cutover == nil }) > 1 { self.split(client) }
        }
    }

    /// Whether all nodes are alive and know each other, with links in both directions and equal tables.
    var isFullyLinked: Bool {
        let members = self.members
        return members.allSatisfy { node in
            guard let process = node.process else { return false }
            // Links to promoted replicas come and go, so they are ignored.
            let links = process.hub.statistics.filter { link in members.contains { $0.name == link.peer } }
            guard links.count == members.count - 1 else { return false }
            return links.allSatisfy { link in
                guard link.isInSync, let peer = self.nodes.first(where: { $0.name == link.peer })?.process else {
                    return false
                }
                return peer.epoch == link.peerEpoch && peer.hub.ownTable.digest == link.tableDigest
                    && peer.hub.ownTable.sequence == link.tableSequence
            }
        }
    }

    // MARK: Workload

    private func planWork(until end: UInt64) {
        for client in self.clients where !self.publishing[client.index].isEmpty {
            self.keepPublishing(client, until: end)
        }
        for client in self.clients where self.chance(70) && !self.migratesAtDeath {
            self.keepRoaming(client, until: end)
        }
    }

    func keepPublishing(_ client: VirtualClient, until end: UInt64) {
        self.plan(in: self.chance(20) ? 0...2 : 5...400) { [unowned self] in
            guard self.time.now < end, self.isBusy else { return }
            self.publishSomething(client)
            self.keepPublishing(client, until: end)
        }
    }

    func publishSomething(_ client: VirtualClient) {
        guard client.canPublish else { return }
        let (topic, qos) = self.pick(self.publishing[client.index])
        let retain = topic.hasPrefix("r/")
        self.publish(client, topic: topic, qos: qos, retain: retain, isEmpty: retain && self.chance(25))
    }

    func keepRoaming(_ client: VirtualClient, until end: UInt64) {
        guard !client.neverReturns else { return }
        self.plan(in: self.chance(25) ? 0...20 : 200...4_000) { [unowned self] in
            guard self.time.now < end, self.isBusy else { return }
            self.roam(client)
            self.keepRoaming(client, until: end)
        }
    }

    /// The client disconnects or changes nodes, unless it is staying offline.
    func roam(_ client: VirtualClient) {
        guard client.offlineUntil <= self.time.now else { return }
        if self.chance(30) {
            // Some clients stay offline for longer than the delays of their wills.
            if self.chance(40) { client.offlineUntil = self.time.now + self.random(1_000...5_000) }
            if self.chance(30) { client.sendDisconnect() } else { client.drop() }
        } else if self.waitedFor(by: client) == nil, !self.connectable.isEmpty {
            self.connect(client, to: self.pick(self.connectable), closingFirst: self.chance(50))
        }
    }

    // MARK: The end

    /// Stops injecting faults, heals the network and starts all members.
    private func endFaults() {
        self.isBusy = false
        self.log("all faults are over")
        self.network.unresponsive.subtract(self.members.map(\.site))
        self.network.healAll()
        for node in self.members { self.start(node) }
        self.membership.stopFalseDeaths()
    }

    /// Links must be up within two seconds after the nodes have found each other. Nodes with replicas that start
    /// together first wait two more seconds for each other's startup failover checks. A half-open link first takes five
    /// seconds to time out.
    func runUntilFullyLinked() {
        guard self.broken == nil else { return }
        let deadline = self.time.now + 12_000_000_000
        while self.time.now < deadline, !self.membership.isComplete { self.run(milliseconds: 50) }
        if !self.membership.isComplete { return self.reportViolation("nodes do not know each other after the faults") }
        let usual: UInt64 = self.hasReplicas ? 4_500_000_000 : 2_000_000_000
        let limit = self.time.now + (self.hasUnresponsiveLinks ? 8_000_000_000 : usual)
        while self.time.now < limit, !self.isFullyLinked { self.run(milliseconds: 50) }
        if !self.isFullyLinked {
            self.reportViolation("links or tables are not in order after the faults: \(self.outOfSyncLinks)")
        }
    }

    private var outOfSyncLinks: String {
        self.nodes.flatMap { node in
            (node.process?.hub.statistics ?? []).filter { !$0.isInSync }.map { "\(node.name)-\($0.peer) \($0.state)" }
        }.joined(separator: ", ")
    }

    /// Waits until clients have reconnected and messages in flight have arrived.
    func settle(forMilliseconds milliseconds: Double = 3_000) {
        self.wait("all nodes accept clients") { self.members.allSatisfy(\.isServing) }
        let limit = self.time.now + 40_000_000_000
        while self.broken == nil, self.time.now < limit,
            !self.regularClients.allSatisfy({ $0.isOnline && !$0.hasUnacknowledged })
        {
            self.run(milliseconds: 100)
        }
        for client in self.regularClients where !client.isOnline {
            self.reportViolation("\(client.name) cannot connect any more")
        }
        for client in self.clients where client.hasUnacknowledged {
            self.reportViolation(
                "\(client.name) has \(client.unacknowledgedCount) messages that are never acknowledged"
            )
        }
        self.runUntilViolation(milliseconds: milliseconds)
    }

    /// After the faults, publishes at each node to all subscribers.
    private func probe() {
        guard self.broken == nil else { return }
        var probes: [VirtualClient] = []
        for node in self.members {
            let client = self.addClient()
            probes.append(client)
            self.connect(client, to: node, closingFirst: true)
        }
        self.runUntilViolation(milliseconds: 500)
        for client in probes {
            for topic in ["t/0", "t/1", "w/a/x", "s/0"] {
                self.publish(client, topic: topic, qos: .exactlyOnce, retain: false)
            }
        }
        self.runUntilViolation(milliseconds: 3_000)
        for client in probes where client.hasUnacknowledged || !client.isOnline {
            self.reportViolation("\(client.name) publishes in vain at \(client.node?.name ?? "?")")
        }
    }

    /// Routes and wills are kept for a host that may return, until the operator runs `node forget`.
    private func forgetRetiredNodes() {
        for process in self.living.compactMap(\.process) {
            for name in self.nodes.filter(\.isRetired).map(\.name) {
                self.time.plan(at: self.time.now, on: process.loop) { process.failover.forget(name) }
            }
        }
    }

    /// Disconnects all clients and ends their sessions, and then checks that no state is left.
    private func leave() {
        guard self.broken == nil else { return }
        self.endClients()
        let connected = self.clients.filter(\.isOnline)
        for client in self.clients { client.drop() }
        self.run(milliseconds: 2_000)
        self.checkRetainedWills(of: connected)
        for client in self.clients where client.isPersistent || client.neverReturns { self.forget(client) }
        self.runUntilViolation(milliseconds: 15_000)
        // A node that has just chosen a better replica node is still telling its peers.
        for _ in 0..<10
        where self.living.contains(where: { $0.process?.hub.statistics.contains { $0.queuedMessages > 0 } == true }) {
            self.run(milliseconds: 100)
        }
        self.checkQuiescence()
    }

    /// Discards the client's session with a final Clean Start.
    private func forget(_ client: VirtualClient) {
        let last = self.addClient(name: client.name)
        self.connect(last, to: self.pick(self.members), closingFirst: true)
        self.time.plan(inMilliseconds: 3_000) { last.drop() }
    }
}
