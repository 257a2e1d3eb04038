import NIOCore
import Protocol

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// Drives the clients, and records what happens to them.
extension ClusterSimulation {
    func onConnecting(_ client: VirtualClient, to node: VirtualNode) {
        self.log("\(client.name) connects to \(node.name)")
        let epoch = node.process?.epoch ?? 0
        self.sampleSeparations()
        self.ledger.onConnecting(client.index, at: self.time.now)
        self.ledger.clients[client.index].visits.append(.init(node: node.index, epoch: epoch, time: self.time.now))
    }

    /// Whether any two nodes that the client has used have been separated after `since`, or still are. A session on one
    /// of them may then be unreachable.
    private func isUnreachable(_ client: VirtualClient, since: UInt64) -> Bool {
        let nodes = Set(self.ledger.clients[client.index].visits.map(\.node)).sorted()
        return nodes.contains { one in
            nodes.contains { two in one < two && self.membership.wereSeparated(one, two, since: since) }
        }
    }

    /// Whether the client's node and every other running node have known each other without interruption, starting
    /// `discoveryTime` before `since`.
    private func isKnownToAll(_ client: VirtualClient, since: UInt64) -> Bool {
        guard let node = client.node else { return false }
        let begin = since - min(since, Self.discoveryTime)
        return self.living.allSatisfy {
            $0 === node || !self.membership.wereSeparated($0.index, node.index, since: begin)
        }
    }

    /// Whether a process has died that the client was connected to, or that may have had its session.
    private func hasLostNode(_ client: VirtualClient) -> Bool {
        guard !self.ledger.isUnsure(since: self.ledger.lastLeft(client.index)), !self.ledger.hasSecondDeath else {
            return true
        }
        return self.ledger.clients[client.index].visits.contains { self.ledger.deaths[$0.epoch] != nil }
    }

    /// How long nodes may take to learn of each other's sessions after they have found each other.
    static let discoveryTime: UInt64 = 2_500_000_000
    private static let responseTimeout = UInt64(MigrationCore.Settings().responseTimeout.nanoseconds)

    func onConnected(_ client: VirtualClient, isPresent: Bool, forgotten: [Int]) {
        self.sampleSeparations()
        self.ledger.onConnected(client.index, at: self.time.now)
        let since = self.ledger.clients[client.index].visits.last?.time ?? 0
        if let last = self.ledger.clients[client.index].visits.indices.last {
            let reachable: [UInt64] = client.node.map { self.processes(reachableFrom: $0) } ?? []
            self.ledger.clients[client.index].visits[last].connectedAt = self.time.now
            self.ledger.clients[client.index].visits[last].reachable = reachable
        }
        if self.time.now - since >= Self.responseTimeout { self.ledger.clients[client.index].hasWaited = true }
        let ledgerClient = self.ledger.clients[client.index]
        let from = client.node?.name ?? "?"
        self.log("\(client.name) is connected to \(from), session present: \(isPresent)")
        if self.migratesAtDeath { self.plan(in: 0...0) { [unowned self] in self.revokeWill(of: client) } }
        if client.reportsPresence { self.planBirth(of: client) }
        if isPresent, client.expectsNewSession {
            self.reportViolation("\(client.name) finds an ended session at \(from)")
        }
        if !isPresent {
            // A persistent session may be lost only with its node.
            if client.isPersistent, ledgerClient.generation > 0, !client.expectsNewSession {
                if self.ledger.isScripted || self.profile == .outages {
                    self.reportViolation("\(client.name) does not find its session at \(from)")
                }
                let leftAt = self.ledger.lastLeft(client.index)
                let isSplit = self.ledger.isSplit(client.index, since: leftAt)
                if !isSplit, !self.ledger.isUnsure(since: leftAt), self.ledger.hasResumed(client.index) {
                    self.reportViolation("\(client.name) is back at \(from) and has lost its session")
                }
                if self.ledger.isReplicated(client.index, since: leftAt),
                    self.isKnownToAll(client, since: since)
                {
                    self.reportViolation("\(client.name) does not find its session at \(from), though there was a copy")
                }
                let mayHaveEnded = self.ledger.mayHaveEnded(client.index, isPersistent: true, since: 0)
                // Sessions that are lost with a node are checked above.
                if !isSplit, !mayHaveEnded, !self.hasLostNode(client),
                    !self.isUnreachable(client, since: since - min(since, Self.discoveryTime))
                {
                    self.reportViolation(
                        "\(client.name) is given a new session at \(from), and nobody is taken for dead"
                    )
                }
                if !mayHaveEnded || self.ledger.hasLeftSession(client.index) { self.split(client) }
            }
            self.ledger.clients[client.index].generation += 1
            self.ledger.clients[client.index].generationAt = self.time.now
            self.subscribe(client)
        } else if !client.isPersistent {
            self.reportViolation("\(client.name) wanted no session and has one")
        } else if self.ledger.mayHaveEnded(
            client.index,
            isPersistent: true,
            since: max(ledgerClient.generationAt, self.ledger.lastLeft(client.index) - Self.discoveryTime)
        ) {
            // The session may be a new one, created by a connection whose CONNACK never arrived.
            self.split(client)
        }
    }

