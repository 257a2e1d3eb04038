import Protocol

/// The order rules. Messages of one connection, topic and QoS arrive in order. A will arrives before anything that a
/// later connection of its client publishes, or not at all.
extension ClusterSimulation {
    /// Checks the client's latest receipt, which is its first of an ordinary message.
    func checkOrder(_ receipt: ClusterLedger.Receipt, of client: Int) {
        guard !self.ledger.allowsReordering else { return }
        guard let later = self.ledger.overtaker(client, receipt.message) else { return }
        let wasExposed: Bool = self.faults.hasFault(
            since: self.ledger.messages[receipt.message].sentAt - Self.acquaintance
        )
        if wasExposed, !self.ledger.reportsAllAnomalies, self.ledger.mayBeReordered(receipt.message, for: client) {
            return
        }
        let mayBeRedirected: Bool =
            self.mayHaveMissedFailover(receipt.message, of: client) || self.hasMissedHandover(receipt, of: client)
        let cause: Finding.Cause? = mayBeRedirected ? .redirected : nil
        self.report(.reordering, cause: cause, self.describeOrder(receipt, after: later, of: client))
    }

    /// Whether the client's node has failed over, and the message's node has been separated from a third node.
    private func mayHaveMissedFailover(_ number: Int, of client: Int) -> Bool {
        guard !self.ledger.isScripted, !self.ledger.areDeathsCertain else { return false }
        let message = self.ledger.messages[number]
        let gaps = self.faults.separated(from: message.sentAt).filter { $0.isDeclared && $0.target == message.node }
        return self.ledger.clients[client].visits.contains { (visit: ClusterLedger.Visit) -> Bool in
            guard visit.node != message.node, self.ledger.opened.contains(visit.epoch) else { return false }
            return gaps.contains { $0.observer != visit.node }
        }
    }

    /// Whether a node of the client stopped gracefully while the message's node was separated from it.
    private func hasMissedHandover(_ receipt: ClusterLedger.Receipt, of client: Int) -> Bool {
        guard !self.ledger.isScripted, self.clients[client].isKept, receipt.qos != .atMostOnce else { return false }
        let message = self.ledger.messages[receipt.message]
        let gaps = self.faults.separated(from: message.sentAt)
        guard gaps.contains(where: { $0.isDeclared && $0.observer == message.node }) else { return false }
        let visits = self.ledger.clients[client].visits
        return self.faults.exits.contains { (exit: FaultHistory.Exit) -> Bool in
            guard exit.isGraceful,
                visits.contains(where: { $0.node == exit.node && self.ledger.deaths[$0.epoch] == exit.time })
            else { return false }
            // Separations are not sampled while a node closes its links.
            return self.faults.wasSeparated(message.node, exit.node, from: exit.time - Self.acquaintance, to: exit.time)
        }
    }

    /// Checks the client's latest receipt, which is of a will.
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
        return "\(self.ledger.words(receipt.message)) \(self.describe(receipt, of: client)); "
            + "after \(self.ledger.words(other.message)) \(self.describe(other, of: client)); \(faults)"
    }
}

extension ClusterLedger {
    /// Whether the message may have passed through a merge or a second session of its publisher.
    fileprivate func mayBeReordered(_ number: Int, for client: Int) -> Bool {
        let message = self.messages[number]
        if self.isUnsure || self.hasSecondDeath || self.isLostWithNode(number, for: client) { return true }
        if self.isExcusedBySplit(client) || self.mayHaveMovedInPartition(client) { return true }
        return self.clients[message.publisher].isSplit
            || (message.isResent && self.mayHaveTwoSessions(message.publisher))
    }

    /// The receipt of a later message from the same connection, on the same topic and at the same QoS.
    fileprivate func overtaker(_ client: Int, _ number: Int) -> Receipt? {
        let message = self.messages[number]
        let generation = self.clients[client].generation
        // A subscriber that came later may get only the repetition.
        let wasThere = self.subscriptions.contains {
            $0.client == client && $0.generation == generation && $0.matches(message.topic)
                && $0.acknowledgedAt.map { $0 < message.sentAt } == true
        }
        // At QoS 0 the first copy may have been lost. If nodes may be declared dead, it may have been lost at any QoS.
        let isSure = self.areNodesSound && self.clients[client].received.last?.qos != .atMostOnce
        let isFirst = isSure || !message.isResent
        // A message that a member has not acknowledged goes to another member later.
        let members = self.subscriptions.filter { $0.group != nil && $0.matches(message.topic) }.map(\.client)
        let isShared = members.contains(client)
        let hasLeft = members.contains { !self.clients[$0].departures.isEmpty || self.clients[$0].visits.count > 1 }
        guard wasThere, isFirst, !isShared || (!hasLeft && self.areNodesSound) else { return nil }
        return self.clients[client].received.first { receipt in
            let other = self.messages[receipt.message]
            // A retransmission belongs to the new connection, and bypasses a backlog at the old node.
            if !self.areNodesSound, !self.isScripted, other.resentElsewhereAt ?? .max < receipt.time { return false }
            return !receipt.isRetained && receipt.message > number && receipt.generation == generation
                && other.topic == message.topic
                && other.publisher == message.publisher && other.connection == message.connection
                && other.qos == message.qos
        }
    }
}
