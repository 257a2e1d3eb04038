import DunlinFiles
import Support
import Synchronization

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Stores everything in an SQLite database, in a directory that one process uses at a time.
///
/// There is one connection, on a thread of its own. Small writes are appended to a change log, `dunlin.changes`, and
/// reach the tables later, in bulk. A durable write waits until it is on the disk. Until the storage is closed, the
/// database is complete only together with the other files in the directory.
public final class SQLiteStorage: Storage {
    /// What was wrong with the database that was found.
    public struct Damage: Sendable, Equatable {
        public var reason: String
        /// Where the damaged database is now.
        public var path: String
        /// How many values could be read and copied into the new one.
        public var kept: Int
    }

    package static let fileName = "dunlin.db"
    /// The database, SQLite's files and the change log.
    private static let files: [String] = [fileName, fileName + "-wal", fileName + "-shm", ChangeFile.name]
    /// How long a start may wait for the check of a large database. Damage that it does not find in time shows when it
    /// is read, and then the next start checks all of it.
    private static let checkTime = Duration.milliseconds(500)
    /// An empty file that says so.
    private static let suspectName = fileName + ".suspect"

    /// Nil if the database was not damaged.
    public let damage: Damage?
    /// The name of a log file without which the database was copied from a running node.
    package let missingLog: String?
    /// Locked only while the connection is held.
    private let changeLog: Mutex<ChangeLog>
    private let directory: String
    private let lock: DirectoryLock
    private let state: Mutex<State>
    private let reserve: DiskReserve
    /// Set for a broker's own database. Replicas have no reserve.
    private let usesReserve: Atomic<Bool> = Atomic(false)
    /// Set for a promoted replica.
    private let vacuum: Mutex<IncrementalVacuum?> = Mutex(nil)

    private struct State {
        var access: DatabaseAccess
        /// The last measurement, until the database changes.
        var space: DiskSpace?
    }

    private init(
        _ directory: String,
        _ access: DatabaseAccess,
        _ changeLog: ChangeLog,
        lock: DirectoryLock,
        damage: Damage?
    ) {
        let missingChangeLog: String? = changeLog.wasMissing ? ChangeFile.name : nil
        self.missingLog = access.lacksLog ? SQLiteStorage.fileName + "-wal" : missingChangeLog
        self.changeLog = Mutex(changeLog)
        self.directory = directory
        self.state = Mutex(State(access: access))
        self.lock = lock
        self.reserve = DiskReserve(directory: directory)
        self.damage = damage
    }

    private var access: DatabaseAccess { self.state.withLock { $0.access } }
    private var queue: DatabaseQueue { self.access.queue }

    /// The database was copied from a running node without its log, so the last changes are missing.
    package var lacksLog: Bool { self.missingLog != nil }

