import NIOCore
import Protocol

/// What becomes of wills.
extension ClusterSimulation {
    static let willTopic = "d/"

    /// A client connects with a will, which is recorded as a message that may be published later.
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
                wholeAt: 0,
                isWill: true,
                isRetained: client.reportsPresence
            )
        )
        self.ledger.wills.append(
            .init(message: number, client: client.index, delay: UInt64(delaySeconds) * 1_000_000_000)
        )
        return number
    }

    /// A client whose node has died says at once that it is back, on the topic of its will.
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
        if record.isSplit || !self.faults.separated(from: nextAt, to: backAt).isEmpty { return true }
        return record.visits.indices.dropFirst().contains { (index: Int) -> Bool in
            let visit = record.visits[index]
            let previous = record.visits[index - 1]
            guard visit.epoch != previous.epoch || !previous.isConnected, visit.time <= backAt else { return false }
            let arrivedAt: UInt64 = record.visits[index...].first(where: \.isConnected)?.connectedAt ?? .max
            return arrivedAt >= nextAt
        }
    }

    func judgeWills() {
        for will in self.ledger.wills {
            guard let onlineAt = will.onlineAt, let endedAt = will.endedAt else { continue }
            let words =
                "\(self.clients[will.client].name)'s will, \(will.message), of its connection since "
                + "\(onlineAt / 1_000_000) that ended at \(endedAt / 1_000_000)"
            let receivers = self.clients.indices.filter { self.ledger.received(by: $0).contains(will.message) }
            // What a node has not stored, or had stored before a restart, may still be published. So may what is in a copy
            // that is open beside the session.
            let isOver = self.ledger.deaths.isEmpty && !self.ledger.mayHaveMovedInPartition(will.client)
            if will.end == .left, !receivers.isEmpty, isOver {
                return self.breaks("\(words) with a goodbye, comes to c\(receivers)")
            }
            let hasDied = self.ledger.deaths[self.ledger.messages[will.message].epoch] != nil
            guard self.weather == .links || self.movesAtDeath && hasDied else { continue }
            switch self.fate(of: will, endedAt) {
            case .either: break
            case .never:
                if !receivers.isEmpty { return self.breaks("\(words), comes to c\(receivers), and it was back") }
            case .published:
                let missed = self.ledger.subscriptions.filter { subscription in
                    subscription.filter.hasPrefix(Self.willTopic) && subscription.qos != .atMostOnce
                        && subscription.acknowledgedAt.map { $0 < endedAt } == true
                        && subscription.generation == self.ledger.clients[subscription.client].generation
                        && !receivers.contains(subscription.client)
                }
                let owed = missed.first { !self.mayBeSuperseded(will, for: $0.client) }
                if let owed { return self.breaks("\(words), never comes to c\(owed.client)") }
            }
        }
    }

    private enum Fate {
        case never
        case published
        case either
    }

    /// Nobody dies, and nobody is out of reach.
    private func fate(of will: ClusterLedger.Will, _ endedAt: UInt64) -> Fate {
        guard will.end == .dropped || will.end == .replaced else { return .either }
        guard self.clients[will.client].isKept, will.delay > 0 else { return .published }
        // It may be published up to a second late, as delays are in seconds.
        if let next = will.nextAt, will.end == .dropped, next > endedAt + will.delay + 1_500_000_000 {
            return .published
        }
        if let back = will.backAt, back <= endedAt + will.delay { return .never }
        return .either
    }
}
