import Foundation
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Tests that data is reported as missing when a database has been separated from its write-ahead log or change log.
@Suite("A database without its log")
struct DatabaseLogTests {
    private static let files = ["", "-wal", "-shm"].map { SQLiteStorage.fileName + $0 }

    private func copy(_ files: [String], from directory: String, to target: String) throws {
        try FileManager.default.createDirectory(atPath: target, withIntermediateDirectories: false)
        for file in files {
            try FileManager.default.copyItem(atPath: "\(directory)/\(file)", toPath: "\(target)/\(file)")
        }
    }

    private func put(_ numbers: Range<Int>, into storage: SQLiteStorage) async throws {
        let record = String(repeating: "x", count: 2000)
        for start in stride(from: numbers.lowerBound, to: numbers.upperBound, by: 100) {
            let part = start..<min(start + 100, numbers.upperBound)
            try await storage.write(part.map { .put(.retained("t/\($0)", record, stamp: 1)) }, isDurable: true)
        }
    }

    /// Opens a directory, and returns whether its log is missing and how many retained messages it has.
    private func look(_ directory: String) async throws -> (lacksLog: Bool, count: Int) {
        let storage = try await SQLiteStorage.open(directory: directory)
        let found = (storage.lacksLog, try await storage.all(.retained).count)
        try await storage.close()
        return found
    }

    @Test("a copy of a new database without its write-ahead log is reported as incomplete, not as empty")
    func newWithoutLog() async throws {
        try await TemporaryDirectory.with { directory in
            let storage = try await SQLiteStorage.open(directory: directory)
            try await self.put(0..<10, into: storage)
            try self.copy([SQLiteStorage.fileName], from: directory, to: directory + "/copy")
            #expect(try await self.look(directory + "/copy") == (true, 0))
            // The missing log is reported only once.
            #expect(try await self.look(directory + "/copy") == (false, 0))
            try await storage.close()
        }
    }

    @Test("a database copied without its write-ahead log is reported as incomplete")
    func withoutLog() async throws {
        try await TemporaryDirectory.with { directory in
            let storage = try await SQLiteStorage.open(directory: directory)
            // Write several times the capacity of the log.
            try await self.put(0..<6000, into: storage)
            try self.copy([SQLiteStorage.fileName], from: directory, to: directory + "/copy")
            let found = try await self.look(directory + "/copy")
            #expect(found.lacksLog)
            #expect(1000 < found.count && found.count < 6000)
            try await storage.close()
        }
    }

    @Test("a database copied with its write-ahead log has all its rows")
    func withLog() async throws {
        try await TemporaryDirectory.with { directory in
            let storage = try await SQLiteStorage.open(directory: directory)
            try await self.put(0..<3000, into: storage)
            // A killed node leaves the same files. SQLite rebuilds the log's index.
            try self.copy(Array(Self.files.prefix(2)), from: directory, to: directory + "/copy")
            #expect(try await self.look(directory + "/copy") == (false, 3000))
            try await storage.close()
        }
    }

    @Test("a clean shutdown leaves a complete database without a write-ahead log")
    func stopped() async throws {
        try await TemporaryDirectory.with { directory in
            let storage = try await SQLiteStorage.open(directory: directory)
            try await self.put(0..<3000, into: storage)
            try await storage.close()
            #expect(!FileManager.default.fileExists(atPath: "\(directory)/\(Self.files[1])"))
            #expect(try await self.look(directory) == (false, 3000))
        }
    }

    @Test("a database copied with an empty write-ahead log is reported as incomplete")
    func emptyLog() async throws {
        try await TemporaryDirectory.with { directory in
            let storage = try await SQLiteStorage.open(directory: directory)
            try await self.put(0..<10, into: storage)
            try self.copy([SQLiteStorage.fileName], from: directory, to: directory + "/copy")
            try Data().write(to: URL(fileURLWithPath: "\(directory)/copy/\(Self.files[1])"))
            #expect(try await self.look(directory + "/copy") == (true, 0))
            try await storage.close()
        }
    }

    @Test("a database is complete after a shutdown even if earlier checkpoints failed")
    func unmoved() async throws {
        try await TemporaryDirectory.with { directory in
            let storage = try await SQLiteStorage.open(directory: directory)
            try await storage.inDatabase {
                try $0.execute(
                    sql: """
                        CREATE TRIGGER failure BEFORE INSERT ON log WHEN new.is_apart = 0
                        BEGIN SELECT RAISE(ABORT, 'test'); END
                        """
                )
            }
            try await self.put(0..<3000, into: storage)
            let isFlagged = try await storage.inDatabase { try $0.integer("SELECT is_apart FROM log") == 1 }
            #expect(isFlagged == true)
            try await storage.inDatabase { try $0.execute(sql: "DROP TRIGGER failure") }
            try await storage.close()
            #expect(try await self.look(directory) == (false, 3000))
        }
    }

    @Test("a copy of a running node's database made with SQLite's backup API is reported as lacking its change log")
    func sqliteCopy() async throws {
        try await TemporaryDirectory.with { directory in
            let storage = try await SQLiteStorage.open(directory: directory)
            try await self.put(0..<10, into: storage)
            let target = directory + "/copy"
            try FileManager.default.createDirectory(atPath: target, withIntermediateDirectories: false)
            let source = try Database(path: "\(directory)/\(SQLiteStorage.fileName)")
            let copy = try Database(path: "\(target)/\(SQLiteStorage.fileName)")
            try source.backup(to: copy)
            try source.close()
            try copy.close()
            // A volume that is low on space has no change log.
            let hasLog = FileManager.default.fileExists(atPath: ChangeFile.path(in: directory))
            #expect(try await self.look(target) == (hasLog, 10))
            try await storage.close()
        }
    }

    @Test("a database from an older release, which has no record of needing a log, is not reported as incomplete")
    func earlierRelease() async throws {
        try await TemporaryDirectory.with { directory in
            let storage = try await SQLiteStorage.open(directory: directory)
            try await self.put(0..<10, into: storage)
            try await storage.inDatabase { try $0.execute(sql: "DROP TABLE log") }
            try await storage.close()
            #expect(try await self.look(directory) == (false, 10))
        }
    }

    @Test("periodic checkpoints keep SQLite's write-ahead log small")
    func moved() async throws {
        try await TemporaryDirectory.with { directory in
            let storage = try await SQLiteStorage.open(directory: directory)
            try await self.put(0..<6000, into: storage)
            let attributes = try FileManager.default.attributesOfItem(atPath: "\(directory)/\(Self.files[1])")
            // Without checkpoints, the log would hold all 12 MB.
            #expect(try #require(attributes[.size] as? Int) < 6_000_000)
            try await storage.close()
        }
    }
}

@Suite("Reasons why a directory cannot be written")
struct WriteObstacleTests {
    @Test("a full or read-only disk counts as a temporary write failure, but an I/O or permission error does not")
    func kinds() {
        #expect(WriteObstacle(ENOSPC) == .full)
        #expect(WriteObstacle(EDQUOT) == .full)
        #expect(WriteObstacle(EROFS) == .readOnly)
        #expect(WriteObstacle(EIO) == nil)
        #expect(WriteObstacle(EACCES) == nil)
    }

    @Test("the write check on a writable directory reports no problem and leaves no files behind")
    func room() async throws {
        try await TemporaryDirectory.with { directory async throws in
            #expect(WriteObstacle.find(in: directory) == nil)
            #expect(try FileManager.default.contentsOfDirectory(atPath: directory).isEmpty)
        }
    }
}
