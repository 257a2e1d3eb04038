import Synchronization
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

/// Tests the conformance check for an application's own storage. The tests are serialized, because each check keeps a
/// core busy for a moment.
@Suite("The conformance check for storages", .serialized)
struct StorageRulesTests {
    @Test("the in-memory storage passes the storage conformance check")
    func memory() async throws {
        try await StorageRules.check(outlivesClosing: false) { MemoryStorage() }
        let storage = MemoryStorage()
        try await StorageRules.check { storage }
    }

    @Test("the SQLite storage passes the storage conformance check and is left empty")
    func sqlite() async throws {
        try await TemporaryDirectory.with { directory in
            try await StorageRules.check { try await SQLiteStorage.open(directory: directory) }
            let storage = try await SQLiteStorage.open(directory: directory)
            for table in StorageTable.allCases { #expect(try await storage.all(table).isEmpty) }
            try await storage.close()
        }
    }

    /// A storage in memory with a fault.
    struct BentStorage: Storage {
        typealias Write = @Sendable ([StorageChange], MemoryStorage) async throws -> Void
        typealias Read = @Sendable (StorageTable, StorageKey?, Int, MemoryStorage) async throws -> [StoredValue]
        typealias Messages = @Sendable ([UInt64], MemoryStorage) async throws -> [Stored.Message]

        var inner = MemoryStorage()
        var onWrite: Write = { try await $1.write($0, isDurable: true) }
        var onRead: Read = { try await $3.read($0, after: $1, limit: $2) }
        var onMessages: Messages = { try await $1.messages($0) }

        func write(_ changes: [StorageChange], isDurable: Bool) async throws {
            try await self.onWrite(changes, self.inner)
        }

        func read(_ table: StorageTable, after key: StorageKey?, limit: Int) async throws -> [StoredValue] {
            try await self.onRead(table, key, limit, self.inner)
        }

        func messages(_ numbers: [UInt64]) async throws -> [Stored.Message] {
            try await self.onMessages(numbers, self.inner)
        }

        func close() async throws {}

        /// A storage that replaces each change with the result of `change`.
        static func changing(_ change: @escaping @Sendable (StorageChange) -> [StorageChange]) -> BentStorage {
            BentStorage(onWrite: { try await $1.write($0.flatMap(change), isDurable: true) })
        }

        /// A storage that alters the values read from one table.
        static func reading(
            _ table: StorageTable,
            _ change: @escaping @Sendable ([StoredValue]) -> [StoredValue]
        ) -> BentStorage {
            BentStorage(onRead: { wanted, key, limit, inner in
                let values = try await inner.read(wanted, after: key, limit: limit)
                return wanted == table ? change(values) : values
            })
        }
    }

    private struct Refusal: Error {}

    struct Fault: Sendable, CustomTestStringConvertible {
        let testDescription: String
        /// A part of the expected report.
        let sentence: String
        let storage: BentStorage

        init(_ name: String, _ sentence: String, _ storage: BentStorage) {
            self.testDescription = name
            self.sentence = sentence
            self.storage = storage
        }
    }

    static let readFaults = [
        Fault(
            "a missing field is an empty one",
            "in the subscription of session 9 to '#', `retainedFrom`",
            .reading(.subscriptions) { values in
                values.map { value in
                    guard case .subscription(var subscription) = value else { return value }
                    subscription.retainedFrom = subscription.retainedFrom.flatMap { $0.isEmpty ? nil : [] }
                    return .subscription(subscription)
                }
            }
        ),
        Fault(
            "numbers are ordered as text",
            "the values of `.messages` in key order",
            .reading(.messages) { $0.sorted { "\($0.key)" < "\($1.key)" } }
        ),
        Fault(
            "a table has something of its own",
            "setting 'mine' was unexpectedly present",
            .reading(.settings) {
                $0.isEmpty ? $0 : $0 + [.setting(Stored.Setting(name: "mine", value: ""))]
            }
        ),
        Fault(
            "the key is not looked at",
            "directly after the given key",
            BentStorage(onRead: { try await $3.read($0, after: nil, limit: $2) })
        ),
        Fault(
            "the limit is not looked at",
            "at most `limit` values",
            BentStorage(onRead: { table, key, _, inner in try await inner.read(table, after: key, limit: 2000) })
        ),
        Fault(
            "only a key that is there is found",
            "after a key whose value has been deleted",
            BentStorage(onRead: { table, key, limit, inner in
                let all = try await inner.read(table, after: nil, limit: 20_000)
                guard let key else { return Array(all.prefix(limit)) }
                guard let index = all.firstIndex(where: { $0.key == key }) else { return [] }
                return Array(all[(index + 1)...].prefix(limit))
            })
        ),
        Fault(
            "few numbers fit into a statement",
            "must accept 20000 numbers at a time",
            BentStorage(onMessages: { numbers, inner in
                guard numbers.count < 1000 else { throw Refusal() }
                return try await inner.messages(numbers)
            })
        ),
        Fault(
            "messages that are missing are made up",
            "`messages` must return each existing message once",
            BentStorage(onMessages: { numbers, _ in numbers.map { Stored.Message(number: $0, record: [1]) } })
        ),
    ]

    static let writeFaults = [
        Fault(
            "a will needs a session",
            "a will without a session, but threw: Refusal()",
            BentStorage(onWrite: { changes, inner in
                for case .put(.will(let will)) in changes {
                    let sessions = try await inner.read(.sessions, after: nil, limit: 100)
                    guard sessions.contains(where: { $0.key == .session(will.session) }) else { throw Refusal() }
                }
                try await inner.write(changes, isDurable: true)
            })
        ),
        Fault(
            "topics are compared without case",
            "compared byte by byte",
            .changing { change in
                guard case .put(.retained(var retained)) = change else { return [change] }
                retained.topic = Array(String(decoding: retained.topic, as: UTF8.self).lowercased().utf8)
                return [.put(.retained(retained))]
            }
        ),
        Fault(
            "long topics are cut off",
            "the storage must preserve topics",
            .changing { change in
                guard case .put(.retained(var retained)) = change else { return [change] }
                retained.topic = Array(retained.topic.prefix(255))
                return [.put(.retained(retained))]
            }
        ),
        Fault(
            "large records are refused",
            "records of a megabyte, but threw",
            BentStorage(onWrite: { changes, inner in
                for case .put(.message(let message)) in changes where message.record.count > 65_535 { throw Refusal() }
                try await inner.write(changes, isDurable: true)
            })
        ),
        Fault(
            "what is there is not replaced",
            "`put` must replace",
            BentStorage(onWrite: { changes, inner in
                var kept = changes
                for case .put(.session(let session)) in changes {
                    let sessions = try await inner.read(.sessions, after: nil, limit: 100)
                    if sessions.contains(where: { $0.key == .session(session.number) }) {
                        kept.removeAll { $0 == .put(.session(session)) }
                    }
                }
                try await inner.write(kept, isDurable: true)
            })
        ),
        Fault(
            "a session takes all with it when only it is deleted",
            "`delete` must delete the value of its key, and no other",
            .changing { change in
                if case .delete(.session(let number)) = change { [.deleteSession(number)] } else { [change] }
            }
        ),
        Fault(
            "nothing is deleted",
            "the remaining checks were skipped",
            .changing { change in if case .delete = change { [] } else { [change] } }
        ),
        Fault(
            "the will outlives its session",
            "`deleteSession` must delete",
            .changing { change in
                guard case .deleteSession(let number) = change else { return [change] }
                return [.delete(.session(number))]
            }
        ),
        Fault(
            "the last retained message counts, whatever its stamp",
            "that of the message being written",
            .changing { change in
                guard case .put(.retained(let retained)) = change else { return [change] }
                return [.delete(.retained(topic: retained.topic)), change]
            }
        ),
        Fault(
            "a later retained message is deleted",
            "that of `deleteRetained`",
            .changing { change in
                guard case .deleteRetained(let topic, _) = change else { return [change] }
                return [.delete(.retained(topic: topic))]
            }
        ),
        Fault(
            "no more than some changes fit into a statement",
            "10,000 changes at a time",
            BentStorage(onWrite: { changes, inner in
                guard changes.count < 5000 else { throw Refusal() }
                try await inner.write(changes, isDurable: true)
            })
        ),
        Fault(
            "no changes are an error",
            "an empty list of changes",
            BentStorage(onWrite: { changes, inner in
                guard !changes.isEmpty else { throw Refusal() }
                try await inner.write(changes, isDurable: true)
            })
        ),
    ]

    @Test(
        "the storage conformance check detects and reports each kind of faulty storage",
        arguments: [Self.readFaults, Self.writeFaults].flatMap { $0.prefix(TestEnvironment.scaled(2, full: .max)) }
    )
    func fault(fault: Fault) async throws {
        let broken = await #expect(throws: StorageRules.Broken.self) { try await StorageRules.check { fault.storage } }
        #expect(broken?.rules.contains { $0.contains(fault.sentence) } == true, "\(broken.map { "\($0)" } ?? "")")
    }

    @Test("the storage conformance check detects a write that is not atomic")
    func parts() async throws {
        let isFirst = Atomic(true)
        let isSeen = Atomic(false)
        let storage = BentStorage(
            onWrite: { changes, inner in
                try await inner.write(Array(changes.prefix(changes.count / 2)), isDurable: true)
                if changes.count == 50, isFirst.exchange(false, ordering: .relaxed) {
                    _ = try await eventually { isSeen.load(ordering: .relaxed) }
                }
                try await inner.write(Array(changes.dropFirst(changes.count / 2)), isDurable: true)
            },
            onMessages: { numbers, inner in
                let messages = try await inner.messages(numbers)
                if messages.count == 25 { isSeen.store(true, ordering: .relaxed) }
                return messages
            }
        )
        let broken = await #expect(throws: StorageRules.Broken.self) { try await StorageRules.check { storage } }
        #expect(broken?.rules.count == 1 && broken?.rules.first?.contains("25 of 50 messages") == true)
    }

    @Test("the storage conformance check detects a storage that loses data on closing or cannot be reopened")
    func reopened() async throws {
        let forgetful = await #expect(throws: StorageRules.Broken.self) {
            try await StorageRules.check { MemoryStorage() }
        }
        #expect(forgetful?.rules.count == 1 && forgetful?.description.contains("after reopening, even with") == true)
        let isOpen = Atomic(false)
        let locked = await #expect(throws: StorageRules.Broken.self) {
            try await StorageRules.check {
                guard !isOpen.exchange(true, ordering: .relaxed) else { throw Refusal() }
                return MemoryStorage()
            }
        }
        #expect(
            locked?.rules == ["reopening the storage after `close` must succeed, but threw: Refusal()"]
        )
    }

    @Test("the storage conformance check refuses a storage that is not empty, and leaves it unchanged")
    func inUse() async throws {
        let storage = MemoryStorage()
        try await storage.write([.put(.delivery(.test(message: 1)))], isDurable: true)
        let broken = await #expect(throws: StorageRules.Broken.self) { try await StorageRules.check { storage } }
        #expect(broken?.rules.count == 1 && broken?.description.contains("must be empty") == true)
        #expect(try await storage.all(.deliveries) == [.delivery(.test(message: 1))])
    }
}
