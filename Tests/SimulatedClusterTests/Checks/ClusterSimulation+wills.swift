import NIOCore
import Protocol

/// The rules for when a will is published.
extension ClusterSimulation {
    static let willTopic = "d/"

    /// Records the will of a connecting client as a message that may be published later.
    ///
    /// - Returns: the number of the message.
    func makeWill(of client: VirtualClient, delaySeconds: UInt32) -> Int {
        let number = self.ledger.messages.count
        let visit = self.ledger.clients[client.index].visits.count - 1
        self.ledger.messages.append(
            .init(
                publisher: client.index,
                connection: client.connection,
                node: client.node?.index ?? 0,
                epoch: client.node?.process?.epoch ?? 0,
                visit: visit,
                topic: "\(Self.willTopic)\(client.index)",
                payload: "\(number)",
                qos: .exactlyOnce,
                sentAt: self.time.now,
                fullyLinkedAt: 0,
                isWill: true,
                isRetained: client.reportsPresence
            )
        )
        self.ledger.wills.append(
            .init(message: number, client: client.index, delay: UInt64(delaySeconds) * 1_000_000_000)
        )
        return number
    }

    /// If the client's previous node has died, the client announces its return at once on the topic of its will.
    func revokeWill(of client: VirtualClient) {
        let visit = self.ledger.clients[client.index].visits.dropLast().last(where: \.isConnected)
        guard let visit, self.ledger.deaths[visit.epoch] != nil, self.isBusy else { return }
        self.publish(client, topic: "\(Self.willTopic)\(client.index)", qos: .exactlyOnce, retain: false)
    }

    /// Whether the client's next connection may have superseded its will before that reached the subscriber: the
    /// subscriber's session was migrating or merged, or a link was down for longer than a takeover waits.
    private func mayBeSuperseded(_ will: ClusterLedger.Will, for subscriber: Int) -> Bool {
        guard let nextAt = will.nextAt, let backAt = will.backAt else { return false }
        let record = self.ledger.clients[subscriber]
        if self.ledger.isSplit(subscriber, since: nextAt) || !self.faults.separated(from: nextAt, to: backAt).isEmpty {
            return true
        }
        return record.visits.indices.dropFirst().contains { (index: Int) -> Bool in
            let visit = record.visits[index]
            let previous = record.visits[index - 1]
            guard visit.epoch != previous.epoch || !previous.isConnected, visit.time <= backAt else { return false }
            let arrivedAt: UInt64 = record.visits[index...].first(where: \.isConnected)?.connectedAt ?? .max
            return arrivedAt >= nextAt
        }
    }

    func checkWills() {
        let received = self.clients.indices.map { self.ledger.received(by: $0) }
        for will in self.ledger.wills {
            guard let onlineAt = will.onlineAt, let endedAt = will.endedAt else { continue }
            let description =
                "\(self.clients[will.client].name)'s will, \(will.message), of its connection since "
                + "\(onlineAt / 1_000_000) that ended at \(endedAt / 1_000_000)"
            let receivers = self.clients.indices.filter { received[$0].contains(will.message) }
            if let closedAt = will.closedAt {
                self.tally.disconnects.checked += 1
                if !receivers.isEmpty {
                    guard self.mayMissDisconnect(of: will, from: endedAt, to: closedAt) else {
                        return self.reportViolation("\(description) with DISCONNECT, reaches c\(receivers)")
                    }
                    self.tally.disconnects.excused += 1
                }
            }
            let hasDied = self.ledger.deaths[self.ledger.messages[will.message].epoch] != nil
            guard self.profile == .links || self.migratesAtDeath && hasDied else { continue }
            switch self.outcome(of: will, endedAt) {
            case .either: break
            case .never:
                if !receivers.isEmpty {
                    return self.reportViolation("\(description), comes to c\(receivers), and it was back")
                }
            case .published:
                let missed = self.ledger.subscriptions.filter { subscription in
                    subscription.filter.hasPrefix(Self.willTopic) && subscription.qos != .atMostOnce
                        && subscription.acknowledgedAt.map { $0 < endedAt } == true
                        && subscription.generation == self.ledger.clients[subscription.client].generation
                        && !receivers.contains(subscription.client)
                }
                let owed = missed.first { !self.mayBeSuperseded(will, for: $0.client) }
                if let owed { return self.reportViolation("\(description), never comes to c\(owed.client)") }
            }
        }
    }

