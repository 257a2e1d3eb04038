import Protocol

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// The checks between the faults of the `pair` profile.
extension ClusterSimulation {
    /// Checks that all clients make progress without being restarted, nothing is missing, and the outboxes are empty.
    ///
    /// - Parameter onDrained: called when the subscribers have had time to receive their queues.
    func checkRecovery(sensors: [VirtualClient], onDrained: () -> Void) {
        self.finishOutage()
        self.runUntilFullyLinked()
        self.wait("both replicas are in sync", milliseconds: 90_000, stepMilliseconds: 100) {
            self.nodes.allSatisfy { $0.process?.links.replication?.inSync.isEmpty == false }
        }
        self.settle(forMilliseconds: 0)
        for sensor in sensors { self.publish(sensor, topic: "t/0", qos: .atLeastOnce, retain: false) }
        self.wait("the recovery has ended", stepMilliseconds: 100) {
            self.ledger.windows.overlapping(from: self.time.now).isEmpty
        }
        // A source that was frozen gives up an abandoned migration only after its timeout.
        self.wait("all migrations have ended", stepMilliseconds: 100) {
            self.nodes.allSatisfy { $0.process?.sessions.allSatisfy { $0.phase == .present } == true }
        }
        self.settle(forMilliseconds: 1_000)
        onDrained()
        self.wait("the outboxes are empty", stepMilliseconds: 100) {
            self.nodes.allSatisfy { $0.process?.failover.outbox?.queue.segments.isEmpty == true }
        }
        guard self.broken == nil else { return }
        self.checkConnections()
        self.checkLosses()
        self.checkShares()
        self.checkRetained()
        self.checkLastValues()
        self.ledger.checkedCount = self.ledger.messages.count
        self.tally.recoveries.checked += 1
    }

    /// Checks that a healthy pair frees all state that it kept because of earlier faults.
    func checkBaseline() {
        let deadline = self.time.now + 600 * FaultHistory.second
        while self.broken == nil, self.time.now < deadline, !self.unreleasedState.isEmpty {
            self.run(milliseconds: 5_000)
        }
        if !self.unreleasedState.isEmpty {
            self.reportViolation("after a quiet period, \(self.unreleasedState.joined(separator: "; "))")
        }
    }

    private var unreleasedState: [String] {
        self.nodes.flatMap { node -> [String] in
            guard let process = node.process else { return ["\(node.name) is down"] }
            let sessions = process.sessions.filter { $0.state.history != nil || $0.state.ledger != nil }
            let held: [String: [String]] = [
                "histories": sessions.map(\.clientID.text),
                "backlogs": process.hub.absentPeers.keys + process.failover.orphaned.keys.map(\.name),
                "promoted replicas": process.failover.promotedReplicas.keys.map(\.name),
                "absences": process.failover.members.absentDurable.keys
                    + (process.failover.outbox?.members.missing.map(\.name) ?? []),
                "an outbox": process.failover.outbox?.queue.segments.map(\.progress.member.name) ?? [],
            ]
            return held.filter { !$1.isEmpty }.map { "\(node.name) has \($0) of \($1.sorted())" }.sorted()
        }
    }

    /// Marks the flood's messages as droppable if the client's queue was full. With `--queue-full reject`, this applies
    /// only to messages that a node accepted during a fault, when it could not know of the full queue.
    func excuseDrops(from first: Int, for client: VirtualClient) {
        var count = -1
        while count < self.ledger.clients[client.index].received.count {
            count = self.ledger.clients[client.index].received.count
            self.runFor(2_000...2_000)
        }
        guard count >= PairSettings.queueLimit else { return }
        for (number, message) in self.ledger.messages.enumerated().dropFirst(first)
        where message.topic == Self.floodTopic {
            let faults = self.ledger.windows.overlapping(from: message.sentAt, to: message.acknowledgedAt ?? .max)
            if self.pair?.queuePolicy == .drop || !faults.isEmpty { self.ledger.droppable.insert(number) }
        }
    }

    func mayBeRefused(_ message: ClusterLedger.Message) -> Bool {
        guard let pair = self.pair else { return false }
        if pair.queuePolicy == .reject, message.topic == Self.floodTopic { return true }
        let faults = self.ledger.windows.overlapping(from: message.sentAt)
        return faults.contains { $0.kind == .disk }
            || pair.withoutReplica == .reject && (!faults.isEmpty || !self.nodes.allSatisfy(\.isServing))
    }
}
