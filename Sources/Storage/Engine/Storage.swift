/// A store for a broker's persistent state. Use `SQLiteStorage`, `MemoryStorage` or your own implementation.
///
/// The broker makes one call at a time, from one task. It changes values by key and never rewrites a table. It reads
/// all tables at startup, and again to fill and verify replicas. It reads deliveries and messages that are not in
/// memory on demand.
///
/// Test your implementation with `StorageRules.check`.
public protocol Storage: Sendable {
    /// Applies all changes atomically, or throws and applies none. Each key occurs once.
    ///
    /// After a failure, the broker retries with the same changes and any new ones. It acknowledges messages only after
    /// this method returns.
    ///
    /// - Parameter isDurable: Whether these and all earlier changes must survive a power failure once this method
    ///   returns. Otherwise, they need only survive the exit of the process.
    func write(_ changes: [StorageChange], isDurable: Bool) async throws

    /// Returns up to `limit` values that follow a key, which need not exist. An empty array marks the end.
    ///
    /// Values must be in key order: by session, if any, then by number or by the bytes of the filter. Settings and
    /// retained messages can use any stable order.
    func read(_ table: StorageTable, after key: StorageKey?, limit: Int) async throws -> [StoredValue]

    /// Returns the messages with the given distinct numbers, in any order. Missing messages are omitted.
    func messages(_ numbers: [UInt64]) async throws -> [Stored.Message]

    /// Closes the storage. The broker does not use it again, even if this method throws.
    func close() async throws
}

/// A change to the storage.
public enum StorageChange: Sendable, Equatable {
    /// Stores a value in place of the one with the same key. Exception: a retained message changes nothing if the
    /// present one has a higher stamp.
    case put(StoredValue)
    case delete(StorageKey)
    /// Deletes a session with its subscriptions, deliveries, receipts and will. Messages are deleted by separate
    /// changes.
    case deleteSession(UInt64)
    /// Deletes a topic's retained message or tombstone, unless its stamp is higher than `stamp`.
    case deleteRetained(topic: [UInt8], stamp: UInt64)
}

/// When writes are flushed to disk.
public enum StorageSync: Sendable, Equatable {
    /// Before each acknowledgement, so that acknowledged messages survive a power failure.
    case always
    /// Within this time of the acknowledgement. A process crash loses nothing, but a power failure can.
    case every(Duration)
    /// When the operating system decides. A process crash loses nothing, but a power failure can.
    case os
}

/// An error in opening or writing to a storage.
public enum StorageError: Error, Equatable, CustomStringConvertible {
    /// The disk is full or read-only. The broker starts anyway, and stores its changes as soon as it can.
    case full(reason: String)
    case failed(reason: String)
    case inUse(path: String)
    case notUsable(path: String, reason: String)
    /// The database was written by a later release.
    case newerFormat(path: String, found: Int, known: Int)

    /// A description of the problem and its remedy.
    public var description: String {
        switch self {
        case .full(let reason): "cannot write to storage: \(reason)"
        case .failed(let reason): "storage operation failed: \(reason)"
        case .inUse(let path): "the data directory \(path) is in use by another process; give each node its own"
        case .notUsable(let path, let reason): "the data directory \(path) cannot be used: \(reason)"
        case .newerFormat(let path, let found, let known):
            "\(path) has format \(found), but this release supports formats up to \(known); use a newer release"
        }
    }
}
