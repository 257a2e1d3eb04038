import NIOCore
import Protocol

/// Merges two copies of a client's session.
extension SessionState {
    /// How many queued messages may have been sent without storage knowing it.
    private static let possiblySentMax: Int = 1_024

    /// Adds the subscriptions, ledger and history of an older copy.
    ///
    /// - Parameter tail: the deliveries of this session that are only in storage.
    /// - Returns: the other copy's messages that are neither queued here nor acknowledged. They belong after this queue.
    mutating func unite(_ other: SessionState, tail: NumberRuns = NumberRuns()) -> OutboundLog {
        let hasUnwanted: Bool = self.addSubscriptions(of: other)
        var queued: [MessageID: UInt16] = [:]
        self.forEachDelivery { id, _, entry, _ in queued[id] = entry.packetID }
        for packetID in other.owedReleases.all { _ = self.owedReleases.insert(packetID) }
        let isReplica: Bool = other.provisional != nil
        var otherLedger: SessionLedger = other.ledger ?? SessionLedger()
        var otherHistory: NumberRuns = other.history?.all ?? NumberRuns()
        var messages: OutboundLog = OutboundLog()
        var position: Int = 0
        let obsoleteCount: Int = otherLedger.isSuperseded ? other.provisional?.inheritedCount(in: other.log) ?? 0 : 0
        other.forEachDelivery { id, message, entry, record in
            position += 1
            guard position > obsoleteCount else { return }
            let isComparable: Bool = message.id.isPresent || isReplica
            let isDelivered: Bool = self.hasDelivered(id, hasIdentity: message.id.isPresent)
            let isKnown: Bool = isComparable && (isDelivered || queued[id] != nil || tail.contains(id))
            if entry.qos == .exactlyOnce, entry.packetID != 0, position <= other.log.inFlight + Self.possiblySentMax {
                // A release of an identifier that the same message still has here would let the client accept it twice.
                let mayBeHeld: Bool =
                    isReplica
                    ? !isKnown && otherLedger.mayHaveSent(entry.packetID) : !isKnown || queued[id] != entry.packetID
                if mayBeHeld { _ = self.owedReleases.insert(entry.packetID) }
            }
            guard entry.state != .awaitingComplete else {
                if message.id.isPresent { otherHistory.insert(id) } else { otherLedger.unidentified.insert(id) }
                return
            }
            guard !isKnown, !message.id.isPresent || !otherHistory.contains(id),
                !hasUnwanted || entry.share != 0 || self.subscribes(to: message)
            else { return }
            if message.id.isPresent { queued[id] = 0 }
            var copy: OutboundLog.Entry = entry
            copy.state = .waiting
            copy.packetID = 0
            copy.message = 0
            copy.share = other.shares.filter(entry.share).flatMap { self.shares.assign($0) } ?? 0
            _ = messages.add(moved: record, copy)
        }
        for (_, filter) in other.shares.all where self.subscriptions[FilterKey(filter)] != nil {
            _ = self.shares.assign(filter)
        }
        let hasHistory: Bool = self.history != nil || other.history != nil
        guard hasHistory || self.ledger != nil || other.ledger != nil else { return messages }
        self.updateLedger { $0.merge(otherLedger) }
        if self.history == nil, !otherHistory.isEmpty { self.history = DeliveryHistory() }
        self.history?.formUnion(otherHistory)
        return messages
    }

    /// Exchanges queues with the original of this provisional session, whose messages may be in flight. Neither queue may
    /// be stored.
    mutating func exchangeQueue(with original: inout SessionState) {
        var numbers: [UInt16: UInt16] = [:]
        for (number, filter) in original.shares.all { numbers[number] = self.shares.assign(filter) }
        for index in original.log.entries.indices {
            original.log.entries[index].share = numbers[original.log.entries[index].share] ?? 0
        }
        original.shares = self.shares
        swap(&self.log, &original.log)
        swap(&self.provisional, &original.provisional)
        swap(&self.ledger, &original.ledger)
        swap(&self.history, &original.history)
    }

    /// Prepares a provisional session for a merge. If the other copy descends from the same or a later state of the
    /// original, it needs only the messages that were queued here after the replica was promoted.
    ///
    /// - Parameter settled: the other copy's `settledFilters`.
    /// - Returns: the further subscriptions that the merge must not add.
    mutating func supersede(by lineage: [SessionHome], settled: Set<FilterKey>) -> [FilterKey] {
        guard let original = self.provisional?.original, lineage.contains(where: { $0.includes(original) }) else {
            return []
        }
        let obsolete: [FilterKey] = self.subscriptions.keys.filter { !settled.contains($0) }
        self.updateLedger { ledger in
            ledger.isSuperseded = true
            for filter in obsolete { ledger.addUnsubscribed(filter) }
        }
        return obsolete
    }

    /// The filters that a merge must not add: the session has them already, or its client has unsubscribed from them.
    var settledFilters: Set<FilterKey> { Set(self.subscriptions.keys).union(self.ledger?.unsubscribed ?? []) }

    /// - Returns: whether the other copy may have messages for filters that the client has unsubscribed from.
    private mutating func addSubscriptions(of other: SessionState) -> Bool {
        for (filter, held) in other.subscriptions where self.subscriptions[filter] == nil {
            self.subscriptions[filter] = held
            self.filterBytes += filter.bytes.count
            self.retained += other.retained.filter { $0.filter == filter.bytes }
        }
        return [self.ledger, other.ledger].contains {
            $0?.unsubscribed.contains { self.subscriptions[$0] == nil } == true
        }
    }

    private func subscribes(to message: MessageView) -> Bool {
        self.subscriptions.keys.contains { filter in
            filter.bytes.withUnsafeBytes { TopicFilter.matches(filter: $0, topic: message.topic) }
        }
    }

    /// The message and the record point into the queue, and are valid only during the call.
    private func forEachDelivery(_ body: (MessageID, MessageView, OutboundLog.Entry, UnsafeRawBufferPointer) -> Void) {
        self.log.forEachUnfinished { entry, record in
            guard let message = MessageRecord.read(record) else { return }
            body(MessageID(of: message, entry, shares: self.shares), message, entry, record)
        }
    }
}
