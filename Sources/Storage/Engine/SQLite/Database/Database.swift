import CDunlinSQLite

/// A connection to an SQLite database, for one thread at a time.
///
/// This is a thin wrapper around SQLite's C interface. The Swift libraries for SQLite need all of Foundation, which
/// would double the size of the executable.
final class Database {
    enum Access {
        /// Creates the file if there is none.
        case readWrite
        /// The path may be a `file:` URI.
        case readOnly
    }

    enum Transaction: String {
        case deferred = "BEGIN DEFERRED"
        case immediate = "BEGIN IMMEDIATE"
    }

    private struct StopCondition {
        let isMet: () -> Bool
    }

    /// How long a statement waits for other connections.
    private static let busyMilliseconds: CInt = 5000
    /// The number of SQLite virtual machine instructions between two checks of a `StopCondition`.
    private static let progressSteps: CInt = 1000

    private var handle: OpaquePointer?
    private var statements: [String: Statement] = [:]
    /// Keyed by the address of the SQL literal, which avoids hashing the text for each row.
    private var literalStatements: [UnsafePointer<UInt8>: Statement] = [:]
    /// The prepared INSERT statement of each table. Searching this list costs less than hashing a key for each row.
    private var insertions: [(table: StorageTable, statement: Statement, hasChecksum: Bool)] = []
    private var syncsCommits: Bool?
    private var knownChecksums: Bool?

    /// Opening reads nothing, so a file that is not a database fails only at the first statement.
    init(path: String, _ access: Access = .readWrite) throws {
        let flags =
            switch access {
            case .readWrite: SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE
            case .readOnly: SQLITE_OPEN_READONLY | SQLITE_OPEN_URI
            }
        if access == .readWrite { DataPrivacy.createFile(path) }
        try self.check(sqlite3_open_v2(path, &self.handle, flags | SQLITE_OPEN_NOMUTEX, nil))
        sqlite3_extended_result_codes(self.handle, 1)
        sqlite3_busy_timeout(self.handle, Self.busyMilliseconds)
        try self.check(RowChecksum.register(with: self.handle))
        // Selects F_FULLFSYNC on Apple's systems, for commits and checkpoints. It has no effect elsewhere.
        try self.execute(sql: "PRAGMA fullfsync = ON")
    }

    deinit {
        // SQLite closes the connection once its last statement has been finalized.
        sqlite3_close_v2(self.handle)
    }

    /// The handle for SQLite's C functions.
    var connection: OpaquePointer {
        get throws {
            guard let handle = self.handle else { throw DatabaseError(SQLITE_MISUSE, "the database is closed") }
            return handle
        }
    }

    /// Whether rows have checksums. They do not in the formats of earlier releases, which can still be read, and which
    /// a backup may write to. The result is cached, so any migration must run first.
    var hasChecksums: Bool {
        get throws {
            if let known: Bool = self.knownChecksums { return known }
            let found: Bool = try self.integer("PRAGMA user_version") ?? 0 >= SQLiteSchema.firstWithChecksums
            self.knownChecksums = found
            return found
        }
    }

    /// The size of the pages that are in use.
    var usedBytes: Int {
        get throws {
            let pages: Int = try self.integer("PRAGMA page_count") ?? 0
            let unused: Int = try self.integer("PRAGMA freelist_count") ?? 0
            return (pages - unused) * (try self.integer("PRAGMA page_size") ?? 0)
        }
    }

    func close() throws {
        self.insertions = []
        self.statements = [:]
        self.literalStatements = [:]
        try self.check(sqlite3_close_v2(self.handle))
        self.handle = nil
    }

    // MARK: Statements

    /// Runs one statement or several.
    func execute(sql: String) throws {
        try self.check(sqlite3_exec(try self.connection, sql, nil, nil, nil))
    }

    /// Runs a statement that is prepared only once.
    func run(_ sql: StaticString, _ arguments: [DatabaseValue]) throws {
        if let statement = self.literalStatements[sql.utf8Start] { return try statement.run(arguments) { _ in } }
        self.literalStatements[sql.utf8Start] = try Statement("\(sql)", of: self)
        try self.run(sql, arguments)
    }

