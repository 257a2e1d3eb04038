import NIOCore
import Protocol

/// Merges two copies of a client's session. `QueueMerge` explains the algorithm.
extension SessionState {
    /// Adds the subscriptions, ledger and history of an older copy.
    ///
    /// - Parameter tail: the deliveries of this session that are only in storage.
    /// - Returns: the other copy's messages that are neither queued here nor acknowledged. They belong after this
    ///   queue.
    mutating func merge(_ other: SessionState, tail: NumberRuns = NumberRuns(), isBridge: Bool = false) -> SessionQueue
    {
        self.addSubscriptions(of: other)
        self.addHeldIdentifiers(of: other)
        var merge = QueueMerge(of: other, into: self, extent: .complete, isBridge: isBridge)
        let messages: SessionQueue = merge.filter(other.queue, into: &self, tail: tail)
        for (_, filter) in other.shares.all where self.subscriptions[FilterKey(filter)] != nil {
            _ = self.shares.assign(filter)
        }
        let hasHistory: Bool = self.hasHistory || other.hasHistory
        guard hasHistory || self.hasLedger || other.hasLedger else { return messages }
        self.renewLedger { $0.merge(other.ledger ?? SessionLedger()) }
        merge.addHistory(to: &self)
        return messages
    }

    /// Adds the other copy's `owedReleases` and `carriedIdentifiers`. The client may still treat these packet
    /// identifiers as in use, although that copy has no message in flight with them.
    mutating func addHeldIdentifiers(of other: SessionState) {
        self.occasional.owedReleases.formUnion(other.occasional.owedReleases)
        self.occasional.carriedIdentifiers.formUnion(other.occasional.carriedIdentifiers)
    }

    /// Exchanges queues with the original of this provisional session, because the original's messages may be in
    /// flight. This session's queue must not be in storage. The original's queue may be in storage only if the original
    /// has no shared subscriptions.
    mutating func exchangeQueue(with original: inout SessionState) {
        var numbers: [UInt16: UInt16] = [:]
        for (number, filter) in original.shares.all { numbers[number] = self.shares.assign(filter) }
        for index in original.queue.entries.indices {
            original.queue.entries[index].share = numbers[original.queue.entries[index].share] ?? 0
        }
        original.shares = self.shares
        swap(&self.queue, &original.queue)
        swap(&self.occasional.carriedIdentifiers, &original.occasional.carriedIdentifiers)
        swap(&self.storedNumber, &original.storedNumber)
        swap(&self.provisional, &original.provisional)
        swap(&self.ledger, &original.ledger)
        swap(&self.history, &original.history)
    }

    /// Prepares this provisional session for a merge into another copy. If that copy descends from the same or a later
    /// state of the original, it needs only the messages that were queued here after the replica was promoted.
    ///
    /// - Parameter settled: the other copy's `settledFilters`.
    /// - Returns: the subscriptions that the other copy no longer has, which the merge must not restore.
    mutating func supersede(by lineage: [SessionHome], settled: Set<FilterKey>) -> [FilterKey] {
        guard let original = self.provisional?.original, lineage.contains(where: { $0.includes(original) }) else {
            return []
        }
        let obsolete: [FilterKey] = self.subscriptions.keys.filter { !settled.contains($0) }
        self.renewLedger { ledger in
            ledger.isSuperseded = true
            for filter in obsolete { ledger.addUnsubscribed(filter) }
        }
        return obsolete
    }

    /// The filters that a merge must not add: the session has them already, or its client has unsubscribed from them.
    var settledFilters: Set<FilterKey> { Set(self.subscriptions.keys).union(self.ledger?.unsubscribed ?? []) }

    private mutating func addSubscriptions(of other: SessionState) {
        for delivery in other.retained {
            let filter = FilterKey(delivery.filter)
            if self.subscriptions[filter] == nil, other.subscriptions[filter] != nil { self.retained.append(delivery) }
        }
        for (filter, held) in other.subscriptions where self.subscriptions[filter] == nil {
            self.subscriptions[filter] = held
            self.subscriptionStarts.add(filter, of: other.subscriptionStarts)
            self.filterBytes += filter.bytes.count
        }
    }
}
