/// The statements that carry out changes. Each is prepared once by the connection that it runs on.
enum SQLiteStatements {
    /// Applies changes, with messages and deliveries in key order. Appended rows fill their pages, so fewer pages are
    /// written.
    static func apply(_ changes: [StorageChange], to database: Database) throws {
        var order: [(session: UInt64, message: UInt64, index: Int)] = []
        var others: [Int] = []
        for index in changes.indices {
            switch changes[index] {
            case .put(.message(let message)): order.append((0, message.number, index))
            case .delete(.message(let number)): order.append((0, number, index))
            case .put(.delivery(let delivery)): order.append((delivery.session, delivery.message, index))
            case .delete(.delivery(let session, let message)): order.append((session, message, index))
            default: others.append(index)
            }
        }
        var remaining: ArraySlice<Int> = ArraySlice(order.sorted(by: { $0 < $1 }).map(\.index) + others)
        while let index: Int = remaining.popFirst() {
            var range: DeletionRange? = DeletionRange(changes[index])
            let count: Int = remaining.count
            while let next = remaining.first.flatMap({ DeletionRange(changes[$0]) }), range?.extend(with: next) == true
            {
                remaining.removeFirst()
            }
            if let range, remaining.count < count {
                try range.apply(to: database)
            } else {
                try self.apply(changes[index], to: database)
            }
        }
    }

    static func apply(_ change: StorageChange, to database: Database) throws {
        switch change {
        case .put(let value): try self.put(value, into: database)
        case .delete(let key): try self.delete(key, from: database)
        case .deleteSession(let number):
            for statement: StaticString in [
                "DELETE FROM session WHERE number = ?", "DELETE FROM subscription WHERE session = ?",
                "DELETE FROM delivery WHERE session = ?", "DELETE FROM receipt WHERE session = ?",
                "DELETE FROM will WHERE session = ?",
            ] {
                try database.run(statement, [number.stored])
            }
        case .deleteRetained(let topic, let stamp):
            try database.run(
                "DELETE FROM retained WHERE topic = ? AND stamp <= ?",
                [topic.stored, stamp.storedInOrder]
            )
        }
    }

    private static func put(_ value: StoredValue, into database: Database) throws {
        switch value {
        case .setting(let value):
            try database.insert(into: .settings, [value.name.stored, value.value.stored])
        case .session(let value):
            try database.insert(
                into: .sessions,
                [
                    value.number.stored, value.clientID.stored, value.userName?.stored ?? .null,
                    value.expirySeconds.stored,
                    value.disconnectedAt.stored,
                ]
            )
        case .subscription(let value):
            try database.insert(
                into: .subscriptions,
                [
                    value.session.stored, value.filter.stored, value.options.stored, value.identifier.stored,
                    value.share.stored,
                    value.retainedFrom?.stored ?? .null,
                ]
            )
        case .message(let value):
            try database.insert(
                into: .messages,
                [value.number.stored, value.record.stored]
            )
        case .delivery(let value):
            try database.insert(
                into: .deliveries,
                [
                    value.session.stored, value.message.stored, value.qos.stored, value.packetID.stored,
                    value.isReceived.stored,
                    value.retain.stored, value.share.stored, value.identifier.stored, value.size.stored,
                ]
            )
        case .receipt(let value):
            try database.insert(
                into: .receipts,
                [value.session.stored, value.packetID.stored]
            )
        case .will(let value):
            try database.insert(
                into: .wills,
                [
                    value.session.stored, value.record.stored, value.expirySeconds?.stored ?? .null,
                    value.delaySeconds.stored,
                    value.dueAt.stored,
                ]
            )
        case .retained(let value):
            if value.record.isEmpty, try database.hasChecksums, try self.replaceRow(withTombstone: value, in: database)
            {
                return
            }
            try database.insert(
                into: .retained,
                [value.topic.stored, value.record.stored, value.stamp.storedInOrder]
            )
        }
    }

    /// SQLite frees pages when rows are deleted, but not when they shrink. Reusing the rowid puts the tombstone where the
    /// message was, so that it needs no additional space.
    ///
    /// - Returns: false if the topic has no older row.
    private static func replaceRow(withTombstone value: Stored.Retained, in database: Database) throws -> Bool {
        let arguments: [DatabaseValue] = [value.topic.stored, value.stamp.storedInOrder]
        var found: Int64?
        try database.forEachRow("SELECT rowid FROM retained WHERE topic = ? AND stamp <= ?", arguments) { row in
            found = row.integer(0)
        }
        guard let rowID = found else { return false }
        try database.run("DELETE FROM retained WHERE rowid = ?", [rowID.stored])
        try database.run(
            """
            INSERT INTO retained (topic, stamp, rowid, record, checksum)
            VALUES (?1, ?2, ?3, x'', row_checksum(?1, x'', ?2))
            """,
            arguments + [rowID.stored]
        )
        return true
    }

    private static func delete(_ key: StorageKey, from database: Database) throws {
        switch key {
        case .setting(let name): try database.run("DELETE FROM setting WHERE name = ?", [name.stored])
        case .session(let number): try database.run("DELETE FROM session WHERE number = ?", [number.stored])
        case .subscription(let session, let filter):
            try database.run(
                "DELETE FROM subscription WHERE session = ? AND filter = ?",
                [session.stored, filter.stored]
            )
        case .message(let number): try database.run("DELETE FROM message WHERE number = ?", [number.stored])
        case .delivery(let session, let message):
            try database.run(
                "DELETE FROM delivery WHERE session = ? AND message = ?",
                [session.stored, message.stored]
            )
        case .receipt(let session, let packetID):
            try database.run(
                "DELETE FROM receipt WHERE session = ? AND packet_id = ?",
                [session.stored, packetID.stored]
            )
        case .will(let session): try database.run("DELETE FROM will WHERE session = ?", [session.stored])
        case .retained(let topic): try database.run("DELETE FROM retained WHERE topic = ?", [topic.stored])
        }
    }
}

extension UInt64 {
    /// An encoding that preserves the order of all unsigned numbers. Stamps need it, because a peer may send any value.
    var storedInOrder: DatabaseValue { (self ^ 1 << 63).stored }

    package init(stored: Int64) { self.init(bitPattern: stored) }

    package init(storedInOrder: Int64) { self = UInt64(bitPattern: storedInOrder) ^ 1 << 63 }
}

extension FixedWidthInteger {
    /// The encoding for numbers that the broker assigns, which never come near `Int64.max`.
    package var stored: DatabaseValue { .integer(Int64(truncatingIfNeeded: self)) }
}

extension Bool {
    package var stored: DatabaseValue { .integer(self ? 1 : 0) }
}

extension String {
    package var stored: DatabaseValue { .text(self) }
}

extension [UInt8] {
    package var stored: DatabaseValue { .blob(self) }
}
