import DunlinFiles

/// Takes a consistent snapshot of a data directory's database, while another process may be writing to it.
enum SQLiteBackup {
    /// Each step copies 16 MiB and syncs it. Much larger steps would delay a running node's writes.
    private static let pagesPerStep: CInt = 4096
    /// The extra space that SQLite may need next to an unfinished backup.
    private static let auxiliaryBytes = 1 << 20

    /// - Parameters:
    ///   - reader: the permissions with which the database and its logs are opened.
    ///   - readChangeLog: returns the present contents of the change log.
    ///   - target: a file that does not exist yet.
    ///   - onSize: called with the size of the copy before it is written.
    /// - Returns: the name of the node.
    static func copy(
        _ path: String,
        reader: PathAccess = .own,
        readChangeLog: () throws -> [UInt8],
        to target: String,
        keepsRetained: Bool,
        onSize: (Int) throws -> Void
    ) throws -> String {
        let source = try reader.perform { try Database(path: path, .readOnly) }
        // Closing can delete files next to the database. A failure is harmless, because nothing was written.
        defer { try? reader.perform(source.close) }
        let copy = try Database(path: target)
        var changeLog: [UInt8] = []
        var isCopied: Bool = false
        // Another attempt is needed only if the node has just finished applying its change log on a full disk.
        while !isCopied {
            // The change log is read before the snapshot is taken, so its records either continue the snapshot or are
            // all contained in the snapshot.
            changeLog = try reader.perform(readChangeLog)
            // All steps share one read transaction, so that they see the same state. Otherwise the backup would restart
            // after each concurrent write. Writers do not wait for this transaction.
            try source.inTransaction(.deferred) {
                // The first read opens the write-ahead log and its index, which then stay open.
                try reader.perform { try self.validate(source, path) }
                if try ChangeLogTable.isPartlyApplied(source) {
                    // This snapshot needs all records of its generation, which are intact until the generation ends.
                    changeLog = try reader.perform(readChangeLog)
                    let current: UInt64 = try reader.perform {
                        try ChangeLogTable.generation(of: Database(path: path, .readOnly))
                    }
                    guard try ChangeLogTable.generation(of: source) == current else { return }
                }
                try onSize(try self.size(of: source) + self.auxiliaryBytes + 2 * changeLog.count)
                try source.backup(to: copy, pagesPerStep: self.pagesPerStep) { try FileCopy.settle(target) }
                isCopied = true
            }
        }
        try reader.perform(source.close)
        try self.settle(copy, changeLog: changeLog, keepsRetained: keepsRetained)
        let node: String = try copy.text("SELECT value FROM setting WHERE name = 'name'") ?? ""
        try copy.close()
        return node
    }

    /// Checks that this release can read the database.
    private static func validate(_ source: Database, _ path: String) throws {
        guard try SQLiteSchema.isDunlinDatabase(source) else {
            throw BackupError("\(path) is not a Dunlin database")
        }
        let found = try source.integer("PRAGMA user_version") ?? 0
        guard found <= SQLiteSchema.version else {
            let error = StorageError.newerFormat(path: path, found: found, known: SQLiteSchema.version)
            throw BackupError("\(error)")
        }
    }

    /// The size in bytes in the present transaction, including what is still in the log.
    private static func size(of database: Database) throws -> Int {
        let pages = try database.integer("PRAGMA page_count") ?? 0
        let pageSize = try database.integer("PRAGMA page_size") ?? 0
        return pages * pageSize
    }

    /// Makes the backup independent of any log, and removes the data that would be wrong after a later restore.
    private static func settle(_ copy: Database, changeLog: [UInt8], keepsRetained: Bool) throws {
        try DatabaseCheck.run(on: copy)
        // The backup must be a single file, without a write-ahead log.
        _ = try copy.text("PRAGMA journal_mode = DELETE")
        let replay = ChangeLogReplay(changeLog, generation: try ChangeLogTable.generation(of: copy))
        try ChangeLogTable.fold(replay.writes, into: copy)
        let idName: String = Stored.Setting.directoryIDName
        var changes: [StorageChange] = [.delete(.setting(idName)), .delete(.setting(Stored.Setting.memberRecordsName))]
        if let id: String = try copy.text("SELECT value FROM setting WHERE name = '\(idName)'") {
            changes.append(.put(.setting(Stored.Setting(name: Stored.Setting.directoryOriginName, value: id))))
            try ChangeLogTable.fold([changes], into: copy)
        }
        // Wills would report clients as disconnected that may still be connected. With old receipts, a new message with
        // the same packet identifier would be mistaken for a duplicate and dropped.
        for table in ["will", "receipt"] + (keepsRetained ? [] : ["retained"]) {
            try copy.execute(sql: "DELETE FROM \(table)")
        }
    }
}