    /// Opens the database of a directory, or creates one. A damaged database is renamed, with the date, and what can be
    /// read of it is copied into a new one. Without room on the disk a database can still be read, and is written to as
    /// soon as there is room.
    ///
    /// - Throws: `StorageError`.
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
        let lock = try DirectoryLock(directory)
        try DirectoryLock.requireOwnership(of: Self.files, in: directory)
        let path = directory + "/" + Self.fileName
        DiskReserve(directory: directory).releaseIfFull()
        do {
            if DamagedDatabase.hasSuccessor(path) {
                return try await Self.install(
                    directory,
                    lock,
                    reason: "the process exited while the database was being replaced"
                )
            }
            let access = try DatabaseAccess.open(path, isShrinkable: isShrinkable)
            let isSuspect = (try? FileManager.default.removeItem(atPath: "\(directory)/\(Self.suspectName)")) != nil
            if let reason = try await Self.check(access.queue, within: isSuspect ? nil : checkTime) {
                try access.queue.close()
                throw DatabaseError.damage(reason)
            }
            return try await Self.recover(directory, access, lock: lock)
        } catch let error as DatabaseError where error.kind == .damaged {
            return try await Self.replace(directory, lock, reason: error.message)
        } catch let error as DatabaseError {
            guard let obstacle = WriteObstacle.find(in: directory) else {
                throw StorageError.notUsable(path: directory, reason: Self.reason(error))
            }
            return try await Self.openToRead(directory, lock, obstacle)
        }
    }

    /// Replays the change log, and applies it if the database is writable.
    private static func recover(
        _ directory: String,
        _ access: DatabaseAccess,
        lock: DirectoryLock,
        damage: Damage? = nil
    ) async throws -> SQLiteStorage {
        do {
            let changeLog: ChangeLog = try await access.queue.run { database in
                var changeLog: ChangeLog = try ChangeLog(in: directory, of: database)
                if access.log != nil { changeLog.retire(database) }
                return changeLog
            }
            return SQLiteStorage(directory, access, changeLog, lock: lock, damage: damage)
        } catch {
            // The first error is the one to report.
            try? access.queue.close()
            guard let error = error as? SystemCallError else { throw error }
            throw StorageError.notUsable(path: directory, reason: "cannot read \(ChangeFile.name): \(error)")
        }
    }

    /// Checks whether `open` would succeed, now or when the process that uses the directory ends. Changes nothing, and
    /// creates no files, which would belong to the wrong user.
    @discardableResult
    package static func check(directory: String) throws(StorageError) -> DirectoryLock.Use {
        let state = try DirectoryLock.check(directory)
        let path = directory + "/" + Self.fileName
        try DirectoryLock.requireOwnership(of: Self.files, in: directory)
        // If it is not a database, a start will treat it as damaged and rename it.
        if let header = SQLiteHeader(ofFile: path) { try SQLiteSchema.judge(header, path: path) }
        return state
    }

    private static func openToRead(
        _ directory: String,
        _ lock: DirectoryLock,
        _ obstacle: WriteObstacle
    ) async throws -> SQLiteStorage {
        guard let access = DatabaseAccess.openToRead(directory + "/" + Self.fileName) else {
            throw StorageError.notUsable(
                path: directory,
                reason:
                    """
                    \(obstacle.text), so the database cannot be created or upgraded; \(obstacle.remedy), or use \
                    another directory
                    """
            )
        }
        do {
            if let reason = try await Self.check(access.queue, within: Self.checkTime) {
                throw DatabaseError.damage(reason)
            }
            return try await Self.recover(directory, access, lock: lock)
        } catch is DatabaseError {
            throw StorageError.notUsable(
                path: directory,
                reason:
                    """
                    its database is corrupt and \(obstacle.text); \(obstacle.remedy) so that the database can be \
                    rebuilt
                    """
            )
        }
    }

    /// Looks for damage; nil if none was found.
    private static func check(_ queue: DatabaseQueue, within time: Duration?) async throws -> String? {
        do {
            let result = try await queue.run { database in
                let check = { try database.text("PRAGMA quick_check(1)") }
                guard let time else { return try check() }
                return try database.within(time, check)
            }
            return result == "ok" ? nil : result ?? "the integrity check returned no result"
        } catch let error as DatabaseError where error.kind == .interrupted {
            return nil
        }
    }

    /// Copies what can be read into a new database, which then replaces the damaged one. At each moment one of the two
    /// is there in full, even if the process or the power fails.
    private static func replace(
        _ directory: String,
        _ lock: DirectoryLock,
        reason: String
    ) async throws -> SQLiteStorage {
        let path = directory + "/" + Self.fileName
        do {
            let draft = try DamagedDatabase.beginDraft(path)
            let queue = try DatabaseAccess.open(draft, isDraft: true).queue
            try await queue.run { database in
                try DamagedDatabase.salvage(path, changeLog: ChangeFile.contents(in: directory) ?? [], into: database)
            }
            // Closing has moved the whole log into the database.
            try queue.close()
            try DamagedDatabase.makeSuccessor(of: path)
        } catch {
            // An incomplete draft only wastes room.
            _ = try? DamagedDatabase.beginDraft(path)
            let reason = (error as? DatabaseError).map(Self.reason) ?? plainDescription(of: error)
            throw StorageError.notUsable(
                path: path,
                reason: "the database is corrupt and cannot be replaced: \(reason)"
            )
        }
        return try await Self.install(directory, lock, reason: reason)
    }

    private static func install(
        _ directory: String,
        _ lock: DirectoryLock,
        reason: String
    ) async throws -> SQLiteStorage {
        let path = directory + "/" + Self.fileName
        let aside: String
        do {
            aside = try DamagedDatabase.install(path, changeLog: ChangeFile.path(in: directory))
        } catch {
            throw StorageError.notUsable(
                path: path,
                reason: "the database is corrupt and cannot be renamed: \(plainDescription(of: error))"
            )
        }
        let access = try DatabaseAccess.open(path)
        let kept = try await access.queue.run { try DamagedDatabase.count($0) }
        return try await Self.recover(
            directory,
            access,
            lock: lock,
            damage: Damage(reason: reason, path: aside, kept: kept)
        )
    }

    // MARK: Storage

    public func write(_ changes: [StorageChange], isDurable: Bool) async throws {
        do {
            let access = try self.accessToWrite()
            try await self.withChangeLog { changeLog, database in
                let isShrinking: Bool = self.vacuum.withLock { $0 != nil }
                if !isShrinking, try changeLog.append(changes, isDurable: isDurable, database) { return }
                try self.commit(changes, isDurable: isDurable, &changeLog, database, wal: access.log)
            }
        } catch let error as SystemCallError {
            throw StorageError.failed(reason: "cannot write \(ChangeFile.name): \(error)")
        } catch let error as DatabaseError {
            // The connection was opened when nothing could be written, and stays read-only. It must be replaced.
            if error.kind == .readOnly { self.state.withLock { $0.access.log = nil } }
            // SQLite knows only one of the errors that mean a lack of room.
            if error.kind == .full { throw StorageError.full(reason: Self.reason(error)) }
            if let obstacle = WriteObstacle.find(in: self.directory) { throw StorageError.full(reason: obstacle.text) }
            throw self.failure(error)
        }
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
        // A shrinking database must return the space of deleted rows at once.
        let keepsLogging: Bool = self.vacuum.withLock { $0 == nil }
        do {
            try changeLog.commit(changes, isDurable: isDurable, keepsLogging: keepsLogging, database)
        } catch let error as DatabaseError {
            guard self.usesReserve.load(ordering: .relaxed), let wal,
                error.kind == .full || WriteObstacle.find(in: self.directory) == .full
            else { throw error }
            try changeLog.commitOnFullDisk(changes, isDurable: isDurable, reserve: self.reserve, wal: wal, database)
        }
        // The changes are safe in the write-ahead log, so a failed checkpoint is no failure.
        if let wal, wal.isDue { try? wal.checkpoint(database) }
        self.shrink(database, log: wal)
    }

    /// Applies the change log early. A failure loses nothing, and the next write repeats and reports it.
    private func applyEarly(_ changeLog: inout ChangeLog, _ database: Database) {
        guard changeLog.policy.capacity > 0, let wal = self.access.log else { return }
        try? self.commit([], isDurable: false, &changeLog, database, wal: wal)
    }

    /// Runs `body` on the connection's thread.
    func withChangeLog<Value: Sendable>(
        _ body: @escaping @Sendable (inout ChangeLog, Database) throws -> Value
    ) async throws -> Value {
        try await self.queue.run { database in
            try self.changeLog.withLock { changeLog in try body(&changeLog, database) }
        }
    }

    /// After the next write, returns the space of deleted rows to the volume. The database must have been created by
    /// `openShrinkable`; otherwise this has no effect.
    package func startShrinking() {
        self.vacuum.withLock { $0 = IncrementalVacuum() }
    }

    private func shrink(_ database: Database, log: DatabaseLog?) {
        let current: IncrementalVacuum? = self.vacuum.withLock { $0 }
        guard var vacuum = current, let log else { return }
        // The write has been committed, and a failure only leaves the file larger.
        try? vacuum.run(on: database, log: log)
        self.vacuum.withLock { [vacuum] in $0 = vacuum }
    }

    /// Refills the disk reserve and measures the remaining space; nil if it is unknown. After the first call, a write
    /// to a full disk may commit its deletions separately.
    package func maintainReserve() async -> DiskSpace? {
        self.usesReserve.store(true, ordering: .relaxed)
        return try? await self.withChangeLog { changeLog, database -> DiskSpace? in
            guard let volume = DiskSpace.volume(at: self.directory) else { return nil }
            if volume.changeLogCapacity == 0 { self.applyEarly(&changeLog, database) }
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

    /// The connection. A read-only one is replaced as soon as there is room.
    private func accessToWrite() throws -> DatabaseAccess {
        let access = self.access
        guard access.log == nil else { return access }
        self.reserve.releaseIfFull()
        if let obstacle = WriteObstacle.find(in: self.directory) { throw StorageError.full(reason: obstacle.text) }
        try self.lock.settle()
        // Nothing was written with it, so nothing can be lost.
        try? access.queue.close()
        let path = self.directory + "/" + Self.fileName
        do {
            let new = try DatabaseAccess.open(path)
            self.state.withLock { $0 = State(access: new) }
            return new
        } catch {
            // It must still be possible to read.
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

    package func tail(of session: UInt64, after message: UInt64, limit: Int) async throws -> TailSummary {
        try await self.reading { changeLog, database in
            try changeLog.tail(of: session, after: message, limit: limit, database)
        }
    }

    private func reading<Value: Sendable>(
        _ body: @escaping @Sendable (inout ChangeLog, Database) throws -> Value
    ) async throws -> Value {
        do {
            return try await self.withChangeLog { changeLog, database in
                if changeLog.policy.isCheckpointDueForReads { self.applyEarly(&changeLog, database) }
                return try body(&changeLog, database)
            }
        } catch let error as DatabaseError {
            throw self.failure(error)
        }
    }

    public func close() async throws {
        defer { self.lock.release() }
        let access = self.access
        try await self.withChangeLog { changeLog, database in
            if access.log != nil { changeLog.retire(database) }
            changeLog.close()
        }
        if let log = access.log {
            // If this fails, the data are complete all the same, and the next start gives no warning.
            try? await access.queue.run { try log.end($0) }
        }
        do {
            try access.queue.close()
        } catch let error as DatabaseError {
            throw self.failure(error)
        }
    }

    private func failure(_ error: DatabaseError) -> StorageError {
        guard error.kind == .damaged,
            FileManager.default.createFile(atPath: "\(self.directory)/\(Self.suspectName)", contents: nil)
        else { return .failed(reason: Self.reason(error)) }
        return .failed(
            reason: "\(Self.reason(error)); the next start will check the entire database and recover the readable data"
        )
    }

    /// For tests: runs on the connection's thread.
    func inDatabase<Result: Sendable>(_ body: @escaping @Sendable (Database) throws -> Result) async throws -> Result {
        try await self.queue.run(body)
    }

    private static let isClosed =
        "cannot open the database \(SQLiteStorage.fileName); the node's user needs read and write permission"

    private static func reason(_ error: DatabaseError) -> String {
        switch error.kind {
        case .full: WriteObstacle.full.text
        case .readOnly: "the database \(Self.fileName) or its directory is read-only"
        case .cannotOpen: Self.isClosed
        default: error.description
        }
    }
}
