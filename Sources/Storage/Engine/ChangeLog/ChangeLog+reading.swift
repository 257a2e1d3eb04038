/// Reads combine the tables with the overlay. They write nothing, so they also work on a full or read-only disk.
extension ChangeLog {
    /// How many messages one statement reads.
    private static let lookupCount: Int = 100
    /// Bounds the memory for a page of large messages.
    private static let pageBytesMax: Int = 8 << 20

    mutating func read(
        _ table: StorageTable,
        after key: StorageKey?,
        limit: Int,
        _ database: Database
    ) throws -> [StoredValue] {
        self.policy.onScanned(keys: self.overlay.count(in: table))
        let bytesMax: Int = Self.pageBytesMax
        return try self.overlay.read(table, after: key, limit: limit, messageBytesMax: bytesMax) { key, count in
            try SQLiteRows.read(table, from: key, limit: count, messageBytesMax: bytesMax, database)
        }
    }

    func messages(_ numbers: [UInt64], _ database: Database) throws -> [Stored.Message] {
        var logged: [Stored.Message] = []
        var others: [UInt64] = []
        for number in numbers {
            switch self.overlay.change(ofMessage: number) {
            case .put(.message(let message))?: logged.append(message)
            case nil: others.append(number)
            default: break
            }
        }
        var stored: [Stored.Message] = []
        for start in stride(from: 0, to: others.count, by: Self.lookupCount) {
            stored += try SQLiteRows.messages(others[start...].prefix(Self.lookupCount), database)
        }
        return stored + logged
    }

    /// A session's deliveries after a message. No rows of other sessions are read.
    mutating func deliveries(
        of session: UInt64,
        after message: UInt64,
        limit: Int,
        _ database: Database
    ) throws -> [StoredValue] {
        self.policy.onScanned(keys: self.overlay.count(in: .deliveries))
        guard self.overlay.affectsDeliveries(of: session) else {
            let start: StorageKey = .delivery(session: session, message: message)
            return try SQLiteRows.deliveriesOfSession(after: start, limit: limit, database)
        }
        return try self.changedDeliveries(of: session, after: message, limit: limit, database)
    }

    mutating func tail(
        of session: UInt64,
        after message: UInt64,
        limit: Int,
        verifies: Bool,
        _ database: Database
    ) throws -> TailSummary {
        self.policy.onScanned(keys: self.overlay.count(in: .deliveries))
        guard self.overlay.affectsDeliveries(of: session) else {
            return try SQLiteRows.tail(of: session, after: message, limit: limit, verifies: verifies, database)
        }
        let page: [StoredValue] = try self.changedDeliveries(of: session, after: message, limit: limit, database)
        var tail: TailSummary = TailSummary()
        for case .delivery(let delivery) in page {
            tail.messages.append(delivery.message)
            tail.bytes += Int(delivery.size)
            tail.lastPacketID = delivery.packetID
            if delivery.isReceived { tail.receivedThrough = delivery.message }
        }
        return tail
    }

    /// The deliveries of a session that has changes in the overlay.
    private func changedDeliveries(
        of session: UInt64,
        after message: UInt64,
        limit: Int,
        _ database: Database
    ) throws -> [StoredValue] {
        let start: StorageKey = .delivery(session: session, message: message)
        return try self.overlay.read(.deliveries, after: start, limit: limit, session: session) {
            try SQLiteRows.deliveriesOfSession(after: $0 ?? start, limit: $1, database)
        }
    }
}
