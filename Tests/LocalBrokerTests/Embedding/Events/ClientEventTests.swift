import NIOCore
import NIOEmbedded
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Events of clients")
struct ClientEventTests {
    private static func read(
        _ broker: TestBroker,
        _ kinds: BrokerEvent.Kinds = .clients
    ) -> EventLines {
        EventLines(broker.broker.events(kinds))
    }

    // MARK: Connections

    /// A way to end a client's connection, and the reason that the event should give.
    struct End: Sendable, CustomTestStringConvertible {
        var ending: ConnectionEnding
        var testDescription: String { "\(self.ending)" }
        var body: @Sendable (TestClient, TestBroker) async throws -> Void

        init(_ ending: ConnectionEnding, _ body: @escaping @Sendable (TestClient, TestBroker) async throws -> Void) {
            self.ending = ending
            self.body = body
        }
    }

    @Test(
        "connecting and disconnecting produce events, with the reason for the disconnect",
        arguments: [
            End(.goodbye(.normalDisconnection)) { client, _ in try await client.disconnect() },
            End(.goodbye(.disconnectWithWillMessage)) { client, _ in
                try await client.disconnect(.disconnectWithWillMessage)
            },
            End(.lost) { client, _ in try await client.abort() },
            End(.ended(.protocolError)) { client, _ in try await client.send(.connect(.test("c"))) },
            End(.ended(.administrativeAction)) { _, broker in _ = await broker.broker.disconnect("c") },
            End(.ended(.serverShuttingDown)) { _, broker in await broker.broker.closeClients() },
        ]
    )
    func endings(end: End) async throws {
        try await TestBroker.run { broker in
            let events = Self.read(broker, [.connected, .disconnected])
            let client = try await broker.connect("c")
            try await events.expect("connected: c")
            try await end.body(client, broker)
            try await events.expect("connected: c", "disconnected: c, \(end.ending)")
        }
    }

    @Test("when a client's keep alive expires, the disconnect event gives keep-alive timeout as the reason")
    func silent() async throws {
        let broker = try VirtualBroker(.test(), shardCount: 1)
        let feed = broker.shared.events.open(.clients, FeedBuffer())
        _ = try broker.connect("c", keepAlive: 10)
        broker.pass(.seconds(20))
        #expect(feed.take()?.description == "connected: c")
        #expect(feed.take()?.description == "disconnected: c, \(ConnectionEnding.ended(.keepAliveTimeout))")
        #expect(feed.take()?.description == "session ended: c, connection closed")
        #expect(feed.take() == nil)
    }

    @Test("client events include the user name, address, listener and CONNECT packet, but not the password")
    func info() async throws {
        try await TestFiles.run { files in
            let path = try files.writePasswords("alice")
            try await TestBroker.run(.test { $0.access.passwordFile = path }) { broker in
                let events = Self.read(broker)
                let will = Will(topic: "w", payload: [1])
                let client = try await broker.user("alice", id: "c", will: will)
                let port = try #require(client.channel.localAddress?.port)
                try await client.disconnect()
                try await events.expect(
                    "connected: c",
                    "disconnected: c, \(ConnectionEnding.goodbye(.success))",
                    "session ended: c, connection closed"
                )
                guard case .connected(let info)? = events.events.first,
                    case .disconnected(let again, _)? = events.events.dropFirst().first
                else { return }
                #expect(info.userName == "alice" && info.listener == "mqtt" && info.version == .v5)
                #expect(info.remoteAddress?.port == port)
                #expect(info.connect.will == will && info.connect.password == nil)
                #expect(info === again)
            }
        }
    }

