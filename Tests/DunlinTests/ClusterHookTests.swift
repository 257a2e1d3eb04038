import Dunlin
import NIOCore
import Synchronization
import TestSupport
import Testing

@Suite("Hooks and events in a cluster", .timeLimit(.minutes(3)))
struct ClusterHookTests {
    /// The three brokers, for hooks that publish messages of their own.
    private final class Brokers: Sendable {
        let all = Mutex<[Broker]>([])
    }

    private struct NoDecision: Error {}

    /// The hook's behavior for a message, chosen by the message's number.
    private enum Outcome {
        case accepted, refused, throwing, hanging

        init(_ number: Int) {
            switch number % 40 {
            case 7, 23: self = .refused
            case 11: self = .throwing
            case 31: self = .hanging
            default: self = .accepted
            }
        }
    }

    private static func hook(_ brokers: Brokers) -> PublishHook {
        PublishHook(topics: ["judged/#"]) { message, client in
            let number = try #require(Int(message.text))
            message[userProperty: "from"] = client.clientID
            switch Outcome(number) {
            case .refused: return .refuse(.quotaExceeded)
            case .throwing: throw NoDecision()
            case .hanging: try await Task.sleep(for: .seconds(60))
            case .accepted: break
            }
            if number % 5 == 0 {
                let broker = brokers.all.withLock { $0[number % $0.count] }
                try await broker.publish(Message("judged/by-hook", "\(number)"))
            } else if number % 3 == 0 {
                try await Task.sleep(for: .milliseconds(2))
            }
            return .accept
        }
    }

    /// A client that migrates between nodes with a persistent session.
    private struct Traveller {
        let name: String
        var client: TestClient

        init(_ name: String, at node: ClusterNode) async throws {
            self.name = name
            self.client = try await Self.connect(name, at: node).client
        }

        /// Breaks the connection and resumes the session on another node.
        mutating func migrate(to node: ClusterNode) async throws {
            try await self.client.abort()
            let (client, isPresent) = try await Self.connect(self.name, at: node)
            #expect(isPresent, "\(self.name) has lost its session")
            self.client = client
        }

        private static func connect(
            _ name: String,
            at node: ClusterNode
        ) async throws -> (client: TestClient, isPresent: Bool) {
            let client = try await TestClient(to: #require(node.broker.address(ofListener: "mqtt")), version: .v5)
            var connect = Connect(version: .v5, cleanStart: false, clientIdentifier: name)
            connect.properties.sessionExpiryInterval = 600
            try await client.send(.connect(connect))
            guard case .connAck(let response)? = try await client.next() else { throw TestClient.Failure.closed }
            return (client, response.sessionPresent)
        }
    }

    @Test("messages that a publish hook accepts arrive in order while clients migrate and some hook calls fail or hang")
    func migration() async throws {
        let brokers = Brokers()
        var nodes: [ClusterNode] = []
        for name in ["a", "b", "c"] {
            var configuration = ClusterNodeConfiguration.test(name, join: nodes.compactMap { $0.addresses["gossip"] })
            configuration.broker.hooks.publish = Self.hook(brokers)
            configuration.broker.hooks.timeout = .seconds(1)
            nodes.append(try await ClusterNode.start(configuration))
        }
        brokers.all.withLock { [nodes] all in all = nodes.map(\.broker) }
        // These event streams are not read until the end, so they overflow.
        let events = nodes.map { $0.broker.events([.published], buffer: FeedBuffer(count: 10)) }

        let count = 240
        let subscriber = try await Traveller("subscriber", at: nodes[2])
        try await subscriber.client.subscribe("judged/moving")
        let reading = Task { [subscriber, nodes] in
            var subscriber = subscriber
            var seen: [Int] = []
            while seen.last != count {
                let message = try await subscriber.client.nextMessage()
                let number = try #require(Int(message.text))
                #expect(message.properties.userProperties == [UserProperty("from", "publisher")])
                if number > seen.last ?? 0 { seen.append(number) } else { #expect(seen.contains(number)) }
                try await subscriber.client.send(.ack(Ack(.pubAck, packetID: message.packetID)))
                if seen.count % 50 == 0 { try await subscriber.migrate(to: nodes[seen.count / 50 % 3]) }
            }
            return seen
        }

        var publisher = try await Traveller("publisher", at: nodes[0])
        for number in 1...count {
            let id = UInt16(number)
            let message = Packet.message("judged/moving", "\(number)", .atLeastOnce, id: id)
            try await publisher.client.send(message)
            if number % 30 == 0 {
                // The publisher migrates while the hook may still be running for this message.
                try await publisher.migrate(to: nodes[number / 30 % 3])
                try await publisher.client.send(
                    .message("judged/moving", "\(number)", .atLeastOnce, dup: true, id: id)
                )
            }
            guard case .ack(let response)? = try await publisher.client.next() else { throw TestClient.Failure.closed }
            let expected: ReasonCode =
                switch Outcome(number) {
                case .accepted: .success
                case .refused: .quotaExceeded
                case .throwing, .hanging: .implementationSpecificError
                }
            #expect(response.packetID == id)
            #expect(response.reason == expected, "of message \(number)")
        }
        #expect(try await reading.value == (1...count).filter { Outcome($0) == .accepted })

        var failures: UInt64 = 0
        for (node, events) in zip(nodes, events) {
            failures += try await node.broker.status().hookFailures
            await node.stop()
            var missed = 0
            var read = 0
            for await event in events {
                if case .missed(let count) = event { missed += count } else { read += 1 }
            }
            #expect(missed > 0 && read == 10)
        }
        #expect(failures == UInt64((1...count).count { [.throwing, .hanging].contains(Outcome($0)) }))
    }
}
