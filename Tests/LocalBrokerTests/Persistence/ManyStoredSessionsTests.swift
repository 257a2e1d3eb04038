import CDunlinSQLite
import Protocol
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("Storage of many sessions")
struct ManyStoredSessionsTests {
    /// Sessions 1 to `count`, which share the messages 1 to 10.
    private func broadcasts(to count: UInt64) -> [StorageChange] {
        (UInt64(1)...10).flatMap { message -> [StorageChange] in
            [.put(StorageSamples.value(.messages, message))]
                + (1...count).map { .put(StorageSamples.value(.deliveries, message, of: $0)) }
        }
    }

    /// Reads a page of up to 1,000 messages, and counts the instructions that SQLite executes for it.
    private func page(of session: UInt64, in storage: SQLiteStorage) async throws -> (messages: [UInt64], steps: Int) {
        _ = try await self.takeSteps(of: storage)
        let read = TailRead(session: session, after: 0, countMax: 1_000, bytesMax: .max) { _ in }
        let messages: [UInt64] = try await storage.page(read).map(\.delivery.message)
        return (messages, try await self.takeSteps(of: storage))
    }

    /// The instructions that the prepared statements have executed since the last call.
    private func takeSteps(of storage: SQLiteStorage) async throws -> Int {
        try await storage.inDatabase { database in
            let connection: OpaquePointer = try database.connection
            var steps: Int = 0
            var statement: OpaquePointer? = sqlite3_next_stmt(connection, nil)
            while statement != nil {
                steps += Int(sqlite3_stmt_status(statement, SQLITE_STMTSTATUS_VM_STEP, 1))
                statement = sqlite3_next_stmt(connection, statement)
            }
            return steps
        }
    }

    @Test(
        "reading a short queue from SQLite costs the same whether or not other sessions' queues follow it",
        arguments: [false, true]
    )
    func shortQueue(hasLoggedChanges: Bool) async throws {
        try await TemporaryDirectory.with { directory in
            let written = try await SQLiteStorage.open(directory: directory)
            try await written.write(self.broadcasts(to: 300), isDurable: false)
            try await written.close()
            let storage = try await SQLiteStorage.open(directory: directory)
            if hasLoggedChanges {
                // The first write after a start goes to the tables.
                try await storage.write([.put(StorageSamples.value(.settings, 1))], isDurable: false)
                let deletions: [StorageChange] = [1, 300].map { .delete(.delivery(session: $0, message: 1)) }
                try await storage.write(deletions, isDurable: false)
                #expect(try await storage.withChangeLog { log, _ in log.overlay.count(in: .deliveries) } == 2)
            }
            let first = try await self.page(of: 1, in: storage)
            let last = try await self.page(of: 300, in: storage)
            let expected: [UInt64] = Array((hasLoggedChanges ? 2 : 1)...10)
            #expect(first.messages == expected)
            #expect(last.messages == expected)
            #expect(last.steps > 0)
            #expect(first.steps < 2 * last.steps)
            try await storage.close()
        }
    }

    @Test("reading a queue from memory storage stops at the end of its session")
    func shortQueueInMemory() async throws {
        let storage = MemoryStorage()
        try await storage.write(self.broadcasts(to: 3), isDurable: false)
        let keys: [StorageKey] = storage.readDeliveries(of: 2, after: 8, limit: 1_000).map(\.key)
        #expect(keys == [.delivery(session: 2, message: 9), .delivery(session: 2, message: 10)])
    }

    @Test("after a start with hundreds of stored sessions, a message is queued for each of them", arguments: [1, 2])
    func routesOfAllSessions(shards: Int) async throws {
        let storage = MemoryStorage()
        let numbers: [UInt64] = Array(1...700)
        let changes = numbers.flatMap { number -> [StorageChange] in
            let session = Stored.Session(
                number: number,
                clientID: "c\(number)",
                userName: nil,
                expirySeconds: .max,
                disconnectedAt: 1
            )
            let subscription = Stored.Subscription(
                session: number,
                filter: Array("t".utf8),
                options: 1,
                identifier: 0,
                share: 0,
                retainedFrom: nil
            )
            return [.put(.session(session)), .put(.subscription(subscription))]
        }
        try await storage.write(changes, isDurable: false)
        let configuration = BrokerConfiguration.test {
            $0.storage = .custom(storage)
            $0.shards = shards
        }
        try await TestBroker.run(configuration) { broker async throws in
            try await broker.connect("p").publish("t", "hello", .atLeastOnce)
            #expect(try await eventually { try await storage.all(.deliveries).compactMap(\.key.session) == numbers })
        }
    }
}