    /// Stores a row with its checksum.
    func insert(into table: StorageTable, _ columns: [DatabaseValue]) throws {
        for insertion in self.insertions where insertion.table == table {
            let checksum: DatabaseValue? = insertion.hasChecksum ? RowChecksum.of(columns).stored : nil
            return try insertion.statement.run(columns, last: checksum) { _ in }
        }
        let statement = try Statement(TableLayout.of(table).insert(into: self), of: self)
        self.insertions.append((table, statement, try self.hasChecksums))
        try self.insert(into: table, columns)
    }

    /// Runs a query that is prepared only once.
    func forEachRow(_ sql: String, _ arguments: [DatabaseValue] = [], _ body: (Row) throws -> Void) throws {
        let statement = try self.statements[sql] ?? Statement(sql, of: self)
        self.statements[sql] = statement
        try statement.run(arguments, body)
    }

    /// The first column of a query's only row.
    func integer(_ sql: String) throws -> Int? { try self.value(sql) { $0.integer(0) } }

    /// The first column of a query's only row.
    func text(_ sql: String) throws -> String? { try self.value(sql) { $0.text(0) } }

    /// Runs a query without caching its statement, because some pragmas take effect when they are prepared.
    private func value<Value>(_ sql: String, _ read: (Row) -> Value?) throws -> Value? {
        var value: Value?
        try Statement(sql, of: self).run([]) { value = value ?? read($0) }
        return value
    }

    /// Sets whether commits wait for the disk.
    func setSyncsCommits(_ syncs: Bool) throws {
        guard self.syncsCommits != syncs else { return }
        try self.execute(sql: "PRAGMA synchronous = \(syncs ? "FULL" : "NORMAL")")
        self.syncsCommits = syncs
    }

    /// Runs `body` in a transaction, which is rolled back if it throws.
    func inTransaction(_ kind: Transaction = .immediate, _ body: () throws -> Void) throws {
        try self.execute(sql: kind.rawValue)
        do {
            try body()
            try self.execute(sql: "COMMIT")
        } catch {
            // After some errors, SQLite has already rolled back, so a failure of this ROLLBACK is ignored.
            try? self.execute(sql: "ROLLBACK")
            throw error
        }
    }

    /// Statements of `body` fail with `SQLITE_INTERRUPT` once `shouldStop` returns true.
    func until<Value>(_ shouldStop: @escaping () -> Bool, _ body: () throws -> Value) throws -> Value {
        let connection = try self.connection
        var condition = StopCondition(isMet: shouldStop)
        // SQLite has the pointer only until this closure returns.
        return try withUnsafeMutablePointer(to: &condition) { condition in
            sqlite3_progress_handler(
                connection,
                Self.progressSteps,
                { $0?.load(as: StopCondition.self).isMet() == true ? 1 : 0 },
                condition
            )
            defer { sqlite3_progress_handler(connection, 0, nil, nil) }
            return try body()
        }
    }

    /// Replaces the contents of `target` with the contents of this database.
    func backup(to target: Database, pagesPerStep: CInt = -1, afterStep: () throws -> Void = {}) throws {
        guard let backup = sqlite3_backup_init(try target.connection, "main", try self.connection, "main") else {
            throw DatabaseError(sqlite3_extended_errcode(target.handle), of: target.handle)
        }
        // The result of this call only repeats the error of a step, so it is ignored.
        defer { sqlite3_backup_finish(backup) }
        var code = SQLITE_OK
        while code != SQLITE_DONE {
            code = sqlite3_backup_step(backup, pagesPerStep)
            guard code == SQLITE_OK || code == SQLITE_DONE else { throw DatabaseError(code, of: nil) }
            try afterStep()
        }
    }

    func check(_ code: CInt) throws {
        if code != SQLITE_OK { throw DatabaseError(code, of: self.handle) }
    }
}

@available(*, unavailable)
extension Database: Sendable {}
