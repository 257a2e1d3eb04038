import NIOCore
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("The clients of a running broker")
struct ClientListTests {
    private static func all(
        _ broker: TestBroker,
        pattern: String? = nil,
        isConnected: Bool? = nil,
        countMax: Int = 100
    ) async throws -> [ClientStatus] {
        var clients: [ClientStatus] = []
        var page: ClientPage
        repeat {
            page = try await broker.broker.clients(
                ClientQuery(
                    pattern: pattern.map { IdentifierPattern($0) },
                    isConnected: isConnected,
                    after: clients.last?.id,
                    countMax: countMax
                )
            )
            #expect(page.clients.count <= countMax)
            clients += page.clients
        } while page.hasMore
        return clients
    }

    @Test("the client list shows a connected client's address and listener, and an offline client's queue length")
    func description() async throws {
        try await TestBroker.run { broker in
            let start = BrokerShared.wallClock()
            let old = try await broker.connect("old", .v311)
            let offline = try await broker.connect("away", isPersistent: true)
            try await offline.subscribe("q")
            try await offline.abort()
            #expect(try await eventually { try await Self.all(broker, isConnected: false).count == 1 })
            try await old.publish("q", "x")
            #expect(try await eventually { try await Self.all(broker).first?.queuedMessages == 1 })
            let clients = try await Self.all(broker)
            #expect(clients.map(\.id) == ["away", "old"])
            #expect(clients[0].connected == nil)
            let connected = try #require(clients[1].connected)
            #expect(connected.address == old.channel.localAddress)
            #expect((connected.listener, connected.versionNumber) == ("mqtt", "3.1.1"))
            #expect(clients.allSatisfy { $0.userName == nil && (start...BrokerShared.wallClock()).contains($0.since) })
            #expect(try await Self.all(broker, isConnected: true).map(\.id) == ["old"])
            #expect(try await Self.all(broker, pattern: "wa").map(\.id) == ["away"])
        }
    }

    @Test("a client with a clean session leaves the client list when it disconnects")
    func ended() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("a")
            #expect(try await Self.all(broker).count == 1)
            try await client.disconnect()
            #expect(try await eventually { try await Self.all(broker).isEmpty })
        }
    }

    @Test("the time at which a client went offline survives a restart")
    func restarted() async throws {
        let storage = MemoryStorage()
        let hourAgo = BrokerShared.wallClock() - 3_600_000
        let session = Stored.Session(
            number: 1,
            clientID: "a",
            userName: nil,
            expirySeconds: .max,
            disconnectedAt: hourAgo
        )
        try await storage.write([.put(.session(session))], isDurable: true)
        try await TestBroker.run(.test { $0.storage = .custom(storage) }) { broker in
            let client = try #require(try await Self.all(broker).first)
            #expect(client.id == "a" && client.connected == nil)
            // The tolerance is large because the value is converted between two clocks.
            #expect(max(client.since, hourAgo) - min(client.since, hourAgo) < 600_000)
        }
    }

    private final class End: Sendable {
        let isReached = Atomic<Bool>(false)
    }

    @Test("paging through the client list returns every existing client exactly once while clients reconnect")
    func moving() async throws {
        try await TestBroker.run { broker in
            let ids = (10..<30).map { "c\($0)" }
            for id in ids { try await broker.connect(id, isPersistent: true).abort() }
            #expect(try await eventually { try await Self.all(broker).count == ids.count })
            let end = End()
            try await withThrowingTaskGroup { group in
                for id in ids.filter({ $0.hasSuffix("3") || $0.hasSuffix("7") }) {
                    group.addTask {
                        // Each connection is accepted by a different shard, to which the session is transferred.
                        while !end.isReached.load(ordering: .relaxed), !Task.isCancelled {
                            try await broker.reconnect(id).abort()
                        }
                    }
                }
                group.addTask {
                    // These short-lived clients sort between the others.
                    var number = 0
                    while !end.isReached.load(ordering: .relaxed), !Task.isCancelled {
                        number += 1
                        try await broker.connect("c1\(number % 10)-new").disconnect()
                    }
                }
                for countMax in [1, 3, 100] {
                    for _ in 0..<TestEnvironment.scaled(3, full: 20) {
                        let found = try await Self.all(broker, countMax: countMax).map(\.id)
                        #expect(found.filter { !$0.hasSuffix("-new") } == ids)
                        #expect(found == found.sorted())
                    }
                }
                end.isReached.store(true, ordering: .relaxed)
                try await group.waitForAll()
            }
        }
    }

    /// Creates sessions directly on the broker's only shard, without connecting clients.
    private static func add(
        _ ids: [String],
        to broker: TestBroker,
        _ change: @escaping @Sendable (Session) -> Void = { _ in }
    ) async throws {
        let shard = try #require(broker.broker.shards.first)
        try await shard.eventLoop.submit {
            for id in ids {
                let slot = shard.value.sessions.slots.count
                let session = shard.value.sessions.create(
                    ClientID(text: id),
                    location: SessionShardMap.Location(shard: 0, token: UInt64(slot) + 1),
                    SessionLifecycle(.present)
                )
                change(session)
            }
        }.get()
    }

    private static func firstPart(_ broker: TestBroker, _ query: ClientQuery) async throws -> (count: Int, next: Int?) {
        let shard = try #require(broker.broker.shards.first)
        return try await shard.eventLoop.submit {
            let part = shard.value.findClients(fromSlot: 0, ClientSelection(query).filter)
            return (part.clients.count, part.next)
        }.get()
    }

    @Test("the client list includes every session, even if there are too many to scan in one batch")
    func manySessions() async throws {
        try await TestBroker.run(.test { $0.shards = 1 }) { broker in
            let ids = (100_000..<100_010 + 2 * Shard.listingStep).map { "\($0)" }
            try await Self.add(ids, to: broker)
            let part = try await Self.firstPart(broker, ClientQuery(countMax: 10))
            #expect(part.count < Shard.listingStep && part.next != nil)
            #expect(try await Self.all(broker, countMax: 5000).map(\.id) == ids)
            let shard = try #require(broker.broker.shards.first)
            #expect(try await shard.eventLoop.submit { shard.value.sessions.listings.isEmpty }.get())
        }
    }

    @Test("a client search scans fewer sessions per batch if their client IDs are very long")
    func longIdentifiers() async throws {
        try await TestBroker.run(.test { $0.shards = 1 }) { broker in
            try await Self.add((10..<20).map { "\($0)" + String(repeating: "x", count: 65_000) }, to: broker)
            let query = ClientQuery(pattern: IdentifierPattern("y"), countMax: 10)
            let part = try await Self.firstPart(broker, query)
            // A busy machine may scan fewer than three sessions.
            #expect(try part.count == 0 && #require(part.next) <= 3)
        }
    }

    @Test("a session that is still migrating to this node is not listed")
    func fetched() async throws {
        try await TestBroker.run(.test { $0.shards = 1 }) { broker in
            try await Self.add(["fetched"], to: broker) { $0.cutover = MigrationCutover(.arriving) }
            try await Self.add(["leaving"], to: broker) { $0.cutover = MigrationCutover(.departing) }
            #expect(try await Self.all(broker).map(\.id) == ["leaving"])
        }
    }
}
