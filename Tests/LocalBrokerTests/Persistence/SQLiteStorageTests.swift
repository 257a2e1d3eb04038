import Foundation
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

/// Tests locking the data directory, and opening old, foreign and corrupt databases.
@Suite("The data directory")
struct SQLiteStorageTests {
    private func path(_ directory: String) -> String { directory + "/" + SQLiteStorage.fileName }

    private func fill(_ directory: String, _ count: Int) async throws {
        let storage = try await SQLiteStorage.open(directory: directory)
        let record = String(repeating: "x", count: 200)
        try await storage.write(
            (0..<count).map { .put(.retained("topic/\(10_000 + $0)", record, stamp: UInt64($0))) },
            isDurable: true
        )
        try await storage.close()
    }

    @Test("values written to SQLite storage are present after it is reopened")
    func reopened() async throws {
        try await TemporaryDirectory.with { directory in
            try await self.fill(directory, 5)
            let storage = try await SQLiteStorage.open(directory: directory)
            #expect(try await storage.all(.retained).count == 5)
            #expect(storage.corruption == nil)
        }
    }

    @Test(
        "a stored queue's summary gives the later messages' numbers and total size, and the last message with a PUBREC"
    )
    func tail() async throws {
        try await TemporaryDirectory.with { directory in
            let storage = try await SQLiteStorage.open(directory: directory)
            let deliveries = (1...5).map { StorageSamples.delivery($0, of: 7, isReceived: $0 < 5) }
            let all = deliveries + [StorageSamples.delivery(6, of: 8)]
            try await storage.write(all.map { .put(.delivery($0)) }, isDurable: false)
            let expected = TailSummary(
                messages: [3, 4, 5],
                bytes: deliveries[2...].reduce(0) { $0 + Int($1.size) },
                lastPacketID: deliveries[4].packetID,
                receivedThrough: 4
            )
            #expect(try await storage.tail(of: 7, after: 2, limit: 9) == expected)
            #expect(try await storage.tail(of: 7, after: 5, limit: 9) == TailSummary())
            #expect(try await storage.tail(of: 7, after: 2, limit: 2).messages == [3, 4])
            try await storage.close()
        }
    }

    @Test("opening the storage creates a missing data directory")
    func newDirectory() async throws {
        try await TemporaryDirectory.with { directory in
            try await self.fill(directory + "/new", 1)
            #expect(FileManager.default.fileExists(atPath: self.path(directory + "/new")))
        }
    }

