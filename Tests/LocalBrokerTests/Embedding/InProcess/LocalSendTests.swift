import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Messages for one client")
struct LocalSendTests {
    @Test("a message sent to one client ID reaches only that client, on any shard and regardless of subscriptions")
    func present() async throws {
        try await TestBroker.run { broker in
            let other = try await broker.connect("other")
            try await other.subscribe("#")
            for index in 0..<3 {
                let client = try await broker.connect("c\(index)")
                for qos in [QoS.atMostOnce, .atLeastOnce, .exactlyOnce] {
                    let message = Message("only/for/you", "x", qos: qos, retain: true)
                    #expect(try await broker.broker.send(message, to: "c\(index)"))
                    try await client.expectMessage("only/for/you", "x", qos)
                }
            }
            try await other.expectNothing()
            #expect(broker.broker.shared.retained.count == 0)
        }
    }

    @Test(
        "QoS 1 and 2 messages sent to one client ID are queued if that client is offline and has a persistent session"
    )
    func offline() async throws {
        try await TestBroker.run(.test { $0.storage = .custom(MemoryStorage()) }) { broker in
            try await broker.connect("kept", isPersistent: true).disconnect()
            try await broker.connect("passing").disconnect()
            #expect(try await broker.broker.send(Message("t", "0"), to: "kept"))
            #expect(try await broker.broker.send(Message("t", "1", qos: .atLeastOnce), to: "kept"))
            #expect(try await broker.broker.send(Message("t", "2", qos: .exactlyOnce), to: "kept"))
            #expect(try await eventually { broker.sessionCount == 1 })
            #expect(try await !broker.broker.send(Message("t", "1", qos: .atLeastOnce), to: "passing"))
            #expect(try await !broker.broker.send(Message("t", "1", qos: .atLeastOnce), to: "unknown"))
            let client = try await broker.reconnect("kept")
            try await client.expectMessage("t", "1", .atLeastOnce)
            try await client.expectMessage("t", "2", .exactlyOnce)
            try await client.expectNothing()
        }
    }

    @Test("a message sent to one client ID arrives even while that client is reconnecting")
    func moving() async throws {
        try await TestBroker.run { broker in
            var client = try await broker.connect("a", isPersistent: true)
            for index in 0..<50 {
                async let isSent = broker.broker.send(Message("t", "\(index)", qos: .atLeastOnce), to: "a")
                client = try await broker.reconnect("a")
                #expect(try await isSent)
                // If the message went to the previous connection, it is retransmitted.
                let message = try await client.nextMessage()
                #expect(message.text == "\(index)")
                try await client.send(.ack(Ack(.pubAck, packetID: message.packetID)))
                try await client.expectNothing()
            }
        }
    }

    @Test("a message sent to one client ID is refused if its topic contains a wildcard")
    func wrong() async throws {
        try await TestBroker.run { broker in
            _ = try await broker.connect("a")
            await #expect(throws: BrokerRefusal.self) { _ = try await broker.broker.send(Message("a/#", "x"), to: "a") }
        }
    }
}
