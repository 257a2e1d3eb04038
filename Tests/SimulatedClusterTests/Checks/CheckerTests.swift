import Protocol
import Testing

@Suite("The simulator's accepted causes")
struct CheckerTests {
    private static let second = FaultHistory.second

    /// A cluster that is never started. Client 0 subscribes at node 0, and client 1 has published two messages at node
    /// 1.
    private func simulation(hasReplicas: Bool = true, qos: QoS = .exactlyOnce) throws -> ClusterSimulation {
        let script: ClusterSimulation.Script = hasReplicas ? .lostBatch : .willsAfterUnreplicatedRestart
        let simulation = try ClusterSimulation(seed: 2, profile: .all, script: script, shards: 1)
        let now = simulation.time.now
        simulation.ledger.isScripted = false
        for index in 0..<2 {
            _ = simulation.addClient(isPersistent: true)
            simulation.ledger.clients[index].visits = [.init(node: index, epoch: UInt64(index), time: now - 1)]
            simulation.ledger.messages.append(
                .init(
                    publisher: 1,
                    connection: 1,
                    node: 1,
                    epoch: 1,
                    visit: 0,
                    topic: "t",
                    payload: "",
                    qos: qos,
                    sentAt: now,
                    fullyLinkedAt: 0
                )
            )
        }
        simulation.ledger.subscriptions = [.init(client: 0, filter: "t", qos: qos, generation: 0, acknowledgedAt: 0)]
        return simulation
    }

    @discardableResult
    private func receive(_ number: Int, in simulation: ClusterSimulation) -> ClusterLedger.Receipt {
        let receipt = ClusterLedger.Receipt(
            isRetained: false,
            message: number,
            generation: 0,
            qos: simulation.ledger.messages[number].qos,
            time: simulation.time.now + Self.second,
            visit: 0,
            packetID: 1
        )
        simulation.ledger.clients[0].received.append(receipt)
        return receipt
    }

    @Test(
        "the checker tolerates a duplicate after a session merge only if replication is off and a node just restarted",
        arguments: [false, true],
        [false, true]
    )
    func merge(hasReplicas: Bool, isRecent: Bool) throws {
        let simulation = try self.simulation(hasReplicas: hasReplicas)
        simulation.ledger.windows.open(.exit, at: simulation.time.now)
        simulation.ledger.clients[0].splitAt = simulation.time.now
        simulation.faults.starts[2] = (node: 2, time: simulation.time.now - (isRecent ? 1 : 3) * Self.second)
        self.receive(0, in: simulation)
        _ = simulation.checkDuplicate(self.receive(0, in: simulation), of: 0)
        let expected: Finding.Cause? = !hasReplicas && isRecent ? .historyLost : nil
        #expect(simulation.findings.map(\.cause) == [expected])
    }

    @Test(
        "the checker tolerates a QoS 1 duplicate only if the node crashed shortly after the first delivery",
        arguments: [false, true]
    )
    func crash(isEarly: Bool) throws {
        let simulation = try self.simulation(qos: .atLeastOnce)
        let receipt = self.receive(0, in: simulation)
        let death = receipt.time + simulation.settlingTime(of: 0) - (isEarly ? 1 : 0)
        simulation.ledger.deaths[0] = death
        simulation.ledger.clients[0].visits.append(.init(node: 2, epoch: 2, time: death + 1))
        #expect(simulation.isUnsettled(receipt, of: 0) == isEarly)
    }

    @Test(
        "the checker lets a resent message overtake earlier ones only if its publisher reconnected to another broker",
        arguments: [false, true]
    )
    func retransmission(hasMigrated: Bool) throws {
        let simulation = try self.simulation()
        let now = simulation.time.now
        simulation.ledger.clients[1].visits.append(
            .init(node: hasMigrated ? 2 : 1, epoch: hasMigrated ? 2 : 1, time: now)
        )
        simulation.ledger.onResent(1, at: now)
        self.receive(1, in: simulation)
        simulation.checkOrder(self.receive(0, in: simulation), of: 0)
        #expect(simulation.findings.isEmpty == hasMigrated)
    }

    @Test(
        "the checker lets a message overtake its publisher's earlier will only at QoS 0 on a shared subscription",
        arguments: [false, true],
        [false, true]
    )
    func overtakenWill(isShared: Bool, isAtMostOnce: Bool) throws {
        let simulation = try self.simulation(qos: isAtMostOnce ? .atMostOnce : .atLeastOnce)
        simulation.ledger.clients[1].visits[0].connectedAt = simulation.time.now
        simulation.ledger.messages[1].connection = 2
        if isShared { simulation.ledger.subscriptions[0].group = "g" }
        self.receive(1, in: simulation)
        simulation.checkWillOrder(self.receive(0, in: simulation), of: 0)
        #expect(simulation.findings.map { $0.cause == .unqueued } == [isShared && isAtMostOnce])
    }