    /// Records that several nodes have a session of the client at the same time. That may happen only if one of the
    /// nodes was unreachable or declared dead.
    func split(_ client: VirtualClient) {
        let isKnown = self.ledger.isSplit(client.index, since: self.time.now)
        self.ledger.clients[client.index].splitAt = self.time.now
        guard !isKnown else { return }
        self.log("\(client.name) has two sessions")
        // Drains also move sessions to nodes that their clients never visited, which the check below does not expect.
        guard !self.profile.isOperated else { return }
        // A client without a persistent session is accepted even if a node that may have an earlier one is
        // unresponsive.
        let hasGivenUp = !client.isPersistent && self.ledger.clients[client.index].hasWaited
        guard !hasGivenUp || self.profile == .links else { return }
        if !self.hasLostNode(client), !self.isUnreachable(client, since: self.startedAt) {
            self.reportViolation("\(client.name) has two sessions, and nobody was taken for dead")
        }
    }

    func onDisconnected(_ client: VirtualClient) {
        self.ledger.clients[client.index].disconnectTimes.append(self.time.now)
        guard !self.isEnding else { return }
        self.plan(in: 1...500) { [unowned self] in self.reconnect(client) }
    }

    func reconnect(_ client: VirtualClient) {
        guard client.node == nil, !self.isEnding, !client.neverReturns else { return }
        guard !self.connectable.isEmpty else {
            return self.plan(in: 1...500) { [unowned self] in self.reconnect(client) }
        }
        guard client.offlineUntil <= self.time.now else {
            self.time.plan(at: client.offlineUntil) { [unowned self] in self.reconnect(client) }
            return
        }
        guard let home = self.waitedFor(by: client) else {
            return self.connect(client, to: self.pick(self.connectable), closingFirst: true)
        }
        guard home.isAlive else { return self.plan(in: 1...500) { [unowned self] in self.reconnect(client) } }
        self.connect(client, to: home, closingFirst: true)
    }

    /// The dead node that has the client's session in storage, if the client waits for it to come back.
    func waitedFor(by client: VirtualClient) -> VirtualNode? {
        guard !self.profile.isOperated, client.waitsForItsNode, client.isPersistent,
            let last = self.ledger.clients[client.index].visits.last(where: \.isConnected),
            self.ledger.deaths[last.epoch] != nil, self.ledger.storing.contains(last.epoch)
        else { return nil }
        return self.nodes[last.node]
    }

    func connect(_ client: VirtualClient, to node: VirtualNode, closingFirst: Bool) {
        do {
            try client.connect(to: node, closingFirst: closingFirst)
        } catch {
            self.reportViolation("\(client.name) has no address to go to: \(error)")
        }
    }

    func subscribe(_ client: VirtualClient) {
        let wishes = self.wishes[client.index]
        guard !wishes.isEmpty else { return }
        let generation = self.ledger.clients[client.index].generation
        let first = self.ledger.subscriptions.count
        for wish in wishes {
            var filter = wish.filter
            var group: String?
            if filter.hasPrefix("$share/") {
                let parts = filter.split(separator: "/", maxSplits: 2)
                group = String(parts[1])
                filter = String(parts[2])
            }
            self.ledger.subscriptions.append(
                .init(
                    client: client.index,
                    filter: filter,
                    group: group,
                    qos: wish.qos,
                    generation: generation,
                    requestedAt: self.time.now
                )
            )
        }
        client.subscribe(wishes, numbers: Array(first..<(first + wishes.count)))
    }

