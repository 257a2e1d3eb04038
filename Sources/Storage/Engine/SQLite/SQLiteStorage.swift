import DunlinFiles
import Support
import Synchronization

/// Stores everything in an SQLite database, in a directory that one process uses at a time.
///
/// There is one connection, on a thread of its own. Small writes are appended to a change log, `dunlin.changes`, and
/// reach the tables later, in bulk. A durable write waits until it is on the disk. Until the storage is closed, the
/// database is complete only together with the other files in the directory.
public final class SQLiteStorage: Storage {
    /// A report of corruption found in a database.
    public struct Corruption: Sendable, Equatable {
        /// A description of the corruption.
        public var reason: String
        /// The path to which the corrupt database was moved.
        public var path: String
        /// The number of values recovered into the new database.
        public var recoveredValues: Int

        package init(reason: String, path: String, recoveredValues: Int) {
            self.reason = reason
            self.path = path
            self.recoveredValues = recoveredValues
        }
    }

    package static let fileName = "dunlin.db"
    /// The database, SQLite's files and the change log.
    private static let files: [String] = [fileName, fileName + "-wal", fileName + "-shm", ChangeFile.name]
    /// How long a start may wait for the database check. Corruption that the check misses is detected when the data is
    /// read, and repaired by the next start.
    private static let checkTime = Duration.milliseconds(500)

    /// The corruption found when the database was opened, if any.
    public let corruption: Corruption?
    /// The name of the missing log file, if the database was copied from a running node without it.
    package let missingLog: String?
    /// Whether the change log lacked its end marker at startup, as happens after a power failure.
    package let hadIncompleteLog: Bool
    /// Whether the directory had been used before but contained no database when it was opened.
    package let wasMissing: Bool
    /// Whether the check at startup has covered every row.
    package let isVerified: Bool
    private let backgroundCheck: BackgroundCheck
    private let scrubbing = Mutex<Task<Void, any Error>?>(nil)
    private let tracker = Mutex(HealthTracker())
    /// The change log. Its mutex is locked only while the connection's lock is held.
    private let changeLog: Mutex<ChangeLog>
    let directory: String
    private let lock: DirectoryLock
    private let state: Mutex<State>
    private let reserve: DiskReserve
    /// Shrinks the database of a promoted replica; nil for other databases.
    private let vacuum: Mutex<IncrementalVacuum?> = Mutex(nil)

    private struct State {
        var access: DatabaseAccess
        /// The last measurement of the disk space; nil once the database has changed.
        var space: DiskSpace?
    }

    private init(_ directory: String, _ opened: OpenedDatabase, lock: DirectoryLock, wasMissing: Bool) {
        let missingChangeLog: String? = opened.changeLog.wasMissing ? ChangeFile.name : nil
        self.missingLog = opened.access.lacksLog ? SQLiteStorage.fileName + "-wal" : missingChangeLog
        self.hadIncompleteLog = opened.changeLog.wasIncomplete
        self.wasMissing = wasMissing && opened.corruption == nil
        self.isVerified = opened.isVerified
        self.backgroundCheck = BackgroundCheck(directory: directory)
        self.changeLog = Mutex(opened.changeLog)
        self.directory = directory
        self.state = Mutex(State(access: opened.access))
        self.lock = lock
        self.reserve = DiskReserve(directory: directory)
        self.corruption = opened.corruption
    }

    /// Safe on any thread, even while the disk blocks.
    package var health: StorageHealth { self.tracker.withLock { $0 }.health(at: .now) }

    private var access: DatabaseAccess { self.state.withLock { $0.access } }
    private var queue: DatabaseQueue { self.access.queue }

    /// The database was copied from a running node without its log, so the last changes are missing.
    package var lacksLog: Bool { self.missingLog != nil }

    /// Opens or creates the database in a directory.
    ///
    /// A corrupt database is renamed with the date, and its readable values are copied into a new one. On a full disk,
    /// the database can still be read, and writes resume when there is space.
    ///
    /// - Throws: `StorageError` if the directory is unusable or in use, or its format is too new.
    public static func open(directory: String) async throws -> SQLiteStorage {
        try await Self.open(directory: directory, checkTime: Self.checkTime)
    }

