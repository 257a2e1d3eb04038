import Cluster
import DunlinControl
import NIOCore
import TestSupport
import Testing

@testable import Dunlin

@Suite("Bridges of an embedded node", .timeLimit(.minutes(5)))
struct EmbeddedBridgeTests {
    /// Runs `body` with a bridge to a new remote broker, and a client there that is subscribed to `site7/#`.
    private static func withRemote(_ body: (BridgeConfiguration, TestClient) async throws -> Void) async throws {
        let remote = try await ClusterNode.start(.test("remote"))
        do {
            let address = try #require(remote.addresses["mqtt"])
            let reader = try await Self.connect(remote, "reader")
            try await reader.subscribe("site7/#")
            let bridge = BridgeConfiguration(
                name: "hq",
                to: ["mqtt://\(address)"],
                clientID: "gateway-7",
                outgoing: [BridgeRule("plant/#", as: "site7/#")],
                incoming: ["commands/#"]
            )
            try await body(bridge, reader)
        } catch {
            Issue.record(error)
        }
        await remote.stop()
    }

    private static func start(
        _ name: String,
        _ bridges: [BridgeConfiguration],
        join: [String] = []
    ) async throws -> ClusterNode {
        var configuration = ClusterNodeConfiguration.test(name, join: join)
        // A stalled test process must not look like a dead node.
        configuration.gossipProfile = .wan
        configuration.bridges = bridges
        return try await ClusterNode.start(configuration)
    }

    private static func connect(_ node: ClusterNode, _ id: String) async throws -> TestClient {
        let address = try #require(node.broker.address(ofListener: "mqtt"))
        let client = try await TestClient(to: address, version: .v311)
        try await client.send(.connect(Connect(version: .v311, clientIdentifier: id)))
        guard case .connAck? = try await client.next() else { throw TestClient.Failure.closed }
        return client
    }

    @Test("a newly started bridge forwards the very first local message, and delivers remote messages locally")
    func forwards() async throws {
        try await Self.withRemote { bridge, reader in
            let node = try await Self.start("a", [bridge])
            let device = try await Self.connect(node, "device")
            try await device.publish("plant/temp", "21.5", .atMostOnce)
            try await reader.expectMessage("site7/temp", "21.5")

            try await device.subscribe("commands/#")
            // The message is retained, because the bridge may not have subscribed at the remote broker yet.
            try await reader.publish("commands/valve", "open", retain: true)
            try await device.expectMessage("commands/valve", "open")
            try await eventually("both messages are counted") {
                await node.bridges().contains { $0.sent >= 1 && $0.received >= 1 && $0.queuedMessages == 0 }
            }
            #expect(await node.bridges().map { "\($0.name) \($0.node) \($0.state)" } == ["hq a connected"])
            await node.stop()
        }
    }

    @Test("a bridge's queued messages are still delivered after the bridge is removed and added with other settings")
    func update() async throws {
        try await Self.withRemote { bridge, reader in
            let node = try await Self.start("a", [])
            #expect(await node.bridges().isEmpty)
            // The remote's listener does not speak WebSocket.
            var broken = bridge
            broken.addresses = bridge.addresses.map { "ws\($0.dropFirst(4))" }
            try await node.updateBridges([broken])
            let device = try await Self.connect(node, "device")
            try await device.publish("plant/a", "queued")
            try await eventually("the message is queued") { await node.bridges().contains { $0.queuedMessages == 1 } }

            try await node.updateBridges([])
            try await device.publish("plant/a", "not queued")
            #expect(await node.bridges().map { "\($0.state) \($0.queuedMessages)" } == ["orphaned 1"])

            try await node.updateBridges([broken])
            try await node.updateBridges([bridge])
            try await reader.expectMessage("site7/a", "queued")

            let error = await #expect(throws: ClusterNodeError.self) { try await node.updateBridges([broken, broken]) }
            #expect(error?.code == .invalidConfiguration)
            try await device.publish("plant/a", "live")
            try await reader.expectMessage("site7/a", "live")
            await node.stop()
        }
    }

    @Test("a node fails to start if a bridge is invalid, or if a bridge that it may run has a missing password file")
    func invalid() async throws {
        try await Self.withRemote { bridge, _ in
            var wrong = bridge
            wrong.outgoing = ["plant/#/temp"]
            let invalid = await #expect(throws: ClusterNodeError.self) { try await Self.start("a", [wrong]) }
            #expect(invalid?.code == .invalidConfiguration)

            var restricted = bridge
            restricted.userName = "gateway"
            restricted.passwordFile = "/nonexistent/password"
            restricted.nodes = ["a"]
            let missing = await #expect(throws: ClusterNodeError.self) { try await Self.start("a", [restricted]) }
            #expect(missing?.code == .cannotSecure)
            let other = try await Self.start("b", [restricted])
            #expect(await other.bridgeItems().map(\.state) == [.standby])
            await other.stop()
        }
    }

    @Test("only one node of a pair runs a bridge, and the other node takes over when the active node stops")
    func handover() async throws {
        try await Self.withRemote { bridge, reader in
            let first = try await Self.start("b", [bridge])
            let second = try await Self.start("a", [bridge], join: [try #require(first.addresses["gossip"])])
            try await eventually("one node is connected and the other stands by") {
                let items = await first.bridgeItems() + second.bridgeItems()
                return Set(items.map(\.state)) == [.connected, .standby]
            }
            // On a stalled machine, the second node may have started before it found the first.
            let isFirstActive = await first.bridgeItems().first?.state != .standby
            let (active, partner) = isFirstActive ? (first, second) : (second, first)
            try await eventually("the standby lists the bridge") {
                await partner.bridges().map(\.node) == [active.name]
            }

            await active.drain(hint: "")
            await active.stop()
            try await eventually("the partner connects") { await partner.bridgeItems().map(\.state) == [.connected] }
            let device = try await Self.connect(partner, "device")
            try await device.publish("plant/temp", "22")
            try await reader.expectMessage("site7/temp", "22")
            await partner.stop()
        }
    }

    @Test("a bridge's default queue size is a share of the disk, or 64 MiB without a data directory")
    func queueSize() {
        var node = ClusterNodeConfiguration.test("a")
        node.bridges = [BridgeConfiguration(name: "hq", to: [], clientID: "c")]
        #expect(node.bridgePolicies["hq"]?.queueBytes == 64 << 20)
        node.broker.storage = .directory("data")
        #expect(node.bridgePolicies["hq"] != nil && node.bridgePolicies["hq"]?.queueBytes == nil)
        node.bridges[0].queueBytes = 0
        #expect(node.bridgePolicies["hq"]?.queueBytes == 0)
    }
}
