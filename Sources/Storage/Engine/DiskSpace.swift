/// A measurement of a database and its volume, and the limits that follow from it. All sizes are in bytes.
package struct DiskSpace: Sendable, Equatable {
    /// The reserve is not allocated while the volume has more free space than this.
    private static let ampleBytes: Int = 4 << 30

    package var total: Int
    package var free: Int
    /// The size of the database, including pages that exist only in the write-ahead log (WAL).
    package var database: Int = 0
    /// Unused pages within the database.
    package var reusable: Int = 0
    var databaseFile: Int = 0
    var walFile: Int = 0
    var reserveFile: Int = 0
    /// Space that the change log and its unapplied changes will still take.
    var unapplied: Int = 0

    /// The full size of the reserve. The other limits are fractions of it.
    package var reserve: Int { min(max(self.total / 8, 256 << 10), 32 << 20) }

    /// The size to which the WAL is truncated. A checkpoint is due when the WAL reaches half this size.
    var walLimit: Int { self.reserve / 4 }

    var isWALOversized: Bool { self.walFile > self.walLimit }

    /// Whether replicas must be discarded. This happens before the node has to refuse its own messages.
    package var isTooLowForReplicas: Bool { self.free < self.replicaMargin }

    /// Whether the operator should be warned. This happens before replicas are discarded.
    package var isLow: Bool { self.free < 2 * self.replicaMargin }

    private var replicaMargin: Int { max(min(self.total / 20, 512 << 20), self.reserve) }

    /// The size limit of the change log. It is 0 when space is low, because deletions must then free space at once.
    var changeLogCapacity: Int {
        guard !self.isTooLowForReplicas, self.free >= max(2 * self.reserve, 16 << 20) else { return 0 }
        return min(self.reserve / 16, ChangeLogPolicy.capacityMax)
    }

    /// Free space after the next checkpoint has extended the database file.
    private var freeAfterCheckpoint: Int { self.free - self.unapplied - max(0, self.database - self.databaseFile) }

    /// Space for the reserve and for growth of the database.
    private var uncommitted: Int {
        self.freeAfterCheckpoint + self.reserveFile - max(0, self.walLimit - self.walFile)
    }

    /// The size that the reserve file should have now.
    var reserveTarget: Int {
        self.free > Self.ampleBytes ? self.reserveFile : max(self.reserveFile, min(self.reserve, self.uncommitted))
    }

    var needsMaintenance: Bool { self.shouldVacuum || self.isWALOversized || self.reserveTarget > self.reserveFile }

    /// The amount of new messages that the next transaction may contain.
    package var writable: Int {
        // The margin is for sessions and subscriptions, which are never refused.
        let capacity = max(0, self.uncommitted - self.reserve) + self.reusable - self.reserve / 4
        // The WAL may borrow the reserve until the next checkpoint, unless a reader prevents checkpoints.
        let workspace = self.freeAfterCheckpoint + (self.isWALOversized ? 0 : self.reserveFile) - self.reserve / 8
        // During a checkpoint, a message is in both the WAL and the database.
        return max(0, min(capacity, workspace, (workspace + self.reusable) / 2))
    }

    /// Whether the volume needs the database's unused pages back, and rebuilding the database is cheap.
    var shouldVacuum: Bool {
        self.isTooLowForReplicas && !self.isWALOversized && self.reusable >= self.reserve
            && self.database - self.reusable <= self.walLimit / 2
    }
}