    /// Like `open`, but a new database supports `startShrinking`.
    package static func openShrinkable(directory: String) async throws -> SQLiteStorage {
        try await Self.open(directory: directory, checkTime: Self.checkTime, isShrinkable: true)
    }

    package static func open(
        directory: String,
        checkTime: Duration,
        isShrinkable: Bool = false
    ) async throws -> SQLiteStorage {
        let wasUsed: Bool = DirectoryLock.wasUsed(directory)
        let lock = try DirectoryLock(directory)
        try DirectoryLock.requireOwnership(of: Self.files, in: directory)
        let wasMissing: Bool = wasUsed && FileCopy.size(of: directory + "/" + Self.fileName) == 0
        DiskReserve(directory: directory).releaseIfFull()
        let opened: OpenedDatabase = try await OpenedDatabase.open(
            DatabaseRepair(directory: directory),
            checkTime: checkTime,
            isShrinkable: isShrinkable
        )
        return SQLiteStorage(directory, opened, lock: lock, wasMissing: wasMissing)
    }

    /// Whether corruption has been found that the next `open` will repair.
    package static func needsRepair(directory: String) -> Bool { DatabaseRepair(directory: directory).isRequested }

    /// Checks whether `open` would succeed, now or when the process that uses the directory ends. Changes nothing, and
    /// creates no files, which would belong to the wrong user.
    @discardableResult
    package static func check(directory: String) throws(StorageError) -> DirectoryLock.Use {
        let state = try DirectoryLock.check(directory)
        let path = directory + "/" + Self.fileName
        try DirectoryLock.requireOwnership(of: Self.files, in: directory)
        // A file without a valid header passes, because a start treats it as corrupt and renames it.
        if let header = SQLiteHeader(ofFile: path) { try SQLiteSchema.validate(header, path: path) }
        return state
    }

    // MARK: Storage

    public func write(_ changes: [StorageChange], isDurable: Bool) async throws {
        do {
            let access = try self.accessToWrite()
            try await self.confirmingCorruption(bytes: Self.recordBytes(in: changes)) { changeLog, database in
                let mustCommit: Bool = self.vacuum.withLock { $0?.needsCommit(of: changes) == true }
                if !mustCommit, try changeLog.append(changes, isDurable: isDurable, database) { return }
                try self.commit(changes, isDurable: isDurable, &changeLog, database, wal: access.log)
            }
            self.tracker.withLock { $0.onSuccess(.write) }
        } catch {
            // The connection was opened when nothing could be written, and stays read-only. It must be replaced.
            if (error as? DatabaseError)?.kind == .readOnly { self.state.withLock { $0.access.log = nil } }
            throw self.note(error, of: .write)
        }
    }

    private static func recordBytes(in changes: [StorageChange]) -> Int {
        var bytes: Int = 128 * changes.count
        for change in changes {
            if case .put(.message(let message)) = change { bytes += message.record.count }
            if case .put(.retained(let retained)) = change { bytes += retained.record.count }
        }
        return bytes
    }

    /// Writes the logged changes and further ones to the tables.
    private func commit(
        _ changes: [StorageChange],
        isDurable: Bool,
        _ changeLog: inout ChangeLog,
        _ database: Database,
        wal: DatabaseLog?
    ) throws {
        self.state.withLock { $0.space = nil }
        do {
            try changeLog.commit(changes, isDurable: isDurable, keepsLogging: true, database)
        } catch let error as DatabaseError {
            // A promoted replica has no reserve, but its host may be waiting for the space that its deletions free.
            guard self.reserve.isInUse || self.vacuum.withLock({ $0 != nil }), let wal,
                error.kind == .full || WriteObstacle.find(in: self.directory) == .full
            else { throw error }
            try changeLog.commitOnFullDisk(changes, isDurable: isDurable, reserve: self.reserve, wal: wal, database)
        }
        if let wal, wal.isDue { self.checkpoint(wal, database) }
        self.shrink(after: changes, database, log: wal)
    }

    /// Checkpoints the write-ahead log. The changes are safe in that log, so a failure only affects `health`.
    private func checkpoint(_ wal: DatabaseLog, _ database: Database) {
        do {
            try wal.checkpoint(database)
            self.tracker.withLock { $0.onSuccess(.checkpoint) }
        } catch {
            _ = self.note(error, of: .checkpoint)
        }
    }

