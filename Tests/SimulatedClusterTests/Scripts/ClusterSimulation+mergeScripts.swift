import Protocol
import Synchronization

@testable import Cluster
@testable import LocalBroker

/// Scripts in which a node returns after its sessions were adopted while it was running.
extension ClusterSimulation {
    func dieAfterFalsePromotion(_ roles: Roles) {
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        let publisher = self.join(roles.primary)
        self.runUntilViolation(milliseconds: 1_500)
        self.isolate(roles.primary)
        self.runUntilViolation(milliseconds: 8_000)
        self.move(subscriber, to: roles.third)
        self.healPartition()
        self.waitForRecovery()
        self.runUntilViolation(milliseconds: 3_000)
        self.network.partition(roles.primary.site, roles.third.site)
        let number = self.ledger.messages.count
        self.send(1, by: publisher)
        self.runUntilViolation(milliseconds: 300)
        self.end(roles.primary, notifiesPeers: true)
        self.network.healAll()
        self.runUntilViolation(milliseconds: 5_000)
        self.move(publisher, to: roles.replicaNode)
        self.wait("the retransmission arrives") { self.ledger.received(by: subscriber.index).contains(number) }
    }

    func publishWillAfterFalseOne(_ roles: Roles) {
        self.ledger.reportsAllAnomalies = true
        let watchers = [roles.third, roles.primary].map { self.join($0, subscribing: ["\(Self.willTopic)#"]) }
        let device = self.join(roles.primary, hasWill: true)
        device.neverReturns = true
        self.isolate(roles.primary)
        self.wait("the will is presumed", stepMilliseconds: 50) { !watchers[0].lastValues.isEmpty }
        self.runUntilViolation(milliseconds: 500)
        self.healPartition()
        self.waitForRecovery()
        self.wait("the will reaches the device's side", milliseconds: 70_000, stepMilliseconds: 100) {
            !watchers[1].lastValues.isEmpty
        }
    }

    func returnAfterEndedCopy(_ roles: Roles) {
        self.stopGracefully(roles.third)
        self.join(roles.primary, subscribing: ["\(Self.willTopic)#"])
        let device = self.addClient(isPersistent: true)
        device.neverReturns = true
        self.move(device, to: roles.primary)
        self.runUntilViolation(milliseconds: 1_500)
        self.isolate(roles.primary)
        self.runUntilViolation(milliseconds: 8_000)
        let namesake = self.addClient(name: device.name)
        namesake.neverReturns = true
        self.move(namesake, to: roles.replicaNode)
        namesake.drop()
        let isListed = {
            let list = roles.replicaNode.process?.broker.shared.absence.endedSessions.withLock(\.all) ?? NumberRuns()
            return EndedSessionLog.list(list, contains: device.clientID, storedBy: roles.primary.epoch)
        }
        self.wait("the copy has ended") { isListed() }
        self.healPartition()
        self.runUntilViolation(milliseconds: 5_000)
        if isListed() { self.reportViolation("the node's next process would end a session that has continued") }
        self.switchOn(roles.third)
    }

    func cleanStartBeforeAdoption(_ roles: Roles) {
        self.stopGracefully(roles.third)
        self.waitForReplicas()
        self.join(roles.primary, subscribing: ["\(Self.willTopic)#"])
        let device = self.addClient(isPersistent: true)
        device.neverReturns = true
        self.move(device, to: roles.primary)
        self.runUntilViolation(milliseconds: 1_500)
        self.end(roles.primary, notifiesPeers: false)
        // The CONNECT of this second client with the same ID waits for the promotion.
        let namesake = self.addClient(name: device.name)
        namesake.neverReturns = true
        self.move(namesake, to: roles.replicaNode)
        namesake.drop()
        self.wait("the promoted replica is deleted", stepMilliseconds: 0.1) {
            roles.replicaNode.process?.failover.promotions?.hasSessionsToAdopt == false
        }
        self.end(roles.replicaNode, notifiesPeers: true)
        self.startAndWait(roles.replicaNode)
        // Start the primary in isolation. If it learned of its failover during startup, it would discard all of its
        // sessions.
        self.isolate(roles.primary)
        self.switchOn(roles.primary)
        self.runUntilViolation(milliseconds: 3_000)
        self.healPartition()
        self.wait("the nodes are linked") { roles.primary.process?.hub.peers[roles.replicaNode.name]?.incoming != nil }
        self.runUntilViolation(milliseconds: 5_000)
        if self.living.contains(where: { $0.process?.session(of: device.clientID) != nil }) {
            self.reportViolation("a discarded session has returned with its node")
        }
        self.switchOn(roles.third)
    }

