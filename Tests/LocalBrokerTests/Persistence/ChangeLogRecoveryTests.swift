import Foundation
import NIOPosix
import TestSupport
import Testing

@testable import DunlinFiles
@testable import DunlinStorage

/// A data directory whose storage appends to its change log.
private struct LoggingDirectory {
    let root: String
    let storage: SQLiteStorage

    var data: String { self.root + "/data" }

    static func with(_ body: (LoggingDirectory) async throws -> Void) async throws {
        try await TemporaryDirectory.with { root in
            let storage = try await SQLiteStorage.open(directory: root + "/data")
            try await storage.write([], isDurable: true)
            try await body(LoggingDirectory(root: root, storage: storage))
            try await storage.close()
        }
    }

    func put(_ topic: String, bytes: Int = 1, isDurable: Bool = false) async throws {
        let value = StoredValue.retained(topic, String(repeating: "x", count: bytes), stamp: 1)
        try await self.storage.write([.put(value)], isDurable: isDurable)
    }

    func failSyncs(with code: CInt) async throws {
        try await self.storage.withChangeLog { log, _ in log.syncRecord = { _ in throw SystemCallError(code: code) } }
    }

    func offset() async throws -> Int { try await self.storage.withChangeLog { log, _ in log.policy.offset } }

    func log() throws -> [UInt8] { try ChangeFile.contents(in: self.data) ?? [] }

    /// Copies the files as a crash would leave them.
    func crash() throws -> String {
        let copy = self.root + "/crashed"
        try? FileManager.default.removeItem(atPath: copy)
        try FileManager.default.copyItem(atPath: self.data, toPath: copy)
        return copy
    }
}

/// The suite is skipped on a volume that is low on space, because such a volume has no change log.
@Suite("Change log recovery", .enabled(if: DiskSpace.volume(at: "/tmp")?.changeLogCapacity != 0))
struct ChangeLogRecoveryTests {
    private func topics(_ storage: SQLiteStorage) async throws -> [String] {
        var topics: [String] = []
        for case .retained(let value) in try await storage.all(.retained) {
            topics.append(String(decoding: value.topic, as: UTF8.self))
        }
        return topics
    }

    private func recover(_ directory: String, log: [UInt8]? = nil) async throws -> [String] {
        if let log { try Data(log).write(to: URL(fileURLWithPath: ChangeFile.path(in: directory))) }
        let storage = try await SQLiteStorage.open(directory: directory)
        #expect(storage.corruption == nil)
        #expect(!storage.lacksLog)
        let topics = try await self.topics(storage)
        try await storage.close()
        return topics
    }

    @Test("small writes go only to the change log, which is applied to the database and deleted when storage closes")
    func lifecycle() async throws {
        try await LoggingDirectory.with { node in
            try await node.put("a", isDurable: true)
            try await node.put("b")
            #expect(try await self.topics(node.storage) == ["a", "b"])
            let rows = try await node.storage.inDatabase { try SQLiteRows.count(.retained, $0) }
            #expect(rows == 0)
            #expect(try node.log().count == 16_384)
            #expect(try await self.recover(node.crash()) == ["a", "b"])
            try await node.storage.close()
            await #expect(throws: StorageError.self) { try await node.put("late") }
            #expect(!FileManager.default.fileExists(atPath: ChangeFile.path(in: node.data)))
            #expect(try await self.recover(node.data) == ["a", "b"])
        }
    }

    @Test("a change log write that is torn at any offset is lost completely, and earlier writes are kept")
    func torn() async throws {
        try await LoggingDirectory.with { node in
            try await node.put("a")
            let (start, before) = (try await node.offset(), try node.log())
            try await node.put("b")
            let (end, after) = (try await node.offset(), try node.log())
            for offset in start...end {
                let log = Array(after[..<offset]) + Array(before[offset...])
                let expected = offset == end ? ["a", "b"] : ["a"]
                #expect(try await self.recover(node.crash(), log: log) == expected)
            }
        }
    }

    @Test("crash recovery ignores stale change log records that were already applied to the database")
    func stale() async throws {
        try await LoggingDirectory.with { node in
            try await node.put("a")
            let old = try node.log()
            try await node.storage.write([.delete(.retained(topic: [97]))], isDurable: false)
            try await node.put("large", bytes: 200_000)
            #expect(try await node.offset() == 0)
            #expect(try await self.recover(node.crash(), log: old) == ["large"])
        }
    }

