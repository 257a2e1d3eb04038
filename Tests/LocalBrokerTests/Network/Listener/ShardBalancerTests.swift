import NIOCore
import NIOPosix
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Assigning connections to shards")
struct ShardBalancerTests {
    @Test(
        "the shard that runs the cluster links gets fewer clients only if the node has a peer and four or more shards",
        arguments: [(false, [5, 5, 5, 5]), (true, [2, 6, 6, 6]), (true, [4, 4, 4])]
    )
    func distribution(hasPeer: Bool, expected: [Int]) async throws {
        var configuration = BrokerConfiguration.test()
        configuration.shards = expected.count
        try await Broker.withBroker(configuration) { broker in
            if hasPeer { try await broker.linkLoop.submit { _ = broker.attachPeer(name: "peer") }.get() }
            let address = try #require(broker.addresses.first)
            let total = expected.reduce(0, +)
            var clients: [any Channel] = []
            for _ in 0..<total {
                let bootstrap = ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
                clients.append(try await bootstrap.connect(to: address).get())
            }
            try await eventually("all are accepted") { try await Self.counts(broker).reduce(0, +) == total }
            #expect(try await Self.counts(broker) == expected)
            for client in clients { client.close(promise: nil) }
        }
    }

    private static func counts(_ broker: Broker) async throws -> [Int] {
        var counts: [Int] = []
        for shard in broker.shards {
            counts.append(try await shard.eventLoop.submit { Int(shard.value.statistics.connectionsOpened) }.get())
        }
        return counts
    }
}
