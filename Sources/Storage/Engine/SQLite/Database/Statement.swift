import CDunlinSQLite

/// The value of a statement's parameter.
package enum DatabaseValue {
    case null
    case integer(Int64)
    case text(String)
    case blob([UInt8])
}

/// A prepared statement.
final class Statement {
    private let handle: OpaquePointer?

    init(_ sql: String, of database: Database) throws {
        var handle: OpaquePointer?
        try database.check(sqlite3_prepare_v2(try database.connection, sql, -1, &handle, nil))
        self.handle = handle
    }

    deinit {
        sqlite3_finalize(self.handle)
    }

    /// - Parameter last: a further argument, which saves growing the array.
    /// - Parameter body: called for each row, which is valid until it returns.
    func run(_ arguments: [DatabaseValue], last: DatabaseValue? = nil, _ body: (Row) throws -> Void) throws {
        let handle = self.handle
        var hasBytes: Bool = false
        defer {
            sqlite3_reset(handle)
            // A large message must not stay in memory. Other arguments are replaced by the next run.
            if hasBytes { sqlite3_clear_bindings(handle) }
        }
        for index in arguments.indices {
            switch arguments[index] {
            case .text, .blob: hasBytes = true
            case .null, .integer: break
            }
            let code = self.bind(arguments[index], at: CInt(index + 1))
            guard code == SQLITE_OK else { throw DatabaseError(code, of: nil) }
        }
        if let code: CInt = last.map({ self.bind($0, at: CInt(arguments.count + 1)) }), code != SQLITE_OK {
            throw DatabaseError(code, of: nil)
        }
        while true {
            switch sqlite3_step(handle) {
            case SQLITE_ROW: try body(Row(statement: handle))
            case SQLITE_DONE: return
            case let code: throw DatabaseError(code, of: sqlite3_db_handle(handle))
            }
        }
    }

    private func bind(_ value: DatabaseValue, at index: CInt) -> CInt {
        // This value is SQLITE_TRANSIENT, a macro that Swift does not import. It makes SQLite copy the bytes at once.
        let copies = unsafeBitCast(-1, to: sqlite3_destructor_type.self)
        switch value {
        case .null: return sqlite3_bind_null(self.handle, index)
        case .integer(let number): return sqlite3_bind_int64(self.handle, index, number)
        case .text(let text):
            return sqlite3_bind_text64(self.handle, index, text, UInt64(text.utf8.count), copies, UInt8(SQLITE_UTF8))
        case .blob(let bytes):
            // An empty array may have no address, which SQLite would take for NULL.
            guard !bytes.isEmpty else { return sqlite3_bind_zeroblob(self.handle, index, 0) }
            return sqlite3_bind_blob64(self.handle, index, bytes, UInt64(bytes.count), copies)
        }
    }
}

/// A row of a query's result. A column is nil if it is missing, has another type or is out of range, as in a corrupt
/// database.
struct Row {
    fileprivate let statement: OpaquePointer?

    @inline(__always)
    func integer<Number: FixedWidthInteger>(_ column: CInt) -> Number? {
        let value = sqlite3_column_value(self.statement, column)
        return sqlite3_value_type(value) == SQLITE_INTEGER ? Number(exactly: sqlite3_value_int64(value)) : nil
    }

    func text(_ column: CInt) -> String? { self.buffer(column).map { String(decoding: $0, as: UTF8.self) } }

    func bytes(_ column: CInt) -> [UInt8]? { self.buffer(column).map { [UInt8]($0) } }

    /// A column's bytes in SQLite's own memory. They must be copied before the next row is read.
    private func buffer(_ column: CInt) -> UnsafeRawBufferPointer? {
        let type = sqlite3_column_type(self.statement, column)
        guard type == SQLITE_BLOB || type == SQLITE_TEXT else { return nil }
        let start = sqlite3_column_blob(self.statement, column)
        let count = start == nil ? 0 : sqlite3_column_bytes(self.statement, column)
        return UnsafeRawBufferPointer(start: start, count: Int(count))
    }
}
