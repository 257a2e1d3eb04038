import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("The application's access to retained messages")
struct LocalRetainedTests {
    private static func topics(_ broker: TestBroker, _ filter: String = "#") async -> [String] {
        var topics: [String] = []
        for await message in broker.broker.retainedMessages(matching: filter) {
            #expect(message.retain)
            topics.append(message.topic)
        }
        return topics
    }

    @Test("an embedding application can read all retained messages that match a filter, in topic order")
    func reading() async throws {
        try await TestBroker.run { broker in
            let numbers = (1000..<2000).map { "a/\($0)" }
            try await broker.broker.publish(
                contentsOf: numbers.map { Message($0, "x", qos: .atLeastOnce, retain: true) }
            )
            try await broker.connect("p").publish("b", "y", .exactlyOnce, retain: true)
            #expect(await Self.topics(broker) == numbers + ["b"])
            #expect(await Self.topics(broker, "a/+") == numbers)
            #expect(await Self.topics(broker, "+") == ["b"])
            #expect(await Self.topics(broker, "b") == ["b"])
            #expect(await Self.topics(broker, "c/#").isEmpty)
            #expect(await Self.topics(broker, "a/#/b").isEmpty)
            #expect(await Self.topics(broker, "$SYS/broker/uptime") == ["$SYS/broker/uptime"])
        }
    }

    @Test("an embedding application can look up a retained message by its exact topic, and gets its properties too")
    func one() async throws {
        try await TestBroker.run { broker in
            var message = Message("a/b", "x", qos: .atLeastOnce, retain: true)
            message.properties.contentType = "text/plain"
            try await broker.broker.publish(message)
            #expect(await broker.broker.retainedMessage("a/b") == message)
            for topic in ["a", "a/b/c", "", "a/+", "#"] { #expect(await broker.broker.retainedMessage(topic) == nil) }
            message.properties.messageExpiryInterval = 0
            try await broker.broker.publish(message)
            #expect(await broker.broker.retainedMessage("a/b") == nil)
        }
    }

    @Test("deleting retained messages by filter returns their count, and notifies subscribers and peers")
    func deletion() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            let topics = (0..<200).map { "old/\($0)" }
            try await broker.broker.publish(contentsOf: (topics + ["new"]).map { Message($0, "x", retain: true) })
            let client = try await broker.connect("a")
            try await client.subscribe("old/7")
            try await client.expectMessage("old/7", "x", .atMostOnce, retain: true)
            #expect(await broker.broker.deleteRetained(matching: "old/#") == 200)
            try await client.expectMessage("old/7", "")
            #expect(await Self.topics(broker) == ["new"])
            let deletions = try await peer.records().filter { $0.payload.isEmpty }
            #expect(Set(deletions.map(\.topic)) == Set(topics))
            #expect(deletions.allSatisfy { $0.retain && $0.hasStamp && $0.qos == .atLeastOnce })
            #expect(await broker.broker.deleteRetained(matching: "old/#") == 0)
            #expect(await broker.broker.deleteRetained(matching: "#/new") == 0)
            #expect(await broker.broker.deleteRetained(matching: "new") == 1)
        }
    }
}
