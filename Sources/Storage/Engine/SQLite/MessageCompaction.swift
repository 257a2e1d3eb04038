/// Packs the remaining messages of a shrinking database into fewer pages, if its volume is short of space.
///
/// Messages for different sessions share pages, and SQLite frees none of these pages until most sessions are gone.
/// Without compaction, a failover would need space for the queues twice.
struct MessageCompaction: Sendable {
    private static let bytesPerTransaction: Int = 256 << 10
    private static let messagesPerTransaction: Int = 4_096

    /// The size of the database when the messages were last counted, and their number.
    private var baseline: (bytes: Int, count: Int)?
    private var deletedCount: Int = 0

    /// Compacts the messages if necessary. Must be called after a commit, outside a transaction. After a failure, the
    /// next call starts again.
    ///
    /// - Parameter afterStep: returns the freed pages to the volume.
    mutating func run(
        after changes: [StorageChange],
        on database: Database,
        freeBytes: Int,
        afterStep: () throws -> Void
    ) throws {
        let used: Int = try database.usedBytes
        // There is nothing to gain while the volume has ample space for a second copy of the remaining data.
        guard freeBytes < 2 * used else {
            self = MessageCompaction()
            return
        }
        guard let baseline, baseline.count > 0 else { return try self.measure(database) }
        for case .delete(.message) in changes { self.deletedCount += 1 }
        let share: Double = Double(max(0, baseline.count - self.deletedCount)) / Double(baseline.count)
        // A pass rewrites all messages, so it waits until the unused space matters.
        guard used - Int(Double(baseline.bytes) * share) >= max(Self.bytesPerTransaction, freeBytes / 4) else { return }
        var after: StorageKey?
        while let last: StorageKey = try Self.rewrite(after: after, in: database) {
            after = last
            try afterStep()
        }
        try self.measure(database)
    }

    private mutating func measure(_ database: Database) throws {
        self.baseline = (try database.usedBytes, try SQLiteRows.count(.messages, database))
        self.deletedCount = 0
    }

    /// Deletes some messages and inserts them again. Returns the last one's key, or nil at the end of the table.
    private static func rewrite(after key: StorageKey?, in database: Database) throws -> StorageKey? {
        let page: [StoredValue] = try SQLiteRows.read(
            .messages,
            from: key,
            limit: Self.messagesPerTransaction,
            messageBytesMax: Self.bytesPerTransaction,
            database
        )
        guard let first: StorageKey = page.first?.key, let last: StorageKey = page.last?.key else { return nil }
        try database.inTransaction {
            let bounds: [DatabaseValue] = SQLiteRows.columns(of: first) + SQLiteRows.columns(of: last)
            try database.run("DELETE FROM message WHERE number BETWEEN ? AND ?", bounds)
            for value in page { try SQLiteStatements.apply(.put(value), to: database) }
        }
        return last
    }
}
