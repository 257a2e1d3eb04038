import TestSupport

@testable import LocalBroker

/// A database that loses its unsynced writes when the power fails. The simulation's only thread owns it.
final class VirtualDisk: Storage, @unchecked Sendable {
    private var writes: [[StorageChange]] = []
    private var syncedCount = 0
    private var contents: MemoryStorage?
    /// Nil unless this database is a replica. A node's own database reaches the drive through `VirtualStorage`.
    private unowned let drive: VirtualDrive?

    init(on drive: VirtualDrive? = nil) {
        self.drive = drive
    }

    /// Discards a random number of the latest unsynced writes. Writes are atomic, and reach the disk in order.
    func losePower(using generator: inout SplitMix64) {
        let keepsSome = Bool.random(using: &generator)
        if keepsSome { self.syncedCount = Int.random(in: self.syncedCount...self.writes.count, using: &generator) }
        guard self.syncedCount < self.writes.count else { return }
        self.writes.removeSubrange(self.syncedCount...)
        self.contents = nil
    }

    private func open() async throws -> MemoryStorage {
        if let contents { return contents }
        let contents = MemoryStorage()
        for changes in self.writes { try await contents.write(changes, isDurable: true) }
        self.contents = contents
        return contents
    }

    func write(_ changes: [StorageChange], isDurable: Bool) async throws {
        try await self.drive?.writeReplica(changes)
        try await self.open().write(changes, isDurable: isDurable)
        self.writes.append(changes)
        if isDurable { self.syncedCount = self.writes.count }
    }

    func read(_ table: StorageTable, after key: StorageKey?, limit: Int) async throws -> [StoredValue] {
        try await self.open().read(table, after: key, limit: limit)
    }

    func messages(_ numbers: [UInt64]) async throws -> [Stored.Message] {
        try await self.open().messages(numbers)
    }

    func close() async throws {}
}
