import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Sessions")
struct SessionTests {
    @Test(
        "unacknowledged messages are retransmitted with DUP when the client reconnects on another shard",
        arguments: [ProtocolVersion.v31, .v311, .v5]
    )
    func redelivery(version: ProtocolVersion) async throws {
        try await TestBroker.run { broker in
            let publisher = try await broker.connect("p", version)
            var client = try await broker.connect("a", version, isPersistent: true)
            let before = try await broker.shard(of: "a")
            try await client.subscribe("t", .exactlyOnce)
            try await publisher.publish("t", "1")
            try await publisher.publish("t", "2", .exactlyOnce)
            try await publisher.publish("t", "3", .exactlyOnce)
            let first = try await client.expectMessage("t", "1", acknowledges: false)
            let second = try await client.expectMessage("t", "2", .exactlyOnce, acknowledges: false)
            let third = try await client.expectMessage("t", "3", .exactlyOnce, acknowledges: false)
            try await client.send(.ack(Ack(.pubRec, packetID: second)))
            try await client.expect(.ack(Ack(.pubRel, packetID: second)))
            try await client.abort()
            try await broker.waitUntilOffline("a")
            try await publisher.publish("t", "4")

            client = try await broker.reconnect("a", version)
            #expect(try await broker.shard(of: "a") != before)
            #expect(try await client.expectMessage("t", "1", dup: true) == first)
            try await client.expect(.ack(Ack(.pubRel, packetID: second)))
            try await client.send(.ack(Ack(.pubComp, packetID: second)))
            let again = try await client.nextMessage()
            #expect(again.packetID == third && again.dup && again.text == "3")
            try await client.send(.ack(Ack(.pubRec, packetID: third)))
            try await client.expectMessage("t", "4")
            try await client.expect(.ack(Ack(.pubRel, packetID: third)))
            try await client.send(.ack(Ack(.pubComp, packetID: third)))
            try await client.expectNothing()
            try await client.abort()

            client = try await broker.reconnect("a", version)
            try await client.expectNothing()
        }
    }

    @Test("retransmissions respect a smaller receive maximum after a reconnect")
    func smallerWindow() async throws {
        try await TestBroker.run { broker in
            let publisher = try await broker.connect("p")
            var client = try await broker.connect("a", isPersistent: true)
            try await client.subscribe("t")
            for index in 1...4 {
                try await publisher.publish("t", "\(index)")
                try await client.expectMessage("t", "\(index)", acknowledges: false)
            }
            try await client.abort()
            try await broker.waitUntilOffline("a")
            try await publisher.publish("t", "5")
            client = try await broker.reconnect("a") { $0.receiveMaximum = 1 }
            for index in 1...4 {
                let id = try await client.expectMessage("t", "\(index)", dup: true, acknowledges: false)
                try await client.expectNothing()
                try await client.send(.ack(Ack(.pubAck, packetID: id)))
            }
            try await client.expectMessage("t", "5")
        }
    }

    @Test("a message is discarded instead of resent if the client reconnects with too small a Maximum Packet Size")
    func smallerPacketSize() async throws {
        try await TestBroker.run { broker in
            let publisher = try await broker.connect("p")
            var client = try await broker.connect("a", isPersistent: true)
            try await client.subscribe("t")
            try await publisher.publish("t", String(repeating: "x", count: 200))
            _ = try await client.nextMessage()
            try await client.abort()
            client = try await broker.reconnect("a") {
                $0.maximumPacketSize = 100
                $0.receiveMaximum = 1
            }
            try await publisher.publish("t", "small")
            try await client.expectMessage("t", "small")
        }
    }

    @Test("a clean start discards the previous session's subscriptions and queued messages")
    func cleanStart() async throws {
        try await TestBroker.run { broker in
            let publisher = try await broker.connect("p")
            var client = try await broker.connect("a", isPersistent: true)
            try await client.subscribe("t")
            try await client.disconnect()
            try await publisher.publish("t", "1")
            let (fresh, response) = try await broker.connected(.test("a"))
            #expect(!response.sessionPresent)
            try await publisher.publish("t", "2")
            try await fresh.expectNothing()
            try await fresh.disconnect()
            #expect(try await eventually { broker.sessionCount == 1 })
            let (last, second) = try await broker.connected(.test("a", isPersistent: true))
            client = last
            #expect(!second.sessionPresent)
            try await client.expectNothing()
        }
    }

