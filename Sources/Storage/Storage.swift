/// Where a broker stores what must outlive its process. There are `SQLiteStorage` and `MemoryStorage`; an application
/// may bring its own.
///
/// The broker calls it from one task, one call at a time. All changes name single values by their keys; no table is
/// ever rewritten. All tables are read before clients are served; later deliveries and messages that are not kept in
/// memory, and all again and again to fill and compare copies at other nodes.
///
/// `StorageRules.check` tests a storage against all that the broker relies on.
public protocol Storage: Sendable {
    /// Carries out all changes, or throws and carries out none. Each key occurs once.
    ///
    /// After a failure the broker calls again, with the same changes and further ones. It acknowledges messages to
    /// clients only after this has returned.
    ///
    /// - Parameter isDurable: whether these and all earlier changes must survive a loss of power when this returns.
    ///   Otherwise it is enough that they survive the end of the process.
    func write(_ changes: [StorageChange], isDurable: Bool) async throws

    /// Up to `limit` values of a table after a key, whether that has a value or not. None if there are no more.
    ///
    /// They come in the order of their keys: by session if they have one, then by number, or by the bytes of the filter.
    /// Settings and retained messages may have any order that is always the same.
    func read(_ table: StorageTable, after key: StorageKey?, limit: Int) async throws -> [StoredValue]

    /// Messages by their numbers, in any order. Each number is given once. Missing messages are left out.
    func messages(_ numbers: [UInt64]) async throws -> [Stored.Message]

    /// Ends the use of the storage, even if this throws.
    func close() async throws
}

/// A change to the storage.
public enum StorageChange: Sendable, Equatable {
    /// Stores a value in place of the one with the same key. Exception: a retained message changes nothing if the
    /// present one has a higher stamp.
    case put(StoredValue)
    case delete(StorageKey)
    /// Deletes a session with its subscriptions, deliveries, receipts and will. Messages have their own deletions.
    case deleteSession(UInt64)
    /// Deletes a topic's retained message or tombstone, unless that has a higher stamp than this.
    case deleteRetained(topic: [UInt8], stamp: UInt64)
}

/// When stored data must be on the disk.
public enum StorageSync: Sendable, Equatable {
    /// Before anything is acknowledged. Even a loss of power loses nothing acknowledged.
    case always
    /// At most so many milliseconds after the acknowledgement. The end of the process loses nothing.
    case interval(milliseconds: Int)
    /// When the operating system decides. The end of the process loses nothing.
    case os
}

/// Why storing or opening has failed.
public enum StorageError: Error, Equatable, CustomStringConvertible {
    /// The disk is full or read-only. A broker starts all the same, and stores its changes as soon as it can.
    case full(reason: String)
    case failed(reason: String)
    case inUse(path: String)
    case notUsable(path: String, reason: String)
    /// The database was written by a later release.
    case newerFormat(path: String, found: Int, known: Int)

    /// A sentence that says what is wrong and what to do.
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
