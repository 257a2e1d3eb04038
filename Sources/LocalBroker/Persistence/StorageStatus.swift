/// The state of the storage.
package struct StorageStatus: Sendable, Equatable {
    /// The storage is full, or its health is not `working`.
    package var isFailing: Bool
    package var statistics: StorageStatistics
    /// Nil unless the database was found corrupt at startup, or a replica on this node has been found corrupt since.
    package var corruption: SQLiteStorage.Corruption?
    package var health: StorageHealth
}

/// Counters of the storage writer.
package struct StorageStatistics: Sendable, Equatable {
    /// The number of writes, and of the changes in them.
    package var batches: UInt64 = 0
    package var changes: UInt64 = 0
    package var failures: UInt64 = 0
    /// The total time that the writes took.
    package var duration = Duration.zero

    mutating func onBatch(changes: Int, duration: Duration) {
        guard changes > 0 else { return }
        self.batches += 1
        self.changes += UInt64(changes)
        self.duration += duration
    }
}
