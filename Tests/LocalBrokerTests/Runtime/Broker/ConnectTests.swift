import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Connecting")
struct ConnectTests {
    @Test("the broker accepts a client of MQTT 3.1, 3.1.1 or 5", arguments: [ProtocolVersion.v31, .v311, .v5])
    func versions(version: ProtocolVersion) async throws {
        try await TestBroker.run { broker in
            let (client, response) = try await broker.connected(.test("a", version))
            #expect(!response.sessionPresent)
            try await client.expectNothing()
            try await client.disconnect()
            #expect(try await eventually { broker.sessionCount == 0 })
        }
    }

    @Test("a client that connects while the broker is still starting waits, and gets CONNACK once the broker is ready")
    func heldListener() async throws {
        let inner = try await Broker.make(configuration: .test())
        try await inner.bindListeners()
        let broker = TestBroker(broker: inner, address: try #require(inner.addresses.first))
        let client = try await broker.client()
        try await client.send(.connect(.test("a")))
        // Each request for statistics makes every event loop poll its sockets.
        for _ in 0..<20 { _ = await broker.statistics }
        #expect(broker.sessionCount == 0)
        await inner.acceptClients()
        guard case .connAck(let response) = try await client.next() else { throw TestClient.Failure.closed }
        #expect(response.reason == .success)
        await inner.stop()
    }

    @Test("CONNACK tells an MQTT 5 client the broker's limits and features")
    func limits() async throws {
        try await TestBroker.run { broker in
            let response = try await broker.connected(.test("a")).1.properties
            #expect(response.receiveMaximum == 1000)
            #expect(response.maximumPacketSize == 4_194_304)
            // An absent property means that the feature is available. (MQTT 5, section 3.2.2.3)
            #expect(response.subscriptionIdentifierAvailable == nil)
            #expect(response.sharedSubscriptionAvailable == nil)
            #expect(response.topicAliasMaximum == 32)
            #expect(response.serverKeepAlive == nil)
            #expect(response.responseInformation == nil)
            #expect(response.assignedClientIdentifier == nil)
        }
    }

    @Test("each client without an identifier is assigned a unique one")
    func assigned() async throws {
        try await TestBroker.run { broker in
            let first = try await broker.connected(.test("")).1.properties.assignedClientIdentifier
            let second = try await broker.connected(.test("")).1.properties.assignedClientIdentifier
            #expect(first != nil && second != nil && first != second)
            _ = try await broker.connect("", .v311)
            #expect(broker.sessionCount == 3)
        }
    }

    @Test("a session expiry above the limit is reduced and reported in CONNACK")
    func expiryLimit() async throws {
        try await TestBroker.run(.test { $0.maximumSessionExpiryInterval = .seconds(100) }) { broker in
            let response = try await broker.connected(.test("a", isPersistent: true)).1
            #expect(response.properties.sessionExpiryInterval == 100)
        }
    }

    @Test("enhanced authentication is refused with 0x8C if no method is configured")
    func authentication() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.client()
            try await client.send(.connect(.test("a") { $0.authenticationMethod = "SCRAM-SHA-256" }))
            try await client.expect(.connAck(ConnAck(sessionPresent: false, reason: .badAuthenticationMethod)))
            try await client.expectClosed()
            #expect(broker.sessionCount == 0)
        }
    }

    @Test("a CONNECT with an unknown protocol level is refused with return code 1, and the connection is closed")
    func unknownLevel() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.client(.v311)
            let name: [UInt8] = [0, 4] + Array("MQTT".utf8)
            try await client.send(bytes: ByteBuffer(bytes: [0x10, 13] + name + [9, 2, 0, 0, 0, 1, 0x61]))
            try await client.expect(.connAck(ConnAck(sessionPresent: false, reason: .unsupportedProtocolVersion)))
            try await client.expectClosed()
        }
    }

    @Test("an invalid CONNECT gets a reason code in MQTT 5, and no response in MQTT 3")
    func malformed() async throws {
        try await TestBroker.run { broker in
            let name: [UInt8] = [0, 4] + Array("MQTT".utf8)
            let client = try await broker.client(.v5)
            // The first packet has a will with QoS 3, and the second a receive maximum of 0.
            try await client.send(bytes: ByteBuffer(bytes: [0x10, 13] + name + [5, 0x1E, 0, 0, 0, 0, 0]))
            try await client.expect(.connAck(ConnAck(sessionPresent: false, reason: .malformedPacket)))
            try await client.expectClosed()
            let other = try await broker.client(.v5)
            try await other.send(bytes: ByteBuffer(bytes: [0x10, 16] + name + [5, 2, 0, 0, 3, 0x21, 0, 0, 0, 0]))
            try await other.expect(.connAck(ConnAck(sessionPresent: false, reason: .protocolError)))
            try await other.expectClosed()
            let old = try await broker.client(.v311)
            try await old.send(bytes: ByteBuffer(bytes: [0x10, 13] + name + [4, 0x1E, 0, 0, 0, 1, 0x61]))
            try await old.expectClosed()
        }
    }

    @Test("an MQTT 3.1.1 client that requests a persistent session with an empty client identifier is refused")
    func emptyIdentifier() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.client(.v311)
            let name: [UInt8] = [0, 4] + Array("MQTT".utf8)
            try await client.send(bytes: ByteBuffer(bytes: [0x10, 12] + name + [4, 0, 0, 0, 0, 0]))
            try await client.expect(.connAck(ConnAck(sessionPresent: false, reason: .clientIdentifierNotValid)))
            try await client.expectClosed()
        }
    }

    @Test("any data before CONNECT closes the connection")
    func notFirst() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.client(.v311)
            try await client.send(.pingReq)
            try await client.expectClosed()
            let garbage = try await broker.client(.v311)
            try await garbage.send(bytes: ByteBuffer(bytes: [0, 1, 2, 3]))
            try await garbage.expectClosed()
            #expect(await broker.statistics.protocolErrors == 2)
        }
    }

    @Test("the broker closes a connection that does not send a complete CONNECT within the connect timeout")
    func timeout() async throws {
        try await TestBroker.run(.test { $0.connectTimeout = .seconds(1) }) { broker in
            let silent = try await broker.client(.v311)
            let slow = try await broker.client(.v311)
            // On a busy machine, the timeout may expire before anything is sent.
            try? await slow.send(bytes: ByteBuffer(bytes: [0x10, 100, 0, 4]))
            try await silent.expectClosed()
            try await slow.expectClosed()
        }
    }

    @Test("a second CONNECT is a protocol error")
    func twice() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("a")
            try await client.send(.connect(.test("a")))
            try await client.expectClosed(.protocolError)
        }
    }

    @Test("packets sent right after CONNECT are processed after CONNACK, even if the session was on another shard")
    func pipelining() async throws {
        try await TestBroker.run { broker in
            for round in 0..<4 {
                let client = try await broker.client()
                try await client.send(
                    .connect(.test("a", isPersistent: true)),
                    .subscribe(Subscribe(packetID: 1, subscriptions: [.init(filter: "t", maximumQoS: .atLeastOnce)])),
                    .pingReq,
                    .message("u", "x", .exactlyOnce, id: UInt16(10 + round))
                )
                guard case .connAck(let response) = try await client.next() else { throw TestClient.Failure.closed }
                #expect(response.sessionPresent == (round > 0))
                var types: Set<PacketType> = []
                for _ in 0..<3 { types.insert(try #require(await client.next()).type) }
                #expect(types == [.subAck, .pingResp, .pubRec])
                try await client.abort()
            }
        }
    }

    @Test(
        "the broker responds correctly to packets that arrive one byte at a time",
        arguments: [ProtocolVersion.v31, .v311, .v5]
    )
    func byteByByte(version: ProtocolVersion) async throws {
        try await TestBroker.run { broker in
            let client = try await broker.client(version)
            let bytes = try client.encode([
                .connect(.test("abc", version)),
                .subscribe(Subscribe(packetID: 1, subscriptions: [.init(filter: "t/+", maximumQoS: .atMostOnce)])),
                .message("t/1", String(repeating: "x", count: 200), .atLeastOnce, id: 7),
            ])
            for byte in bytes.readableBytesView { try await client.send(bytes: ByteBuffer(bytes: [byte])) }
            var types: Set<PacketType> = []
            for _ in 0..<4 { types.insert(try #require(await client.next()).type) }
            #expect(types == [.connAck, .subAck, .pubAck, .publish])
        }
    }

    @Test("the broker responds correctly to packets that arrive in two parts, wherever the split falls")
    func splitInTwo() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("a")
            let bytes = try client.encode([.pingReq, .message("t", "payload", .atLeastOnce, id: 1), .pingReq])
            for split in 1..<bytes.readableBytes {
                let first = try #require(bytes.getSlice(at: 0, length: split))
                try await client.send(bytes: first)
                if split >= 2 { try await client.expect(.pingResp) }
                let second = try #require(bytes.getSlice(at: split, length: bytes.readableBytes - split))
                try await client.send(bytes: second)
                if split < 2 { try await client.expect(.pingResp) }
                try await client.expect(.ack(Ack(.pubAck, packetID: 1)))
                try await client.expect(.pingResp)
            }
        }
    }
}
