import Logging
import NIOCore
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// Each test runs within one task of the link loop, so no result of another loop can arrive.
@Suite("Matching a link's messages against routes on other loops")
struct ParallelMatcherTests {
    private func run(routes: UInt32 = 0, _ body: @escaping @Sendable (LinkWorkers) throws -> Void) async throws {
        var configuration = BrokerConfiguration()
        configuration.shards = 2
        configuration.listeners = [.init(host: "127.0.0.1", port: 0)]
        configuration.logger.logLevel = .critical
        let operations: [RouteOperation] = (0..<routes).map { slot in
            let subscriber = SubscriberID(shard: 1, slot: slot, kind: .session)
            return .subscribe(filter: Array("t".utf8), Route(subscriber: subscriber, options: .init(qos: 0)))
        }
        try await Broker.withBroker(configuration) { broker in
            broker.shared.routes.apply(operations)
            #expect(try await eventually { broker.shared.routes.poll() })
            try await broker.linkLoop.submit {
                try body(#require(LinkWorkers(loops: broker.shardLoops, broker: broker, limits: OffloadLimits())))
            }.get()
        }
    }

    private static func publish(_ count: UInt64) -> LinkFrame {
        .publish(TestRecord.batch((0..<count).map { ($0, 1) }))
    }

    private static func decoder(_ frames: [LinkFrame]) -> LinkFrameDecoder {
        var decoder = LinkFrameDecoder(frameBytesMax: 1 << 20)
        for frame in frames { frame.encode(into: &decoder.buffer) }
        return decoder
    }

    @Test("parallel topic matching passes small batches on at once, and keeps link frames in order")
    func order() async throws {
        try await self.run { workers in
            var shift: Int64 = 0
            let created = ParallelMatcher(workers: workers, expiryShift: { shift }, onReady: {})
            let matcher = try #require(created)
            var decoder = Self.decoder([Self.publish(31)])
            #expect(try matcher.next(from: &decoder) == Self.publish(31))
            #expect(matcher.routed == nil)
            let marker = LinkFrame.control(ByteBuffer(string: "marker"))
            for frame in [Self.publish(32), marker] {
                frame.encode(into: &decoder.buffer)
                #expect(try matcher.next(from: &decoder) == nil)
            }
            matcher.stopOffloading()
            #expect(try matcher.next(from: &decoder) == Self.publish(32))
            #expect(matcher.routed != nil)
            shift = 5_000
            #expect(matcher.routed == nil)
            #expect(try matcher.next(from: &decoder) == marker)
        }
    }

    @Test("parallel topic matching frees a link decoder's buffer that has grown for a large message")
    func largeBuffer() async throws {
        try await self.run { workers in
            let created = ParallelMatcher(workers: workers, expiryShift: { 0 }, onReady: {})
            let matcher = try #require(created)
            var decoder = Self.decoder([Self.publish(32)])
            decoder.buffer.reserveCapacity(1 << 20)
            decoder.buffer.writeBytes([100, 1])
            #expect(try matcher.next(from: &decoder) == nil)
            #expect(decoder.buffer == ByteBuffer(bytes: [100, 1]))
            #expect(decoder.buffer.storageCapacity < 1_024)
        }
    }

    @Test(
        "parallel topic matching shares one limit on matched routes among all link frames in a group"
    )
    func routeLimit() async throws {
        try await self.run(routes: UInt32(RoutedBatch.routesMax / 64)) { workers in
            let created = ParallelMatcher(workers: workers, expiryShift: { 0 }, onReady: {})
            let matcher = try #require(created)
            matcher.stopOffloading()
            var decoder = Self.decoder([Self.publish(100), Self.publish(1)])
            var counts: [Int?] = []
            while try matcher.next(from: &decoder) != nil { counts.append(matcher.routed?.routeCount) }
            #expect(counts == [RoutedBatch.routesMax, nil])
        }
    }
}
