import Protocol

@testable import LocalBroker

/// The presence rule, for clients with a retained will that publish a retained birth message on the same topic. Every
/// node ends up with a birth message while the client is connected, and with its will once it is gone.
extension ClusterSimulation {
    func planBirth(of client: VirtualClient) {
        let connection = client.connection
        // The client first retransmits its unacknowledged messages.
        self.time.plan(inMilliseconds: 0) { [unowned self] in
            guard client.connection == connection else { return }
            self.publish(client, topic: "\(Self.willTopic)\(client.index)", qos: .exactlyOnce, retain: true)
        }
    }

    /// The number of the message that a node retains on a client's will topic.
    func presence(of client: VirtualClient, at node: VirtualNode) -> Int? {
        guard let process = node.process else { return nil }
        return Int(self.retained("\(Self.willTopic)\(client.index)", in: process.broker.retained))
    }

    func latestWill(of client: VirtualClient) -> Int? {
        self.ledger.wills.last { $0.client == client.index }?.message
    }

    private func birth(of client: VirtualClient, connection: Int) -> Int? {
        self.ledger.messages.firstIndex { (message: ClusterLedger.Message) -> Bool in
            guard message.publisher == client.index, message.connection == connection else { return false }
            return !message.isWill && message.topic.hasPrefix(Self.willTopic)
        }
    }

    func checkRetainedBirths() {
        guard self.broken == nil else { return }
        for client in self.clients where client.reportsPresence && client.isOnline {
            guard let birth = self.birth(of: client, connection: client.connection),
                self.ledger.messages[birth].acknowledgedAt != nil
            else { continue }
            for node in self.living {
                guard let number = self.presence(of: client, at: node) else {
                    // A clock that jumps during a restart can expire a birth message.
                    guard self.hasAccurateClocks else { continue }
                    return self.reportViolation(
                        "\(node.name) retains nothing instead of \(self.ledger.description(birth))"
                    )
                }
                guard self.ledger.messages[number].isWill else { continue }
                let faults: String = self.describeFaults(since: self.ledger.messages[number].sentAt)
                self.report(
                    .staleWill,
                    cause: self.causeOfRetainedWill(number, insteadOf: birth, client),
                    since: self.ledger.origin(of: birth).time,
                    "\(node.name) retains \(self.ledger.description(number)) instead of \(self.ledger.description(birth)); \(faults)"
                )
                break
            }
        }
    }

    private func causeOfRetainedWill(_ number: Int, insteadOf birth: Int, _ client: VirtualClient) -> Finding.Cause? {
        let will = self.ledger.messages[number]
        let new = self.ledger.messages[birth]
        guard self.faults.hasFault(since: will.sentAt) else { return nil }
        guard self.ledger.origin(of: number).isConnected else { return .acceptedLate }
        guard self.hasAccurateClocks else { return .clockSkew }
        guard let old = self.birth(of: client, connection: will.connection) else { return nil }
        let acknowledgedAt: UInt64 = self.ledger.messages[old].acknowledgedAt ?? .max
        let wasStalled = self.faults.pauses.contains { (pause: FaultHistory.Pause) -> Bool in
            pause.epoch == will.epoch && pause.start < acknowledgedAt && pause.end > new.sentAt
        }
        return wasStalled ? .lateWrite : nil
    }

    /// Checks clients whose connections were dropped in a healthy cluster, and whose wills have no delay.
    func checkRetainedWills(of clients: [VirtualClient]) {
        for client in clients where client.reportsPresence && (client.willDelaySeconds == 0 || !client.isPersistent) {
            guard let will = self.latestWill(of: client),
                let node = self.living.first(where: { self.presence(of: client, at: $0) != will })
            else { continue }
            let found: String = self.presence(of: client, at: node).map { self.ledger.description($0) } ?? "nothing"
            self.report(
                .missingWill,
                cause: self.causeOfMissingWill(will, client),
                since: self.ledger.messages[will].sentAt,
                "\(node.name) retains \(found) instead of \(self.ledger.description(will)); \(self.describeFaults(since: 0))"
            )
        }
    }

    /// Returns the reason why the nodes may mistake an earlier connection of the client for its latest, or nil if there
    /// is none.
    private func causeOfMissingWill(_ will: Int, _ client: VirtualClient) -> Finding.Cause? {
        let last = self.ledger.origin(of: will)
        let unknown = self.ledger.clients[client.index].visits.dropLast().filter { !self.couldKnow(of: $0, at: last) }
        if unknown.contains(where: { !$0.isConnected }) { return .acceptedLate }
        return unknown.isEmpty || self.hasAccurateClocks ? nil : .clockSkew
    }
}
