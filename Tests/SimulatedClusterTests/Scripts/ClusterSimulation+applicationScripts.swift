import Protocol

@testable import LocalBroker

/// Scripts for what applications build on top of messages: work queues, presence and retained state.
extension ClusterSimulation {
    private static let jobs = "$share/g/s/#"

    private func queueJobs(_ count: Int, beside topic: String? = nil, at node: VirtualNode) -> [Int] {
        let publisher = self.join(node, isPersistent: false)
        var jobs: [Int] = []
        for index in 0..<count {
            jobs.append(self.ledger.messages.count)
            self.publish(publisher, topic: "s/0", qos: index % 3 == 0 ? .atLeastOnce : .exactlyOnce, retain: false)
            if let topic, index % 4 == 0 { self.publish(publisher, topic: topic, qos: .atLeastOnce, retain: false) }
        }
        self.wait("the jobs are acknowledged") { !publisher.hasUnacknowledged }
        return jobs
    }

    private func waitForJobs(_ jobs: [Int], at workers: [VirtualClient]) {
        self.wait("the workers have all jobs", milliseconds: 10_000, stepMilliseconds: 50) {
            Set(jobs).isSubset(of: workers.flatMap { self.ledger.received(by: $0.index) })
        }
    }

    private func leavePermanently(_ clients: [VirtualClient]) {
        for client in clients {
            client.offlineUntil = .max
            client.drop()
        }
        self.runUntilViolation(milliseconds: 300)
    }

    func replaceWorkers(_ roles: Roles) {
        let mixed = self.join(roles.primary, subscribing: [Self.jobs, "t/0"])
        let restarted = self.join(roles.primary, subscribing: [Self.jobs])
        self.leavePermanently([mixed, restarted])
        let jobs = self.queueJobs(120, beside: "t/0", at: roles.third)
        restarted.startsClean = true
        restarted.expectsNewSession = true
        self.wishes[restarted.index] = []
        self.move(restarted, to: self.pick(self.nodes))
        if self.seed % 2 == 0 {
            self.run(milliseconds: Double(self.random(0...60)) / 1e6)
            // If the new session is on the node that is about to die, the client must start clean again, because
            // CONNACK does not promise that a session without subscriptions is replicated.
            if restarted.node === roles.primary { (restarted.startsClean, restarted.expectsNewSession) = (true, true) }
            self.end(roles.primary, notifiesPeers: true)
        }
        self.waitForJobs(jobs, at: [roles.replicaNode, roles.third].map { self.join($0, subscribing: [Self.jobs]) })
    }

    func dieAfterResumption(_ roles: Roles) {
        let worker = self.join(roles.primary, subscribing: [Self.jobs])
        self.leavePermanently([worker])
        let publisher = self.join(roles.third, isPersistent: false)
        self.send(5, on: "s/0", by: publisher)
        self.wait("the jobs are acknowledged") { !publisher.hasUnacknowledged }
        self.connect(worker, to: roles.primary, closingFirst: true)
        self.wait("the worker has a job", stepMilliseconds: 0.01) { !worker.unreleased.isEmpty }
        self.end(roles.primary, notifiesPeers: true)
        let other = self.join(roles.third, subscribing: [Self.jobs])
        self.runUntilViolation(milliseconds: 6_000)
        if !self.ledger.received(by: other.index).isEmpty {
            self.reportViolation("a second worker receives a QoS 2 job")
        }
    }

    func dieDuringJobTransfer(_ roles: Roles) {
        self.leavePermanently([self.join(roles.primary, subscribing: [Self.jobs])])
        let publisher = self.join(roles.third, isPersistent: false)
        let first = self.ledger.messages.count
        self.send(40, on: "s/0", by: publisher)
        self.wait("the jobs are acknowledged") { !publisher.hasUnacknowledged }
        let workers = [roles.replicaNode, roles.third].map { self.join($0, subscribing: [Self.jobs]) }
        self.wait("a worker has a job", stepMilliseconds: 0.05) { workers.contains { !$0.unreleased.isEmpty } }
        self.network.partition(roles.primary.site, roles.replicaNode.site)
        self.run(milliseconds: Double(self.random(0...20)) / 1e6)
        self.end(roles.primary, notifiesPeers: true)
        self.network.healAll()
        self.waitForJobs(Array(first..<(first + 40)), at: workers)
    }

    func outlastWills(_ roles: Roles) {
        let watcher = self.join(roles.third, subscribing: ["\(Self.willTopic)#"])
        let devices = [true, false].map {
            self.join(roles.primary, isPersistent: $0, hasWill: true, reportsPresence: true)
        }
        self.wait("the birth messages are acknowledged") { devices.allSatisfy { !$0.hasUnacknowledged } }
        let wills = devices.compactMap { self.latestWill(of: $0) }
        self.isolate(roles.primary)
        self.wait("the wills are published", stepMilliseconds: 50) {
            self.ledger.received(by: watcher.index).isSuperset(of: wills)
        }
        self.healPartition()
        self.waitForRecovery()
        self.wait("the devices are disconnected", stepMilliseconds: 50) { devices.allSatisfy { !$0.isOnline } }
        for device in devices { self.move(device, to: self.pick(self.nodes)) }
        self.wait("the devices announce themselves again", stepMilliseconds: 50) {
            devices.allSatisfy { device in
                let last = watcher.lastValues["\(Self.willTopic)\(device.index)"].flatMap { Int($0) }
                return last.map { !self.ledger.messages[$0].isWill } == true
                    && self.nodes.allSatisfy { self.presence(of: device, at: $0) == last }
            }
        }
        self.finalCheck = { [unowned self] in
            let receipts = self.ledger.clients[watcher.index].received.count { wills.contains($0.message) }
            if receipts != wills.count { self.reportViolation("\(wills.count) wills arrive \(receipts) times") }
            for device in devices where self.ledger.clients[device.index].disconnectTimes.count != 1 {
                self.reportViolation("\(device.name) was not disconnected exactly once")
            }
        }
    }

    /// Needs no assertion of its own, because `checkLastValues` checks each subscriber's final value.
    func writeOnBothSides(_ roles: Roles) {
        for node in [roles.primary, roles.third] {
            for isPersistent in [true, false] { self.join(node, isPersistent: isPersistent, subscribing: ["r/#"]) }
        }
        var writers = [roles.primary, roles.third].map { self.join($0, isPersistent: false) }
        if self.seed % 2 == 0 { writers.reverse() }
        self.isolate(roles.primary)
        for writer in writers {
            self.runUntilViolation(milliseconds: 3_000)
            self.publish(writer, topic: Self.sharedTopic, qos: .atLeastOnce, retain: true)
        }
        self.runUntilViolation(milliseconds: 500)
        self.healPartition()
        self.waitForRecovery()
    }
}
