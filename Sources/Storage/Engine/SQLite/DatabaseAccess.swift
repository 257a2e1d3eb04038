import Support

/// A connection to the database of a data directory.
struct DatabaseAccess: Sendable {
    let queue: DatabaseQueue
    /// Nil if the connection is read-only, because there was no space for the files that SQLite needs for writing.
    var log: DatabaseLog?
    /// The database was copied from a running node without its log, so the last changes are missing.
    let lacksLog: Bool

    /// Opens a database for reading and writing, or creates one.
    ///
    /// - Parameter isDraft: the database is written once and then renamed, so SQLite itself does the checkpoints.
    /// - Parameter isShrinkable: a new database supports `IncrementalVacuum`.
    /// - Throws: `DatabaseError`, or `StorageError` if this release cannot use the database.
    static func open(_ path: String, isDraft: Bool = false, isShrinkable: Bool = false) throws -> DatabaseAccess {
        let isWithoutLog = DatabaseLog.isMissing(of: path)
        let queue = try DatabaseQueue(path: path)
        return try queue.inDatabase { database in
            // `auto_vacuum` must be set first, because setting the journal mode writes the header, which fixes its
            // value.
            if isShrinkable { try database.execute(sql: "PRAGMA auto_vacuum = INCREMENTAL") }
            guard try database.text("PRAGMA journal_mode = WAL") == "wal" else {
                throw StorageError.notUsable(path: path, reason: "SQLite cannot use a write-ahead log in this location")
            }
            let lacksLog = try isWithoutLog && DatabaseLog.isNeeded(by: database)
            try SQLiteSchema.migrate(database, path: path)
            // Some builds of SQLite have another default.
            try database.setSyncsCommits(true)
            // Some builds overwrite freed pages, so that deleting a large message needs as much space as storing it.
            try database.execute(sql: "PRAGMA secure_delete = FAST")
            let volume = DiskSpace.volume(at: path) ?? DiskSpace(total: .max, free: 0)
            let log = isDraft ? nil : try DatabaseLog(of: database, sizeLimit: volume.walLimit)
            // If this fails, it is tried again after the next write.
            try? log?.checkpoint(database)
            return DatabaseAccess(queue: queue, log: log, lacksLog: lacksLog)
        }
    }

    /// Opens a database for reading only, when there is no space for SQLite's write-ahead log and its index.
    ///
    /// - Returns: nil if there is no database, or it would have to be migrated first.
    static func openToRead(_ path: String) -> DatabaseAccess? {
        guard FileCopy.size(of: path) > 0 else { return nil }
        let isWithoutLog = DatabaseLog.isMissing(of: path)
        let first = FileCopy.size(of: path + "-wal") > 0 ? path : Self.unchanging(path)
        for (path, access) in [(first, Database.Access.readOnly), (path, .readWrite)] {
            // The error is ignored because its cause, the lack of space, is known.
            guard let queue = try? DatabaseQueue(path: path, access) else { continue }
            // With exclusive locking, SQLite keeps the write-ahead log's index in memory and needs no file for it.
            if access == .readWrite { try? queue.inDatabase { try $0.execute(sql: "PRAGMA locking_mode = EXCLUSIVE") } }
            guard let isPresent = try? queue.inDatabase(SQLiteSchema.isPresent) else { continue }
            let lacksLog = isWithoutLog && (try? queue.inDatabase(DatabaseLog.isNeeded)) == true
            return isPresent ? DatabaseAccess(queue: queue, log: nil, lacksLog: lacksLog) : nil
        }
        return nil
    }

    /// A URI that marks the database as immutable, so that SQLite does not look for a write-ahead log.
    private static func unchanging(_ path: String) -> String {
        let name = path.utf8.map { "%" + $0.paddedHex() }.joined()
        return "file:\(name)?immutable=1"
    }
}