    func migrateDuringMergeWait(_ roles: Roles) {
        self.ledger.reportsAllAnomalies = true
        self.stopGracefully(roles.third)
        let reliable = self.join(roles.primary, isPersistent: false, subscribing: ["t/0"])
        let (subscriber, resident) = (self.addClient(isPersistent: true), self.addClient(isPersistent: true))
        for (client, node) in [(subscriber, roles.replicaNode), (resident, roles.primary)] {
            self.wishes[client.index] = [("t/0", .atMostOnce)]
            self.move(client, to: node)
        }
        let publisher = self.join(roles.replicaNode, isPersistent: false)
        self.isolateForAnHour(roles.primary)
        self.wait("the copy is merged") { roles.primary.process?.session(of: subscriber.clientID) == nil }
        self.send(1, by: publisher)
        self.wait("the message arrives") { !subscriber.lastValues.isEmpty }
        self.move(subscriber, to: roles.primary)
        // The returning node then needs the topic only at QoS 0.
        reliable.drop()
        self.runUntilViolation(milliseconds: 150)
        self.send(1, by: publisher)
        self.runUntilViolation(milliseconds: 3_000)
        self.switchOn(roles.third)
    }

    func departDuringMergeWait(_ roles: Roles) {
        self.ledger.reportsAllAnomalies = true
        self.stopGracefully(roles.third)
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        let publisher = self.join(roles.replicaNode, isPersistent: false)
        self.isolateForAnHour(roles.primary)
        self.wait("the copy is merged") { roles.replicaNode.process?.session(of: subscriber.clientID) == nil }
        self.send(1, by: publisher)
        self.move(subscriber, to: roles.replicaNode)
        self.send(1, by: publisher)
        self.runUntilViolation(milliseconds: 3_000)
        let order = self.ledger.clients[subscriber.index].received.map(\.message)
        if order != [0, 1] { self.reportViolation("\(subscriber.name) receives \(order)") }
        self.switchOn(roles.third)
    }

    func moveJobOfAdoptedCopy(_ roles: Roles) {
        let member = self.addClient(isPersistent: true)
        member.offlineUntil = self.time.now + 3_600 * FaultHistory.second
        self.wishes[member.index] = [("$share/g/s/#", .atLeastOnce)]
        self.move(member, to: roles.primary)
        let publisher = self.join(roles.primary, isPersistent: false)
        member.drop()
        self.runUntilViolation(milliseconds: 100)
        self.send(1, on: "s/0", by: publisher)
        self.wait("the job is acknowledged") { !publisher.hasUnacknowledged }
        self.isolate(roles.primary)
        self.runUntilViolation(milliseconds: 8_000)
        let worker = self.join(roles.replicaNode, isPersistent: false, subscribing: ["$share/g/s/#"])
        self.wait("the job has moved") { !self.ledger.received(by: worker.index).isEmpty }
        self.runUntilViolation(milliseconds: 500)
        worker.drop()
        self.healPartition()
        self.runUntilViolation(milliseconds: 3_000)
        self.move(member, to: roles.primary)
    }

    private func isolateForAnHour(_ node: VirtualNode) {
        self.runUntilViolation(milliseconds: 1_500)
        self.isolate(node)
        self.runUntilViolation(milliseconds: 8_000)
        self.time.skip(nanoseconds: 3_600 * FaultHistory.second)
        self.runUntilViolation(milliseconds: 2_000)
        self.healPartition()
    }

    /// The replica node whose name sorts first, and which therefore loses a tie, adopts a session and then freezes.
    func mergeTwoProvisionalCopies() {
        self.ledger.reportsAllAnomalies = true
        let pairs = self.nodes.compactMap { node in self.replicaNode(of: node).map { (node, $0) } }
        guard let (failing, adopter) = pairs.min(by: { $0.1.name < $1.1.name }) else { return }
        self.join(failing, subscribing: ["t/0"]).drop()
        let publisher = self.join(adopter, isPersistent: false)
        self.switchOff(failing, gracefully: false)
        self.runUntilViolation(milliseconds: 8_000)
        failing.replaceDisk(with: VirtualDisk())
        self.switchOn(failing)
        self.runUntilViolation(milliseconds: 10_000)
        self.stall(adopter, nanoseconds: 5 * FaultHistory.second)
        self.runUntilViolation(milliseconds: 4_990)
        for _ in 0..<160 {
            self.publish(publisher, topic: "t/0", qos: .atLeastOnce, retain: false)
            self.runUntilViolation(milliseconds: 5)
        }
        self.runUntilViolation(milliseconds: 3_000)
    }
}