    @Test("a full change log is reused without exceeding its capacity or losing a write")
    func reuse() async throws {
        try await LoggingDirectory.with { node in
            try await node.put("a")
            for _ in 0..<25 { try await node.put("b", bytes: 100_000) }
            try await node.put("c")
            #expect(FileCopy.size(of: ChangeFile.path(in: node.data)) <= ChangeLogPolicy.capacityMax)
            #expect(try await self.recover(node.crash()) == ["a", "b", "c"])
        }
    }

    @Test("a row that is replaced and then deleted in the change log is deleted from its table")
    func replacedRow() async throws {
        try await LoggingDirectory.with { node in
            let deliveries = (UInt64(1)...9).map { StoredValue.delivery(.test(message: $0, size: 1)) }
            try await node.storage.write(deliveries[..<6].map { .put($0) }, isDurable: false)
            try await node.put("large", bytes: 200_000)
            for value in deliveries[1...] { try await node.storage.write([.put(value)], isDurable: false) }
            try await node.storage.write(deliveries[1..<8].map { .delete($0.key) }, isDurable: false)
            let expected = TailSummary(messages: [1, 9], bytes: 2)
            #expect(try await node.storage.tail(of: 1, after: 0, limit: 2) == expected)
            let recovered = try await SQLiteStorage.open(directory: node.crash())
            #expect(try await recovered.tail(of: 1, after: 0, limit: 9) == expected)
            try await recovered.close()
        }
    }

    @Test("if appending to the change log fails, that write fails and the next write commits the log to the database")
    func failedAppend() async throws {
        try await LoggingDirectory.with { node in
            try await node.put("a")
            let found: CInt? = try await node.storage.withChangeLog { log, _ in log.file?.descriptor }
            let descriptor = try #require(found)
            let readOnly = try #require(FileHandle(forReadingAtPath: ChangeFile.path(in: node.data)))
            #expect(dup2(readOnly.fileDescriptor, descriptor) == descriptor)
            try readOnly.close()
            await #expect(throws: StorageError.self) { try await node.put("b") }
            #expect(try await self.topics(node.storage) == ["a"])
            try await node.put("c")
            #expect(try await self.recover(node.crash(), log: []) == ["a", "c"])
        }
    }

    @Test("if syncing the change log fails, that write is discarded and the next write is synced to the database")
    func failedSync() async throws {
        try await LoggingDirectory.with { node in
            try await node.put("a", isDurable: true)
            try await node.failSyncs(with: EIO)
            try await node.put("b")
            await #expect(throws: StorageError.self) { try await node.put("failed", isDurable: true) }
            #expect(try await self.topics(node.storage) == ["a", "b"])
            #expect(try await self.recover(node.crash()) == ["a", "b"])
            try await node.put("c")
            let synchronous = try await node.storage.inDatabase { try $0.integer("PRAGMA synchronous") }
            #expect(synchronous == 2)
            #expect(try await self.recover(node.crash(), log: []) == ["a", "b", "c"])
        }
    }

    @Test("if the disk is full when the change log is synced, the write is committed to the database instead")
    func syncWithoutSpace() async throws {
        try await LoggingDirectory.with { node in
            try await node.put("a")
            try await node.failSyncs(with: ENOSPC)
            try await node.put("b", isDurable: true)
            #expect(try await self.recover(node.crash(), log: []) == ["a", "b"])
        }
    }

    @Test(
        "a backup does not restore a deleted row from an outdated change log, even if the source's disk is full",
        arguments: [false, true]
    )
    func backupOnFullDisk(isLogRemoved: Bool) async throws {
        try await LoggingDirectory.with { node in
            try await node.put("deleted")
            let early = try node.log()
            try await node.storage.write([.delete(.retained(topic: Array("deleted".utf8)))], isDurable: false)
            try await node.put("kept")
            _ = await node.storage.maintainReserve()
            try await node.storage.inDatabase { try $0.execute(sql: "PRAGMA max_page_count = 20") }
            await #expect(throws: StorageError.self) { try await node.put("large", bytes: 200_000) }
            let source = try node.crash()
            let path = source + "/" + SQLiteStorage.fileName
            var reads = 0
            _ = try SQLiteBackup.copy(
                path,
                readChangeLog: {
                    reads += 1
                    if reads == 1 { return early }
                    if reads == 2, isLogRemoved {
                        try ChangeLogTable.setGeneration(0, commits: 0, of: Database(path: path))
                        ChangeFile.remove(in: source)
                    }
                    return try ChangeFile.contents(in: source) ?? []
                },
                to: node.root + "/" + SQLiteStorage.fileName,
                keepsRetained: true,
                onSize: { _ in }
            )
            #expect(reads == (isLogRemoved ? 3 : 2))
            #expect(try await self.recover(node.root) == ["kept"])
        }
    }

