/// Reads values in the order of their keys.
enum SQLiteRows {
    /// Ends a query early.
    private struct PageFull: Error {}

    /// Values after a key.
    ///
    /// - Parameter messageBytesMax: a page of queued or retained messages ends with the one that reaches this total size.
    static func read(
        _ table: StorageTable,
        from key: StorageKey?,
        limit: Int,
        messageBytesMax: Int = .max,
        _ database: Database
    ) throws -> [StoredValue] {
        let keys: [String] = TableLayout.of(table).keys
        let marks = keys.map { _ in "?" }.joined(separator: ", ")
        let list = keys.joined(separator: ", ")
        let condition = key == nil ? "" : "WHERE (\(list)) > (\(marks))"
        let arguments = (key.map { self.columns(of: $0) } ?? []) + [limit.stored]
        var values: [StoredValue] = []
        var bytes: Int = 0
        do {
            try self.forEach(table, "\(condition) ORDER BY \(list) LIMIT ?", arguments, database) { value in
                values.append(value)
                bytes += value.recordBytes
                if bytes >= messageBytesMax { throw PageFull() }
            }
        } catch is PageFull {
            // The caller continues after the last value.
        }
        return values
    }

    /// Messages by their numbers.
    static func messages(_ numbers: ArraySlice<UInt64>, _ database: Database) throws -> [Stored.Message] {
        let marks = numbers.map { _ in "?" }.joined(separator: ", ")
        var messages: [Stored.Message] = []
        try self.forEach(.messages, "WHERE number IN (\(marks))", numbers.map(\.stored), database) { value in
            if case .message(let message) = value { messages.append(message) }
        }
        return messages
    }

    /// The deliveries after a delivery's key, up to the end of its session.
    static func deliveriesOfSession(after key: StorageKey, limit: Int, _ database: Database) throws -> [StoredValue] {
        var values: [StoredValue] = []
        let selection: String = "WHERE session = ? AND message > ? ORDER BY message LIMIT ?"
        try self.forEach(.deliveries, selection, self.columns(of: key) + [limit.stored], database) { values.append($0) }
        return values
    }

    /// - Throws: `DatabaseError.corruption` at a corrupt row.
    private static func forEach(
        _ table: StorageTable,
        _ selection: String,
        _ arguments: [DatabaseValue],
        _ database: Database,
        _ body: (StoredValue) throws -> Void
    ) throws {
        let layout: TableLayout = TableLayout.of(table)
        try database.forEachRow("\(layout.select(from: database)) \(selection)", arguments) { row in
            guard row.integer(layout.columnCount) == 0 as Int, let value = self.value(table, row) else {
                throw DatabaseError.corruption("corrupt row in table \(layout.name)")
            }
            try body(value)
        }
    }

    /// Summarizes a session's deliveries after a message, which is much faster than reading them.
    ///
    /// - Parameter verifies: whether to verify the row checksums. Pass false only if the rows will be read, and so
    ///   verified, before anything is sent or deleted because of them.
    static func tail(
        of session: UInt64,
        after message: UInt64,
        limit: Int,
        verifies: Bool,
        _ database: Database
    ) throws -> TailSummary {
        var tail = TailSummary()
        let isCorrupt: String = verifies ? try TableLayout.of(.deliveries).isCorrupt(in: database) : "0"
        try database.forEachRow(
            """
            SELECT message, packet_id, is_received, size, \(isCorrupt) FROM delivery WHERE session = ? AND message > ?
            ORDER BY message LIMIT ?
            """,
            [session.stored, message.stored, limit.stored]
        ) { row in
            guard let message = self.number(row, 0), let packetID: UInt16 = row.integer(1),
                let isReceived: Int = row.integer(2), let size: UInt32 = row.integer(3),
                !verifies || row.integer(4) == 0 as Int
            else { throw DatabaseError.corruption("corrupt row in table delivery") }
            tail.messages.append(message)
            tail.bytes += Int(size)
            tail.lastPacketID = packetID
            if isReceived != 0 { tail.receivedThrough = message }
        }
        return tail
    }