    @Test(
        "after an unreplicated node crashes, the checker tolerates a QoS 2 duplicate only if PUBREL was pending",
        arguments: [false, true]
    )
    func unfinishedExchange(isUnfinished: Bool) throws {
        let simulation = try self.simulation()
        var first = self.receive(0, in: simulation)
        var second = first
        let death = first.time + Self.second
        first.releasedAt = isUnfinished ? death : first.time
        second.visit = 1
        simulation.ledger.areAllNodesAlive = false
        simulation.ledger.opened.insert(0)
        simulation.ledger.clients[0].visits.append(.init(node: 0, epoch: 2, time: death + 1))
        simulation.faults.exits = [
            .init(node: 0, time: death, isGraceful: false, replicas: [], clients: [0], otherReplicas: [:])
        ]
        #expect(simulation.historyGap(of: 0, first, second) == (isUnfinished ? .historyLost : nil))
    }

    @Test(
        "the checker tolerates a duplicate will only if a CONNECT went unanswered during a partition with a failover",
        arguments: ["presumed", "connected", "linked", "not promoted", "no will"]
    )
    func presumedWill(variant: String) throws {
        let simulation = try self.simulation()
        let now = simulation.time.now
        let connectedAt = variant == "connected" ? now - 2 : nil
        simulation.ledger.clients[1].visits.insert(.init(node: 0, epoch: 0, time: now - 2), at: 0)
        simulation.ledger.clients[1].visits[0].connectedAt = connectedAt
        simulation.ledger.messages[0].visit = 1
        simulation.ledger.messages[0].isWill = variant != "no will"
        if variant != "not promoted" { simulation.ledger.opened.insert(1) }
        simulation.faults.noteSeparation(of: variant == "linked" ? 2 : 0, from: 1, isDeclared: true, at: now)
        self.receive(0, in: simulation)
        _ = simulation.checkDuplicate(self.receive(0, in: simulation), of: 0)
        let expected: Finding.Cause? = variant == "presumed" ? .acceptedLate : nil
        #expect(simulation.findings.map(\.cause) == [expected])
    }

    /// Client 0 receives 200 QoS 1 messages, and all of them again after a crash of its node.
    private func repeatQueue(secondsBeforeCrash: Double, copies: Int = 1) throws -> Tally {
        let simulation = try self.simulation(qos: .atLeastOnce)
        let start = simulation.time.now
        var message = simulation.ledger.messages[0]
        (message.sentAt, message.acknowledgedAt) = (start - 60 * Self.second, start - 60 * Self.second)
        simulation.ledger.messages = Array(repeating: message, count: 200)
        for number in 0..<200 { self.receive(number, in: simulation) }
        let crash = start + Self.second + UInt64(secondsBeforeCrash * 1e9)
        simulation.ledger.windows.open(.exit, at: crash, lacksDisk: true)
        simulation.ledger.clients[0].visits.append(.init(node: 2, epoch: 2, time: crash + 1))
        for _ in 0..<copies {
            for var receipt in simulation.ledger.clients[0].received.prefix(200) {
                (receipt.visit, receipt.generation, receipt.time) = (1, 1, crash + 2 * Self.second)
                simulation.ledger.clients[0].received.append(receipt)
                _ = simulation.checkDuplicate(receipt, of: 0)
            }
        }
        #expect(simulation.findings.count == 200 * copies)
        var tally = Tally()
        tally.add(simulation)
        return tally
    }

    @Test("if messages acknowledged just before a crash are delivered again, the checker counts them as one incident")
    func burst() throws {
        let tally = try self.repeatQueue(secondsBeforeCrash: 0.5)
        #expect(tally.excesses(for: .all) == [])
        #expect(tally.report(for: .all).contains("newSession incidents=1 "))
    }

    @Test("the checker fails a run in which messages acknowledged well before a crash are delivered again")
    func repeatedQueue() throws {
        let excesses = try self.repeatQueue(secondsBeforeCrash: 1.5).excesses(for: .all)
        #expect(excesses.contains { $0.hasPrefix("settled: 200 > ") })
    }

    @Test("the checker fails a run in which a single crash causes the same messages to be delivered three times")
    func repeatedBurst() throws {
        let excesses = try self.repeatQueue(secondsBeforeCrash: 0.5, copies: 2).excesses(for: .all)
        #expect(excesses.contains { $0.hasPrefix("settled: 200 > ") })
    }

