import Foundation
import NIOPosix
import Synchronization
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("Backups of a data directory")
struct DataBackupTests {
    private static func fill(_ directory: String, _ values: [StoredValue]) async throws {
        let storage = try await SQLiteStorage.open(directory: directory)
        try await storage.write(values.map { .put($0) }, isDurable: true)
        try await storage.close()
    }

    /// Runs on the thread pool, because a backup blocks on disk I/O.
    private static func make(
        of directory: String,
        at path: String,
        keepsRetained: Bool = true
    ) async throws -> DataBackup {
        try await NIOThreadPool.singleton.runIfActive {
            try DataBackup.make(of: directory, at: path, keepsRetained: keepsRetained)
        }
    }

    private static func names(_ directory: String) throws -> [String] {
        try FileManager.default.contentsOfDirectory(atPath: directory).sorted()
    }

    private static func mode(_ path: String) throws -> Int? {
        try FileManager.default.attributesOfItem(atPath: path)[.posixPermissions] as? Int
    }

    private static func write(_ text: String, to path: String) {
        #expect(FileManager.default.createFile(atPath: path, contents: Data(text.utf8)))
    }

    @Test("a backup taken during writes has all earlier writes and no partial ones")
    func underLoad() async throws {
        try await TemporaryDirectory.with { directory in
            let data = "\(directory)/data"
            let storage = try await SQLiteStorage.open(directory: data)
            // Store enough data that the backup takes several steps.
            let filler = String(repeating: "x", count: 40_000)
            try await storage.write((0..<1000).map { .put(.retained("f/\($0)", filler, stamp: 1)) }, isDurable: true)
            let stored = Atomic<Int>(0)
            let isOver = Atomic<Bool>(false)
            async let writing: Void = {
                while !isOver.load(ordering: .relaxed), !Task.isCancelled {
                    let next = stored.load(ordering: .relaxed) + 1
                    // Each write has two rows, and the backup must contain both or neither.
                    try await storage.write(
                        ["a", "b"].map { .put(.retained("\($0)/\(next)", "x", stamp: 1)) },
                        isDurable: false
                    )
                    stored.store(next, ordering: .relaxed)
                }
            }()
            #expect(try await eventually { stored.load(ordering: .relaxed) > 10 })
            let before = stored.load(ordering: .relaxed)
            let backup = try await Self.make(of: data, at: "\(directory)/copy")
            isOver.store(true, ordering: .relaxed)
            try await writing
            try await storage.close()
            #expect(backup.bytes > 40_000_000)
            let copy = try await SQLiteStorage.open(directory: "\(directory)/copy")
            #expect(copy.corruption == nil)
            var numbers: [Character: [Int]] = [:]
            var key: StorageKey?
            repeat {
                let page = try await copy.read(.retained, after: key, limit: .max)
                for case .retained(let value) in page {
                    let topic = String(decoding: value.topic, as: UTF8.self)
                    numbers[topic.first ?? "?", default: []].append(Int(topic.dropFirst(2)) ?? 0)
                }
                key = page.last?.key
            } while key != nil
            try await copy.close()
            let last = try #require(numbers["a"]?.max())
            #expect(last >= before)
            #expect(numbers["a"]?.sorted() == Array(1...last))
            #expect(numbers["b"]?.sorted() == Array(1...last))
            #expect(numbers["f"]?.count == 1000)
        }
    }

