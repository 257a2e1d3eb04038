/// Copies the database of a data directory as it is at one moment, while any process may write to it.
enum SQLiteBackup {
    /// Copies 16 MiB at a time and then waits until they are on the disk. With much more, a running node's writes would
    /// have to wait behind them.
    private static let pagesPerStep: CInt = 4096
    /// The room that SQLite may need beside an unfinished copy.
    private static let bytesBeside = 1 << 20

    /// - Parameters:
    ///   - target: a file that does not exist yet.
    ///   - onSize: called with the size of the copy before it is written.
    /// - Returns: the name of the node.
    static func copy(
        _ path: String,
        to target: String,
        keepsRetained: Bool,
        onSize: (Int) throws -> Void
    ) throws -> String {
        let source = try Database(path: path, .readOnly)
        let copy = try Database(path: target)
        var node = ""
        // One transaction, so that all steps see the same state. Without it a step that finds later writes would
        // start again. Writers do not wait for it.
        try source.inTransaction(.deferred) {
            node = try self.judge(source, path)
            try onSize(try self.size(of: source) + self.bytesBeside)
            try source.backup(to: copy, pagesPerStep: self.pagesPerStep) { try FileCopy.settle(target) }
        }
        try source.close()
        try self.settle(copy, keepsRetained: keepsRetained)
        try copy.close()
        return node
    }

    /// Checks that this release can read the database.
    ///
    /// - Returns: the name of the node.
    private static func judge(_ source: Database, _ path: String) throws -> String {
        guard try SQLiteSchema.isOurs(source) else {
            throw BackupError("\(path) is not a Dunlin database")
        }
        let found = try source.integer("PRAGMA user_version") ?? 0
        guard found <= SQLiteSchema.version else {
            let error = StorageError.newerFormat(path: path, found: found, known: SQLiteSchema.version)
            throw BackupError("\(error)")
        }
        return try source.text("SELECT value FROM setting WHERE name = 'name'") ?? ""
    }

    /// The size in bytes in the present transaction, including what is still in the log.
    private static func size(of database: Database) throws -> Int {
        let pages = try database.integer("PRAGMA page_count") ?? 0
        let pageSize = try database.integer("PRAGMA page_size") ?? 0
        return pages * pageSize
    }

    /// Makes the copy independent of a log, and removes what would be wrong in an older state.
    private static func settle(_ copy: Database, keepsRetained: Bool) throws {
        let result = try copy.text("PRAGMA quick_check(1)")
        guard result == "ok" else { throw DatabaseError.damage(result ?? "the integrity check returned no result") }
        // No log beside it.
        _ = try copy.text("PRAGMA journal_mode = DELETE")
        // Wills would say that clients are gone which may still be connected. And with old receipts, a new message with
        // the same packet identifier would be taken for a repeated one and dropped.
        for table in ["will", "receipt"] + (keepsRetained ? [] : ["retained"]) {
            try copy.execute(sql: "DELETE FROM \(table)")
        }
    }
}
