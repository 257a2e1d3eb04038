import Protocol

/// Keeps a retained will from replacing a value that a later connection of its client has published.
///
/// Such a will can have the higher timestamp, because a promoted replica uses its own clock. Timestamps alone order
/// retained messages, so that all stores converge. The node that accepted the value therefore raises the value's
/// timestamp.
extension Shard {
    /// Whether a will's timestamp may exceed that of a value that the will's node had not seen. This cannot happen if
    /// the will's timestamp directly follows the previous value's, unless the will is presumed or the previous value
    /// was itself a will that may have overtaken another value.
    static func mayOvertake(_ will: MessageView, replacing old: RetainedEntry?) -> Bool {
        guard let old, !will.id.isPresumed, will.stamp <= old.stamp.skippingWills.rawValue else { return true }
        return old.withRecord { (record: UnsafeRawBufferPointer) -> Bool in MessageRecord.identity(of: record).isWill }
    }

    /// Gives the topic's value a timestamp above a peer's will, if a later connection of the will's client published
    /// that value here, or the will is false. Peers get the new timestamp when they compare digests.
    func raiseLaterValue(above will: MessageView) {
        guard will.stamp < UInt64.max - 2 else { return }
        let retained: RetainedStore = self.shared.retained
        let ended: AcceptedConnection = will.id.connection
        // Use the lowest timestamp that beats the will, so that the value loses to anything that a client publishes
        // later.
        let above = HybridTimestamp(rawValue: will.stamp + 1)
        let isFalse: Bool = self.shared.wills.refutes(will.id)
        // Another shard may replace the value meanwhile.
        for _ in 0..<Self.stampsMax {
            let entry: RetainedEntry? = retained.entry(topic: will.topic)
            let writer: AcceptedConnection? = entry?.writer(after: ended)
            guard entry?.stamp.rawValue ?? 0 <= will.stamp, isFalse || writer != nil else { return }
            RecoveryBranch.retainedValueOutranksWill.mark()
            self.restate(entry, of: will.topic, at: above, writer: writer)
        }
    }

    /// Gives a topic's value the current time as its timestamp, before a false will can delete it. The will could not
    /// be recognized afterwards, because a tombstone does not show where it came from.
    func protectValue(of topic: [UInt8]) {
        self.beginTick()
        // The pointer does not leave the closure.
        topic.withUnsafeBytes { (topic: UnsafeRawBufferPointer) -> Void in
            guard let entry: RetainedEntry = self.shared.retained.entry(topic: topic), !entry.isTombstone else {
                return
            }
            self.restate(entry, of: topic, at: self.shared.makeStamp(), writer: nil)
        }
    }

    /// Stores a topic's value, or the absence of one, with a higher timestamp.
    private func restate(
        _ entry: RetainedEntry?,
        of topic: UnsafeRawBufferPointer,
        at stamp: HybridTimestamp,
        writer: AcceptedConnection?
    ) {
        // The record of a tombstone is empty.
        let empty = UnsafeRawBufferPointer(start: nil, count: 0)
        let deletion = MessageView(topic: topic, properties: empty, payload: empty, qos: .atLeastOnce, retain: true)
        func store(_ record: UnsafeRawBufferPointer) {
            var value: MessageView = MessageRecord.read(record) ?? deletion
            value.stamp = stamp.next(isDeletion: value.payload.isEmpty).rawValue
            value.expiry = value.payload.isEmpty ? 0 : (entry?.expiryMilliseconds ?? 0)
            self.store(value, in: self.shared.retained, origin: .client, writer: writer, replacing: entry)
        }
        if let entry { entry.withRecord(store) } else { store(empty) }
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
        guard outcome == .stored, isChange, !will.payload.isEmpty, Self.mayOvertake(will, replacing: old) else {
            return
        }
        self.retainedCatchUp.onRepaired(will, heldPayloadHash: Self.payloadHash(of: old))
    }

    /// A hash of the value that a will replaces. If that value returns with a higher timestamp, it must not be sent
    /// again.
    static func payloadHash(of entry: RetainedEntry?) -> UInt64 {
        // A missing value counts as a deletion. The empty buffer is never read.
        let empty = UnsafeRawBufferPointer(start: nil, count: 0)
        return entry?.withRecord { StableHash.hash(MessageRecord.read($0)?.payload ?? empty) } ?? StableHash.hash(empty)
    }
}
