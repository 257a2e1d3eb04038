import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("The deliver hook")
struct DeliverHookTests {
    /// Returns a configuration whose hook delivers a message only to clients whose identifier appears in its payload.
    private func configuration(_ record: HookRecord) -> BrokerConfiguration {
        .hooked {
            $0.hooks.deliver = { message, receiver in
                record.add("\(message.topic) \(message.text) \(receiver)")
                return message.text.contains(receiver)
            }
        }
    }

    @Test(
        "each subscriber receives a message only if the deliver hook allows it for that subscriber",
        arguments: [QoS.atMostOnce, .atLeastOnce]
    )
    func receivers(qos: QoS) async throws {
        let record = HookRecord()
        try await TestBroker.run(self.configuration(record)) { broker in
            var clients: [TestClient] = []
            for index in 0..<6 {
                let client = try await broker.connect("c\(index)")
                try await client.subscribe("a", qos)
                clients.append(client)
            }
            let publisher = try await broker.connect("p")
            try await publisher.publish("a", "c1 c4", qos)
            try await publisher.publish("a", "c0 c4", qos)
            try await clients[4].expectMessage("a", "c1 c4", qos)
            try await clients[4].expectMessage("a", "c0 c4", qos)
            try await clients[1].expectMessage("a", "c1 c4", qos)
            try await clients[0].expectMessage("a", "c0 c4", qos)
            for client in clients { try await client.expectNothing() }
            #expect(record.all.count == 12 && Set(record.all).count == 12)
        }
    }

    @Test("the deliver hook also applies to retained messages and to messages for offline clients")
    func retained() async throws {
        try await TestBroker.run(self.configuration(HookRecord())) { broker in
            let client = try await broker.connect("c", isPersistent: true)
            try await client.subscribe("later")
            try await client.disconnect()
            let publisher = try await broker.connect("p")
            try await publisher.publish("later", "for c")
            try await publisher.publish("later", "for d")
            try await publisher.publish("kept/1", "for c", retain: true)
            try await publisher.publish("kept/2", "for d", retain: true)
            let back = try await broker.reconnect("c")
            try await back.expectMessage("later", "for c")
            try await back.subscribe("kept/#")
            try await back.expectMessage("kept/1", "for c", retain: true)
            try await back.expectNothing()
        }
    }
}