    /// Whether a fault could have kept the deletion of a will from reaching every disk and replica that had the will.
    private func mayMissDisconnect(of will: ClusterLedger.Will, from start: UInt64, to end: UInt64) -> Bool {
        let storedAt = end + self.settlingTime(of: will.client)
        guard self.hasReplicas else {
            let epoch = self.ledger.messages[will.message].epoch
            return self.ledger.deaths[epoch, default: .max] <= storedAt
                || self.faults.pauses.contains { $0.epoch == epoch && $0.start <= storedAt && $0.end >= start }
        }
        // A replica is synced within a second.
        return !self.ledger.windows.overlapping(from: start, to: storedAt + FaultHistory.second).isEmpty
    }

    /// Connects a device that has a will and never reconnects.
    @discardableResult
    func addDoomedDevice(at node: VirtualNode) -> VirtualClient {
        let device = self.addClient(isPersistent: self.chance(50))
        device.neverReturns = true
        device.willDelaySeconds = self.pick([0, 0, 2])
        if device.willDelaySeconds == 0, self.chance(50) { device.version = .v311 }
        self.connect(device, to: node, closingFirst: true)
        if self.chance(25) { self.plan(in: 100...2_000) { device.sendDisconnect() } }
        if self.chance(30) { self.plan(in: 1_000...10_000) { device.drop() } }
        return device
    }

    func addWillSubscriber() {
        let client = self.addClient(isPersistent: true)
        self.wishes[client.index] = [("\(Self.willTopic)#", .exactlyOnce)]
        self.connect(client, to: self.pick(self.connectable), closingFirst: true)
    }

    /// Checks that every persistent subscriber receives the will of a client that never returns.
    func checkWillsOfDoomedDevices() {
        for device in self.clients where device.neverReturns { device.drop() }
        for will in self.ledger.wills where self.clients[will.client].neverReturns && will.onlineAt != nil {
            guard will.end == .dropped || will.end == .replaced else { continue }
            let number = will.message
            self.ledger.messages[number].acknowledgedAt = self.time.now
            for subscription in self.ledger.subscriptions
            where self.clients[subscription.client].isPersistent && self.ledger.isOwed(number, to: subscription) {
                let hasArrived = { self.ledger.clients[subscription.client].received.contains { $0.message == number } }
                let isExcused = self.isExcused(number, subscription) || self.mayBeLost(will)
                let limit = (will.endedAt ?? 0) + will.delay + 2 * FaultHistory.second
                // A failover can postpone a will by ten minutes.
                self.wait(
                    "c\(subscription.client) receives \(self.ledger.description(number))",
                    milliseconds: 700_000,
                    stepMilliseconds: 100
                ) {
                    hasArrived() || isExcused && self.time.now > limit
                }
                self.tally.wills.checked += 1
                if !hasArrived() { self.tally.wills.excused += 1 }
            }
        }
    }

    /// Whether the only copy of a will may have ended with a node that has no disk.
    private func mayBeLost(_ will: ClusterLedger.Will) -> Bool {
        let epoch = self.ledger.messages[will.message].epoch
        guard let death = self.ledger.deaths[epoch] else { return false }
        return self.faults.exits.contains {
            ($0.epoch == epoch || self.hasReplicas && $0.time > death) && self.nodes[$0.node].disk == nil
                && self.lossTime(of: $0) != nil
        }
    }

    private enum WillOutcome {
        case never
        case published
        case either
    }

    /// Whether the will must be published, provided that no node dies or is unreachable.
    private func outcome(of will: ClusterLedger.Will, _ endedAt: UInt64) -> WillOutcome {
        guard will.end == .dropped || will.end == .replaced else { return .either }
        guard self.clients[will.client].isPersistent, will.delay > 0 else { return .published }
        // A will may be published up to a second late, because delays are in whole seconds.
        if let next = will.nextAt, will.end == .dropped, next > endedAt + will.delay + 1_500_000_000 {
            return .published
        }
        if let back = will.backAt, back <= endedAt + will.delay { return .never }
        return .either
    }
}
