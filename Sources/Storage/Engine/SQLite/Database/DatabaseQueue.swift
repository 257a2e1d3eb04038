import Dispatch
import Synchronization

/// A connection for use from tasks, whose threads must not block on the disk.
final class DatabaseQueue: Sendable {
    private let database: Mutex<Database>
    private let queue = DispatchQueue(label: "dunlin.storage")

    init(path: String, _ access: Database.Access = .readWrite) throws {
        self.database = Mutex(try Database(path: path, access))
    }

    /// Runs `body` on the caller's thread.
    func inDatabase<Value: Sendable>(_ body: @Sendable (Database) throws -> Value) rethrows -> Value {
        try self.database.withLock { try body($0) }
    }

    /// Runs `body` on another thread, unless the caller is on a `StorageExecutor`.
    func run<Value: Sendable>(_ body: @escaping @Sendable (Database) throws -> Value) async throws -> Value {
        if StorageExecutor.isCurrent { return try self.inDatabase(body) }
        return try await withCheckedThrowingContinuation { continuation in
            self.queue.async { continuation.resume(with: Result { try self.inDatabase(body) }) }
        }
    }

    func close() throws {
        try self.inDatabase { try $0.close() }
    }
}
