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
        self.ledger.messages.append(
            .init(
                publisher: client.index,
                connection: client.connection,
                node: client.node?.index ?? 0,
                epoch: client.node?.process?.epoch ?? 0,
                topic: "\(Self.willTopic)\(client.index)",
                payload: "\(number)",
                qos: .exactlyOnce,
                sentAt: self.time.now,
                wholeAt: 0,
                isResent: true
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

    /// Nobody gets the will of a dead node's client behind what the client has published since.
    private func judgeOrder(of will: ClusterLedger.Will, _ words: String) {
        let messages = self.ledger.messages
        let later = messages.indices.filter { number in
            number > will.message && messages[number].publisher == will.client
                && messages[number].epoch != messages[will.message].epoch
                && !self.ledger.wills.contains { $0.message == number }
        }
        for client in self.clients.indices {
            let received = self.ledger.clients[client].received.map(\.message)
            guard let place = received.firstIndex(of: will.message),
                let earlier = received[..<place].first(where: later.contains)
            else { continue }
            return self.report(.reordering, "\(words), comes to c\(client) behind \(self.ledger.words(earlier))")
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
            let isOver = self.ledger.deaths.isEmpty && !self.ledger.mayHaveTwoSessions(will.client)
            if will.end == .left, !receivers.isEmpty, isOver {
                return self.breaks("\(words) with a goodbye, comes to c\(receivers)")
            }
            let hasDied = self.ledger.deaths[self.ledger.messages[will.message].epoch] != nil
            guard self.weather == .links || self.movesAtDeath && hasDied else { continue }
            if hasDied { self.judgeOrder(of: will, words) }
            switch self.fate(of: will, endedAt) {
            case .either: break
            case .never:
                if !receivers.isEmpty { return self.breaks("\(words), comes to c\(receivers), and it was back") }
            case .published:
                let owed = self.ledger.subscriptions.first { subscription in
                    subscription.filter.hasPrefix(Self.willTopic) && subscription.qos != .atMostOnce
                        && subscription.acknowledgedAt.map { $0 < endedAt } == true
                        && subscription.generation == self.ledger.clients[subscription.client].generation
                        && !receivers.contains(subscription.client)
                }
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
