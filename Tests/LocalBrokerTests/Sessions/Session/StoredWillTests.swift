import Protocol
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

/// Tests the wills of clients that were connected when the broker crashed.
@Suite("Stored wills")
struct StoredWillTests {
    private func configuration(_ storage: any Storage) -> BrokerConfiguration {
        .test {
            $0.storage = .custom(storage)
            $0.systemInterval = .zero
        }
    }

    /// A snapshot of the storage, as a crash would leave it.
    private func copy(_ storage: MemoryStorage) async throws -> MemoryStorage {
        let copy = MemoryStorage()
        for table in StorageTable.allCases {
            try await copy.write(try await storage.all(table).map { .put($0) }, isDurable: true)
        }
        return copy
    }

    private func will(delay: UInt32 = 0) -> Will {
        var will = Will(topic: "w", payload: Array("gone".utf8), qos: .atLeastOnce, retain: false)
        if delay > 0 { will.properties.willDelayInterval = delay }
        return will
    }

    /// The storage after a crash of a broker that had a client with a will, and an offline subscriber to that will.
    private func killed(isPersistent: Bool, delay: UInt32 = 0) async throws -> MemoryStorage {
        let storage = MemoryStorage()
        var left = storage
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            let subscriber = try await broker.connect("s", isPersistent: true)
            try await subscriber.subscribe("w")
            try await subscriber.disconnect()
            let client = try await broker.connect("c", isPersistent: isPersistent, will: self.will(delay: delay))
            try await client.expectNothing()
            #expect(try await eventually { try await storage.all(.wills).count == 1 })
            left = try await self.copy(storage)
        }
        #expect(try await storage.all(.wills).isEmpty)
        return left
    }

    @Test(
        "after a broker crash, the will of a client that was connected is published exactly once",
        arguments: [false, true]
    )
    func publishedOnce(isPersistent: Bool) async throws {
        let storage = try await self.killed(isPersistent: isPersistent)
        for start in 0..<2 {
            try await TestBroker.run(self.configuration(storage)) { broker async throws in
                let subscriber = try await broker.reconnect("s")
                if start == 0 { try await subscriber.expectMessage("w", "gone") }
                try await subscriber.expectNothing()
                #expect(try await eventually { try await storage.all(.wills).isEmpty })
            }
        }
    }

    @Test(
        "with replication, a client that has a will gets a stored session record even if its session is clean",
        arguments: [false, true]
    )
    func client(isConnectedFirst: Bool) async throws {
        let storage = MemoryStorage()
        var left = storage
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            if !isConnectedFirst { broker.broker.setStorageReplication(TestReplication(), epoch: 1) }
            let subscriber = try await broker.connect("s", isPersistent: true)
            try await subscriber.subscribe("w")
            try await subscriber.disconnect()
            let client = try await broker.connect("c", will: self.will())
            if isConnectedFirst {
                #expect(try await eventually { try await storage.all(.wills).count == 1 })
                #expect(try await self.clients(storage) == ["s"])
                broker.broker.setStorageReplication(TestReplication(), epoch: 1)
            }
            #expect(try await eventually { try await self.clients(storage) == ["c", "s"] })
            left = try await self.copy(storage)
            try await client.disconnect()
            #expect(try await eventually { try await self.clients(storage) == ["s"] })
        }
        try await TestBroker.run(self.configuration(left)) { [left] broker async throws in
            try await broker.reconnect("s").expectMessage("w", "gone")
            #expect(try await eventually { try await self.clients(left) == ["s"] })
        }
    }

    private func clients(_ storage: MemoryStorage) async throws -> [String] {
        try await storage.all(.sessions).compactMap {
            if case .session(let session) = $0 { session.clientID } else { nil }
        }
        .sorted()
    }

    @Test("a will's delay keeps running across restarts, and the will is published when the delay has passed")
    func delay() async throws {
        let storage = try await self.killed(isPersistent: true, delay: 1000)
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            #expect(try await storage.all(.wills).count == 1)
            let subscriber = try await broker.reconnect("s")
            try await subscriber.expectNothing()
        }
        guard case .will(var stored)? = try await storage.all(.wills).first else {
            Issue.record("no will is stored")
            return
        }
        stored.dueAt -= 999_000
        try await storage.write([.put(.will(stored))], isDurable: true)
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            let subscriber = try await broker.reconnect("s")
            try await subscriber.expectMessage("w", "gone")
        }
    }

    @Test("after a broker crash, a delayed will is discarded if its client reconnects within the delay")
    func clientBack() async throws {
        let storage = try await self.killed(isPersistent: true, delay: 1000)
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            let client = try await broker.reconnect("c")
            try await client.disconnect()
            #expect(try await eventually { try await storage.all(.wills).isEmpty })
            let subscriber = try await broker.reconnect("s")
            try await subscriber.expectNothing()
        }
    }

    @Test("DISCONNECT deletes the stored will")
    func gracefulDisconnect() async throws {
        let storage = MemoryStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            let client = try await broker.connect("c", will: self.will())
            try await client.disconnect()
            #expect(try await eventually { try await storage.all(.wills).isEmpty })
        }
    }
}
