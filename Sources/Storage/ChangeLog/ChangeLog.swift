import DunlinFiles

/// The append-only log in front of a database's tables. Owned by the thread that holds the database connection.
///
/// A small write costs one append and at most one sync, and its changes wait in a `ChangeOverlay`. A commit applies
/// the overlay and begins a new generation in one transaction, after which the file is reused from its start.
struct ChangeLog: Sendable {
    /// The database needed a log file, but there was none.
    let wasMissing: Bool
    private(set) var overlay: ChangeOverlay
    var policy: ChangeLogPolicy = ChangeLogPolicy()
    /// Whether there is a log file, or the database refers to one.
    private(set) var isActive: Bool
    private(set) var file: ChangeFile?
    /// Makes an appended record durable. Tests replace it to simulate a failing disk.
    var syncRecord: @Sendable (ChangeFile) throws -> Void = { try $0.sync() }
    private let directory: String
    private var fileSize: Int = 0
    /// The seed of the next record's checksum.
    private var seed: UInt64 = 0

    /// Recovers the changes that an earlier process left in the log. Writes nothing.
    init(in directory: String, of database: Database) throws {
        let generation: UInt64 = try ChangeLogTable.generation(of: database)
        let contents: [UInt8]? = try ChangeFile.contents(in: directory)
        self.directory = directory
        self.wasMissing = generation != 0 && contents == nil
        self.isActive = generation != 0 || contents != nil
        self.overlay = ChangeLogTable.overlay(from: contents ?? [], generation: generation, over: database)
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
        let record: ChangeRecord? =
            changes.isEmpty ? nil : ChangeRecord(changes, seed: self.seed, expectedBytes: estimate)
        let bytes: [UInt8] = record?.bytes ?? []
        guard self.policy.fits(bytes: bytes.count, keys: self.overlay.count + changes.count) else {
            self.policy.onFull(isMostlyLive: self.overlay.isMostlyLive)
            return false
        }
        guard try self.write(bytes, to: file, isDurable: isDurable) else { return false }
        self.policy.onAppended(bytes: bytes.count, isDurable: isDurable, now: .now)
        if self.policy.shouldReadBounds { self.overlay.bounds = ChangeLogTable.bounds(of: database) }
        self.overlay.add(changes)
        if let record { self.seed = record.checksum }
        return true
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
            try? file.zero(offset..<(offset + ChangeRecord.headerBytes))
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
        // A closed storage no longer holds the directory's lock, so it must not create a file.
        _ = try database.connection
        let isWanted: Bool = keepsLogging && (self.isActive || self.policy.estimate(changes) != nil)
        let capacity: Int = isWanted ? self.prepareFile() : 0
        let isActive: Bool = self.isActive
        let isEnding: Bool = isActive && capacity == 0
        let isSynced: Bool = isDurable || isEnding || (isActive && self.policy.mustSyncCommit(now: .now))
        let generation: UInt64 = capacity == 0 ? 0 : UInt64.random(in: 1...UInt64(Int64.max))
        let batches: [[StorageChange]] = self.overlay.batches + [changes]
        // A commit that fails may still take effect after a crash, which would invalidate records appended after it.
        self.policy.seal()
        try database.setSyncsCommits(isSynced)
        try database.inTransaction {
            for batch in batches { try SQLiteStatements.apply(batch, to: database) }
            if isActive { try ChangeLogTable.setGeneration(generation, of: database) }
            // A transaction that writes nothing syncs nothing.
            if generation == 0, changes.isEmpty {
                try database.execute(sql: "PRAGMA user_version = \(SQLiteSchema.version)")
            }
        }
        self.overlay = ChangeOverlay()
        self.seed = generation
        self.policy.onCommitted(capacity: capacity, isSynced: isSynced)
        guard isEnding else { return }
        self.file = nil
        self.fileSize = 0
        self.isActive = false
        ChangeFile.remove(in: self.directory)
    }

    /// The file must exist before the database refers to it.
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

    /// Releases the file, if it could not be retired.
    mutating func close() {
        try? self.file?.sync()
        self.file = nil
        self.policy.seal()
    }
}