    func onSubscribed(_ client: VirtualClient, _ numbers: [Int]) {
        self.log("\(client.name) is subscribed")
        guard let node = client.node, let process = node.process else { return }
        var linked: Set<UInt64> = [process.epoch]
        for link in process.hub.statistics where link.isUp { linked.insert(link.peerEpoch) }
        // A node that has long been reachable counts as linked, even if the broker has no link to it.
        let since = self.ledger.subscriptions[numbers[0]].requestedAt - Self.discoveryTime
        for other in self.living where other !== node && client.isPersistent && !self.hasUnresponsiveLinks {
            if !self.membership.wereSeparated(node.index, other.index, since: since) { linked.insert(other.epoch) }
        }
        for number in numbers {
            self.ledger.subscriptions[number].acknowledgedAt = self.time.now
            let waited = self.time.now - self.ledger.subscriptions[number].requestedAt
            let mayBeUnconfirmed =
                !client.isPersistent && !self.ledger.isScripted
                && waited >= SubscriptionBarrier.shortTimeout.nanoseconds
            self.ledger.subscriptions[number].mayBeUnconfirmed = mayBeUnconfirmed
            if client.isPersistent, self.isDurable, !self.ledger.isScripted {
                self.ledger.subscriptions[number].informedNodes = Set(linked.compactMap { self.epochNodes[$0] })
            }
            self.ledger.subscriptions[number].linked = mayBeUnconfirmed ? [process.epoch] : linked
        }
        // From now on the client must get messages from all nodes.
        guard self.isBusy, let filter = numbers.first.map({ self.ledger.subscriptions[$0].filter }) else { return }
        for publisher in self.clients where publisher.canPublish && self.chance(50) {
            guard let plan = self.publishing[publisher.index].first(where: { $0.topic == filter }) else { continue }
            self.publish(publisher, topic: plan.topic, qos: plan.qos, retain: false)
        }
    }

    func publish(_ client: VirtualClient, topic: String, qos: QoS, retain: Bool, isEmpty: Bool = false) {
        guard let node = client.node, let process = node.process, client.isOnline else { return }
        let number = self.ledger.messages.count
        let payload = isEmpty ? "" : "\(number)"
        let visit = self.ledger.clients[client.index].visits.count - 1
        self.ledger.messages.append(
            .init(
                publisher: client.index,
                connection: client.connection,
                node: node.index,
                epoch: process.epoch,
                visit: visit,
                topic: topic,
                payload: payload,
                qos: qos,
                sentAt: self.time.now,
                fullyLinkedAt: self.fullyLinkedAt > process.startedAt ? self.fullyLinkedAt : 0,
                isRetained: retain
            )
        )
        self.log("\(client.name) publishes \(number) on \(topic) at \(node.name), \(qos)\(isEmpty ? ", empty" : "")")
        client.publish(number, topic: topic, payload: payload, qos: qos, retain: retain)
    }

    func onRefused(_ number: Int, _ reason: ReasonCode) {
        self.log("\(number) is refused")
        guard reason != .quotaExceeded || !self.mayBeRefused(self.ledger.messages[number]) else { return }
        self.reportViolation("\(self.ledger.description(number)) is refused: \(reason)")
    }

    func onSurplusRelease(_ client: VirtualClient, _ text: String) {
        self.report(.surplusRelease, since: self.ledger.lastLeft(client.index), "\(client.name) \(text)")
    }

    func onAcknowledged(_ message: Int) {
        self.log("\(message) is acknowledged")
        self.ledger.messages[message].acknowledgedAt = self.time.now
        // Occasionally crash a node at this moment, to test that an acknowledged message survives.
        let node = self.nodes[self.ledger.messages[message].node]
        self.crashSometimes(self.chance(50) ? node : self.pick(self.nodes), percent: 1)
    }

    func onReceived(_ client: VirtualClient, _ publish: Publish) {
        self.log("\(client.name) receives \(String(buffer: publish.payload)) on \(publish.topic), \(publish.qos)")
        self.checkExpiry(of: publish, for: client)
        // An empty payload deletes a retained message, and has no number to check.
        if publish.payload.readableBytes > 0 {
            self.checkReceipt(of: publish, by: client)
        } else {
            self.ledger.clients[client.index].deletions[publish.topic, default: []].append(self.time.now)
        }
        // Occasionally crash the client's node at this moment, when the message is stored but its sender may not know
        // that yet.
        guard let node = client.node else { return }
        let mayBeDuplicated = publish.qos == .exactlyOnce && client.isPersistent && node.disk != nil
        self.crashSometimes(node, percent: mayBeDuplicated ? 8 : 1)
    }

    private func checkReceipt(of publish: Publish, by client: VirtualClient) {
        if let problem = self.ledger.onReceived(client.index, publish, at: self.time.now) {
            return self.reportViolation("\(client.name) \(problem)")
        }
        // Retained messages are sent again for each subscription.
        guard !publish.retain, let receipt = self.ledger.clients[client.index].received.last else { return }
        let isDuplicate = self.checkDuplicate(receipt, of: client.index)
        if self.ledger.messages[receipt.message].isWill {
            self.checkWillOrder(receipt, of: client.index)
        } else if !isDuplicate {
            self.checkOrder(receipt, of: client.index)
        }
    }

    private func crashSometimes(_ node: VirtualNode, percent: Int) {
        guard self.isBusy, self.profile == .crashes || self.profile == .all, self.living.count > 1,
            self.secondDeathAfter == nil, !self.migratesAtDeath,
            self.chance(percent)
        else { return }
        self.time.plan(inMilliseconds: 0) { [unowned self] in self.crash(node) }
    }
}
