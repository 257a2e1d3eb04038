import Dunlin
import NIOCore
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Durations in the configurations", .timeLimit(.minutes(5)))
struct ConfigurationDurationTests {
    private static let huge: Duration = .seconds(Int64.max) * 4
    private static let bridge: BridgeConfiguration = BridgeConfiguration(
        name: "hq",
        to: ["mqtt://127.0.0.1"],
        clientID: "gateway",
        outgoing: ["plant/#"]
    )

    @Test("the longest session expiry means no limit, and a fraction of a second does not disable persistent sessions")
    func sessionExpiry() {
        var broker = BrokerConfiguration()
        let cases: [(Duration?, UInt32)] = [(.zero, 0), (nil, .max), (.milliseconds(1), 1), (Self.huge, .max)]
        for (assigned, seconds) in cases {
            broker.maximumSessionExpiryInterval = assigned
            #expect(broker.sessionExpiryLimit == seconds)
        }
    }

    @Test("the maximum keep alive fits MQTT's field, and is never the 0 that disables keep alive")
    func keepAlive() {
        var broker = BrokerConfiguration()
        let cases: [(Duration?, UInt16?)] = [(.zero, 1), (nil, nil), (.seconds(90), 90), (Self.huge, .max)]
        for (assigned, seconds) in cases {
            broker.maximumKeepAliveInterval = assigned
            #expect(broker.keepAliveLimit == seconds)
        }
    }

    @Test("the write delay is at most two seconds")
    func writeDelay() {
        var broker = BrokerConfiguration()
        broker.writeDelay = Self.huge
        #expect(broker.writeDelay == .seconds(2))
    }

    @Test("a duration outside a bridge's range is an error")
    func outOfRange() {
        var bridge = Self.bridge
        bridge.sessionExpiry = Self.huge
        bridge.maximumRetry = Self.huge
        #expect(#expect(throws: BridgeConfigurationError.self) { try bridge.validate() }?.key == "retry-max")
    }

    @Test("a node with the longest durations serves a client")
    func longestDurations() async throws {
        var configuration = ClusterNodeConfiguration.test("node")
        configuration.broker.connectTimeout = Self.huge
        configuration.broker.systemInterval = Self.huge
        configuration.broker.maximumKeepAliveInterval = Self.huge
        configuration.broker.flapLimit = .init(connects: 5, within: Self.huge, holdOff: Self.huge)
        configuration.broker.hooks.timeout = Self.huge
        configuration.broker.hooks.subscribe = { _, _ in .accept }
        let node = try await ClusterNode.start(configuration)
        do {
            let address = try #require(node.broker.address(ofListener: "mqtt"))
            let client = try await TestClient(to: address, version: .v311)
            try await client.send(.connect(Connect(version: .v311, clientIdentifier: "sensor")))
            guard case .connAck? = try await client.next() else { throw TestClient.Failure.closed }
            try await client.subscribe("plant/#")
            try await node.broker.publish(Message("plant/line1", "21.5", qos: .atLeastOnce))
            try await client.expectMessage("plant/line1", "21.5")
        } catch {
            Issue.record(error)
        }
        await node.stop()
    }
}