    @Test(
        "a commit that fails on a full database loses none of the changes in the change log",
        arguments: [false, true]
    )
    func full(usesReserve: Bool) async throws {
        try await LoggingDirectory.with { node in
            try await node.put("a")
            if usesReserve {
                let space = try #require(await node.storage.maintainReserve())
                #expect(space.unapplied > 0)
            }
            try await node.storage.inDatabase { try $0.execute(sql: "PRAGMA max_page_count = 20") }
            await #expect(throws: StorageError.self) { try await node.put("large", bytes: 200_000) }
            #expect(try await self.topics(node.storage) == ["a"])
            #expect(try await self.recover(node.crash()) == ["a"])
            try await node.put("b")
            #expect(try await self.recover(node.crash()) == ["a", "b"])
        }
    }

    @Test("a missing change log is reported only at the first start after it was lost")
    func missing() async throws {
        try await LoggingDirectory.with { node in
            try await node.put("a")
            let copy = try node.crash()
            ChangeFile.remove(in: copy)
            let storage = try await SQLiteStorage.open(directory: copy)
            #expect(storage.missingLog == ChangeFile.name)
            try await storage.close()
            #expect(try await self.recover(copy).isEmpty)
        }
    }

    @Test(
        "a backup includes the writes in the change log, and a restored backup ignores a leftover change log",
        arguments: [false, true]
    )
    func backup(isCrashed: Bool) async throws {
        try await LoggingDirectory.with { node in
            try await node.put("a")
            try await node.storage.write([.put(.setting(.init(name: "name", value: "n1")))], isDurable: false)
            let source = try isCrashed ? node.crash() : node.data
            let target = node.root + "/backup"
            let backup = try await NIOThreadPool.singleton.runIfActive {
                try DataBackup.make(of: source, at: target, keepsRetained: true)
            }
            #expect(backup.node == "n1")
            #expect(try FileManager.default.contentsOfDirectory(atPath: target) == [SQLiteStorage.fileName])
            try await node.put("b")
            #expect(try await self.recover(target, log: node.log()) == ["a"])
        }
    }

    @Test("salvaging a corrupt database also recovers the writes in its change log")
    func salvage() async throws {
        try await LoggingDirectory.with { node in
            try await node.put("a")
            let page: Int? = try await node.storage.inDatabase { database in
                try database.execute(sql: "PRAGMA wal_checkpoint(TRUNCATE)")
                return try database.integer("SELECT rootpage FROM sqlite_master WHERE name = 'will'")
            }
            let number = try #require(page)
            let copy = try node.crash()
            let file = try #require(FileHandle(forUpdatingAtPath: copy + "/" + SQLiteStorage.fileName))
            try file.seek(toOffset: UInt64(number - 1) * 4096)
            try file.write(contentsOf: Data(repeating: 0xa5, count: 4096))
            try file.close()
            let storage = try await SQLiteStorage.open(directory: copy, checkTime: .seconds(3600))
            let corruption = try #require(storage.corruption)
            #expect(FileManager.default.fileExists(atPath: corruption.path + "-changes"))
            #expect(try await self.topics(storage) == ["a"])
            try await storage.close()
        }
    }

    @Test("opening a database of format 2 keeps its rows and writes the current format version to its header at once")
    func migration() async throws {
        try await LoggingDirectory.with { node in
            try await node.put("a")
            try await node.storage.close()
            let path = node.data + "/" + SQLiteStorage.fileName
            let queue = try DatabaseQueue(path: path)
            try await queue.run {
                try $0.execute(sql: dropChecksums + "DROP TABLE change_log; PRAGMA user_version = 2")
            }
            try queue.close()
            let reader = try #require(DatabaseAccess.openToRead(path))
            try reader.queue.close()
            let storage = try await SQLiteStorage.open(directory: node.data)
            #expect(SQLiteHeader(ofFile: path)?.version == SQLiteSchema.version)
            #expect(try await self.topics(storage) == ["a"])
            try await storage.close()
        }
    }

    @Test("a task on a storage executor uses the database without changing threads")
    func executor() async throws {
        try await LoggingDirectory.with { node in
            let storage = node.storage
            let task = Task(executorPreference: StorageExecutor()) {
                try await storage.inDatabase { _ in StorageExecutor.isCurrent }
            }
            #expect(try await task.value)
            let isInline = try await storage.inDatabase { _ in StorageExecutor.isCurrent }
            #expect(!isInline)
        }
    }
}
