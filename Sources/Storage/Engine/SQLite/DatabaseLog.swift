import CDunlinSQLite
import Synchronization

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The write-ahead log of a database, `dunlin.db-wal`. Changes go there first. A *checkpoint* moves them into the
/// database, some megabytes at a time.
///
/// If the database of a running node is copied without its log, the copy looks complete but lacks the latest changes,
/// and SQLite cannot detect that. So each checkpoint sets a flag in the database, and the first write to the new log
/// clears it. A reader of both files sees no flag, as after a crash or in a backup through SQLite's API. A normal stop
/// checkpoints the whole log and leaves no flag.
final class DatabaseLog: Sendable {
    private struct State {
        /// The pages in the log after the last write, and how many of them the last checkpoint has moved.
        var pages = 0
        var checkpointed = 0
        /// The flag is set in the database, and cleared in the log.
        var isFlagged = false
        var lastCheckpoint: ContinuousClock.Instant = .now
    }

    /// The largest number of pages between checkpoints. The value is SQLite's own default.
    private static let pagesMax = 1000
    /// A write after this interval triggers a checkpoint. With few writes, the log would otherwise grow for hours, and
    /// one corrupt page would hide all later ones.
    private static let intervalMax: Duration = .seconds(600)

    private let state = Mutex(State())
    /// The number of pages after which a checkpoint is due.
    let checkpointPages: Int

    /// Takes over checkpointing from SQLite.
    ///
    /// - Parameters:
    ///   - database: must be in WAL mode.
    ///   - sizeLimit: the size in bytes to which the log is truncated after a checkpoint.
    init(of database: Database, sizeLimit: Int) throws {
        self.checkpointPages = min(Self.pagesMax, sizeLimit / 2 / 4096)
        try database.execute(sql: "PRAGMA journal_size_limit = \(sizeLimit)")
        // The connection may outlive every other reference to this object, so the object, which is small, is leaked.
        let context = Unmanaged.passRetained(self).toOpaque()
        sqlite3_wal_hook(
            try database.connection,
            { context, _, _, pages in
                guard let context else { return SQLITE_OK }
                let log = Unmanaged<DatabaseLog>.fromOpaque(context).takeUnretainedValue()
                log.state.withLock { $0.pages = Int(pages) }
                return SQLITE_OK
            },
            context
        )
    }

    /// Whether the log has more than the page that clears the flag.
    var hasChanges: Bool { self.state.withLock { $0.pages > 1 } }

    /// Whether it is time for a checkpoint.
    var isDue: Bool {
        self.state.withLock { state in
            // The log has restarted since the last checkpoint.
            if state.pages < state.checkpointed { state.checkpointed = 0 }
            return !state.isFlagged || state.pages - state.checkpointed >= self.checkpointPages
                || ContinuousClock.now - state.lastCheckpoint >= Self.intervalMax
        }
    }

    /// Moves the log into the database, and leaves the flag set there to show that the database is incomplete without
    /// its log.
    ///
    /// - Throws: `DatabaseError`. No data is lost, since the changes are still in the log.
    func checkpoint(_ database: Database) throws {
        self.state.withLock { state in
            state.checkpointed = state.pages
            state.isFlagged = false
            state.lastCheckpoint = .now
        }
        try database.execute(sql: "CREATE TABLE IF NOT EXISTS log (is_apart INTEGER NOT NULL)")
        try self.setFlag(true, database)
        try database.execute(sql: "PRAGMA wal_checkpoint(PASSIVE)")
        try self.setFlag(false, database)
        self.state.withLock { $0.isFlagged = true }
    }

    /// Empties the log and truncates it to its size limit, even if it has no room to grow. If a reader still needs the
    /// log or the checkpoint fails, the log is left unchanged.
    func restart(_ database: Database) {
        var pages: Int32 = 0
        var moved: Int32 = 0
        guard let connection = try? database.connection,
            sqlite3_wal_checkpoint_v2(connection, "main", SQLITE_CHECKPOINT_PASSIVE, &pages, &moved) == SQLITE_OK,
            moved == pages
        else { return }
        try? self.checkpoint(database)
    }

    /// Clears a flag that a failed checkpoint may have left set in the log. Call this before the database is closed,
    /// because closing moves the whole log into the database, which must then have no flag.
    func end(_ database: Database) throws {
        guard !self.state.withLock({ $0.isFlagged }) else { return }
        try self.setFlag(false, database)
    }

    private func setFlag(_ isApart: Bool, _ database: Database) throws {
        try database.inTransaction {
            try database.execute(sql: "DELETE FROM log; INSERT INTO log VALUES (\(isApart ? 1 : 0))")
        }
    }

    // MARK: Detecting a missing log

    /// Whether a database in WAL mode has no log file. A missing log is often normal; see `isNeeded`. Must be called
    /// before the database is opened.
    static func isMissing(of path: String) -> Bool {
        // An empty log is left by an attempt to open the database without room.
        guard FileCopy.size(of: path + "-wal") == 0, let file = fopen(path, "r") else { return false }
        defer { fclose(file) }
        var header = [UInt8](repeating: 0, count: 20)
        guard fread(&header, 1, header.count, file) == header.count else { return false }
        // The header says that the database uses a log. Copies by `node backup` do not.
        return header[18] == 2 && header[19] == 2
    }

    /// Whether a database is incomplete without its log.
    static func isNeeded(by database: Database) throws -> Bool {
        var tables: [String?] = []
        try database.forEachRow("SELECT name FROM sqlite_master WHERE type = 'table'") { tables.append($0.text(0)) }
        // All tables of a new database are only in its log at first.
        if tables.isEmpty { return true }
        // Earlier releases set no flag.
        guard try SQLiteSchema.isDunlinDatabase(database), tables.contains("log") else { return false }
        return try database.integer("SELECT is_apart FROM log") == 1
    }
}