    @Test("if a publisher resends a QoS 1 message once, the checker counts only one duplicate as a retransmission")
    func publisherRetransmission() throws {
        let simulation = try self.simulation(qos: .atLeastOnce)
        simulation.ledger.onResent(0, at: simulation.time.now)
        for _ in 0..<3 { _ = simulation.checkDuplicate(self.receive(0, in: simulation), of: 0) }
        #expect(simulation.findings.map(\.cause) == [.retransmitted, .resent])
    }

    @Test(
        "the checker counts a repeated delivery as a retransmission only if the client had sent no PUBACK",
        arguments: [false, true]
    )
    func brokerRetransmission(isAcknowledged: Bool) throws {
        let simulation = try self.simulation(qos: .atLeastOnce)
        var receipt = self.receive(0, in: simulation)
        if isAcknowledged { simulation.ledger.onPubAck(from: 0, packetID: 1, at: receipt.time) }
        simulation.ledger.clients[0].visits.append(.init(node: 0, epoch: 0, time: receipt.time + 1))
        receipt.visit = 1
        simulation.ledger.clients[0].received.append(receipt)
        _ = simulation.checkDuplicate(receipt, of: 0)
        #expect(simulation.findings.map(\.cause) == [isAcknowledged ? .unsettled : .retransmitted])
    }

    @Test(
        "the checker lets messages overtake a partitioned node's backlog only if the subscriber migrated meanwhile",
        arguments: ["migrated", "stayed", "migrated later", "other partition"]
    )
    func forwardedBacklog(variant: String) throws {
        let simulation = try self.simulation()
        let now = simulation.time.now
        simulation.faults.noteSeparation(of: variant == "other partition" ? 2 : 1, from: 0, isDeclared: true, at: now)
        let time = variant == "migrated later" ? now + Self.second : now
        let node = variant == "stayed" ? 0 : 2
        simulation.ledger.clients[0].visits[0].connectedAt = now - 1
        simulation.ledger.clients[0].visits.append(.init(node: node, epoch: 2, time: time, connectedAt: time))
        self.receive(1, in: simulation)
        simulation.checkOrder(self.receive(0, in: simulation), of: 0)
        #expect(simulation.findings.map(\.cause) == [variant == "migrated" ? .forwarded : nil])
    }

    @Test(
        "the checker excuses a message loss if the client resumes an old session that the publisher's node never knew",
        arguments: ["unknown", "reachable", "known", "not resumed", "not ended"]
    )
    func olderSession(variant: String) throws {
        let simulation = try ClusterSimulation(seed: 1, profile: .all, script: .rollbackWithoutStorage, shards: 1)
        let now = simulation.time.now
        simulation.ledger = try self.simulation().ledger
        _ = simulation.addClient(isPersistent: true)
        let (old, lost) = (now - 20 * Self.second, now - 2 * Self.second)
        simulation.ledger.subscriptions[0].requestedAt = lost
        simulation.ledger.clients[0].visits = [(2, old), (0, lost), (variant == "not resumed" ? 1 : 2, now + 1)].map {
            .init(node: $0, epoch: UInt64($0), time: $1, connectedAt: $1)
        }
        if variant != "not ended" {
            simulation.faults.exits = [
                .init(node: 0, time: lost + 1, isGraceful: false, replicas: [], clients: [0], otherReplicas: [:])
            ]
        }
        simulation.faults.starts[1] = (node: 1, time: variant == "known" ? old : now - Self.second)
        if variant != "reachable" { simulation.faults.noteSeparation(of: 1, from: 2, isDeclared: true, at: now) }
        self.receive(1, in: simulation)
        #expect(simulation.isExcused(0, simulation.ledger.subscriptions[0]) == (variant == "unknown"))
    }

    @Test(
        "the checker tolerates an anomaly only during overlapping faults or the failure of a node without a disk",
        arguments: ["none", "single", "successive", "overlapping", "no disk", "recovered", "script"]
    )
    func counting(variant: String) throws {
        let simulation = try self.simulation()
        let now = simulation.time.now
        func inject(secondsAgo: UInt64) {
            let time = now - secondsAgo * Self.second
            let window = simulation.ledger.windows.open(.exit, at: time, lacksDisk: variant == "no disk")
            simulation.ledger.windows.close(window, at: time)
        }
        let ages: [String: [UInt64]] = [
            "single": [1], "successive": [20, 1], "overlapping": [5, 1], "no disk": [1], "recovered": [45, 40],
            "script": [5, 1],
        ]
        for age in ages[variant] ?? [] { inject(secondsAgo: age) }
        simulation.ledger.isScripted = variant == "script"
        simulation.report(.duplicate, since: now - 30 * Self.second, "")
        #expect((simulation.broken == nil) == ["overlapping", "no disk"].contains(variant))
    }
}
