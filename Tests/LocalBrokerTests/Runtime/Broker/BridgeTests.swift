import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

/// Tests other brokers that connect to this one as clients, as mosquitto's bridges do.
@Suite("Bridges")
struct BridgeTests {
    private static let state = "$SYS/broker/connection/host.plant/state"

    private static func connect(
        _ version: ProtocolVersion = .v311,
        isPersistent: Bool = false,
        will: Will? = nil
    ) -> Connect {
        var connect = Connect.test("host.plant", version, isPersistent: isPersistent, will: will)
        connect.isBridge = true
        return connect
    }

    // MARK: Subscriptions

    @Test(
        "a bridge does not receive its own messages, and receives other clients' messages with RETAIN as published",
        arguments: [ProtocolVersion.v31, .v311]
    )
    func options(version: ProtocolVersion) async throws {
        try await TestBroker.run { broker in
            let (bridge, _) = try await broker.connected(Self.connect(version))
            try await bridge.subscribe("#")
            try await bridge.publish("t", "own", retain: true)
            try await bridge.expectNothing()
            let other = try await broker.connect("p")
            try await other.publish("t", "kept", retain: true)
            try await bridge.expectMessage("t", "kept", retain: true)
            try await other.publish("t", "passing")
            try await bridge.expectMessage("t", "passing")
        }
    }

    @Test("an ordinary MQTT 3 client receives its own messages, with the RETAIN flag cleared")
    func ordinaryClient() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("c", .v311)
            try await client.subscribe("t", .atMostOnce)
            try await client.send(.message("t", "own", retain: true))
            try await client.expectMessage("t", "own", .atMostOnce)
        }
    }

    @Test("a bridge's subscriptions keep their options after a restart")
    func restored() async throws {
        let configuration = BrokerConfiguration.test {
            $0.storage = .custom(MemoryStorage())
            $0.systemInterval = .zero
        }
        try await TestBroker.run(configuration) { broker in
            try await broker.connected(Self.connect(isPersistent: true)).0.subscribe("t")
        }
        try await TestBroker.run(configuration) { broker in
            let (bridge, response) = try await broker.connected(Self.connect(isPersistent: true))
            #expect(response.sessionPresent)
            try await bridge.publish("t", "own")
            try await bridge.expectNothing()
            try await broker.connect("p").publish("t", "kept", retain: true)
            try await bridge.expectMessage("t", "kept", retain: true)
        }
    }

    // MARK: Connection state

    @Test(
        "a bridge can publish its connection state under $SYS, and its will updates that state if it is disconnected"
    )
    func state() async throws {
        try await TestBroker.run { broker in
            let will = Will(topic: Self.state, payload: Array("0".utf8), qos: .atLeastOnce, retain: true)
            let (bridge, _) = try await broker.connected(Self.connect(will: will))
            try await bridge.publish(Self.state, "1", retain: true)
            let watcher = try await broker.connect("w")
            try await watcher.subscribe("$SYS/broker/connection/#")
            try await watcher.expectMessage(Self.state, "1", retain: true)
            try await bridge.abort()
            try await watcher.expectMessage(Self.state, "0")
            let late = try await broker.connect("late")
            try await late.subscribe(Self.state)
            try await late.expectMessage(Self.state, "0", retain: true)
        }
    }

    @Test(
        "a wildcard subscription under $SYS receives both a bridge's connection state and the node's statistics",
        arguments: ["$SYS/#", "$SYS/broker/#", "$SYS/+/connection/+/state", "$SYS/broker/connection/+/+"]
    )
    func found(filter: String) async throws {
        // The statistics are published only once.
        try await TestBroker.run(.test { $0.systemInterval = .seconds(1000) }) { broker in
            try await broker.connected(Self.connect()).0.publish(Self.state, "1", retain: true)
            let client = try await broker.connect("c")
            try await client.subscribe(filter)
            let expected = [Self.state, "$SYS/broker/version"].filter { TopicFilter.matches(filter: filter, topic: $0) }
            var topics: [String] = []
            while !expected.allSatisfy(topics.contains) {
                topics.append(try await client.nextMessage().topic)
            }
            #expect(Set(topics).count == topics.count)
        }
    }

    @Test(
        "a client cannot publish to any $SYS topic except the one for its own bridge connection state",
        arguments: [
            "$SYS", "$SYS/broker/version", "$SYS/broker/connection/other/state", "$SYS/broker/connection/host.plant",
            "$SYS/broker/connection/host.plant/State", "$SYS/broker/connection/host.plant/state/x",
            "$SYS/broker/connection/state", "$SYS/broker/connection//state",
            "$SYS/broker/connection/x/host.plant/state",
        ]
    )
    func closed(topic: String) async throws {
        try await TestBroker.run { broker in
            try await broker.expectRefused(Self.connect(will: Will(topic: topic, payload: [1])), .notAuthorized)
            let client = try await broker.connect("host.plant")
            try await client.send(.message(topic, "x", .atLeastOnce, retain: true, id: 7))
            try await client.expectDenied(.pubAck, 7)
            #expect(broker.broker.retained.count == 0)
        }
    }

    @Test("a bridge's connection state under $SYS is exchanged with peers like other retained messages")
    func peers() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("other")
            try await broker.connected(Self.connect()).0.publish(Self.state, "1", retain: true)
            #expect(try await eventually { try await peer.records().map(\.topic) == [Self.state] })
            let there = "$SYS/broker/connection/there/state"
            #expect(try await peer.publish(there, "1", stamp: 77).count == 1)
            let client = try await broker.connect("c")
            try await client.subscribe(there)
            try await client.expectMessage(there, "1", retain: true)
        }
    }
}
