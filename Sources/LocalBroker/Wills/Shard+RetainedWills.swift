import Protocol

/// Keeps a retained will from replacing a value that a later connection of its client has published.
///
/// Such a will can have the higher timestamp, because a promoted replica uses its own clock. Timestamps alone order
/// retained messages, so that all stores converge. The node that accepted the value therefore raises its timestamp.
extension Shard {
    /// Whether a will's timestamp may exceed that of a value that the will's node had not seen. It cannot if it
    /// directly follows the previous value's, unless that was such a will too.
    static func mayOvertake(_ will: MessageView, replacing old: RetainedEntry?) -> Bool {
        guard let old, will.stamp <= old.stamp.skippingWills.rawValue else { return true }
        return old.withRecord { (record: UnsafeRawBufferPointer) -> Bool in MessageRecord.identity(of: record).isWill }
    }

    /// Gives the topic's value a timestamp above a peer's will, if a later connection of the will's client published
    /// that value here. Peers get the new timestamp when they compare digests.
    func raiseLaterValue(above will: MessageView) {
        guard will.stamp < UInt64.max - 2 else { return }
        let retained: RetainedStore = self.shared.retained
        let ended: AcceptedConnection = will.id.connection
        // The lowest timestamp that wins, so that it loses to anything a client publishes on top of the will.
        let above = HybridTimestamp(rawValue: will.stamp + 1)
        // Another shard may replace the value meanwhile.
        for _ in 0..<Self.stampsMax {
            guard let entry: RetainedEntry = retained.entry(topic: will.topic), entry.stamp.rawValue <= will.stamp,
                let writer: AcceptedConnection = entry.writer(after: ended)
            else { return }
            // The record of a tombstone is empty.
            let empty = UnsafeRawBufferPointer(start: nil, count: 0)
            let deletion = MessageView(
                topic: will.topic,
                properties: empty,
                payload: empty,
                qos: .atLeastOnce,
                retain: true
            )
            entry.withRecord { (record: UnsafeRawBufferPointer) -> Void in
                var value: MessageView = MessageRecord.read(record) ?? deletion
                value.stamp = above.next(isDeletion: entry.isTombstone).rawValue
                value.expiry = entry.isTombstone ? 0 : (entry.expiryMilliseconds ?? 0)
                _ = self.store(value, in: retained, origin: .client, writer: writer, replacing: entry)
            }
        }
    }

    /// Whether the topic's value is a will of a client that has reconnected since, which subscribers may lack.
    func retainsSupersededWill(on topic: UnsafeRawBufferPointer) -> Bool {
        let id: MessageID? = self.shared.retained.entry(topic: topic).flatMap { (entry: RetainedEntry) -> MessageID? in
            entry.isTombstone ? nil : entry.withRecord { MessageRecord.identity(of: $0) }
        }
        return id.map { $0.isWill && self.shared.wills.isSuperseded($0, asOf: UInt64.max) } == true
    }

    /// Retains a peer's will that subscribers must not receive, because its client has reconnected.
    func storeSupersededWill(_ will: MessageView) {
        let old: RetainedEntry? = self.shared.retained.entry(topic: will.topic)
        let isChange: Bool = !self.isRetained(payloadOf: will)
        let outcome: RetainedOutcome = self.store(will, in: self.shared.retained, origin: .peer)
        guard outcome == .stored, isChange, !will.payload.isEmpty, let old, Self.mayOvertake(will, replacing: old)
        else { return }
        // The previous value may return with a higher timestamp, and must not be sent again then.
        let kept: UInt64 = old.withRecord { (record: UnsafeRawBufferPointer) -> UInt64 in
            StableHash.hash(MessageRecord.read(record)?.payload ?? record)
        }
        self.retainedCatchUp.onRepaired(will, kept: kept)
    }
}
