import Protocol

@testable import LocalBroker

/// Scripts in which a node freezes.
extension ClusterSimulation {
    private static let freezeMilliseconds: UInt64 = 900

    /// A node that has no sessions freezes repeatedly, each time too briefly to be declared dead.
    func freezeUnrelatedNode(_ roles: Roles) {
        self.ledger.reportsAllAnomalies = true
        let publisher = self.join(roles.primary, isPersistent: false)
        let returning = self.join(roles.primary, subscribing: ["t/0"])
        let cleanClient = self.join(roles.replicaNode, isPersistent: false)

        self.freeze(roles.third) {
            let payload = "\(self.ledger.messages.count)"
            self.publish(publisher, topic: "r/0", qos: .atLeastOnce, retain: true)
            self.expectDuringFreeze("the retained message is acknowledged") { !publisher.hasUnacknowledged }
            let stores = self.nodes.compactMap { $0.process?.broker.retained }
            if stores.count(where: { self.retained("r/0", in: $0) == payload }) < 2 {
                self.reportViolation("an acknowledged retained message is on fewer than two nodes")
            }
        }

        let newClient = self.addClient(isPersistent: true)
        newClient.offlineUntil = returning.offlineUntil
        let clients = [newClient, returning, cleanClient]
        self.freeze(roles.third) {
            for client in clients { self.connect(client, to: roles.primary, closingFirst: true) }
            self.wait("all clients are connected") { clients.allSatisfy(\.isOnline) }
            self.move(newClient, to: roles.third)
        }
        self.move(newClient, to: roles.primary)

        // Migrate a session during a freeze, when the migration needs a marker from the frozen node.
        self.freeze(roles.third) {
            self.send(5, by: publisher)
            self.move(returning, to: roles.replicaNode)
            self.send(5, by: publisher)
        }
        self.waitForRecovery()
        for client in clients where !client.isOnline { self.reportViolation("\(client.name) was disconnected") }
    }

    /// The stalled node has no session of the client in the first two rounds, and its original session in the third.
    func abandonConnects(_ roles: Roles) {
        let client = self.join(roles.primary, subscribing: ["t/0"])
        let rounds: [(stalled: VirtualNode, next: VirtualNode, seconds: UInt64)] = [
            (roles.third, roles.primary, 1), (roles.third, roles.primary, 6), (roles.primary, roles.replicaNode, 10),
        ]
        for (stalled, next, seconds) in rounds {
            self.waitForRecovery()
            self.stall(stalled, nanoseconds: seconds * FaultHistory.second)
            self.connect(client, to: stalled, closingFirst: true)
            self.run(milliseconds: 400)
            self.move(client, to: next)
            let connection = client.connection
            self.runUntilViolation(milliseconds: Double(seconds + 4) * 1_000)
            if client.connection != connection {
                self.reportViolation("an abandoned CONNECT has disconnected \(client.name)")
            }
        }
    }

    private func freeze(_ node: VirtualNode, during steps: () -> Void) {
        self.waitForRecovery()
        self.stall(node, nanoseconds: Self.freezeMilliseconds * 1_000_000)
        steps()
        // A failure detection that is still pending would coincide with the next freeze.
        self.runUntilViolation(milliseconds: 4_000)
    }

    /// Requires the condition to hold before the freeze ends, unless a slow network or a lagging loop could use up that
    /// time.
    private func expectDuringFreeze(_ what: String, _ condition: () -> Bool) {
        guard self.network.delayMaxMilliseconds <= 10, self.shardLayout.stallNanosecondsMax == 0
        else { return self.wait(what, until: condition) }
        self.wait(what, milliseconds: Double(Self.freezeMilliseconds - 50), until: condition)
    }
}
