import DunlinFiles

/// The append-only log in front of a database's tables. Owned by the thread that holds the database connection.
///
/// A small write costs one append and at most one sync, and its changes wait in a `ChangeOverlay`. A commit applies
/// the overlay and begins a new generation in one transaction, after which the file is reused from its start.
struct ChangeLog: Sendable {
    /// Whether the database referred to a log file that did not exist at startup.
    let wasMissing: Bool
    /// Whether the log file that was found at startup lacked its end marker.
    let wasIncomplete: Bool
    private(set) var overlay: ChangeOverlay
    var policy: ChangeLogPolicy = ChangeLogPolicy()
    /// Whether there is a log file, or the database refers to one.
    private(set) var isActive: Bool
    private(set) var file: ChangeFile?
    /// Makes an appended record durable. Tests replace it to simulate a failing disk.
    var syncRecord: @Sendable (ChangeFile) throws -> Void = { try $0.sync() }
    private let directory: String
    private var fileSize: Int = 0
    private var generation: UInt64 = 0
    private var commits: UInt64
    /// Whether the last commit and all records since are on the disk.
    private var isSynced: Bool = false

    /// Recovers the changes that an earlier process left in the log. Writes nothing.
    ///
    /// - Throws: `DatabaseError.corruption` if the log shows that changes are lost.
    init(in directory: String, of database: Database) throws {
        let generation: UInt64 = try ChangeLogTable.generation(of: database)
        let contents: [UInt8]? = try ChangeFile.contents(in: directory)
        let commits: UInt64 = try ChangeLogTable.commits(of: database)
        let replay = ChangeLogReplay(contents ?? [], generation: generation, commits: commits)
        // The counter must exceed that of an ignored log. If the log's deletion does not reach the disk, the log could
        // otherwise appear to be ahead of the database later.
        self.commits = max(commits, replay.foreignCommit)
        if case .corrupt(let reason) = replay.condition { throw DatabaseError.corruption(reason) }
        self.directory = directory
        self.wasMissing = generation != 0 && contents == nil
        self.wasIncomplete = replay.condition == .incomplete && contents != nil
        self.isActive = generation != 0 || contents != nil
        self.overlay = ChangeLogTable.overlay(of: replay.writes, over: database)
        if self.isActive {
            self.fileSize = contents?.count ?? 0
            self.policy.seal()
        }
    }

    /// An upper estimate of the disk space for the rest of the file and for the unapplied rows and their index entries.
    var spaceNeeded: Int {
        let logged: Int = self.file == nil ? self.fileSize : self.policy.offset
        return max(0, self.policy.capacity - self.fileSize) + (self.overlay.count > 0 ? 4 * logged : 0)
    }

    /// - Returns: false if the changes must be committed instead.
    /// - Throws: `SystemCallError`. The changes are then not stored.
    mutating func append(_ changes: [StorageChange], isDurable: Bool, _ database: Database) throws -> Bool {
        guard let file = self.file, self.policy.mayAppend(isDurable: isDurable),
            let estimate = self.policy.estimate(changes)
        else { return false }
        let bytes: [UInt8] = changes.isEmpty ? [] : self.encode(changes, expectedBytes: estimate)
        guard self.policy.fits(bytes: bytes.count, keys: self.overlay.count + changes.count) else {
            self.policy.onFull(isMostlyLive: self.overlay.isMostlyLive)
            return false
        }
        guard try self.write(bytes, to: file, isDurable: isDurable) else { return false }
        // The next record replaces the end marker.
        self.policy.onAppended(bytes: max(0, bytes.count - ChangeRecord.headerBytes), isDurable: isDurable, now: .now)
        self.isSynced = isDurable || self.isSynced && changes.isEmpty
        if self.policy.shouldReadBounds { self.overlay.bounds = ChangeLogTable.bounds(of: database) }
        self.overlay.add(changes)
        return true
    }

    /// Tells the policy how much space the deletions since the last call would free.
    mutating func measureDeletions(_ database: Database) {
        for key in self.overlay.takeDeletedRecords() where !self.policy.isCheckpointDueForSpace {
            self.policy.onDeleted(bytes: ChangeLogTable.recordBytes(of: key, in: database))
        }
    }

    private func encode(_ changes: [StorageChange], expectedBytes: Int = 0) -> [UInt8] {
        ChangeRecord.encode(
            changes,
            generation: self.generation,
            at: self.policy.offset,
            followsSync: self.isSynced,
            expectedBytes: expectedBytes
        )
    }

