import Logging
import NIOCore
import Support
import Synchronization

/// Reads from the storage between two writes: queued messages, the queues of ended sessions, and pages for replicas.
///
/// Owned by the storage writer's task.
struct StorageReader {
    /// How many pages are read before new changes are written.
    private static let pagesPerTurn: Int = 16
    /// How many deliveries of ended sessions are deleted at a time, and how many reads may be used to find them.
    private static let tailCount: Int = 1000
    private static let tailReadsMax: Int = 64

    private let storage: any Storage
    private let space: SpaceGuard?
    private let logger: Logger
    private var waiting: CircularBuffer<TailRead> = CircularBuffer(initialCapacity: 1)
    /// When to try again after a failure. It stays set until a read succeeds.
    private(set) var retryAt: NIODeadline?

    init(storage: any Storage, space: SpaceGuard?, logger: Logger) {
        self.storage = storage
        self.space = space
        self.logger = logger
    }

    var hasWaitingReads: Bool { !self.waiting.isEmpty }

    mutating func add(_ reads: [TailRead]) {
        self.waiting += reads
    }

    mutating func onSuccess() {
        guard self.retryAt.take() != nil else { return }
        self.logger.notice("storage reads recovered; delivering queued messages again")
    }

    mutating func onFailure(_ error: any Error, retryAt: NIODeadline) {
        if self.retryAt == nil {
            self.logger.error(
                "storage read failed; messages queued on disk are delayed; retrying: \(plainDescription(of: error))"
            )
        }
        self.retryAt = retryAt
    }

    /// Carries out some of the waiting reads. A read that fails stays first in the queue.
    ///
    /// - Parameter isStored: whether everything submitted before has been written. If not, the messages that are found
    ///   are still correct, but further ones may be missing after them.
    mutating func readWaiting(isStored: Bool) async throws {
        // Reads must not keep writes waiting for long.
        for _ in 0..<(isStored ? Self.pagesPerTurn : self.waiting.count) {
            guard let read = self.waiting.first else { break }
            let page: [StoredMessage] = try await self.storage.page(read)
            self.waiting.removeFirst()
            if page.isEmpty, !isStored {
                self.waiting.append(read)
            } else if page.isEmpty, let space = self.space {
                space.complete(read)
            } else {
                read.reply(page)
            }
        }
    }

    /// Reads a page if a replica needs one.
    func readPage(for replication: any StorageReplication) async throws {
        guard let wanted = replication.wantedPage() else { return }
        let values = try await self.storage.read(wanted.table, after: wanted.after, limit: wanted.limit)
        // Check for the end of the table now, before the next write. While clients publish, each write would add
        // further values.
        let isLast =
            if let last = values.last, values.count < wanted.limit {
                try await self.storage.read(wanted.table, after: last.key, limit: 1).isEmpty
            } else {
                values.isEmpty
            }
        await replication.onPage(values, isLast: isLast)
    }

    /// Finds deliveries of sessions that have ended, and deletes them. Short queues share a write.
    func deleteTails(in pending: borrowing Mutex<PendingChanges>) async throws {
        var remaining: Int = Self.tailCount
        // Writes wait for these reads. In a custom storage, each may be a round trip that returns a full page.
        let readsMax: Int = self.storage is SQLiteStorage ? Self.tailReadsMax : 1
        for _ in 0..<readsMax {
            guard remaining > 0, let (session, after) = pending.withLock({ $0.tails.first }) else { return }
            let messages: [UInt64] = try await self.messageNumbers(of: session, after: after, limit: remaining)
            pending.withLock { $0.deleteTail(of: session, messages) }
            remaining -= messages.count
        }
    }

    private func messageNumbers(of session: UInt64, after: UInt64, limit: Int) async throws -> [UInt64] {
        // Prefer SQLite's `tail` query, which is faster than reading the rows.
        if let database = self.storage as? SQLiteStorage {
            return try await database.tail(of: session, after: after, limit: limit).messages
        }
        return try await self.storage.deliveries(of: session, after: after, limit: limit).map(\.message)
    }
}
