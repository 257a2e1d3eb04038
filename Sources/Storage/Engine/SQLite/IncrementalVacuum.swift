/// Shrinks a database file as rows are deleted. It has no effect unless the database was created with `auto_vacuum`.
///
/// Pages that were already unused at the first call stay in the file. The work is therefore proportional to the
/// deletions, and a database that was once large does not delay a failover.
struct IncrementalVacuum: Sendable {
    /// The value of `PRAGMA auto_vacuum` for INCREMENTAL.
    private static let incrementalMode: Int = 2

    private var fewestUnusedPages: Int = .max
    private var compaction = MessageCompaction()

    /// Whether these changes must bypass the change log. Deleted messages must return their space at once, and the
    /// unused pages must be counted before the first deletion.
    func needsCommit(of changes: [StorageChange]) -> Bool {
        self.fewestUnusedPages == .max || changes.contains { if case .delete(.message) = $0 { true } else { false } }
    }

    /// Must be called outside a transaction. After a failure, the next call continues the work.
    mutating func run(after changes: [StorageChange], on database: Database, log: DatabaseLog, freeBytes: Int) throws {
        guard try database.integer("PRAGMA auto_vacuum") == Self.incrementalMode else { return }
        try self.releasePages(of: database, log: log)
        var compaction: MessageCompaction = self.compaction
        try compaction.run(after: changes, on: database, freeBytes: freeBytes) {
            if log.isDue { try log.checkpoint(database) }
            try self.releasePages(of: database, log: log)
        }
        self.compaction = compaction
    }

    private mutating func releasePages(of database: Database, log: DatabaseLog) throws {
        guard let unused = try database.integer("PRAGMA freelist_count") else { return }
        self.fewestUnusedPages = min(self.fewestUnusedPages, unused)
        // Relocated pages pass through the write-ahead log, and the file is truncated only at a checkpoint.
        let steps: Int = (unused - self.fewestUnusedPages) / log.checkpointPages
        for _ in 0..<steps {
            try database.execute(sql: "PRAGMA incremental_vacuum(\(log.checkpointPages))")
            try log.checkpoint(database)
        }
    }
}
