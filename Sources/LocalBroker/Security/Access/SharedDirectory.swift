import Synchronization

/// A node's directory of users, roles and bans. Safe on any thread.
///
/// Event loops take its lock for CONNECT, so closures must be short. Call `Broker.directoryDidChange` after an update.
package final class SharedDirectory: Sendable {
    private let directory: Mutex<Directory> = Mutex(Directory())
    private let wasUpdated: Atomic<Bool> = Atomic(false)

    package init() {}

    /// False as long as the directory has never been updated. Takes no lock.
    var mayHaveRecords: Bool { self.wasUpdated.load(ordering: .acquiring) }

    /// Calls `body` with the directory while holding the lock. For long work, have `body` return a copy of the
    /// directory, which is cheap.
    package func read<Value: Sendable, Failure: Error>(
        _ body: (Directory) throws(Failure) -> Value
    ) throws(Failure) -> Value {
        try self.directory.withLock { (directory: inout Directory) throws(Failure) -> Value in try body(directory) }
    }

    package func update<Value: Sendable, Failure: Error>(
        _ body: (inout Directory) throws(Failure) -> Value
    ) throws(Failure) -> Value {
        self.wasUpdated.store(true, ordering: .releasing)
        return try self.directory.withLock { (directory: inout Directory) throws(Failure) -> Value in
            try body(&directory)
        }
    }
}
