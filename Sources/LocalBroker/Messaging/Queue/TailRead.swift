/// A request to read the next messages of a session's tail.
struct TailRead: Sendable {
    var session: UInt64
    /// Reads messages with higher numbers than this.
    var after: UInt64
    var countMax: Int
    /// The memory that the messages may take in total. The first one is returned even if it is larger.
    var bytesMax: Int
    /// Whether to return messages that are waiting for disk space, instead of waiting until they are stored.
    var includesPostponed: Bool = false
    /// If set, large payloads are returned as `StoredMessage.payload`.
    var payloads: StoredPayloads?
    /// Called by the writer's task with the messages that were found.
    var reply: @Sendable ([StoredMessage]) -> Void
    /// An optional predicate. The record of a delivery may be omitted if the predicate returns false for the delivery.
    var wantsRecord: (@Sendable (Stored.Delivery) -> Bool)?
}

/// A message of a session, read from the storage.
struct StoredMessage: Sendable {
    var delivery: Stored.Delivery
    /// The message's record without `payload`; empty if it is missing from storage or was not requested.
    var record: [UInt8]
    /// Nil unless the read asked for shared payloads.
    var payload: SharedPayload?

    func withRecord<Result>(_ body: (RecordView) -> Result) -> Result {
        defer { withExtendedLifetime(self.payload) {} }
        return self.record.withUnsafeBytes { body(RecordView($0, payload: self.payload)) }
    }
}

/// A storage whose read of deliveries can stop at the end of a session.
protocol SessionDeliveryReading: Sendable {
    func readDeliveries(of session: UInt64, after message: UInt64, limit: Int) async throws -> [StoredValue]
}

extension SQLiteStorage: SessionDeliveryReading {}

extension Storage {
    /// The next messages of a session, in order.
    func page(_ read: TailRead) async throws -> [StoredMessage] {
        var deliveries: [Stored.Delivery] = []
        var bytes = 0
        for delivery in try await self.deliveries(of: read.session, after: read.after, limit: read.countMax) {
            bytes += (read.wantsRecord?(delivery) == false ? 0 : Int(delivery.size)) + SessionQueue.entryBytes
            if bytes > read.bytesMax, !deliveries.isEmpty { break }
            deliveries.append(delivery)
        }
        return try await self.messages(of: deliveries, where: read.wantsRecord, sharing: read.payloads)
    }

    /// A session's deliveries after a message, in order.
    func deliveries(of session: UInt64, after message: UInt64, limit: Int) async throws -> [Stored.Delivery] {
        // A general read continues with the following sessions, so even a short queue costs a full page.
        let values: [StoredValue] =
            if let storage = self as? any SessionDeliveryReading {
                try await storage.readDeliveries(of: session, after: message, limit: limit)
            } else {
                try await self.read(.deliveries, after: .delivery(session: session, message: message), limit: limit)
            }
        return values.compactMap { value in
            guard case .delivery(let delivery) = value, delivery.session == session else { return nil }
            return delivery
        }
    }

    /// Adds the records to deliveries.
    func messages(
        of deliveries: [Stored.Delivery],
        where isWanted: ((Stored.Delivery) -> Bool)? = nil,
        sharing payloads: StoredPayloads? = nil
    ) async throws -> [StoredMessage] {
        var records: [UInt64: StoredPayloads.Record] = [:]
        var missing: Set<UInt64> = []
        for delivery in deliveries where isWanted?(delivery) != false {
            if let record: StoredPayloads.Record = payloads?.record(of: delivery) {
                records[delivery.message] = record
            } else {
                missing.insert(delivery.message)
            }
        }
        for message in try await self.queued(missing.sorted()) {
            records[message.number] = payloads?.add(message) ?? (message.record, nil)
        }
        return deliveries.map {
            let record: StoredPayloads.Record? = records[$0.message]
            return StoredMessage(delivery: $0, record: record?.head ?? [], payload: record?.payload)
        }
    }

    private func queued(_ numbers: [UInt64]) async throws -> [Stored.Message] {
        guard !numbers.isEmpty else { return [] }
        guard let database = self as? SQLiteStorage else { return try await self.messages(numbers) }
        return try await database.queuedMessages(numbers)
    }
}
