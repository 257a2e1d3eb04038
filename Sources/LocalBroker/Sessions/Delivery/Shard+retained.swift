import NIOCore
import Protocol

extension Shard {
    /// Stores a message as its topic's retained value, or clears the topic if the message has no payload.
    /// [MQTT-3.3.1-5], [MQTT-3.3.1-6]
    ///
    /// A client's message gets its timestamp here, by which every node orders it.
    ///
    /// - Parameters:
    ///   - isOwn: the message is published here, but `WillOrdering` has chosen its stamp.
    ///   - writer: the connection to this node that the message comes from.
    /// - Returns: false if the store is full.
    func storeRetained(
        _ message: inout MessageView,
        isOwn: Bool,
        writer: AcceptedConnection?,
        isFromLaggingPeer: Bool
    ) -> Bool {
        let isFromPeer: Bool = message.stamp != 0 && !isOwn
        let outcome =
            message.stamp == 0
            ? self.storeOwn(&message, in: self.shared.retained, writer: writer)
            : self.store(message, in: self.shared.retained, origin: isOwn ? .client : .peer, writer: writer)
        switch outcome {
        case .stored:
            // Some subscribers get a retransmission or a lagging peer's message only through another node, and a
            // subscriber at QoS 0 does not get it at all.
            if isFromPeer, message.isRetransmitted || isFromLaggingPeer { self.retainedCatchUp.onRepaired(message) }
            return true
        case .superseded:
            self.retainedCatchUp.onLateMessage()
            return true
        case .countLimit, .bytesLimit:
            self.note(.retained)
            return false
        }
    }

    /// How many times to retry with a new timestamp if another message was stored first.
    static let stampsMax = 8

    /// Retains a message that is published here, with a timestamp above that of the topic's last value. This node's
    /// clock alone may give a lower timestamp, if another node's clock was ahead.
    @discardableResult
    func storeOwn(
        _ message: inout MessageView,
        in store: RetainedStore,
        writer: AcceptedConnection? = nil
    ) -> RetainedOutcome {
        let isDeletion = message.payload.isEmpty
        message.stamp = self.shared.makeStamp().next(isDeletion: isDeletion).rawValue
        var outcome = self.store(message, in: store, origin: .client, writer: writer)
        for _ in 0..<Self.stampsMax {
            guard outcome == .superseded, let last = store.stamp(topic: message.topic), last.rawValue < .max - 1
            else { break }
            let above: HybridTimestamp = HybridTimestamp(rawValue: last.skippingWills.rawValue + 1)
            message.stamp = above.next(isDeletion: isDeletion).rawValue
            outcome = self.store(message, in: store, origin: .client, writer: writer)
        }
        return outcome
    }

    /// Retains a message that a peer sent to synchronize the retained stores.
    ///
    /// - Returns: false if the record cannot be read or has no stamp.
    func storeFromPeer(_ record: UnsafeRawBufferPointer) -> Bool {
        guard let message = MessageRecord.read(record), message.stamp != 0 else { return false }
        self.beginTick()
        if message.id.isWill, self.shared.wills.isSuperseded(message.id, asOf: UInt64.max) {
            self.storeSupersededWill(message)
            return true
        }
        // A tombstone without an expiry must not stay forever.
        let end = message.expiry == 0 ? self.tombstoneEnd(HybridTimestamp(rawValue: message.stamp)) : message.expiry
        let isChange: Bool = !self.isRetained(payloadOf: message) || self.retainsSupersededWill(on: message.topic)
        let mayBeFalse: Bool = message.id.isPresumed && !self.retainsSupersededWill(on: message.topic)
        let heldPayloadHash: UInt64? =
            mayBeFalse ? Self.payloadHash(of: self.shared.retained.entry(topic: message.topic)) : nil
        if self.store(message, in: self.shared.retained, origin: .peer, tombstoneEnd: end) == .stored, isChange {
            self.retainedCatchUp.onRepaired(message, heldPayloadHash: heldPayloadHash)
        }
        return true
    }

