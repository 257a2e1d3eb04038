import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Clients, as the application sees them")
struct ClientSequenceTests {
    private static func ids(_ list: ClientList) async -> [String] {
        var ids: [String] = []
        for await client in list { ids.append(client.id) }
        return ids
    }

    @Test("the API lists clients in the byte order of their IDs, and can filter them by an ID prefix")
    func prefix() async throws {
        try await TestBroker.run { broker in
            #expect(await Self.ids(broker.broker.clients()).isEmpty)
            var clients: [TestClient] = []
            for id in ["b", "a*2", "a1", "a", "\u{e1}", "a\u{301}"] {
                clients.append(try await broker.connect(id, isPersistent: true))
            }
            try await clients[0].disconnect()
            let all = await Self.ids(broker.broker.clients())
            #expect(all.map { Array($0.utf8) } == ["a", "a*2", "a1", "a\u{301}", "b", "\u{e1}"].map { Array($0.utf8) })
            #expect(await Self.ids(broker.broker.clients(startingWith: "a")).count == 4)
            #expect(await Self.ids(broker.broker.clients(startingWith: "a*")) == ["a*2"])
            #expect(await Self.ids(broker.broker.clients(startingWith: "a11")).isEmpty)
        }
    }

    @Test("a client list that spans several pages has each client once")
    func parts() async throws {
        try await TestBroker.run { broker in
            // The identifiers are so long that 16 of them fill a page.
            let ids = (10..<50).map { "\($0)" + String(repeating: "x", count: 65_000) }
            var generator = SplitMix64(seed: 1)
            for id in ids.shuffled(using: &generator) { try await broker.connect(id, isPersistent: true).abort() }
            #expect(await Self.ids(broker.broker.clients()) == ids)
        }
    }

    @Test("a lookup by client ID finds a connected or offline client, and returns nil for an ID that has no session")
    func one() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("c", .v311, isPersistent: true)
            let connected = try #require(await broker.broker.client("c"))
            #expect(connected.id == "c" && connected.connected?.version == .v311)
            #expect(connected.connected?.address == client.channel.localAddress)
            try await client.disconnect()
            #expect(try await eventually { await broker.broker.client("c")?.connected == nil })
            #expect(await broker.broker.client("c") != nil)
            #expect(await broker.broker.client("") == nil)
            #expect(await broker.broker.client("C") == nil)
        }
    }

    @Test("a lookup by client ID always finds a client that keeps changing shards")
    func moving() async throws {
        try await TestBroker.run { broker in
            try await broker.connect("c", isPersistent: true).abort()
            try await withThrowingTaskGroup { group in
                group.addTask {
                    for _ in 0..<100 { try await broker.reconnect("c").abort() }
                }
                for _ in 0..<200 { #expect(await broker.broker.client("c") != nil) }
                try await group.waitForAll()
            }
        }
    }

    @Test("after a broker is stopped by several concurrent calls, client queries return at once and find no clients")
    func stopped() async throws {
        let broker = try await Broker.start(configuration: .test())
        let test = TestBroker(broker: broker, address: try #require(broker.addresses.first))
        _ = try await test.connect("c", isPersistent: true)
        await withTaskGroup { group in
            for _ in 0..<3 { group.addTask { await broker.stop() } }
        }
        await broker.stop()
        #expect(await Self.ids(broker.clients()).isEmpty)
        #expect(await broker.client("c") == nil)
        #expect(await !broker.disconnect("c"))
        #expect(await !broker.deleteSession("c"))
        await broker.setAccepting(true)
        #expect(!broker.acceptsClients)
        await #expect(throws: BrokerStopped.self) { try await broker.clients(ClientQuery(countMax: 1)) }
    }
}