    /// Applies the change log early. A failure loses nothing, because the next write retries the commit and reports
    /// errors.
    private func applyEarly(_ changeLog: inout ChangeLog, _ database: Database) {
        guard changeLog.policy.capacity > 0, let wal = self.access.log else { return }
        try? self.commit([], isDurable: false, &changeLog, database, wal: wal)
    }

    /// Frees the pages of logged deletions, if they would distort a measurement of the used space.
    private func applyLargeDeletions(_ changeLog: inout ChangeLog, _ database: Database) {
        changeLog.measureDeletions(database)
        if changeLog.policy.isCheckpointDueForSpace { self.applyEarly(&changeLog, database) }
    }

    /// Runs `body` on the connection's thread.
    ///
    /// - Parameter bytes: the approximate number of bytes that `body` writes.
    func withChangeLog<Value: Sendable>(
        bytes: Int = 0,
        _ body: @escaping @Sendable (inout ChangeLog, Database) throws -> Value
    ) async throws -> Value {
        try await self.queue.run { database in
            self.tracker.withLock { $0.onCallStarted(bytes: bytes, now: .now) }
            defer { self.tracker.withLock { $0.onCallEnded() } }
            return try self.changeLog.withLock { changeLog in try body(&changeLog, database) }
        }
    }

    /// Runs `body`, and requests a repair if it finds corruption. SQLite also reports a failed read as corruption, so
    /// the error counts only if it recurs on a disk that otherwise works.
    private func confirmingCorruption<Value: Sendable>(
        bytes: Int = 0,
        _ body: @escaping @Sendable (inout ChangeLog, Database) throws -> Value
    ) async throws -> Value {
        try await self.withChangeLog(bytes: bytes) { changeLog, database in
            do {
                return try body(&changeLog, database)
            } catch let error as DatabaseError where error.kind == .corrupt || error.isUnreadable {
                guard DiskProbe.succeeds(in: self.directory) else { throw error }
            }
            do {
                return try body(&changeLog, database)
            } catch let error as DatabaseError where error.kind == .corrupt || error.isUnreadable {
                self.requestRepair(after: error)
                throw error
            }
        }
    }

    private func requestRepair(after error: DatabaseError) {
        guard DatabaseRepair(directory: self.directory).request() else { return }
        self.tracker.withLock { $0.corruption = error.message }
    }

    /// Checks the whole database without delaying reads and writes. Any corruption is reported through `health`.
    package func checkInBackground(afterSeconds delay: Int = 0) {
        self.backgroundCheck.start(afterSeconds: delay) { [weak self] in self?.requestRepair(after: $0) }
    }

    /// Calls `scrub` periodically, until the storage is closed.
    package func startScrubbing(onDecay: @escaping @Sendable (Corruption) -> Void) {
        let task: Task<Void, any Error> = Task.detached { [weak self] in
            var schedule = ScrubSchedule()
            while self != nil {
                // No event reports that a storage medium has decayed, so the medium is checked periodically.
                try await Task.sleep(for: schedule.pause)
                let start: ContinuousClock.Instant = .now
                try await self?.scrub(onDecay: onDecay)
                schedule.onScrubbed(taking: .now - start)
            }
        }
        self.scrubbing.withLock { exchange(&$0, with: task) }?.cancel()
    }

    /// Checks the storage medium for decay, which the kernel's cache would hide until the next boot. A corrupt database
    /// is reported through `health`.
    ///
    /// - Parameter onDecay: called for a corrupt log, whose changes have been written again from memory.
    func scrub(onDecay: @Sendable (Corruption) -> Void) async throws {
        // Only a restart reads the logs, so they are applied while memory still has their contents. If that fails, the
        // next write retries and reports the error.
        let decayed: [String]? = try? await self.withChangeLog { changeLog, database in
            guard let wal: DatabaseLog = self.access.log else { return [] }
            if changeLog.policy.offset > 0 { try self.commit([], isDurable: true, &changeLog, database, wal: wal) }
            if wal.hasChanges { try wal.checkpoint(database) }
            // Skip the write-ahead log if it still has changes, as it does while a backup or another reader needs it.
            let logs: [String] = [ChangeFile.name] + (wal.hasChanges ? [] : [Self.fileName + "-wal"])
            return try logs.map { self.directory + "/" + $0 }.filter {
                try BlockReader.open($0)?.matchesCache() == false
            }
        }
        for path in decayed ?? [] {
            onDecay(Corruption(reason: "the medium does not return what was written", path: path, recoveredValues: 0))
        }
        if let error: DatabaseError = try await self.backgroundCheck.scrub() { self.requestRepair(after: error) }
    }