    @Test("a non-persistent session ends when it is taken over")
    func notPersistent() async throws {
        try await TestBroker.run { broker in
            let first = try await broker.connect("a")
            try await first.subscribe("t")
            let (second, response) = try await broker.connected(.test("a", isPersistent: true))
            #expect(!response.sessionPresent)
            try await first.expectClosed(.sessionTakenOver)
            try await broker.connect("p").publish("t", "x")
            try await second.expectNothing()
        }
    }

    @Test("a takeover closes the old connection with reason 0x8E, and the session continues on the new connection")
    func takeover() async throws {
        try await TestBroker.run { broker in
            let first = try await broker.connect("a", isPersistent: true)
            try await first.subscribe("t")
            let second = try await broker.reconnect("a")
            try await first.expectClosed(.sessionTakenOver)
            let third = try await broker.reconnect("a", .v311)
            try await second.expectClosed(.sessionTakenOver)
            try await broker.connect("p").publish("t", "x")
            try await third.expectMessage("t", "x")
            #expect(broker.sessionCount == 2)
        }
    }

    @Test(
        "if many clients connect at once with the same client ID, exactly one stays connected",
        arguments: [false, true]
    )
    func manyAtOnce(isPersistent: Bool) async throws {
        try await TestBroker.run { broker in
            let clients = try await withThrowingTaskGroup(of: TestClient.self) { group in
                for _ in 0..<60 {
                    group.addTask {
                        let client = try await broker.client()
                        try await client.send(.connect(.test("a", isPersistent: isPersistent)))
                        return client
                    }
                }
                return try await group.reduce(into: []) { $0.append($1) }
            }
            // All but one connection are closed. The survivor keeps responding to pings.
            let survivors = try await withThrowingTaskGroup(of: Int.self) { group in
                for client in clients {
                    group.addTask {
                        guard case .connAck = try await client.next() else { return 0 }
                        var isSettled = false
                        repeat {
                            // Only a response after the last takeover identifies the survivor.
                            isSettled = try await broker.isSettled(opened: 60)
                            // The write fails if the broker has closed the connection meanwhile.
                            try? await client.send(.pingReq)
                            guard try await client.next() == .pingResp else { return 0 }
                        } while !isSettled
                        return 1
                    }
                }
                return try await group.reduce(0, +)
            }
            #expect(survivors == 1)
            #expect(broker.sessionCount == 1)
        }
    }

    @Test("while a session changes shards, messages arrive in order, none is lost, and any repeat has the DUP flag")
    func moving() async throws {
        try await TestBroker.run { broker in
            var client = try await broker.connect("a", .v311, isPersistent: true)
            try await client.subscribe("t/#")
            try await client.subscribe("t/+")
            let count = TestEnvironment.scaled(600, full: 3000)
            async let publishing: Void = Self.stream(count, to: broker.connect("p", .v311))
            var next = 0
            var connects = 1
            while next < count {
                let message = try await client.nextMessage()
                let number = try #require(Int(message.text))
                // Only messages that were sent but not acknowledged may be repeated.
                #expect(number == next || (message.dup && number < next))
                if number == next { next += 1 }
                try await client.send(.ack(Ack(.pubAck, packetID: message.packetID)))
                if next == count * connects / 51, connects <= 50 {
                    connects += 1
                    if connects % 2 == 0 { try await client.abort() }
                    client = try await broker.reconnect("a", .v311)
                }
            }
            try await publishing
            #expect(connects == 51)
            #expect(await broker.statistics.droppedQueueFull == 0)
        }
    }