    /// - Returns: false if the disk is full or read-only.
    private mutating func write(_ bytes: [UInt8], to file: ChangeFile, isDurable: Bool) throws -> Bool {
        let offset: Int = self.policy.offset
        let size: Int = self.policy.fileSize(from: self.fileSize, toAppend: bytes.count)
        do {
            if size > self.fileSize {
                try file.zero(self.fileSize..<size)
                self.fileSize = size
            }
            try file.write(bytes, at: offset)
            if isDurable { try self.syncRecord(file) }
            return true
        } catch {
            // The record may be complete despite the error. If erasing it fails too, the next commit invalidates it.
            try? file.write(self.encode([]), at: offset)
            try? file.sync()
            self.policy.seal()
            guard let failure = error as? SystemCallError, WriteObstacle(failure.code) != nil else { throw error }
            return false
        }
    }

    /// Applies the overlay and further changes to the tables in one transaction.
    ///
    /// - Parameter keepsLogging: whether later writes may be appended. Otherwise the file is removed.
    mutating func commit(_ changes: [StorageChange], isDurable: Bool, keepsLogging: Bool, _ database: Database) throws {
        // Throw if the storage is closed. It then no longer holds the directory's lock, and must not create a file.
        _ = try database.connection
        let isWanted: Bool = keepsLogging && (self.isActive || self.policy.estimate(changes) != nil)
        let capacity: Int = isWanted ? self.prepareFile() : 0
        let isActive: Bool = self.isActive
        let isEnding: Bool = isActive && capacity == 0
        let isSynced: Bool = isDurable || isEnding || (isActive && self.policy.mustSyncCommit(now: .now))
        let commits: UInt64 = self.commits + 1
        let generation: UInt64 = capacity == 0 ? 0 : LogGeneration.make(commit: commits)
        let batches: [[StorageChange]] = self.overlay.batches + [changes]
        // Forbid appends until a commit succeeds. A commit that fails may still take effect after a crash, which would
        // invalidate records appended after it.
        self.policy.seal()
        try database.setSyncsCommits(isSynced)
        try database.inTransaction {
            for batch in batches { try SQLiteStatements.apply(batch, to: database) }
            if isActive { try ChangeLogTable.setGeneration(generation, commits: commits, of: database) }
            // SQLite does not sync a transaction that writes nothing, so rewrite the version to force a write.
            if generation == 0, changes.isEmpty {
                try database.execute(sql: "PRAGMA user_version = \(SQLiteSchema.version)")
            }
        }
        self.overlay = ChangeOverlay()
        self.generation = generation
        self.commits = commits
        self.isSynced = isSynced
        self.policy.onCommitted(capacity: capacity, isSynced: isSynced)
        // The end marker is written only so that the next start can detect that the database has lost this commit.
        if capacity > 0 { try? self.file?.write(self.encode([]), at: 0) }
        guard isEnding else { return }
        self.file = nil
        self.fileSize = 0
        self.isActive = false
        ChangeFile.remove(in: self.directory)
    }

    /// Creates the log file if necessary. It must exist before the database refers to it.
    ///
    /// - Returns: the capacity of the next generation; 0 if writes must go to the tables.
    private mutating func prepareFile() -> Int {
        let capacity: Int = DiskSpace.volume(at: self.directory)?.changeLogCapacity ?? ChangeLogPolicy.capacityMax
        guard capacity > 0 else { return 0 }
        if self.file == nil { self.file = try? ChangeFile.create(in: self.directory) }
        guard self.file != nil else { return 0 }
        self.isActive = true
        return capacity
    }

    /// Commits with the help of the disk reserve, in several transactions if necessary, and removes the log.
    mutating func commitOnFullDisk(
        _ changes: [StorageChange],
        isDurable: Bool,
        reserve: DiskReserve,
        wal: DatabaseLog,
        _ database: Database
    ) throws {
        // The generation stays until the whole overlay is applied, so that a replay completes the work after a crash.
        self.policy.seal()
        try? self.file?.sync()
        for batch in self.overlay.batches {
            try reserve.retry(batch, in: database, log: wal) { part in
                try database.inTransaction {
                    try SQLiteStatements.apply(part, to: database)
                    try ChangeLogTable.markPartlyApplied(database)
                }
            }
        }
        self.overlay = ChangeOverlay()
        try reserve.retry(changes, in: database, log: wal) { part in
            try self.commit(part, isDurable: isDurable, keepsLogging: false, database)
        }
    }

    /// Applies and removes the log. If that fails, the log stays valid and is applied by the next commit or start.
    mutating func retire(_ database: Database) {
        guard self.isActive else { return }
        try? self.commit([], isDurable: true, keepsLogging: false, database)
    }

    /// Syncs and closes the log file if `retire` could not remove it.
    mutating func close() {
        try? self.file?.sync()
        self.file = nil
        self.policy.seal()
    }
}
