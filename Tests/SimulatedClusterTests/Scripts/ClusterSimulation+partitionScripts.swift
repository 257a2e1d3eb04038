import Protocol

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// Scripts in which a running node is isolated, its replica node adopts its sessions provisionally, and the two copies
/// are merged afterwards. Nothing excuses loss, duplicates or reordering.
extension ClusterSimulation {
    func stayConnectedBehindPartition(_ roles: Roles) {
        self.ledger.reportsAllAnomalies = true
        let subscriber = self.join(roles.primary, hasWill: true, subscribing: ["t/0"])
        let publishers = self.nodes.map { self.join($0, subscribing: ["\(Self.willTopic)#"]) }
        self.publishSteadily(by: publishers, seconds: 1)
        self.isolate(roles.primary)
        self.publishSteadily(by: publishers, seconds: 10)
        self.waitForProvisionalSessions(of: [subscriber])
        self.healPartition()
        self.publishSteadily(by: publishers, seconds: 3)
        self.waitForRecovery()
        self.finalCheck = { [unowned self] in
            if !self.ledger.hasStayedConnected(subscriber.index) {
                self.reportViolation("\(subscriber.name) was disconnected")
            }
            self.expectNothing(
                on: "\(Self.willTopic)\(subscriber.index)",
                at: publishers,
                "the will of a connected client"
            )
        }
    }

    func repeatPartitions(_ roles: Roles) {
        self.ledger.reportsAllAnomalies = true
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        subscriber.drop()
        let publishers = self.nodes.map { self.join($0, isPersistent: false) }
        for _ in 0..<3 where self.broken == nil {
            self.publishSteadily(by: publishers, seconds: 1)
            self.isolate(roles.primary)
            self.publishSteadily(by: publishers, seconds: 6)
            self.healPartition()
            self.waitForRecovery()
        }
    }

    /// One subscriber stays connected, and the other is offline when the partition heals.
    func unsubscribeBehindPartition(_ roles: Roles) {
        self.ledger.reportsAllAnomalies = true
        let subscribers = (0..<2).map { _ in self.join(roles.primary, subscribing: ["t/0", "t/1"]) }
        let publisher = self.join(roles.third, isPersistent: false)
        self.isolate(roles.primary)
        self.waitForProvisionalSessions(of: subscribers)
        for subscriber in subscribers { subscriber.unsubscribe(from: "t/1") }
        self.wait("UNSUBACK arrives") { subscribers.allSatisfy { !$0.isUnsubscribing } }
        for index in self.ledger.subscriptions.indices where self.ledger.subscriptions[index].filter == "t/1" {
            self.ledger.subscriptions[index].isUnsubscribed = true
        }
        subscribers[1].drop()
        self.publishSteadily(by: [publisher], seconds: 1)
        self.healPartition()
        self.waitForRecovery()
        for topic in ["t/0", "t/1"] { self.send(3, on: topic, by: publisher) }
        self.finalCheck = { [unowned self] in
            self.expectNothing(on: "t/1", at: subscribers, "although it has unsubscribed")
        }
    }

    /// When the partition heals, the first client is connected with a new session, the second is offline with a new
    /// session, and the third has no session at all.
    func cleanStartBehindPartition(_ roles: Roles) {
        self.ledger.reportsAllAnomalies = true
        let subscribers = (0..<3).map { _ in self.join(roles.primary, subscribing: ["t/0"]) }
        for subscriber in subscribers { subscriber.drop() }
        let publisher = self.join(roles.third, isPersistent: false)
        self.publishSteadily(by: [publisher], seconds: 1)
        self.isolate(roles.primary)
        self.publishSteadily(by: [publisher], seconds: 5)
        self.waitForProvisionalSessions(of: subscribers)
        let ended = subscribers[2]
        ended.sessionExpirySeconds = 0
        for subscriber in subscribers {
            self.wishes[subscriber.index] = [(filter: "t/1", qos: .exactlyOnce)]
            subscriber.startsClean = true
            subscriber.expectsNewSession = true
            self.move(subscriber, to: roles.primary)
        }
        self.wait("the new sessions are subscribed") {
            self.ledger.subscriptions.allSatisfy { $0.acknowledgedAt != nil }
        }
        for subscriber in subscribers.dropFirst() { subscriber.drop() }
        ended.sessionExpirySeconds = 3_600
        ended.expectsNewSession = true
        self.publishSteadily(by: [publisher], seconds: 1)
        self.healPartition()
        self.waitForRecovery()
        for topic in ["t/0", "t/1"] { self.send(3, on: topic, by: publisher) }
        self.finalCheck = { [unowned self] in
            self.expectNothing(on: "t/0", at: subscribers, "which belongs to a session that Clean Start ended")
        }
    }

    func dieDuringMerge(_ roles: Roles) {
        let subscriber = self.join(roles.primary, subscribing: ["t/0"])
        subscriber.drop()
        let publisher = self.join(roles.replicaNode, isPersistent: false)
        self.isolate(roles.primary)
        self.waitForProvisionalSessions(of: [subscriber])
        self.publishSteadily(by: [publisher], seconds: 2)
        self.wait("all messages are acknowledged") { !publisher.hasUnacknowledged }
        // Forget the primary to discard the backlog for it, so that only the provisional session has the messages.
        if let process = roles.replicaNode.process {
            self.time.plan(at: self.time.now, on: process.loop) { process.failover.forget(roles.primary.name) }
        }
        self.runUntilViolation(milliseconds: 2_000)
        self.healPartition()
        self.wait("the provisional session is sent", stepMilliseconds: 0.02) {
            roles.replicaNode.process?.links.migrations?.core.outgoing.values.contains { $0.isSent } == true
        }
        self.end(roles.primary, notifiesPeers: true)
        self.start(roles.primary)
        self.runUntilViolation(milliseconds: 8_000)
    }

    func publishSteadily(by publishers: [VirtualClient], seconds: Int) {
        for _ in 0..<(2 * seconds) {
            self.runUntilViolation(milliseconds: 500)
            for publisher in publishers { self.send(1, by: publisher) }
        }
    }

    func waitForProvisionalSessions(of clients: [VirtualClient]) {
        self.wait("the sessions are adopted provisionally") {
            clients.allSatisfy { client in
                self.living.contains { $0.process?.session(of: client.clientID)?.state.provisional != nil }
            }
        }
    }

    func healPartition() {
        self.log("the partition heals")
        self.network.healAll()
        self.membership.updateAllViews()
    }

    func waitForRecovery() {
        self.wait("all nodes are linked and all messages are acknowledged", stepMilliseconds: 50) {
            self.isFullyLinked && self.clients.allSatisfy { !$0.hasUnacknowledged }
        }
        if self.hasReplicas { self.waitForReplicas() }
        // Sessions are merged only after the links are up.
        self.runUntilViolation(milliseconds: 2_000)
    }

    func expectNothing(on topic: String, at clients: [VirtualClient], _ reason: String) {
        for client in clients {
            let received = self.ledger.clients[client.index].received.map(\.message)
            guard let number = received.first(where: { self.ledger.messages[$0].topic == topic }) else { continue }
            self.reportViolation("\(client.name) receives \(self.ledger.description(number)), \(reason)")
        }
    }
}
