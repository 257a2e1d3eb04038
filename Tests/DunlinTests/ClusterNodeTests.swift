import Dunlin
import Foundation
import Logging
import NIOCore
import ServiceLifecycle
import TestSupport
import Testing

@Suite("A node inside an application", .timeLimit(.minutes(3)))
struct ClusterNodeTests {
    private static func connect(_ node: ClusterNode, _ id: String) async throws -> TestClient {
        let address = try #require(node.broker.address(ofListener: "mqtt"))
        let client = try await TestClient(to: address, version: .v311)
        try await client.send(.connect(Connect(version: .v311, clientIdentifier: id)))
        guard case .connAck? = try await client.next() else { throw TestClient.Failure.closed }
        return client
    }

    @Test("two embedded nodes form a cluster, forward messages and report membership changes")
    func cluster() async throws {
        let first = try await ClusterNode.start(.test("a"))
        let events = first.memberEvents()
        let gossip = try #require(first.addresses["gossip"])
        let second = try await ClusterNode.start(.test("b", join: [gossip]))
        #expect(await second.members().map(\.name) == ["b", "a"])
        #expect(await second.members().first?.isLocal == true)

        let reader = try await Self.connect(second, "reader")
        try await reader.subscribe("plant/#")
        let writer = try await Self.connect(first, "writer")
        try await writer.publish("plant/line1", "21.5")
        try await reader.expectMessage("plant/line1", "21.5")

        let status = try await first.status()
        #expect(status.name == "a")
        #expect(status.links.map(\.name) == ["b"])
        #expect(status.links.first?.isConnected == true)
        #expect(status.readinessProblems == [])
        let json = try JSONSerialization.jsonObject(with: JSONEncoder().encode(status)) as? [String: Any]
        #expect(Set((json ?? [:]).keys) == ["node", "broker", "gossip", "links"])

        await second.stop()
        var kinds: [ClusterMemberEvent.Kind] = []
        for await event in events {
            #expect(event.member.name == "b")
            kinds.append(event.kind)
            if event.kind == .left { break }
        }
        #expect(kinds.first == .joined)
        await first.stop()
        // An event stream that is opened after the stop ends at once.
        for await _ in first.memberEvents() { Issue.record("a node that has stopped tells of members") }
        await first.stop()
    }

    @Test("in a service group, a stopping node redirects its clients to another node")
    func serviceGroup() async throws {
        let first = try await ClusterNode.start(.test("a"))
        let gossip = try #require(first.addresses["gossip"])
        let second = try await ClusterNode.start(.test("b", join: [gossip]))
        let address = try #require(second.broker.address(ofListener: "mqtt"))
        let client = try await TestClient(to: address, version: .v5)
        try await client.send(.connect(Connect(version: .v5, clientIdentifier: "c")))
        guard case .connAck? = try await client.next() else { throw TestClient.Failure.closed }

        let group = ServiceGroup(services: [second], logger: Logger(label: "test") { _ in SwiftLogNoOpLogHandler() })
        let running = Task { try await group.run() }
        await group.triggerGracefulShutdown()
        guard case .disconnect(let disconnect)? = try await client.next() else { throw TestClient.Failure.closed }
        #expect(disconnect.reason == .useAnotherServer)
        let port = try #require(first.broker.address(ofListener: "mqtt")?.port)
        #expect(disconnect.properties.serverReference == "127.0.0.1:\(port)")
        try await running.value
        await first.stop()
    }

    @Test("cancelling the task that runs a node stops the node")
    func cancelled() async throws {
        let node = try await ClusterNode.start(.test("a"))
        let client = try await Self.connect(node, "c")
        let running = Task { try await node.run() }
        running.cancel()
        try await running.value
        try await client.expectClosed()
    }

    @Test("a second node with the same name stops with an error that explains why")
    func nameTaken() async throws {
        let first = try await ClusterNode.start(.test("a"))
        let gossip = try #require(first.addresses["gossip"])
        let error = await #expect(throws: ClusterNodeError.self) {
            let second = try await ClusterNode.start(.test("a", join: [gossip]))
            try await second.run()
        }
        #expect(error?.code == .nameTaken)
        #expect(error?.description.contains("a different name") == true)
        await first.stop()
    }

    @Test("a node fails to start if its gossip or MQTT port is in use, and can start once the MQTT port is free")
    func failedStart() async throws {
        let first = try await ClusterNode.start(.test("a"))
        let taken = try #require(first.addresses["gossip"]?.split(separator: ":").last.flatMap { Int($0) })
        let port = try #require(first.broker.address(ofListener: "mqtt")?.port)
        var second = ClusterNodeConfiguration.test("b")
        second.gossipPort = taken
        let error = await #expect(throws: ClusterNodeError.self) { try await ClusterNode.start(second) }
        #expect(error?.code == .cannotListen)
        second = .test("b")
        second.broker.listeners[0].port = port
        await #expect(throws: BrokerError.self) { try await ClusterNode.start(second) }
        await first.stop()
        // The port is now free for a node with the same settings.
        let third = try await ClusterNode.start(second)
        await third.stop()
    }

    @Test("a node without a gossip port runs as a standalone broker")
    func alone() async throws {
        var configuration = ClusterNodeConfiguration.test("a")
        configuration.gossipPort = nil
        let node = try await ClusterNode.start(configuration)
        #expect(Set(node.addresses.keys) == ["mqtt"])
        #expect(await node.members() == [])
        #expect(try await node.status().links == [])
        await node.stop()
    }

    @Test("a node refuses to start with invalid settings, and the error says what is expected")
    func wrongSettings() async {
        let wrong: [(String, (inout ClusterNodeConfiguration) -> Void)] = [
            ("invalid name 'two words'; expected up to 128", { $0.name = "two words" }),
            ("invalid zone ''; expected up to 64", { $0.zone = "" }),
            ("invalid join 'a:b:c'; expected a host", { $0.join = ["a:b:c"] }),
            ("invalid advertise 'a b'; expected a host", { $0.advertise = "a b" }),
            ("gossipPort must be between 0 and 65535, but is 65536", { $0.gossipPort = 65_536 }),
            ("linkCompression must be between 1 and 19", { $0.linkCompression = 20 }),
            ("replicas must be between 0 and 3", { $0.replicas = 4 }),
            ("gossipPacketBytes must be between 1000 and", { $0.gossipPacketBytes = 100 }),
            ("gossipLabel must be 1 to 255", { $0.gossipLabel = "" }),
            ("join requires clustering; set linkPort", { ($0.join, $0.linkPort) = (["a"], nil) }),
            ("replicas require clustering; set gossipPort", { ($0.replicas, $0.gossipPort) = (1, nil) }),
            (
                "replication does not support custom storage",
                { ($0.replicas, $0.broker.storage) = (1, .custom(MemoryStorage())) }
            ),
            ("listener name link is reserved", { $0.broker.listeners[0].name = "link" }),
            ("/no/keys cannot be used", { $0.clusterKeyFile = "/no/keys" }),
        ]
        for (text, change) in wrong {
            var configuration = ClusterNodeConfiguration.test("a")
            change(&configuration)
            let error = await #expect(throws: ClusterNodeError.self) { try await ClusterNode.start(configuration) }
            #expect(error?.description.contains(text) == true, "\(String(describing: error)) does not say: \(text)")
        }
    }
}