    @Test("a disconnect event has the client's details even if the client connected before the event reader started")
    func earlier() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("c", .v311)
            let events = Self.read(broker, .disconnected)
            try await client.disconnect()
            try await events.expect("disconnected: c, \(ConnectionEnding.goodbye(.success))")
            guard case .disconnected(let info, _)? = events.events.first else { return }
            #expect(info.version == .v311 && info.connect.clientIdentifier == "c")
        }
    }

    @Test("if a client connects with an empty client ID, its connect event has the ID that the broker assigned")
    func assigned() async throws {
        try await TestBroker.run { broker in
            let events = Self.read(broker)
            let (_, response) = try await broker.connected(.test(""))
            let id = try #require(response.properties.assignedClientIdentifier)
            try await events.expect("connected: \(id)")
        }
    }

    // MARK: Takeovers

    @Test("when a session is taken over, the disconnect event precedes the connect event, even across shards")
    func takeover() async throws {
        try await TestBroker.run { broker in
            let events = Self.read(broker)
            let count = 60
            // Each connection is accepted by a different shard than the previous one.
            for _ in 0..<count { _ = try await broker.connected(.test("c", isPersistent: true)) }
            _ = try await eventually { events.events.count >= 2 * count - 1 }
            let gone = "disconnected: c, \(ConnectionEnding.ended(.sessionTakenOver))"
            let expected = (0..<count).flatMap { $0 == 0 ? ["connected: c"] : [gone, "connected: c"] }
            #expect(events.lines == expected)
        }
    }

    @Test("in a session takeover, the disconnect event comes first even if the old connection's shard is mid-tick")
    func slowShard() throws {
        let broker = try VirtualBroker(.test(), shardCount: 2)
        let feed = broker.shared.events.open([.connected, .disconnected], FeedBuffer())
        _ = try broker.connect("c", expiry: 100)
        let second = try FuzzClient(
            number: 1,
            name: "second",
            loop: broker.loops[1],
            connection: broker.makeConnection(onShard: 1),
            packetSizeMax: 1000
        )
        try second.send([.connect(.test("c", isPersistent: true))])
        broker.loops[1].run()
        // Let the first shard handle the request and respond without running its loop, which would end the tick.
        for _ in 0..<2 { broker.shards[0].drainMailbox() }
        broker.loops[1].run()
        let lines = (0..<3).map { _ in feed.take().map { "\($0)" } }
        #expect(
            lines == ["connected: c", "disconnected: c, \(ConnectionEnding.ended(.sessionTakenOver))", "connected: c"]
        )
        broker.settle()
    }

    // MARK: Sessions

    @Test(
        "the event for the end of a session says why the session ended",
        arguments: [SessionEnding.expired, .cleanStart, .deleted]
    )
    func sessions(ending: SessionEnding) async throws {
        try await TestBroker.run { broker in
            let events = Self.read(broker, .sessionEnded)
            let client = try await broker.connect("c", isPersistent: true) {
                if ending == .expired { $0.sessionExpiryInterval = 1 }
            }
            try await client.disconnect()
            switch ending {
            case .cleanStart: _ = try await broker.connect("c")
            case .deleted: #expect(await broker.broker.deleteSession("c"))
            default: break
            }
            try await events.expect("session ended: c, \(ending)")
        }
    }

    @Test("a session that migrates to another node produces no session-ended event")
    func migrated() async throws {
        try await TestBroker.run { broker in
            let events = Self.read(broker)
            _ = try await broker.connect("c", isPersistent: true)
            let cutover = CutoverTests()
            let outgoing = try #require(try await cutover.fence("c", at: broker))
            try await outgoing.run { $0.leave(keepsRoutes: false) }
            #expect(try await eventually { broker.sessionCount == 0 })
            _ = try await broker.connect("last")
            try await events.expect(
                "connected: c",
                "disconnected: c, \(ConnectionEnding.ended(.sessionTakenOver))",
                "connected: last"
            )
        }
    }

    @Test(
        "a client that disconnects before CONNACK produces no connection or session events",
        arguments: [false, true]
    )
    func unheard(isPersistent: Bool) async throws {
        try await TestBroker.run { broker in
            _ = try await broker.attachPeer("b")
            let claims = CutoverTests.Claims()
            broker.broker.setSessionClaims(claims)
            let events = Self.read(broker, [.clients, .refused])
            let client = try await broker.client()
            try await client.send(.connect(.test("c", isPersistent: isPersistent)))
            let claim = try await claims.next()
            try await client.abort()
            #expect(try await eventually { try await broker.connectionCount() == 0 })
            try await CutoverTests().respond(claim, at: broker)
            #expect(try await eventually { broker.sessionCount == 0 })
            let last = try await broker.client()
            try await last.send(.connect(.test("last")))
            try await CutoverTests().respond(try await claims.next(), at: broker)
            try await events.expect("connected: last")
        }
    }

    // MARK: Refused clients

    @Test("a refused connection produces an event with the reason for the refusal")
    func refused() async throws {
        try await TestFiles.run { files in
            let path = try files.writePasswords("alice")
            try await TestBroker.run(.test { $0.access.passwordFile = path }) { broker in
                let events = Self.read(broker, .refused)
                try await broker.expectRefused(.credentials("alice", "wrong"), .badUserNameOrPassword)
                try await events.expect("refused: c, bad user name or password (0x86)")
                await broker.broker.setAccepting(false)
                try await broker.expectRefused(.credentials("alice", "alicepw", id: "d"), .serverUnavailable)
                try await events.expect(
                    "refused: c, bad user name or password (0x86)",
                    "refused: d, server unavailable (0x88)"
                )
                guard case .refused(let info, _)? = events.events.first else { return }
                #expect(info.userName == nil && info.connect.userName == "alice" && info.connect.password == nil)
            }
        }
    }
}

extension TestBroker {
    /// The number of open connections, including those without an accepted CONNECT.
    func connectionCount() async throws -> Int {
        var count = 0
        for shard in self.broker.shards {
            count += try await shard.eventLoop.submit { shard.value.connections.count }.get()
        }
        return count
    }
}
