import NIOCore
import Protocol
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("Disconnecting clients and deleting sessions from the application")
struct SteeringTests {
    // MARK: Disconnecting

    @Test("a client disconnected through the API gets the given reason and server reference, and keeps its session")
    func disconnect() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("c", isPersistent: true)
            #expect(await broker.broker.disconnect("c", .useAnotherServer, text: "moving", server: "b:1883"))
            guard case .disconnect(let packet)? = try await client.next() else { throw TestClient.Failure.closed }
            #expect(packet.reason == .useAnotherServer)
            #expect(packet.properties.reasonString == "moving" && packet.properties.serverReference == "b:1883")
            try await client.expectClosed()
            #expect(await broker.broker.client("c")?.connected == nil)
            #expect(await broker.broker.disconnect("c"))
            _ = try await broker.reconnect("c")
        }
    }

    @Test(
        "disconnecting an MQTT 3 client through the API closes its connection without a DISCONNECT packet",
        arguments: [ProtocolVersion.v31, .v311]
    )
    func old(version: ProtocolVersion) async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("c", version)
            #expect(await broker.broker.disconnect("c", text: "x"))
            try await client.expectClosed()
        }
    }

    @Test("disconnecting a client through the API publishes its will, after the will delay if there is one")
    func will() async throws {
        try await TestBroker.run { broker in
            let watcher = try await broker.connect("watcher")
            try await watcher.subscribe("will/#")
            var will = Will(topic: "will/now", payload: Array("gone".utf8), qos: .atLeastOnce)
            _ = try await broker.connect("a", isPersistent: true, will: will)
            #expect(await broker.broker.disconnect("a"))
            try await watcher.expectMessage("will/now", "gone")
            will.topic = "will/later"
            will.properties.willDelayInterval = 1000
            _ = try await broker.connect("b", isPersistent: true, will: will)
            #expect(await broker.broker.disconnect("b"))
            try await watcher.expectNothing()
            // A delayed will is published at the latest when the session ends.
            #expect(await broker.broker.deleteSession("b"))
            try await watcher.expectMessage("will/later", "gone")
        }
    }

    @Test("disconnecting or deleting an unknown client returns false")
    func unknown() async throws {
        try await TestBroker.run { broker in
            #expect(await !broker.broker.disconnect("nobody"))
            #expect(await !broker.broker.deleteSession("nobody"))
        }
    }

    @Test("when the API disconnects a client, invalid strings are omitted and an invalid reason code is replaced")
    func invalid() async throws {
        try await TestBroker.run { broker in
            let long = String(repeating: "x", count: 65_536)
            for (reason, text, server) in [(ReasonCode.badUserNameOrPassword, "a\0b", long), (.success, long, "\0")] {
                let client = try await broker.connect("c")
                #expect(await broker.broker.disconnect("c", reason, text: text, server: server))
                let expected = Disconnect(reason: reason == .success ? .success : .administrativeAction)
                try await client.expect(.disconnect(expected))
                try await client.expectClosed()
            }
        }
    }

    @Test(
        "a DISCONNECT that is too large for the client omits the reason string, then the server reference",
        arguments: [(200, "b", true), (40, "b", false), (10, nil, false)] as [(Int, String?, Bool)]
    )
    func small(size: Int, server: String?, hasText: Bool) async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("c")
            let shard = broker.broker.shards[try #require(try await broker.shard(of: "c"))]
            // Lower the limit only now, because CONNACK would not have fitted.
            try await shard.eventLoop.submit {
                guard let connection = shard.value.sessions[ClientID(text: "c")]?.connection else { return }
                connection.maximumPacketSize = size
            }.get()
            let text = String(repeating: "x", count: 50)
            let reference = server ?? "another.example.org"
            #expect(await broker.broker.disconnect("c", .serverMoved, text: text, server: reference))
            guard case .disconnect(let packet)? = try await client.next() else { throw TestClient.Failure.closed }
            #expect(packet.reason == .serverMoved && packet.properties.serverReference == server)
            #expect(packet.properties.reasonString == (hasText ? text : nil))
        }
    }

    // MARK: Deleting

    @Test(
        "deleting a session removes its queue and subscriptions, whether its client is connected or not",
        arguments: [false, true]
    )
    func delete(isConnected: Bool) async throws {
        let storage = MemoryStorage()
        let configuration = BrokerConfiguration.test {
            $0.storage = .custom(storage)
            $0.systemInterval = .zero
        }
        try await TestBroker.run(configuration) { broker async throws in
            let client = try await broker.connect("c", isPersistent: true)
            try await client.subscribe("t")
            let publisher = try await broker.connect("p")
            if !isConnected { try await client.disconnect() }
            try await publisher.publish("t", "x")
            #expect(try await storage.all(.sessions).count == 1)
            #expect(await broker.broker.deleteSession("c"))
            if isConnected {
                try await client.expectMessage("t", "x", acknowledges: false)
                try await client.expectClosed(.administrativeAction)
            }
            #expect(await broker.broker.client("c") == nil)
            for table in [StorageTable.sessions, .subscriptions, .deliveries] {
                #expect(try await storage.all(table).isEmpty)
            }
            #expect(broker.broker.shared.routes.ownRoutes().isEmpty)
            let (again, response) = try await broker.connected(.test("c", isPersistent: true))
            #expect(!response.sessionPresent)
            try await publisher.publish("t", "y")
            try await again.expectNothing()
        }
    }

    @Test("deleting a clean session disconnects its client and emits a session-ended event")
    func deleteUnkept() async throws {
        try await TestBroker.run { broker in
            let events = EventLines(broker.broker.events())
            let client = try await broker.connect("c")
            #expect(await broker.broker.deleteSession("c"))
            try await client.expectClosed(.administrativeAction)
            #expect(broker.sessionCount == 0)
            try await events.expect(
                "connected: c",
                "disconnected: c, \(ConnectionEnding.ended(.administrativeAction))",
                "session ended: c, \(SessionEnding.deleted)"
            )
        }
    }

    @Test(
        "an API command for a client that is still connecting waits until the client is connected",
        arguments: [false, true]
    )
    func connecting(isDeletion: Bool) async throws {
        try await TestBroker.run { broker in
            _ = try await broker.attachPeer("b")
            let claims = CutoverTests.Claims()
            broker.broker.setSessionClaims(claims)
            let client = try await broker.client()
            try await client.send(.connect(.test("c", isPersistent: true)))
            let claim = try await claims.next()
            async let isDone = isDeletion ? broker.broker.deleteSession("c") : broker.broker.disconnect("c")
            #expect(try await eventually { try await Self.isHeld("c", at: broker) })
            try await CutoverTests().respond(claim, at: broker)
            #expect(await isDone)
            guard case .connAck? = try await client.next() else { throw TestClient.Failure.closed }
            try await client.expectClosed(.administrativeAction)
            #expect(broker.sessionCount == (isDeletion ? 0 : 1))
        }
    }

    /// Whether a request is waiting for the client to finish connecting.
    private static func isHeld(_ id: String, at broker: TestBroker) async throws -> Bool {
        for shard in broker.broker.shards {
            let isHeld = try await shard.eventLoop.submit {
                shard.value.sessions[ClientID(text: id)]?.occasional.heldShardTransfers.isEmpty == false
            }.get()
            if isHeld { return true }
        }
        return false
    }

    @Test(
        "concurrent API calls to disconnect or delete a client all complete, even while the client keeps reconnecting"
    )
    func many() async throws {
        try await TestBroker.run { broker in
            try await withThrowingTaskGroup { group in
                group.addTask {
                    for _ in 0..<100 {
                        let client = try await broker.client()
                        try await client.send(.connect(.test("c", isPersistent: true)))
                        _ = try await client.next()
                        // The broker may have closed the connection already.
                        try? await client.abort()
                    }
                }
                for number in 0..<100 {
                    group.addTask {
                        if number % 3 == 0 {
                            await broker.broker.deleteSession("c")
                        } else {
                            await broker.broker.disconnect("c")
                        }
                    }
                }
                try await group.waitForAll()
            }
            await broker.broker.deleteSession("c")
            #expect(broker.sessionCount == 0)
            #expect(try await eventually { try await broker.connectionCount() == 0 })
        }
    }

    // MARK: Accepting clients

    @Test(
        "while the broker is not accepting clients, new ones are refused and connected ones stay",
        arguments: [ProtocolVersion.v311, .v5]
    )
    func accepting(version: ProtocolVersion) async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("a", version)
            await broker.broker.setAccepting(false)
            #expect(!broker.broker.acceptsClients)
            for _ in 0..<3 { try await broker.expectRefused(.test("b", version), .serverUnavailable) }
            try await client.expectNothing()
            await broker.broker.setAccepting(true)
            #expect(broker.broker.acceptsClients)
            _ = try await broker.connect("b", version)
        }
    }
}