    /// After the next write, returns the space of deleted rows to the volume. The database must have been created by
    /// `openShrinkable`; otherwise this has no effect.
    package func startShrinking() async {
        // Stop the scrub, because the file cannot shrink while a scrub reads it. Wait for it to end only if the volume
        // is short of space for a second copy of the database.
        let scrub: Task<Void, any Error>? = self.scrubbing.withLock { $0.take() }
        scrub?.cancel()
        let size: Int = FileCopy.size(of: self.directory + "/" + Self.fileName)
        if DiskSpace.volume(at: self.directory)?.free ?? .max < 2 * size { _ = await scrub?.result }
        self.vacuum.withLock { $0 = IncrementalVacuum() }
    }

    private func shrink(after changes: [StorageChange], _ database: Database, log: DatabaseLog?) {
        let current: IncrementalVacuum? = self.vacuum.withLock { $0 }
        guard var vacuum = current, let log else { return }
        let free: Int = DiskSpace.volume(at: self.directory)?.free ?? .max
        // The write has been committed, and a failure only leaves the file larger.
        try? vacuum.run(after: changes, on: database, log: log, freeBytes: free)
        self.vacuum.withLock { [vacuum] in $0 = vacuum }
    }

    /// Refills the disk reserve and measures the remaining space; nil if it is unknown. After the first call, a write
    /// to a full disk may commit its deletions separately.
    package func maintainReserve() async -> DiskSpace? {
        self.reserve.beginUse()
        return try? await self.withChangeLog { changeLog, database -> DiskSpace? in
            if self.tracker.withLock({ $0.hasFault(.checkpoint) }), let wal: DatabaseLog = self.access.log {
                self.checkpoint(wal, database)
            }
            guard let volume = DiskSpace.volume(at: self.directory) else { return nil }
            if volume.changeLogCapacity == 0 { self.applyEarly(&changeLog, database) }
            self.applyLargeDeletions(&changeLog, database)
            var space: DiskSpace? = self.state.withLock { $0.space }
            space?.total = volume.total
            space?.free = volume.free
            // Appends leave the database's files unchanged, so only the volume has to be measured again.
            if changeLog.policy.capacity == 0 || space?.needsMaintenance != false {
                let measured: DiskSpace? = self.reserve.maintain(database, log: self.access.log)
                self.state.withLock { $0.space = measured }
                space = measured
            }
            space?.unapplied = changeLog.spaceNeeded
            return space
        }
    }

    /// The size of the database and of its pages in use, in bytes; nil if it is closed or unreadable.
    package func pageUse() async -> (size: Int, used: Int)? {
        try? await self.withChangeLog { changeLog, database -> (size: Int, used: Int) in
            self.applyLargeDeletions(&changeLog, database)
            let pageSize: Int = try database.integer("PRAGMA page_size") ?? 0
            let pages: Int = try database.integer("PRAGMA page_count") ?? 0
            let unused: Int = try database.integer("PRAGMA freelist_count") ?? 0
            return (pages * pageSize, (pages - unused) * pageSize)
        }
    }

    /// The connection for writing. A read-only connection is replaced as soon as the disk is writable.
    private func accessToWrite() throws -> DatabaseAccess {
        let access = self.access
        guard access.log == nil else { return access }
        self.reserve.releaseIfFull()
        if let obstacle = WriteObstacle.find(in: self.directory) { throw obstacle }
        try self.lock.settle()
        // The old connection has written nothing, so a failure to close it loses nothing.
        try? access.queue.close()
        let path = self.directory + "/" + Self.fileName
        do {
            let new = try DatabaseAccess.open(path)
            self.state.withLock { $0 = State(access: new) }
            return new
        } catch {
            // Reads must keep working, so the database is reopened read-only.
            if let old = DatabaseAccess.openToRead(path) { self.state.withLock { $0 = State(access: old) } }
            throw error
        }
    }

    public func read(_ table: StorageTable, after key: StorageKey?, limit: Int) async throws -> [StoredValue] {
        try await self.reading { changeLog, database in try changeLog.read(table, after: key, limit: limit, database) }
    }