    @Test("opening the storage fails if its data directory is already in use")
    func directoryInUse() async throws {
        try await TemporaryDirectory.with { directory in
            let storage = try await SQLiteStorage.open(directory: directory)
            await #expect(throws: StorageError.inUse(path: directory)) {
                try await SQLiteStorage.open(directory: directory)
            }
            try await storage.close()
        }
    }

    @Test("opening the storage fails if the data directory is a file or has no parent directory")
    func noDirectory() async throws {
        try await TemporaryDirectory.with { directory in
            let path = directory + "/file"
            #expect(FileManager.default.createFile(atPath: path, contents: Data("x".utf8)))
            let error = await #expect(throws: StorageError.self) { try await SQLiteStorage.open(directory: path) }
            #expect(error?.description.contains("not a directory") == true)
            await #expect(throws: StorageError.self) { try await SQLiteStorage.open(directory: directory + "/a/b") }
        }
    }

    @Test("a database in a newer format is refused and left unchanged")
    func laterFormat() async throws {
        try await TemporaryDirectory.with { directory in
            try await self.fill(directory, 1)
            let queue = try DatabaseQueue(path: self.path(directory))
            try await queue.run { try $0.execute(sql: "PRAGMA user_version = 99") }
            try queue.close()
            await #expect(
                throws: StorageError.newerFormat(
                    path: self.path(directory),
                    found: 99,
                    known: SQLiteSchema.version
                )
            ) {
                try await SQLiteStorage.open(directory: directory)
            }
            #expect(
                try FileManager.default.contentsOfDirectory(atPath: directory).allSatisfy { !$0.contains("damaged") }
            )
        }
    }

    @Test("a database in format 1 keeps its rows when it is migrated to the current format")
    func earlierFormat() async throws {
        try await TemporaryDirectory.with { directory in
            let storage = try await SQLiteStorage.open(directory: directory)
            var subscription = Stored.Subscription(session: 1, filter: [97], options: 1, identifier: 2, share: 3)
            var delivery = Stored.Delivery.test(message: 5)
            delivery.size = 3
            let message = Stored.Message(number: 5, record: [1, 2, 3])
            try await storage.write(
                [.put(.subscription(subscription)), .put(.message(message)), .put(.delivery(delivery))],
                isDurable: true
            )
            try await storage.close()
            let queue = try DatabaseQueue(path: self.path(directory))
            try await queue.run {
                try $0.execute(
                    sql: dropChecksums + """
                        ALTER TABLE subscription DROP COLUMN retained_from; ALTER TABLE delivery DROP COLUMN size;
                        DROP TABLE change_log; PRAGMA user_version = 1
                        """
                )
            }
            try queue.close()
            let again = try await SQLiteStorage.open(directory: directory)
            #expect(try await again.all(.subscriptions) == [.subscription(subscription)])
            #expect(try await again.all(.deliveries) == [.delivery(delivery)])
            subscription.retainedFrom = []
            try await again.write([.put(.subscription(subscription))], isDurable: true)
            #expect(try await again.all(.subscriptions) == [.subscription(subscription)])
            try await again.close()
        }
    }

    @Test("opening the storage fails if its database belongs to another program")
    func foreignDatabase() async throws {
        try await TemporaryDirectory.with { directory in
            let queue = try DatabaseQueue(path: self.path(directory))
            try await queue.run { try $0.execute(sql: "CREATE TABLE theirs (a)") }
            try queue.close()
            let error = await #expect(throws: StorageError.self) { try await SQLiteStorage.open(directory: directory) }
            #expect(error?.description.contains("another program") == true)
        }
    }

    @Test("SQLite storage uses full sync only for a write that is marked as durable")
    func durability() async throws {
        try await TemporaryDirectory.with { directory in
            let storage = try await SQLiteStorage.open(directory: directory)
            #expect(try await storage.synchronous() == 2)
            try await storage.write([.put(.retained("t", "x", stamp: 1))], isDurable: false)
            #expect(try await storage.synchronous() == 1)
            try await storage.write([], isDurable: true)
            #expect(try await storage.synchronous() == 2)
            try await storage.close()
        }
    }

    // MARK: Corruption

    private func overwrite(_ path: String, at offset: UInt64, count: Int) throws {
        let file = try #require(FileHandle(forUpdatingAtPath: path))
        try file.seek(toOffset: offset)
        try file.write(contentsOf: Data(repeating: 0xa5, count: count))
        try file.close()
    }

    @Test("if the database file is not an SQLite database, opening the storage renames it and creates a new database")
    func noDatabase() async throws {
        try await TemporaryDirectory.with { directory in
            try await self.fill(directory, 3)
            try self.overwrite(self.path(directory), at: 0, count: 4096)
            let storage = try await SQLiteStorage.open(directory: directory)
            let corruption = try #require(storage.corruption)
            #expect(corruption.recoveredValues == 0)
            #expect(corruption.path.hasPrefix(self.path(directory) + ".damaged-"))
            #expect(FileManager.default.fileExists(atPath: corruption.path))
            try await storage.write([.put(.retained("t", "x", stamp: 1))], isDurable: true)
            try await storage.close()
        }
    }

    @Test("the readable rows of a corrupt database are salvaged")
    func corrupt() async throws {
        try await TemporaryDirectory.with { directory in
            let count = 2000
            try await self.fill(directory, count)
            let size = try #require(
                try FileManager.default.attributesOfItem(atPath: self.path(directory))[.size] as? Int
            )
            try self.overwrite(self.path(directory), at: UInt64(size / 2 / 4096 * 4096), count: 4096)
            let storage = try await SQLiteStorage.open(directory: directory)
            let corruption = try #require(storage.corruption)
            let kept = try await storage.all(.retained)
            #expect(corruption.recoveredValues == kept.count)
            #expect(kept.count > count * 9 / 10)
            #expect(kept.count < count)
            try await storage.close()
            let again = try await SQLiteStorage.open(directory: directory)
            #expect(again.corruption == nil)
            #expect(try await again.all(.retained) == kept)
            try await again.close()
        }
    }

    @Test("database corruption that is first noticed while the node runs is repaired at the next start")
    func corruptUnnoticed() async throws {
        try await TemporaryDirectory.with { directory in
            try await self.fill(directory, 2000)
            let size = FileCopy.size(of: self.path(directory))
            let storage = try await SQLiteStorage.open(directory: directory, checkTime: .zero)
            try self.overwrite(self.path(directory), at: UInt64(size / 2 / 4096 * 4096), count: 4096)
            try await storage.inDatabase { try $0.execute(sql: "PRAGMA shrink_memory") }
            let error = await #expect(throws: StorageError.self) { try await storage.all(.retained) }
            #expect(error?.description.contains("the next start") == true)
            try await storage.close()
            let again = try await SQLiteStorage.open(directory: directory, checkTime: .zero)
            #expect(again.corruption != nil)
            try await again.close()
        }
    }

    @Test("if the replacement of a corrupt database was interrupted, the next start completes it")
    func truncated() async throws {
        try await TemporaryDirectory.with { directory in
            try await self.fill(directory, 3)
            // The new database was complete, and only some of the old files had been renamed.
            try FileManager.default.moveItem(atPath: self.path(directory), toPath: self.path(directory) + ".new")
            try Data("x".utf8).write(to: URL(fileURLWithPath: self.path(directory) + "-wal"))
            let storage = try await SQLiteStorage.open(directory: directory)
            #expect(storage.corruption?.recoveredValues == 3)
            #expect(try await storage.all(.retained).count == 3)
            try await storage.close()
            let again = try await SQLiteStorage.open(directory: directory)
            #expect(again.corruption == nil)
            #expect(try await again.all(.retained).count == 3)
            try await again.close()
        }
    }

    @Test("if a database repair was interrupted, the next start discards its temporary file and repairs again")
    func begun() async throws {
        try await TemporaryDirectory.with { directory in
            try await self.fill(directory, 3)
            try FileManager.default.copyItem(atPath: self.path(directory), toPath: self.path(directory) + ".draft")
            try self.overwrite(self.path(directory), at: 0, count: 4096)
            let storage = try await SQLiteStorage.open(directory: directory)
            #expect(storage.corruption?.recoveredValues == 0)
            try await storage.close()
            #expect(!FileManager.default.fileExists(atPath: self.path(directory) + ".draft"))
        }
    }

    @Test("repairing a corrupt database drops the messages that are not queued for any session")
    func withoutReceivers() async throws {
        try await TemporaryDirectory.with { directory in
            try await self.fill(directory, 2000)
            let intact = try await SQLiteStorage.open(directory: directory)
            let messages = (UInt64(1)...2).map { Stored.Message(number: $0, record: [1]) }
            try await intact.write(
                messages.map { .put(.message($0)) } + [.put(.delivery(.test(message: 1)))],
                isDurable: true
            )
            try await intact.close()
            let attributes = try FileManager.default.attributesOfItem(atPath: self.path(directory))
            let size = try #require(attributes[.size] as? Int)
            try self.overwrite(self.path(directory), at: UInt64(size / 2 / 4096 * 4096), count: 4096)
            let storage = try await SQLiteStorage.open(directory: directory)
            #expect(storage.corruption != nil)
            #expect(try await storage.all(.messages) == [.message(messages[0])])
            try await storage.close()
        }
    }

    @Test("a full file system is reported as full, and writes succeed again when there is room")
    func fullFileSystem() async throws {
        try await TemporaryDirectory.with { directory in
            let storage = try await SQLiteStorage.open(directory: directory)
            try await storage.limitPages(to: 20)
            let large = StoredValue.retained("t", String(repeating: "x", count: 200_000), stamp: 1)
            await #expect(throws: StorageError.full(reason: "the file system is full")) {
                try await storage.write([.put(.retained("a", "x", stamp: 1)), .put(large)], isDurable: true)
            }
            #expect(try await storage.all(.retained).isEmpty)
            try await storage.limitPages(to: 10_000)
            try await storage.write([.put(large)], isDurable: true)
            #expect(try await storage.all(.retained) == [large])
            try await storage.close()
        }
    }
}

extension SQLiteStorage {
    fileprivate func synchronous() async throws -> Int? {
        try await self.inDatabase { try $0.integer("PRAGMA synchronous") }
    }

    fileprivate func limitPages(to count: Int) async throws {
        try await self.inDatabase { try $0.execute(sql: "PRAGMA max_page_count = \(count)") }
    }
}