    private static func stream(_ count: Int, to publisher: TestClient) async throws {
        var acknowledged = 0
        for index in 0..<count {
            try await publisher.send(.message("t/x", "\(index)", .atLeastOnce, id: UInt16(index + 1)))
            while acknowledged < index - 20 || (index == count - 1 && acknowledged < count) {
                try await publisher.expect(.ack(Ack(.pubAck, packetID: UInt16(acknowledged + 1))))
                acknowledged += 1
            }
        }
    }

    @Test("an offline session and its routes are removed when its Session Expiry Interval has passed")
    func expiry() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("a") { $0.sessionExpiryInterval = 1 }
            try await client.subscribe("t")
            #expect(broker.sessionCount == 1)
            try await client.abort()
            #expect(try await eventually { broker.sessionCount == 0 })
            #expect(try await eventually { broker.broker.shared.routes.statistics().routeCount == 0 })
        }
    }

    @Test("DISCONNECT can change the session expiry, but cannot raise it from 0")
    func expiryAtDisconnect() async throws {
        try await TestBroker.run { broker in
            let persistent = try await broker.connect("a", isPersistent: true)
            try await persistent.disconnect(expiry: 0)
            #expect(try await eventually { broker.sessionCount == 0 })
            let unkept = try await broker.connect("b")
            var disconnect = Disconnect()
            disconnect.properties.sessionExpiryInterval = 10
            try await unkept.send(.disconnect(disconnect))
            try await unkept.expectClosed(.protocolError)
            #expect(try await eventually { broker.sessionCount == 0 })
        }
    }

    @Test("a full session queue drops and counts new messages, and keeps the oldest")
    func queueLimit() async throws {
        try await TestBroker.run(.test { $0.maximumQueuedMessages = 3 }) { broker in
            let publisher = try await broker.connect("p")
            var client = try await broker.connect("a", isPersistent: true)
            try await client.subscribe("t")
            try await client.abort()
            #expect(try await eventually { try await broker.shard(of: "a") == nil })
            for index in 1...5 { try await publisher.publish("t", "\(index)") }
            #expect(try await eventually { await broker.statistics.droppedQueueFull == 2 })
            client = try await broker.reconnect("a")
            for index in 1...3 { try await client.expectMessage("t", "\(index)") }
            try await client.expectNothing()
        }
    }

    @Test("a message that expires while its client is offline is not sent")
    func messageExpiry() async throws {
        try await TestBroker.run { broker in
            let publisher = try await broker.connect("p")
            var client = try await broker.connect("a", isPersistent: true)
            try await client.subscribe("t")
            try await client.abort()
            try await broker.waitUntilOffline("a")
            var properties = Properties()
            properties.messageExpiryInterval = 0
            try await publisher.publish("t", "over", properties: properties)
            try await publisher.publish("t", "lasting")
            client = try await broker.reconnect("a")
            try await client.expectMessage("t", "lasting")
            #expect(await broker.statistics.droppedExpired == 1)
        }
    }

    @Test("short-lived sessions leak no slots, routes or connections")
    func churn() async throws {
        try await TestBroker.run { broker in
            for index in 0..<60 {
                let client = try await broker.connect("a\(index)", keepAlive: 60_000)
                try await client.subscribe("t/\(index)")
                try await client.disconnect()
            }
            #expect(try await eventually { broker.sessionCount == 0 })
            #expect(try await eventually { broker.broker.shared.routes.statistics().routeCount == 0 })
            for shard in broker.broker.shards {
                #expect(
                    try await eventually {
                        try await shard.eventLoop.submit {
                            let shard = shard.value
                            return shard.sessions.isEmpty
                                && shard.connections.isEmpty && shard.sessions.slots.allSatisfy { $0 == nil }
                        }.get()
                    }
                )
                #expect(try await shard.eventLoop.submit { shard.value.sessions.slots.count }.get() < 5)
            }
        }
    }
}

extension TestBroker {
    /// Whether `opened` connections have been accepted and exactly one is still open.
    func isSettled(opened: UInt64) async throws -> Bool {
        guard await self.statistics.connectionsOpened == opened else { return false }
        var count = 0
        for shard in self.broker.shards {
            count += try await shard.eventLoop.submit {
                shard.value.connections.values.filter(\.isOpen).count
            }.get()
        }
        return count == 1
    }
}
