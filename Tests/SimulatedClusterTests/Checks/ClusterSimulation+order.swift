import NIOCore
import Protocol

/// The order rules. Messages of one connection, topic and QoS arrive in order. A will arrives before anything that a
/// later connection of its client publishes, or not at all.
extension ClusterSimulation {
    /// Checks the order of the client's latest receipt, which must be the first delivery of a message other than a
    /// will.
    func checkOrder(_ receipt: ClusterLedger.Receipt, of client: Int) {
        guard !self.ledger.allowsReordering else { return }
        guard let later = self.ledger.overtaker(client, receipt.message) else { return }
        let since = self.ledger.messages[receipt.message].sentAt
        let mayExplain = self.hasFault(since: since - Self.discoveryTime) && !self.ledger.reportsAllAnomalies
        let cause =
            self.ledger.causeOfReordering(receipt.message, for: client)
            ?? (self.wasForwarded(receipt, to: client) ? .forwarded : nil)
        self.report(
            .reordering,
            cause: mayExplain ? cause : nil,
            scope: self.incident(of: receipt, by: client),
            since: since,
            self.describeOrder(receipt, after: later, of: client)
        )
    }

    /// Whether the message waited for a node that its publisher's node could not reach, and the session left that node
    /// meanwhile. Other messages can then overtake it only if a node redirects its backlog, which needs replicas.
    private func wasForwarded(_ receipt: ClusterLedger.Receipt, to client: Int) -> Bool {
        guard self.hasReplicas, !self.ledger.isScripted else { return false }
        let message = self.ledger.messages[receipt.message]
        let visits = self.ledger.clients[client].visits.filter(\.isConnected)
        return self.faults.separated(from: message.sentAt, to: message.acknowledgedAt ?? receipt.time).contains { gap in
            gap.observer == message.node && gap.isDeclared
                && zip(visits, visits.dropFirst()).contains { source, target in
                    source.node == gap.target && target.node != source.node && target.time <= gap.end
                        && target.connectedAt ?? 0 >= gap.start
                }
        }
    }

    /// Checks the order of the client's latest receipt, which must be the delivery of a will.
    func checkWillOrder(_ receipt: ClusterLedger.Receipt, of client: Int) {
        let will = self.ledger.messages[receipt.message]
        let overtakers = self.ledger.clients[client].received.filter { (other: ClusterLedger.Receipt) -> Bool in
            let message = self.ledger.messages[other.message]
            return message.publisher == will.publisher && message.connection > will.connection && !message.isWill
        }
        let ordered = overtakers.last { (other: ClusterLedger.Receipt) -> Bool in
            other.qos != .atMostOnce || !self.ledger.isShared(self.ledger.messages[other.message].topic, by: client)
        }
        guard let newer = ordered ?? overtakers.last else { return }
        self.report(
            .staleWill,
            cause: ordered == nil ? .unqueued : self.causeOfStaleWill(receipt, after: newer, of: client),
            since: self.ledger.origin(of: newer.message).time,
            self.describeOrder(receipt, after: newer, of: client)
        )
    }

    private func causeOfStaleWill(
        _ receipt: ClusterLedger.Receipt,
        after newer: ClusterLedger.Receipt,
        of client: Int
    ) -> Finding.Cause? {
        let old = self.ledger.origin(of: receipt.message)
        let new = self.ledger.origin(of: newer.message)
        guard old.isConnected else { return .acceptedLate }
        if let first = self.ledger.previousReceipt(of: receipt.message, by: client),
            first.generation == receipt.generation, self.isUnsettled(first, of: client)
        {
            return .unsettled
        }
        if !self.hasAccurateClocks, !self.couldKnow(of: old, at: new) { return .clockSkew }
        let visits = self.ledger.clients[client].visits
        if visits[receipt.visit].epoch != visits[newer.visit].epoch {
            if receipt.generation != newer.generation { return .newSession }
            if !self.couldKnow(of: new, at: visits[receipt.visit]) { return .uninformed }
        }
        return self.historyGap(of: client, newer, receipt)
    }

    private func describeOrder(
        _ receipt: ClusterLedger.Receipt,
        after other: ClusterLedger.Receipt,
        of client: Int
    ) -> String {
        let faults: String = self.describeFaults(since: self.ledger.messages[receipt.message].sentAt)
        return "\(self.ledger.description(receipt.message)) \(self.describe(receipt, of: client)); "
            + "after \(self.ledger.description(other.message)) \(self.describe(other, of: client)); \(faults)"
    }
}

extension ClusterLedger {
    /// Accepts reordering if the message may have passed through a merge, or through a second session of its publisher.
    fileprivate func causeOfReordering(_ number: Int, for client: Int) -> Finding.Cause? {
        let message = self.messages[number]
        let since = message.sentAt
        if self.isLostWithNode(number, for: client) || self.isSplit(message.publisher, since: since) { return .resent }
        if message.isResent, self.mayHaveTwoSessions(message.publisher, since: since) { return .resent }
        return !self.isReplicated(since: since) && self.mayHaveTwoSessions(client, since: since) ? .otherSide : nil
    }

    /// The receipt of a later message from the same connection, on the same topic and at the same QoS.
    fileprivate func overtaker(_ client: Int, _ number: Int) -> Receipt? {
        let message = self.messages[number]
        let generation = self.clients[client].generation
        // A client that subscribed later may receive only the retransmission.
        let existed = self.subscriptions.contains {
            $0.client == client && $0.generation == generation && $0.matches(message.topic)
                && $0.acknowledgedAt.map { $0 < message.sentAt } == true
        }
        // The first transmission of a resent message may have been lost: at QoS 0 in any run, and at every QoS in a run
        // in which nodes may be declared dead.
        let isSure = self.areAllNodesAlive && self.clients[client].received.last?.qos != .atMostOnce
        let isFirst = isSure || !message.isResent
        // A message that a member has not acknowledged goes to another member later.
        let members = self.subscriptions.filter { $0.group != nil && $0.matches(message.topic) }.map(\.client)
        let isShared = members.contains(client)
        let hasLeft = members.contains {
            !self.clients[$0].disconnectTimes.isEmpty || self.clients[$0].visits.count > 1
        }
        guard existed, isFirst, !isShared || (!hasLeft && self.areAllNodesAlive) else { return nil }
        return self.clients[client].received.first { receipt in
            let other = self.messages[receipt.message]
            // A retransmission belongs to the new connection, and bypasses a backlog at the old node.
            if !self.areAllNodesAlive, !self.isScripted, other.resentElsewhereAt ?? .max < receipt.time { return false }
            return !receipt.isRetained && receipt.message > number && receipt.generation == generation
                && other.topic == message.topic
                && other.publisher == message.publisher && other.connection == message.connection
                && other.qos == message.qos
        }
    }
}