    static func count(_ table: StorageTable, _ database: Database) throws -> Int {
        try database.integer("SELECT count(*) FROM \(TableLayout.of(table).name)") ?? 0
    }

    static func columns(of key: StorageKey) -> [DatabaseValue] {
        switch key {
        case .setting(let name): [name.stored]
        case .session(let number), .message(let number), .will(let number): [number.stored]
        case .subscription(let session, let filter): [session.stored, filter.stored]
        case .delivery(let session, let message): [session.stored, message.stored]
        case .receipt(let session, let packetID): [session.stored, packetID.stored]
        case .retained(let topic): [topic.stored]
        }
    }

    /// A row's value; nil if a column has something that the broker never writes.
    static func value(_ table: StorageTable, _ row: Row) -> StoredValue? {
        switch table {
        case .settings:
            guard let name = row.text(0), let value = row.text(1) else { return nil }
            return .setting(Stored.Setting(name: name, value: value))
        case .sessions: return self.session(row)
        case .subscriptions: return self.subscription(row)
        case .messages:
            guard let number = self.number(row, 0), let record = row.bytes(1) else { return nil }
            return .message(Stored.Message(number: number, record: record))
        case .deliveries: return self.delivery(row)
        case .receipts:
            guard let session = self.number(row, 0), let packetID: UInt16 = row.integer(1) else { return nil }
            return .receipt(Stored.Receipt(session: session, packetID: packetID))
        case .wills:
            guard let session = self.number(row, 0), let record = row.bytes(1),
                let delay: UInt32 = row.integer(3), let dueAt = self.number(row, 4)
            else { return nil }
            let expiry: UInt32? = row.integer(2)
            return .will(
                Stored.Will(
                    session: session,
                    record: record,
                    expirySeconds: expiry,
                    delaySeconds: delay,
                    dueAt: dueAt
                )
            )
        case .retained:
            guard let topic = row.bytes(0), let record = row.bytes(1),
                let stamp: Int64 = row.integer(2)
            else { return nil }
            return .retained(Stored.Retained(topic: topic, record: record, stamp: UInt64(storedInOrder: stamp)))
        }
    }

    private static func session(_ row: Row) -> StoredValue? {
        guard let number = self.number(row, 0), let clientID = row.text(1),
            let expiry: UInt32 = row.integer(3), let disconnectedAt = self.number(row, 4)
        else { return nil }
        return .session(
            Stored.Session(
                number: number,
                clientID: clientID,
                userName: row.text(2),
                expirySeconds: expiry,
                disconnectedAt: disconnectedAt
            )
        )
    }

    private static func subscription(_ row: Row) -> StoredValue? {
        guard let session = self.number(row, 0), let filter = row.bytes(1),
            let options: UInt8 = row.integer(2), let identifier: UInt32 = row.integer(3),
            let share: UInt16 = row.integer(4)
        else { return nil }
        return .subscription(
            Stored.Subscription(
                session: session,
                filter: filter,
                options: options,
                identifier: identifier,
                share: share,
                retainedFrom: row.bytes(5)
            )
        )
    }

    private static func delivery(_ row: Row) -> StoredValue? {
        guard let session = self.number(row, 0), let message = self.number(row, 1),
            let qos: UInt8 = row.integer(2), let packetID: UInt16 = row.integer(3),
            let isReceived: Int = row.integer(4), let retain: Int = row.integer(5),
            let share: UInt16 = row.integer(6), let identifier: UInt32 = row.integer(7),
            let size: UInt32 = row.integer(8)
        else { return nil }
        return .delivery(
            Stored.Delivery(
                session: session,
                message: message,
                qos: qos,
                packetID: packetID,
                isReceived: isReceived != 0,
                retain: retain != 0,
                share: share,
                identifier: identifier,
                size: size
            )
        )
    }

    private static func number(_ row: Row, _ index: CInt) -> UInt64? {
        row.integer(index).map { UInt64(stored: $0) }
    }
}

extension StoredValue {
    /// The size of a queued or retained message; 0 for other values.
    var recordBytes: Int {
        switch self {
        case .message(let message): message.record.count
        case .retained(let retained): retained.record.count
        default: 0
        }
    }
}
