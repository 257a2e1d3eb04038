import CDunlinSQLite

/// The SQL function `row_checksum`, which covers the contents of a row. SQLite itself checks only its trees.
///
/// Unlike page checksums, row checksums stay valid when another program checkpoints the database, also cover the
/// write-ahead log, and can be added without rewriting the file.
enum RowChecksum {
    /// Tables that are not rewritten by the flow of messages.
    private static let longLived: [StorageTable] = [.settings, .sessions, .subscriptions, .receipts, .wills, .retained]

    /// The same result as the SQL function, but cheaper for a row that is being inserted.
    static func of(_ columns: [DatabaseValue]) -> Int32 {
        var hash = UInt64(columns.count)
        // The hash reads only within the buffers.
        for column in columns {
            switch column {
            case .null: hash = WordHash.mix(hash &+ UInt64(SQLITE_NULL), 0)
            case .integer(let number): hash = WordHash.mix(hash &+ UInt64(SQLITE_INTEGER), UInt64(bitPattern: number))
            case .text(var text):
                hash = text.withUTF8 { WordHash.mix(hash &+ UInt64(SQLITE_TEXT), bytes: UnsafeRawBufferPointer($0)) }
            case .blob(let bytes): hash = bytes.withUnsafeBytes { WordHash.mix(hash &+ UInt64(SQLITE_BLOB), bytes: $0) }
            }
        }
        return Self.fold(hash)
    }

    private static func fold(_ hash: UInt64) -> Int32 { Int32(truncatingIfNeeded: hash ^ hash >> 32) }

    static func register(with connection: OpaquePointer?) -> CInt {
        let function: @convention(c) (OpaquePointer?, CInt, UnsafeMutablePointer<OpaquePointer?>?) -> Void = {
            context,
            count,
            values in
            var hash: UInt64 = UInt64(count)
            // SQLite keeps the arguments and their bytes valid during the call.
            for index in 0..<Int(count) { hash = RowChecksum.mix(hash, values?[index]) }
            sqlite3_result_int(context, RowChecksum.fold(hash))
        }
        let flags: CInt = SQLITE_UTF8 | SQLITE_DETERMINISTIC
        return sqlite3_create_function(connection, "row_checksum", -1, flags, nil, function, nil, nil)
    }

    private static func mix(_ hash: UInt64, _ value: OpaquePointer?) -> UInt64 {
        let type: CInt = sqlite3_value_type(value)
        let seed: UInt64 = hash &+ UInt64(type)
        guard type == SQLITE_TEXT || type == SQLITE_BLOB else {
            return WordHash.mix(seed, UInt64(bitPattern: sqlite3_value_int64(value)))
        }
        let start: UnsafeRawPointer? =
            type == SQLITE_TEXT ? UnsafeRawPointer(sqlite3_value_text(value)) : sqlite3_value_blob(value)
        let count: Int = start == nil ? 0 : Int(sqlite3_value_bytes(value))
        return WordHash.mix(seed, bytes: UnsafeRawBufferPointer(start: start, count: count))
    }

    /// Gives checksums to the rows that an earlier release has written, except queued messages, of which there may be
    /// gigabytes. Without enough free space, this is left to a later start.
    static func addMissing(to database: Database, freeBytes: Int) throws {
        guard try database.integer("SELECT lacks_checksums FROM change_log") == 1 else { return }
        guard try 2 * database.usedBytes < freeBytes else { return }
        try database.inTransaction {
            for table in Self.longLived.map(TableLayout.of) {
                try database.execute(
                    sql: "UPDATE \(table.name) SET checksum = \(table.checksum) WHERE checksum IS NULL"
                )
            }
            try database.execute(sql: "UPDATE change_log SET lacks_checksums = 0")
        }
    }
}
