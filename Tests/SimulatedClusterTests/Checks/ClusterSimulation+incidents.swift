import Protocol

/// Groups findings into incidents.
///
/// One fault repeats or delays as many messages as happen to be in flight, so a ceiling on messages would measure the
/// traffic. Ceilings therefore count incidents. An incident covers only the messages that were in flight or recently
/// acknowledged, so that a queue that is delivered twice does not pass as one incident.
extension ClusterSimulation {
    /// How long an acknowledgement may take to be stored and replicated.
    private static let recentTime: UInt64 = FaultHistory.second

    /// Returns the incident of a repeated or late receipt. The incident belongs to the last fault between the message's
    /// publication and the receipt, or to the connection if there was no fault.
    func incident(of receipt: ClusterLedger.Receipt, by client: Int) -> Finding.Scope {
        let sentAt = self.ledger.messages[receipt.message].sentAt
        let fault = self.ledger.windows.overlapping(from: sentAt, to: receipt.time).last?.fault
        let occasion: Finding.Incident.Occasion = fault.map { .fault($0) } ?? .connection(receipt.visit)
        return .incident(Finding.Incident(client: client, generation: receipt.generation, occasion: occasion))
    }

    /// - Parameter receipts: all receipts of one message in their order, of which the last is the duplicate.
    func scopeOfDuplicate(_ receipts: [GroupReceipt]) -> Finding.Scope {
        let (previous, last) = (receipts[receipts.count - 2], receipts[receipts.count - 1])
        let message = self.ledger.messages[last.receipt.message]
        // Each transmission can arrive twice, from two copies of a session, but no more often.
        let copies = receipts.count { $0.client == last.client && $0.receipt.visit == last.receipt.visit }
        guard copies <= 2 * message.transmissions,
            self.wasInFlight(message) || self.wasRecent(previous.receipt, of: previous.client)
        else { return .settled }
        return self.incident(of: last.receipt, by: last.client)
    }

    /// Whether the publisher had to send the message again, or a fault may have kept it in a backlog.
    private func wasInFlight(_ message: ClusterLedger.Message) -> Bool {
        let end = (message.acknowledgedAt ?? message.sentAt) + Self.recentTime
        return message.isResent || !self.ledger.windows.overlapping(from: message.sentAt, to: end).isEmpty
    }

    /// Whether the connection ended or a fault began before all nodes could know of the receipt.
    private func wasRecent(_ receipt: ClusterLedger.Receipt, of client: Int) -> Bool {
        let record = self.ledger.clients[client]
        if receipt.qos == .exactlyOnce, receipt.releasedAt == nil { return true }
        let period = receipt.time...(receipt.time + Self.recentTime)
        let events = record.disconnectTimes + record.visits.map(\.time) + self.ledger.windows.all.map(\.start)
        if events.contains(where: period.contains) { return true }
        let node = record.visits[receipt.visit].node
        return self.nodes[node].drive.hadFault(from: period.lowerBound, to: period.upperBound)
            || self.faults.separated(from: period.lowerBound, to: period.upperBound).contains { $0.observer == node }
    }
}
