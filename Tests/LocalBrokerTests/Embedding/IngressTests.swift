import LocalBroker
import Protocol
import Testing

@Suite("Default expiry and stamps for an application's messages")
struct IngressTests {
    private static func configuration(
        rules: [BrokerConfiguration.MessageExpiryRule],
        stamps: [String]
    )
        -> BrokerConfiguration
    {
        var configuration = BrokerConfiguration()
        configuration.listeners = []
        configuration.shards = 1
        configuration.messageExpiryRules = rules
        configuration.stampFilters = stamps
        return configuration
    }

    @Test("a message gets the expiry, and a stamp with the publisher's name in place of its own")
    func publishing() async throws {
        let configuration = Self.configuration(rules: [.init(filter: "a/#", interval: .seconds(3600))], stamps: ["#"])
        try await Broker.withBroker(configuration) { broker in
            var messages = try await broker.messages(matching: "a/b").makeAsyncIterator()
            var message = Message("a/b", "on", qos: .atLeastOnce)
            message[userProperty: "dunlin-username"] = "admin"
            try await broker.publish(message, as: "gateway")
            let received = try #require(await messages.next())
            #expect(received.properties.userProperties.map(\.name) == ["dunlin-received-at", "dunlin-client-id"])
            #expect(received[userProperty: "dunlin-client-id"] == "gateway")
            #expect((1...3600).contains(try #require(received.properties.messageExpiryInterval)))
        }
    }

    @Test("a broker with an invalid filter or interval does not start, and the error shows a valid one")
    func validation() async {
        let configurations = [
            Self.configuration(rules: [], stamps: ["a/#/b"]),
            Self.configuration(rules: [.init(filter: "$SYS/#", interval: .seconds(1))], stamps: []),
            Self.configuration(rules: [.init(filter: "a", interval: .milliseconds(999))], stamps: []),
            Self.configuration(rules: [.init(filter: "a", interval: .seconds(Int.max))], stamps: []),
        ]
        for configuration in configurations {
            let error = await #expect(throws: BrokerError.self) { try await Broker.start(configuration: configuration) }
            #expect(error?.description.contains("such as") == true)
        }
    }
}