    public func messages(_ numbers: [UInt64]) async throws -> [Stored.Message] {
        try await self.reading { changeLog, database in try changeLog.messages(numbers, database) }
    }

    /// Like `messages`, for distinct messages that deliveries refer to. A missing one shows that the table is corrupt.
    package func queuedMessages(_ numbers: [UInt64]) async throws -> [Stored.Message] {
        try await self.reading { changeLog, database in
            let messages: [Stored.Message] = try changeLog.messages(numbers, database)
            guard messages.count == numbers.count else { throw DatabaseError.corruption("a queued message is missing") }
            return messages
        }
    }

    /// Like `read`, but stops at the end of the session.
    package func readDeliveries(of session: UInt64, after message: UInt64, limit: Int) async throws -> [StoredValue] {
        try await self.reading { changeLog, database in
            try changeLog.deliveries(of: session, after: message, limit: limit, database)
        }
    }

    /// - Parameter verifies: false if the deliveries will be read before anything is sent or deleted because of them.
    package func tail(
        of session: UInt64,
        after message: UInt64,
        limit: Int,
        verifies: Bool = true
    ) async throws -> TailSummary {
        try await self.reading { changeLog, database in
            try changeLog.tail(of: session, after: message, limit: limit, verifies: verifies, database)
        }
    }

    private func reading<Value: Sendable>(
        _ body: @escaping @Sendable (inout ChangeLog, Database) throws -> Value
    ) async throws -> Value {
        do {
            let value: Value = try await self.confirmingCorruption { changeLog, database in
                if changeLog.policy.isCheckpointDueForReads { self.applyEarly(&changeLog, database) }
                return try body(&changeLog, database)
            }
            self.tracker.withLock { $0.onSuccess(.read) }
            return value
        } catch {
            throw self.note(error, of: .read)
        }
    }

    public func close() async throws {
        defer {
            self.backgroundCheck.close()
            self.lock.release()
        }
        self.scrubbing.withLock { $0.take() }?.cancel()
        self.backgroundCheck.stop()
        let access = self.access
        try await self.withChangeLog { changeLog, database in
            if access.log != nil { changeLog.retire(database) }
            changeLog.close()
        }
        if let log = access.log {
            // If this fails, the data is still complete, and the next start gives no warning.
            try? await access.queue.run { try log.end($0) }
        }
        do {
            try access.queue.close()
        } catch let error as DatabaseError {
            throw StorageError.failed(reason: Self.reason(error))
        }
    }

    /// Updates the health after a failure, and returns the error to report.
    private func note(_ error: any Error, of operation: HealthTracker.Operation) -> any Error {
        var obstacle: WriteObstacle? = error as? WriteObstacle
        var reason: String = plainDescription(of: error)
        if let error = error as? DatabaseError {
            reason = Self.reason(error)
            // SQLite does not report every lack of space as "full", so after any other error a test write finds out
            // whether the disk is full or read-only.
            if operation != .read { obstacle = error.kind == .full ? .full : WriteObstacle.find(in: self.directory) }
        } else if error is SystemCallError {
            reason = "cannot write \(ChangeFile.name): \(reason)"
        }
        let isCorrupt: Bool = self.tracker.withLock { [obstacle, reason] tracker in
            if obstacle == .full {
                tracker.onSuccess(operation)
            } else {
                tracker.onFailure(operation, reason: obstacle?.text ?? reason, now: .now)
            }
            return tracker.corruption != nil
        }
        if let obstacle { return StorageError.full(reason: obstacle.text) }
        if error is StorageError { return error }
        return StorageError.failed(
            reason: isCorrupt ? "\(reason); the next start will recover the readable data" : reason
        )
    }

    /// For tests: runs on the connection's thread.
    func inDatabase<Result: Sendable>(_ body: @escaping @Sendable (Database) throws -> Result) async throws -> Result {
        try await self.queue.run(body)
    }

    private static let isClosed =
        "cannot open the database \(SQLiteStorage.fileName); the node's user needs read and write permission"

    static func reason(_ error: DatabaseError) -> String {
        switch error.kind {
        case .full: WriteObstacle.full.text
        case .readOnly: "the database \(Self.fileName) or its directory is read-only"
        case .cannotOpen: Self.isClosed
        default: error.description
        }
    }
}