    /// - Parameters:
    ///   - writer: the connection to this node that the message comes from.
    ///   - expected: if given, the message counts as superseded unless this is still the topic's entry.
    ///   - tombstoneEnd: when to forget the tombstone, if the message clears its topic; nil if the deletion is new.
    @discardableResult
    func store(
        _ message: MessageView,
        in store: RetainedStore,
        origin: RetainedOrigin,
        writer: AcceptedConnection? = nil,
        replacing expected: RetainedEntry? = nil,
        tombstoneEnd: UInt64? = nil
    ) -> RetainedOutcome {
        let stamp = HybridTimestamp(rawValue: message.stamp)
        if origin == .peer {
            self.shared.observe(stamp)
            // Each node has its own `$SYS` statistics.
            if message.isSystemTopic, !ConnectionState.isTopic(message.topic) { return .superseded }
            if message.id.isWill { self.raiseLaterValue(above: message) }
        }
        var record = self.buffers.take()
        defer { self.buffers.recycle(record) }
        var message = message
        if PublicationTime.of(message) == nil { message.origin = RetainedPublisher.split(message.origin).publisher }
        // Only a will needs its identity here, and only if it may win against a later connection's value.
        if !message.id.isWill || !Self.mayOvertake(message, replacing: store.entry(topic: message.topic)) {
            message.id = .absent
        }
        var undated = message
        undated.expiry = 0
        MessageRecord.append(undated, qos: message.qos, to: &record, keepsOrigin: true)
        let expiry = message.expiry == 0 ? nil : message.expiry
        let outcome = record.withUnsafeReadableBytes { record in
            store.apply(
                topic: message.topic,
                record: record,
                stamp: stamp,
                expiryMilliseconds: message.payload.isEmpty ? tombstoneEnd : expiry,
                isTombstone: message.payload.isEmpty,
                origin: origin,
                room: origin == .client && store === self.shared.retained ? self.shared.retainedRoom : .max,
                writer: writer,
                replacing: expected,
                nowMilliseconds: self.nowMilliseconds
            )
        }
        if outcome == .stored, store === self.shared.retained { self.events.noteRetained(message.topic) }
        if outcome == .stored, self.shared.storage != nil, store === self.shared.retained {
            if message.expiry != 0 {
                record.clear()
                MessageRecord.append(message, qos: message.qos, to: &record, keepsOrigin: true)
            }
            let value = Stored.Retained(
                topic: [UInt8](message.topic),
                record: message.payload.isEmpty ? [] : [UInt8](record.readableBytesView),
                stamp: message.stamp
            )
            if message.qos == .atMostOnce {
                self.journal.storeInBackground(.put(.retained(value)))
            } else {
                self.journal.store(.put(.retained(value)))
            }
        } else if outcome == .superseded, message.qos != .atMostOnce, self.shared.storage != nil {
            // The message is acknowledged because a newer value replaces it, so that value must be stored first. If it
            // has QoS 0, its write may still be postponed.
            self.journal.requireWrite()
        }
        return outcome
    }

    /// When to forget a tombstone of which only the stamp is known.
    private func tombstoneEnd(_ stamp: HybridTimestamp) -> UInt64 {
        self.shared.retained.tombstoneEnd(
            of: stamp,
            wallMilliseconds: self.shared.wallClock(),
            nowMilliseconds: self.nowMilliseconds
        )
    }

    /// Removes outdated entries, also from the storage.
    func purgeRetained() {
        self.shared.retained.purge(nowMilliseconds: self.nowMilliseconds)
        guard self.shared.storage != nil else { return }
        for removal in self.shared.retained.takeRemovals() {
            self.journal.storeInBackground(.deleteRetained(topic: removal.topic, stamp: removal.stamp.rawValue))
        }
    }
}
