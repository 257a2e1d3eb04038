import Support
import Synchronization

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Stores everything in an SQLite database, in a directory that one process uses at a time.
///
/// There is one connection, on a thread of its own. The database is in WAL mode: a write appends to a log, and a
/// durable write waits until that is on the disk.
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
    /// The database with SQLite's files beside it.
    private static let files = ["", "-wal", "-shm"].map { fileName + $0 }
    /// How many messages one statement reads.
    private static let lookupCount = 100
    /// Bounds the memory for a page of large messages.
    private static let pageBytesMax: Int = 8 << 20
    /// How long a start may wait for the check of a large database. Damage that it does not find in time shows when it
    /// is read, and then the next start checks all of it.
    private static let checkTime = Duration.milliseconds(500)
    /// An empty file that says so.
    private static let suspectName = fileName + ".suspect"

    /// Nil if the database was not damaged.
    public let damage: Damage?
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
        /// Whether the connection's `synchronous` is FULL.
        var isFull = true
    }

    private init(_ directory: String, _ access: DatabaseAccess, lock: DirectoryLock, damage: Damage? = nil) {
        self.directory = directory
        self.state = Mutex(State(access: access))
        self.lock = lock
        self.reserve = DiskReserve(directory: directory)
        self.damage = damage
    }

    private var access: DatabaseAccess { self.state.withLock { $0.access } }
    private var queue: DatabaseQueue { self.access.queue }

    /// The database was copied from a running node without its log, so the last changes are missing.
    package var lacksLog: Bool { self.access.lacksLog }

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
            return SQLiteStorage(directory, access, lock: lock)
        } catch let error as DatabaseError where error.kind == .damaged {
            return try await Self.replace(directory, lock, reason: error.message)
        } catch let error as DatabaseError {
            guard let obstacle = WriteObstacle.find(in: directory) else {
                throw StorageError.notUsable(path: directory, reason: Self.reason(error))
            }
            return try await Self.openToRead(directory, lock, obstacle)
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
            return SQLiteStorage(directory, access, lock: lock)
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
            try await queue.run { try DamagedDatabase.salvage(path, into: $0) }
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
            aside = try DamagedDatabase.install(path)
        } catch {
            throw StorageError.notUsable(
                path: path,
                reason: "the database is corrupt and cannot be renamed: \(plainDescription(of: error))"
            )
        }
        let access = try DatabaseAccess.open(path)
        let kept = try await access.queue.run { try DamagedDatabase.count($0) }
        return SQLiteStorage(directory, access, lock: lock, damage: Damage(reason: reason, path: aside, kept: kept))
    }

    // MARK: Storage

    public func write(_ changes: [StorageChange], isDurable: Bool) async throws {
        do {
            let access = try self.accessToWrite()
            try await access.queue.run { database in
                try self.setFull(isDurable, database)
                do {
                    try Self.commit(changes, to: database)
                } catch let error as DatabaseError {
                    guard self.usesReserve.load(ordering: .relaxed), let log = access.log,
                        error.kind == .full || WriteObstacle.find(in: self.directory) == .full
                    else { throw error }
                    try self.reserve.retry(changes, in: database, log: log) { try Self.commit($0, to: database) }
                }
                // The changes are safe in the log, so a failed checkpoint is no failure.
                if let log = access.log, log.isDue { try? log.checkpoint(database) }
                self.shrink(database, log: access.log)
            }
        } catch let error as DatabaseError {
            // The connection was opened when nothing could be written, and stays read-only. It must be replaced.
            if error.kind == .readOnly { self.state.withLock { $0.access.log = nil } }
            // SQLite knows only one of the errors that mean a lack of room.
            if error.kind == .full { throw StorageError.full(reason: Self.reason(error)) }
            if let obstacle = WriteObstacle.find(in: self.directory) { throw StorageError.full(reason: obstacle.text) }
            throw self.failure(error)
        }
    }

    private static func commit(_ changes: [StorageChange], to database: Database) throws {
        try database.inTransaction {
            try SQLiteStatements.apply(changes, to: database)
            // A transaction that writes nothing synchronises nothing.
            if changes.isEmpty { try database.execute(sql: "PRAGMA user_version = \(SQLiteSchema.version)") }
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
        let access = self.access
        return try? await access.queue.run { database -> DiskSpace? in
            self.reserve.maintain(database, log: access.log)
        }
    }

    private func setFull(_ isFull: Bool, _ database: Database) throws {
        guard self.state.withLock({ $0.isFull }) != isFull else { return }
        try database.execute(sql: "PRAGMA synchronous = \(isFull ? "FULL" : "NORMAL")")
        self.state.withLock { $0.isFull = isFull }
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
        do {
            return try await self.queue.run { database in
                try SQLiteRows.read(table, from: key, limit: limit, messageBytesMax: Self.pageBytesMax, database)
            }
        } catch let error as DatabaseError {
            throw self.failure(error)
        }
    }

    public func messages(_ numbers: [UInt64]) async throws -> [Stored.Message] {
        do {
            return try await self.queue.run { database in
                var messages: [Stored.Message] = []
                for start in stride(from: 0, to: numbers.count, by: Self.lookupCount) {
                    messages += try SQLiteRows.messages(numbers[start...].prefix(Self.lookupCount), database)
                }
                return messages
            }
        } catch let error as DatabaseError {
            throw self.failure(error)
        }
    }

    package func tail(of session: UInt64, after message: UInt64, limit: Int) async throws -> TailSummary {
        do {
            return try await self.queue.run { try SQLiteRows.tail(of: session, after: message, limit: limit, $0) }
        } catch let error as DatabaseError {
            throw self.failure(error)
        }
    }

    public func close() async throws {
        defer { self.lock.release() }
        let access = self.access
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
