import NIOCore
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

@Suite("The subscribe and unsubscribe hooks")
struct SubscribeHookTests {
    @Sendable
    private static func decide(_ wanted: inout Subscription, _ client: ClientInfo) throws -> SubscribeVerdict {
        switch wanted.filter {
        case "drop": return .drop
        case "refuse": return .refuse(.quotaExceeded)
        case "oddly": return .refuse(.banned)
        case "out": return .disconnect(.administrativeAction)
        case "error": throw HookError()
        case "wrong": wanted.filter = "a#"
        case "mine":
            wanted.filter = "clients/\(client.clientID)"
            wanted.maximumQoS = .atMostOnce
        default: break
        }
        return .accept
    }

    private func run(
        _ record: HookRecord = HookRecord(),
        levels: Int = 128,
        _ body: (TestBroker) async throws -> Void
    ) async throws {
        let configuration = BrokerConfiguration.hooked {
            $0.maximumTopicLevels = levels
            $0.hooks.subscribe = { wanted, client in
                record.add(wanted.filter)
                await Task.yield()
                return try SubscribeHookTests.decide(&wanted, client)
            }
        }
        try await TestBroker.run(configuration, body)
    }

    @Test(
        "the subscribe hook is called for each filter of a SUBSCRIBE in order, and SUBACK reports each decision",
        arguments: [ProtocolVersion.v311, .v5]
    )
    func decisions(version: ProtocolVersion) async throws {
        let record = HookRecord()
        try await self.run(record) { broker in
            let client = try await broker.connect("c", version)
            let filters = ["a", "drop", "refuse", "oddly", "error", "wrong", "mine", "b"]
            let wanted = filters.map { Subscription(filter: $0, maximumQoS: .atLeastOnce) }
            try await client.send(.subscribe(Subscribe(packetID: 1, subscriptions: wanted)))
            guard case .subAck(let response) = try await client.next() else { throw TestClient.Failure.closed }
            let isNew = version == .v5
            #expect(
                response.reasons == [
                    .grantedQoS1, .grantedQoS1, isNew ? .quotaExceeded : .unspecifiedError,
                    isNew ? .notAuthorized : .unspecifiedError,
                    isNew ? .implementationSpecificError : .unspecifiedError,
                    isNew ? .topicFilterInvalid : .unspecifiedError, .grantedQoS0, .grantedQoS1,
                ]
            )
            #expect(record.all == filters)
            try await client.send(
                .message("a", "1"),
                .message("drop", "2"),
                .message("b", "3"),
                .message("clients/c", "4")
            )
            try await client.expectMessage("a", "1", .atMostOnce)
            try await client.expectMessage("b", "3", .atMostOnce)
            try await client.expectMessage("clients/c", "4", .atMostOnce)
            try await client.expectNothing()
        }
    }

    @Test("the subscribe hook can disconnect a client")
    func disconnects() async throws {
        try await self.run { broker in
            let client = try await broker.connect("c")
            let wanted = ["a", "out"].map { Subscription(filter: $0, maximumQoS: .atLeastOnce) }
            try await client.send(.subscribe(Subscribe(packetID: 1, subscriptions: wanted)))
            try await client.expectClosed(.administrativeAction)
        }
    }

    @Test("a client can unsubscribe with its original filter after the subscribe hook has rewritten that filter")
    func changedName() async throws {
        try await self.run { broker in
            let publisher = try await broker.connect("p")
            for isLater in [false, true] {
                var client = try await broker.connect("c", isPersistent: true)
                #expect(try await client.subscribe("mine") == [.grantedQoS0])
                try await publisher.publish("clients/c", "1")
                try await client.expectMessage("clients/c", "1", .atMostOnce)
                if isLater {
                    try await client.disconnect()
                    client = try await broker.reconnect("c")
                }
                #expect(try await client.unsubscribe("mine", "unknown") == [.success, .noSubscriptionExisted])
                try await publisher.publish("clients/c", "2")
                try await client.expectNothing()
                try await client.disconnect(expiry: 0)
            }
        }
    }

    @Test("the subscriptions of a resumed session are not passed to the subscribe hook again")
    func broughtAlong() async throws {
        let record = HookRecord()
        try await self.run(record) { broker in
            let client = try await broker.connect("c", isPersistent: true)
            try await client.subscribe("a")
            try await client.disconnect()
            let back = try await broker.reconnect("c")
            try await broker.connect("p").publish("a", "x")
            try await back.expectMessage("a", "x")
            #expect(record.all == ["a"])
        }
    }

    @Test("a subscription is refused if the subscribe hook rewrites its filter to exceed the limit on topic levels")
    func limits() async throws {
        try await self.run(levels: 1) { broker in
            let client = try await broker.connect("c")
            #expect(try await client.subscribe("mine") == [.topicFilterInvalid])
            #expect(try await client.subscribe("a") == [.grantedQoS1])
        }
    }

    @Test("the unsubscribe hook can allow, ignore or refuse the removal of a filter, or disconnect the client")
    func unsubscribe() async throws {
        let configuration = BrokerConfiguration.hooked {
            $0.hooks.unsubscribe = { filter, _ in
                switch filter {
                case "drop": return .drop
                case "refuse": return .refuse(.notAuthorized)
                case "error": throw HookError()
                case "out": return .disconnect(.administrativeAction)
                default: return .accept
                }
            }
        }
        try await TestBroker.run(configuration) { broker in
            let client = try await broker.connect("c")
            let filters = ["a", "drop", "refuse", "error"]
            for filter in filters { try await client.subscribe(filter) }
            #expect(
                try await client.unsubscribe("a", "drop", "refuse", "error")
                    == [.success, .success, .notAuthorized, .implementationSpecificError]
            )
            let publisher = try await broker.connect("p")
            for filter in filters { try await publisher.publish(filter, "x") }
            for filter in filters.dropFirst() { try await client.expectMessage(filter, "x") }
            try await client.expectNothing()
            try await client.send(.unsubscribe(Unsubscribe(packetID: 99, filters: ["out"])))
            try await client.expectClosed(.administrativeAction)
        }
    }
}
