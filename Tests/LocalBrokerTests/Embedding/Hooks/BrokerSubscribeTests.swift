import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Subscribing on a client's behalf")
struct BrokerSubscribeTests {
    private func wanted(_ filters: String...) -> [Subscription] {
        filters.map { Subscription(filter: $0, maximumQoS: .atLeastOnce) }
    }

    @Test("a subscription made on a connected client's behalf delivers live and retained messages until it is removed")
    func connected() async throws {
        try await TestBroker.run { broker in
            let publisher = try await broker.connect("p")
            try await publisher.publish("kept/1", "old", retain: true)
            let client = try await broker.connect("c")
            #expect(
                await broker.broker.subscribe("c", to: self.wanted("a", "kept/#", "wrong#"))
                    == [.grantedQoS1, .grantedQoS1, .topicFilterInvalid]
            )
            try await client.expectMessage("kept/1", "old", retain: true)
            try await publisher.publish("a", "1")
            try await client.expectMessage("a", "1")
            #expect(await broker.broker.unsubscribe("c", from: ["a", "b"]) == [.success, .noSubscriptionExisted])
            try await publisher.publish("a", "2")
            try await client.expectNothing()
        }
    }

    @Test("subscriptions made on an offline client's behalf, including shared ones, queue messages for it")
    func offline() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("c", isPersistent: true)
            try await client.disconnect()
            #expect(
                await broker.broker.subscribe("c", to: self.wanted("a", "$share/g/b")) == [.grantedQoS1, .grantedQoS1]
            )
            let publisher = try await broker.connect("p")
            try await publisher.publish("a", "1")
            try await publisher.publish("b", "2")
            let back = try await broker.reconnect("c")
            try await back.expectMessage("a", "1")
            try await back.expectMessage("b", "2")
        }
    }

    @Test("a subscription made on behalf of a client with a persistent session survives a broker restart")
    func stored() async throws {
        try await TemporaryDirectory.with { directory in
            let configuration = BrokerConfiguration.test { $0.storage = .directory(directory) }
            try await TestBroker.run(configuration) { broker async throws in
                try await broker.connect("c", isPersistent: true).disconnect()
                #expect(await broker.broker.subscribe("c", to: self.wanted("a", "b")) == [.grantedQoS1, .grantedQoS1])
                #expect(await broker.broker.unsubscribe("c", from: ["b"]) == [.success])
            }
            try await TestBroker.run(configuration) { broker async throws in
                let publisher = try await broker.connect("p")
                try await publisher.publish("b", "1")
                try await publisher.publish("a", "2")
                try await broker.reconnect("c").expectMessage("a", "2")
            }
        }
    }

    @Test("subscribing on a client's behalf bypasses the ACL and the hooks")
    func unasked() async throws {
        let record = HookRecord()
        try await TestFiles.run { files in
            let path = try files.write("rules", "topic write #\n")
            let configuration = BrokerConfiguration.hooked {
                $0.access.aclFile = path
                $0.hooks.subscribe = { wanted, _ in
                    record.add(wanted.filter)
                    return .refuse(.notAuthorized)
                }
            }
            try await TestBroker.run(configuration) { broker in
                let client = try await broker.connect("c")
                #expect(try await client.subscribe("a") == [.notAuthorized])
                #expect(await broker.broker.subscribe("c", to: self.wanted("a")) == [.grantedQoS1])
                try await broker.connect("p").publish("a", "x")
                try await client.expectMessage("a", "x")
                #expect(record.all.isEmpty)
            }
        }
    }

    @Test("subscribing on a client's behalf returns error codes if the client is unknown or the broker has stopped")
    func unknown() async throws {
        let broker = try await Broker.start(configuration: .test())
        #expect(
            await broker.subscribe("c", to: self.wanted("a", "b")) == [
                .clientIdentifierNotValid, .clientIdentifierNotValid,
            ]
        )
        #expect(await broker.unsubscribe("c", from: ["a"]) == [.clientIdentifierNotValid])
        #expect(await broker.subscribe("c", to: []) == [])
        let client = try await TestClient(to: #require(broker.addresses.first), version: .v5)
        try await client.send(.connect(.test("c", isPersistent: true)))
        try await client.expectAccepted()
        await broker.stop()
        #expect(await broker.subscribe("c", to: self.wanted("a")) == [.serverShuttingDown])
    }
}
