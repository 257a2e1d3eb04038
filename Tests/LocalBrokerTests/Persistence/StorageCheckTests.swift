import Foundation
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

/// Tests checking a data directory without starting a node.
@Suite("A check of the data directory")
struct StorageCheckTests {
    /// A fault that prevents opening a data directory. `make` creates it in an empty directory, and returns the path to
    /// open.
    struct Fault: Sendable, CustomTestStringConvertible {
        let testDescription: String
        let make: @Sendable (String) throws -> String
    }

    private static func make(_ directory: String, _ statements: String) throws -> String {
        let queue = try DatabaseQueue(path: directory + "/" + SQLiteStorage.fileName)
        try queue.inDatabase { try $0.execute(sql: statements) }
        try queue.close()
        return directory
    }

    static let faults = [
        Fault(testDescription: "a file in its place") { directory in
            #expect(FileManager.default.createFile(atPath: directory + "/file", contents: Data("x".utf8)))
            return directory + "/file"
        },
        Fault(testDescription: "nothing to make it in") { $0 + "/a/b" },
        Fault(testDescription: "a later format") { directory in
            try Self.make(directory, "PRAGMA user_version = 99; PRAGMA application_id = \(SQLiteSchema.applicationID)")
        },
        Fault(testDescription: "another program's database") { try Self.make($0, "CREATE TABLE theirs (a)") },
    ]

    @Test("checking a faulty data directory reports the same error as opening it", arguments: Self.faults)
    func sameAsStart(fault: Fault) async throws {
        try await TemporaryDirectory.with { directory in
            let path = try fault.make(directory)
            let found = #expect(throws: StorageError.self) { try SQLiteStorage.check(directory: path) }
            let expected = await #expect(throws: StorageError.self) { try await SQLiteStorage.open(directory: path) }
            #expect(found == expected)
        }
    }

    @Test("checking an empty or missing data directory creates no files")
    func makesNothing() async throws {
        try await TemporaryDirectory.with { directory in
            try SQLiteStorage.check(directory: directory)
            try SQLiteStorage.check(directory: directory + "/new")
            #expect(try FileManager.default.contentsOfDirectory(atPath: directory).isEmpty)
        }
    }

    @Test("checking a data directory that is open reports it as in use and leaves it unchanged")
    func inUse() async throws {
        try await TemporaryDirectory.with { directory in
            let storage = try await SQLiteStorage.open(directory: directory)
            let names = try FileManager.default.contentsOfDirectory(atPath: directory).sorted()
            #expect(try SQLiteStorage.check(directory: directory) == .inUse)
            #expect(try FileManager.default.contentsOfDirectory(atPath: directory).sorted() == names)
            try await storage.close()
            #expect(try SQLiteStorage.check(directory: directory) == .free)
            let header = SQLiteHeader(ofFile: directory + "/" + SQLiteStorage.fileName)
            let expected = SQLiteHeader(
                applicationID: SQLiteSchema.applicationID,
                version: SQLiteSchema.version,
                isEmpty: false
            )
            #expect(header == expected)
        }
    }

    @Test("checking a data directory does not fail on a corrupt database")
    func corrupt() async throws {
        try await TemporaryDirectory.with { directory in
            for content in ["", "no database", String(repeating: "x", count: 5_000)] {
                let path = directory + "/" + SQLiteStorage.fileName
                #expect(FileManager.default.createFile(atPath: path, contents: Data(content.utf8)))
                try SQLiteStorage.check(directory: directory)
            }
        }
    }
}
