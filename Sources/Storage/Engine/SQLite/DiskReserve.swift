import Synchronization

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

extension DiskSpace {
    /// Measures the volume that contains a path; nil if it does not report its size.
    package static func volume(at path: String) -> DiskSpace? {
        var system = statvfs()
        guard statvfs(path, &system) == 0, system.f_blocks > 0 else { return nil }
        let block: Int = max(1, Int(clamping: system.f_frsize))
        // Some network file systems report sizes that would overflow.
        let limit: Int = Int.max / 4 / block
        return DiskSpace(
            total: min(Int(clamping: system.f_blocks), limit) * block,
            free: min(Int(clamping: system.f_bavail), limit) * block
        )
    }
}

/// A file that holds disk space for the database, because SQLite needs free space even to delete rows.
final class DiskReserve: Sendable {
    private static let vacuumInterval: Duration = .seconds(10)
    private static let deletionsPerTransaction: Int = 1024

    private let directory: String
    private let lastVacuum: Mutex<ContinuousClock.Instant?> = Mutex(nil)
    private let isUsed: Atomic<Bool> = Atomic(false)

    init(directory: String) {
        self.directory = directory
    }

    /// Whether the file is kept filled, as for a broker's own database. Replicas have no reserve.
    var isInUse: Bool { self.isUsed.load(ordering: .relaxed) }

    func beginUse() {
        self.isUsed.store(true, ordering: .relaxed)
    }

    private var databasePath: String { self.directory + "/" + SQLiteStorage.fileName }
    private var path: String { self.databasePath + ".reserve" }

    /// Makes room for the files that SQLite creates when it opens the database.
    func releaseIfFull() {
        if FileCopy.size(of: self.path) > 0, WriteObstacle.find(in: self.directory) == .full { self.release() }
    }

    /// Returns unneeded space to the volume, refills the reserve and measures the result.
    ///
    /// - Parameter log: nil if the connection is read-only.
    func maintain(_ database: Database, log: DatabaseLog?) -> DiskSpace? {
        guard var space = self.measure(database) else { return nil }
        guard let log else { return space }
        let vacuums: Bool = space.shouldVacuum && self.beginVacuum()
        // A failure leaves the database unchanged, and its unused pages remain available for messages.
        if vacuums { try? database.execute(sql: "PRAGMA temp_store = MEMORY; VACUUM") }
        if vacuums || space.isWALOversized {
            log.restart(database)
            space = self.measure(database) ?? space
        }
        guard space.reserveTarget > space.reserveFile else { return space }
        self.allocate(space.reserveTarget)
        return self.measure(database)
    }

    /// Repeats a write that failed for lack of space, with the space of the reserve and of the write-ahead log.
    ///
    /// Deleting rows can take as much space in the write-ahead log as the rows themselves. If the changes still do not
    /// fit, the deletions are therefore committed first, in smaller transactions. Repeating them later is harmless.
    func retry(
        _ changes: [StorageChange],
        in database: Database,
        log: DatabaseLog,
        commit: ([StorageChange]) throws -> Void
    ) throws {
        self.release()
        defer {
            log.restart(database)
            if self.isInUse { _ = self.maintain(database, log: log) }
        }
        log.restart(database)
        if (try? commit(changes)) != nil { return }
        let (deletions, others) = Self.separateDeletions(changes)
        var remaining: ArraySlice<StorageChange> = deletions[...]
        var count: Int = min(remaining.count, Self.deletionsPerTransaction)
        while !remaining.isEmpty {
            log.restart(database)
            do {
                try commit(Array(remaining.prefix(count)))
                remaining = remaining.dropFirst(count)
            } catch {
                guard count > 1 else { throw error }
                count /= 2
            }
        }
        log.restart(database)
        try commit(others)
    }

    /// Orders the deletions so that every prefix leaves the database consistent: a message follows its deliveries.
    static func separateDeletions(_ changes: [StorageChange]) -> (deletions: [StorageChange], others: [StorageChange]) {
        var sessions: [StorageChange] = []
        var queued: [(message: UInt64, rank: Int, change: StorageChange)] = []
        var retained: [StorageChange] = []
        var others: [StorageChange] = []
        for change in changes {
            switch change {
            case .deleteSession: sessions.append(change)
            case .delete(.delivery(_, let message)): queued.append((message, 0, change))
            case .delete(.message(let message)): queued.append((message, 1, change))
            case .deleteRetained: retained.append(change)
            case .put(.retained(let value)) where value.record.isEmpty: retained.append(change)
            default: others.append(change)
            }
        }
        queued.sort { $0.message == $1.message ? $0.rank < $1.rank : $0.message < $1.message }
        let messages: [StorageChange] = queued.map { $0.change }
        return (sessions + messages + retained, others)
    }

    private func measure(_ database: Database) -> DiskSpace? {
        guard var space = DiskSpace.volume(at: self.directory),
            let pageSize = try? database.integer("PRAGMA page_size"),
            let pages = try? database.integer("PRAGMA page_count"),
            let unused = try? database.integer("PRAGMA freelist_count")
        else { return nil }
        space.database = pages * pageSize
        space.reusable = unused * pageSize
        space.databaseFile = FileCopy.size(of: self.databasePath)
        space.walFile = FileCopy.size(of: self.databasePath + "-wal")
        space.reserveFile = FileCopy.size(of: self.path)
        return space
    }

    private func beginVacuum() -> Bool {
        let now = ContinuousClock.now
        if let last = self.lastVacuum.withLock({ $0 }), now - last < Self.vacuumInterval { return false }
        self.lastVacuum.withLock { $0 = now }
        return true
    }

    private func release() {
        _ = truncate(self.path, 0)
    }

    /// Allocates space for the reserve file. If that fails, `DiskSpace.writable` leaves the missing amount free
    /// instead.
    private func allocate(_ bytes: Int) {
        #if os(Linux)
        let file = open(self.path, O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard file >= 0 else { return }
        _ = posix_fallocate(file, 0, off_t(bytes))
        close(file)
        #endif
    }
}