    @Test("a backup has owner-only permissions and includes all of the data directory's files except transient ones")
    func files() async throws {
        try await TemporaryDirectory.with { directory in
            let (data, copy) = ("\(directory)/data", "\(directory)/copy")
            try await Self.fill(data, [.setting(.init(name: "name", value: "n1"))])
            try FileManager.default.createDirectory(atPath: "\(data)/tls", withIntermediateDirectories: false)
            Self.write("secret", to: "\(data)/tls/key")
            Self.write("old", to: "\(data)/dunlin.db.damaged-20260101-000000")
            try FileManager.default.createSymbolicLink(atPath: "\(data)/link", withDestinationPath: "tls/key")
            let backup = try await Self.make(of: data, at: copy + "/")
            #expect(backup.node == "n1")
            #expect(backup.path.hasSuffix("/copy"))
            #expect(try Self.names(copy) == ["dunlin.db", "link", "tls"])
            #expect(FileManager.default.contents(atPath: "\(copy)/link") == Data("secret".utf8))
            #expect(try Self.mode(copy) == 0o700)
            #expect(try Self.mode("\(copy)/tls") == 0o700)
            for file in ["dunlin.db", "tls/key"] { #expect(try Self.mode("\(copy)/\(file)") == 0o600) }
            #expect(try Self.names(directory) == ["copy", "data"])
        }
    }

    @Test("a backup omits wills and QoS 2 receipts, which would be stale after a restore")
    func leftOut() async throws {
        try await TemporaryDirectory.with { directory in
            let session = Stored.Session(
                number: 1,
                clientID: "c",
                userName: nil,
                expirySeconds: .max,
                disconnectedAt: 0
            )
            try await Self.fill(
                "\(directory)/data",
                [
                    .session(session), .receipt(.init(session: 1, packetID: 7)), .retained("t", "x", stamp: 1),
                    .will(.init(session: 1, record: [1], expirySeconds: nil, delaySeconds: 0, dueAt: 0)),
                ]
            )
            for keepsRetained in [true, false] {
                let path = "\(directory)/copy-\(keepsRetained)"
                _ = try await Self.make(of: "\(directory)/data", at: path, keepsRetained: keepsRetained)
                let copy = try await SQLiteStorage.open(directory: path)
                #expect(try await copy.all(.sessions) == [.session(session)])
                #expect(try await copy.all(.receipts).isEmpty)
                #expect(try await copy.all(.wills).isEmpty)
                #expect(try await copy.all(.retained).count == (keepsRetained ? 1 : 0))
                try await copy.close()
            }
        }
    }

    @Test("a backup fails if its destination already exists, even as an empty directory or a dangling link")
    func existing() async throws {
        try await TemporaryDirectory.with { directory in
            let data = "\(directory)/data"
            try await Self.fill(data, [])
            _ = try await Self.make(of: data, at: "\(directory)/copy")
            Self.write("k", to: "\(data)/keys")
            try FileManager.default.createDirectory(atPath: "\(directory)/empty", withIntermediateDirectories: false)
            try FileManager.default.createSymbolicLink(atPath: "\(directory)/link", withDestinationPath: "none")
            for name in ["copy", "copy/", "empty", "link"] {
                let error = await #expect(throws: BackupError.self) {
                    try await Self.make(of: data, at: "\(directory)/\(name)")
                }
                #expect(error?.description.contains("already exists") == true, "\(name)")
            }
            #expect(try Self.names("\(directory)/copy") == ["dunlin.db"])
            #expect(try Self.names("\(directory)/empty") == [])
            #expect(try Self.names(directory) == ["copy", "data", "empty", "link"])
        }
    }

    @Test("a backup with an invalid source or destination fails and leaves no files")
    func refused() async throws {
        try await TemporaryDirectory.with { directory in
            let data = "\(directory)/data"
            try await Self.fill(data, [.retained("t", "x", stamp: 1)])
            try FileManager.default.createDirectory(atPath: "\(directory)/none", withIntermediateDirectories: false)
            try FileManager.default.createDirectory(atPath: "\(directory)/other", withIntermediateDirectories: false)
            Self.write("no database", to: "\(directory)/other/dunlin.db")
            let cases = [
                (data, "\(data)/copy", "is inside the data directory"), (data, "\(directory)/no/copy", "cannot create"),
                (data, "\(data)/dunlin.db/copy", "cannot create"),
                ("\(directory)/none", "\(directory)/copy", "contains no Dunlin database"),
                ("\(directory)/other", "\(directory)/copy", "cannot back up"),
            ]
            for (source, path, reason) in cases {
                let error = await #expect(throws: BackupError.self) { try await Self.make(of: source, at: path) }
                #expect(error?.description.contains(reason) == true, "\(error?.description ?? "")")
            }
            #expect(try Self.names(directory) == ["data", "none", "other"])
            #expect(try Self.names(data) == ["dunlin.db", "lock"])
        }
    }

    @Test("backing up a corrupt database fails with an error and leaves no files")
    func corrupt() async throws {
        try await TemporaryDirectory.with { directory in
            let data = "\(directory)/data"
            let record = String(repeating: "x", count: 200)
            try await Self.fill(data, (0..<2000).map { .retained("topic/\(10_000 + $0)", record, stamp: 1) })
            let file = try #require(FileHandle(forUpdatingAtPath: "\(data)/dunlin.db"))
            try file.seek(toOffset: try file.seekToEnd() / 2 / 4096 * 4096)
            try file.write(contentsOf: Data(repeating: 0xa5, count: 4096))
            try file.close()
            let error = await #expect(throws: BackupError.self) {
                try await Self.make(of: data, at: "\(directory)/copy")
            }
            #expect(error?.description.contains("corrupt") == true)
            #expect(try Self.names(directory) == ["data"])
        }
    }
}
