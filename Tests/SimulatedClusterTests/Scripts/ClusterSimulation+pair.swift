import Protocol

@testable import Cluster

/// The `pair` profile: one fault follows another for weeks, and the pair must recover from each.
extension ClusterSimulation {
    private enum PairFault: CaseIterable {
        case outage
        case longOutage
        case partition
        case freeze
        case sitePowerLoss
        case sickDisk
        case deadDisk
    }

    private struct Site {
        /// MQTT 3 publishers that reconnect only when their connections close.
        var sensors: [VirtualClient]
        var roaming: [VirtualClient]
        /// Subscribers that are often offline during a fault.
        var sleepers: [VirtualClient]
        /// The only subscriber to `floodTopic`.
        var historian: VirtualClient
    }

    static let floodTopic = "q/0"
    /// A retained topic that is written once in each fault, so that no later value hides a wrong one.
    private static let settingTopic = "r/setting"
    private static let mixedTopic = "m/0"

    func playPair(_ settings: PairSettings) {
        let site = self.connectSite()
        let floodAt = settings.queuePolicy == .unlimited ? nil : self.pick(Array(0..<settings.faultCount))
        let quietAt = self.pick(Array(settings.faultCount / 2..<settings.faultCount))
        var isHealthy = true
        for step in 0..<settings.faultCount where self.broken == nil {
            for client in site.sleepers where self.chance(50) { self.keepOffline(client) }
            if self.chance(15) || step == 0 { self.addDoomedDevice(at: self.pick(self.nodes)) }
            if self.chance(10) {
                let device = self.addDoomedDevice(at: self.pick(self.nodes))
                self.plan(in: 300...500) { device.sendDisconnect() }
                self.runFor(2_500...2_500)
            }
            let firstMessage = self.ledger.messages.count
            if step == floodAt { self.flood(site) }
            self.work(site, for: 200...1_000)
            self.inject(self.pick(PairFault.allCases + [.outage, .sickDisk, .sickDisk]), site, isHealthy: isHealthy)
            self.work(site, for: 0...2_000)
            // Sometimes the next fault interrupts the recovery.
            isHealthy = !isHealthy || step == floodAt || step == quietAt || self.chance(80)
            guard isHealthy || step == settings.faultCount - 1 else { continue }
            self.checkRecovery(sensors: site.sensors) {
                if step == floodAt { self.excuseDrops(from: firstMessage, for: site.historian) }
            }
            if step == quietAt { self.runQuietly() }
        }
    }

    private func connectSite() -> Site {
        self.hasUnresponsiveLinks = true
        for client in self.clients where client.willDelaySeconds ?? 0 == 0 && self.chance(50) { client.version = .v311 }
        let roaming = self.clients.filter { _ in self.chance(60) }
        let sensors = self.nodes.map { _ in self.addClient(isPersistent: true) }
        for sensor in sensors {
            sensor.version = .v311
            self.publishing[sensor.index] = [("t/0", .atLeastOnce), ("w/a/x", .atLeastOnce), ("t/1", .exactlyOnce)]
        }
        let historian = self.addClient(isPersistent: true)
        historian.version = .v311
        self.wishes[historian.index] = [(Self.floodTopic, .atLeastOnce)]
        // The share group member `worker` and the ordinary subscriber `archive` queue messages from the same topic,
        // which also has a retained value.
        let (worker, archive) = (self.addClient(isPersistent: true), self.addClient(isPersistent: true))
        self.wishes[worker.index] = [("$share/k/\(Self.mixedTopic)", .atLeastOnce)]
        self.wishes[archive.index] = [(Self.mixedTopic, .exactlyOnce), (Self.settingTopic, .atLeastOnce)]
        self.publishing[sensors[1].index].append((Self.mixedTopic, .exactlyOnce))
        let sleepers = self.subscribeOperatedClients(host: self.nodes[0]) + [worker, archive]
        self.publish(sensors[1], topic: Self.mixedTopic, qos: .atLeastOnce, retain: true)
        self.waitForReplicas()
        return Site(sensors: sensors, roaming: roaming, sleepers: sleepers, historian: historian)
    }

    // MARK: Traffic and time

    /// Clients are most active at the start and the end of the period, when faults begin and end.
    private func work(_ site: Site, for milliseconds: ClosedRange<Double>) {
        let length = Double(self.random(milliseconds)) / 1e6
        let periods = [0...min(length, 300), 0...length, max(0, length - 30)...length]
        let publishers = self.clients.filter { !self.publishing[$0.index].isEmpty }
        for period in periods + [self.pick(periods)] {
            self.plan(in: period) { [unowned self] in self.publishSomething(self.pick(publishers)) }
        }
        for client in site.roaming where self.chance(25) {
            self.plan(in: self.pick(periods)) { [unowned self] in self.roam(client) }
        }
        self.runFor(length...length)
    }

    /// Sets the retained value if it is clear, and clears it otherwise.
    private func toggleSetting(_ site: Site) {
        guard site.sensors[0].canPublish else { return }
        let isSet = self.ledger.messages.last { $0.topic == Self.settingTopic }?.payload.isEmpty == false
        self.publish(site.sensors[0], topic: Self.settingTopic, qos: .atLeastOnce, retain: true, isEmpty: isSet)
    }

    /// Publishes more than the offline historian's queue holds.
    private func flood(_ site: Site) {
        self.keepOffline(site.historian)
        let publisher = self.pick(self.clients.filter { !self.publishing[$0.index].isEmpty })
        var remaining = PairSettings.queueLimit + 40
        for _ in 0..<100 where remaining > 0 {
            for _ in 0..<10 where publisher.canPublish {
                self.publish(publisher, topic: Self.floodTopic, qos: .atLeastOnce, retain: false)
                remaining -= 1
            }
            self.runFor(100...100)
        }
    }

    /// Suspends the running hosts for an hour to three weeks, because simulating every heartbeat would take too long.
    /// The time passes in three steps, between which the hosts run briefly, so that one long timeout can start the
    /// next.
    private func skipTime() {
        let hours: UInt64 = self.pick([1, 4, 80, 500])
        self.log("\(hours) hours pass")
        let step = hours * 1_200 * FaultHistory.second
        // Links time out, including those of a promoted replica.
        if self.living.contains(where: { $0.process?.hub.peers.isEmpty == false }) {
            let end = self.time.now + 3 * step + 6 * FaultHistory.second
            self.noteFault(.suspension, of: self.nodes) { [unowned self] in self.time.now >= end }
        }
        // The first step is short, because a postponed will is published after minutes, not days.
        let first = 900 * FaultHistory.second
        for length in [first, step, 2 * step - first] {
            self.runFor(2_000...2_000)
            self.time.skip(nanoseconds: length)
        }
        self.runFor(2_000...2_000)
    }

    private func runQuietly() {
        self.skipTime()
        self.checkBaseline()
    }

    // MARK: Faults

    /// Returns when the fault has ended and both nodes accept clients.
    private func inject(_ fault: PairFault, _ site: Site, isHealthy: Bool) {
        guard self.broken == nil else { return }
        let node = self.pick(self.nodes)
        let partner = self.nodes[1 - node.index]
        self.log("fault: \(fault) of \(node.name)")
        switch fault {
        case .outage:
            self.stopSomehow(node)
            self.work(site, for: self.chance(30) ? 5...300 : 1_000...10_000)
            self.toggleSetting(site)
        case .longOutage where isHealthy && self.pair?.withoutReplica == .degrade:
            self.endSession(duringOutageOf: node, site)
        case .longOutage:
            self.stopSomehow(node)
            self.endure(site, restarting: partner)
        case .partition:
            self.isolate(node)
            if self.chance(30) { self.endure(site, restarting: partner) } else { self.work(site, for: 100...10_000) }
            self.healPartition()
        case .freeze:
            let milliseconds: Double = self.pick([500, 3_000, 8_000, 20_000])
            self.stall(node, nanoseconds: UInt64(milliseconds * 1e6))
            self.work(site, for: milliseconds...milliseconds)
        case .sitePowerLoss:
            for node in self.nodes { self.switchOff(node, gracefully: false) }
            if self.chance(30) { self.skipTime() }
            self.switchOn(partner)
            if self.chance(20) { self.endure(site, restarting: partner) } else { self.work(site, for: 0...8_000) }
        case .sickDisk:
            for sick in self.chance(15) ? self.nodes : [node] {
                sick.drive.inject(self.pick(VirtualDrive.Fault.allCases))
            }
            self.work(site, for: 100...4_000)
            self.toggleSetting(site)
            if self.chance(50) { self.work(site, for: 10_000...35_000) }
            self.wait("a failing node has exited") { !self.nodes.contains(where: \.drive.isSteppingAside) }
            for node in self.nodes { node.drive.repair() }
        case .deadDisk:
            // During a recovery, losing a disk would be a second failure.
            guard isHealthy else { return self.breakLink() }
            self.switchOff(node, gracefully: false)
            self.work(site, for: 1_000...10_000)
            node.replaceDisk(with: VirtualDisk())
        }
        for node in self.nodes where !node.isAlive { self.switchOn(node) }
    }

    /// Lets the current fault last for hours or weeks, during which `node` may restart.
    private func endure(_ site: Site, restarting node: VirtualNode) {
        self.work(site, for: 9_000...10_000)
        self.toggleSetting(site)
        if self.chance(50) { self.finishOutage() }
        self.skipTime()
        if self.chance(50) {
            self.stopSomehow(node)
            self.switchOn(node)
            self.work(site, for: 5_000...8_000)
            self.skipTime()
        }
        self.work(site, for: 500...3_000)
    }

    /// The partner adopts a session, whose client then ends it. The session must not come back when the node returns.
    private func endSession(duringOutageOf node: VirtualNode, _ site: Site) {
        let partner = self.nodes[1 - node.index]
        let device = self.addClient(isPersistent: true)
        let replacement = self.addClient(name: device.name)
        for client in [device, replacement] { client.neverReturns = true }
        self.move(device, to: node)
        self.work(site, for: 1_500...1_500)
        self.stopSomehow(node)
        self.plan(in: 6_000...7_000) { [unowned self] in self.connect(replacement, to: partner, closingFirst: true) }
        self.plan(in: 8_000...9_000) { replacement.drop() }
        self.endure(site, restarting: partner)
        self.switchOn(node)
        self.wait("the ended session of \(device.name) is gone") {
            self.nodes.allSatisfy { $0.process?.session(of: device.clientID) == nil }
        }
    }

    private func stopSomehow(_ node: VirtualNode) {
        if self.chance(33) {
            self.end(node, notifiesPeers: true)
        } else {
            self.switchOff(node, gracefully: self.chance(40))
        }
    }
}
