import Dispatch
import NIOCore
import NIOPosix
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Links with workers over real sockets", .serialized)
struct OffloadedLinkTests {
    /// Node `a` sends to node `b` through a proxy. Each has one worker loop.
    private struct Pair {
        let a: RunningNode
        let b: RunningNode
        let proxy: PartitioningProxy
        private let group = MultiThreadedEventLoopGroup(numberOfThreads: 2)
        private let gate = DispatchSemaphore(value: 0)

        /// Starts both nodes, and returns when message 0 has been acknowledged.
        ///
        /// - Parameter stalled: the node whose worker is blocked.
        init(
            stalled: String? = nil,
            timeout: TimeAmount = .hours(1)
        ) async throws {
            let configure: @Sendable (inout LinkConfiguration) -> Void = {
                $0.idleMax = .hours(1)
                $0.offload = ManualWorkers.limits
                $0.offload.timeout = timeout
            }
            self.a = try await RunningNode.start("a", configure: configure)
            self.b = try await RunningNode.start("b", configure: configure)
            self.proxy = PartitioningProxy(target: self.b.address)
            for (name, node) in [("a", self.a), ("b", self.b)] {
                let worker = self.group.next()
                if name == stalled { worker.execute { [gate] in gate.wait() } }
                try await node.run { _, hub in
                    hub.workers = LinkWorkers(
                        loops: [hub.loop, worker],
                        broker: nil,
                        limits: hub.configuration.offload
                    )
                }
            }
            try await self.b.meet("a", at: self.a.address)
            try await self.a.meet("b", at: self.proxy.start())
            try await self.publish(0..<1)
            #expect(try await self.a.wait { seen, _ in seen.finished["b"] == 1 })
        }

        func publish(_ numbers: Range<UInt64>, qos: UInt8 = 1) async throws {
            try await self.a.publish(TestRecord.batch(numbers.map { ($0, qos) }).records, count: numbers.count, to: "b")
        }

        func expectMessages(_ count: UInt64) async throws {
            #expect(try await self.b.wait { seen, _ in seen.messages >= Int(count) })
            #expect(try await self.b.seen().numbers.map(\.number) == Array(0..<count))
        }

        /// Stops the links, then the workers, and then the link loops, which receive the workers' results.
        func stop() async throws {
            self.gate.signal()
            for node in [self.a, self.b] { try await node.loop.flatSubmit { node.hub { $0.stop() } }.get() }
            self.proxy.stop()
            try await self.group.shutdownGracefully()
            for node in [self.a, self.b] { try await node.stop() }
        }
    }

    @Test("a link that uses worker loops delivers publishes and control messages once and in order across reconnects")
    func resets() async throws {
        let pair = try await Pair()
        var next: UInt64 = 1
        var controls: [String] = []
        for round in 0..<30 {
            let count: UInt64 = round % 3 == 0 ? 2 : 200
            try await pair.publish(next..<next + count)
            next += count
            try await pair.a.run { _, hub in hub.send(control: ByteBuffer(string: "\(round)"), to: "b") }
            controls.append("\(round) after \(next)")
            if round % 10 == 5 { pair.proxy.dropConnections() }
            if round % 10 == 9 { try await pair.expectMessages(next) }
        }
        #expect(try await pair.b.wait { seen, _ in seen.controls.count >= 30 })
        #expect(try await pair.b.seen().controls == controls)
        for node in [pair.a, pair.b] {
            let hasOffloaded = try await node.run { _, hub in hub.workers?.offloadedCount != 0 }
            #expect(hasOffloaded)
        }
        try await pair.stop()
    }

    @Test(
        "a link delivers all messages of a large burst even if the sender's or the receiver's worker loop is blocked",
        arguments: ["a", "b"]
    )
    func stalledWorker(name: String) async throws {
        let pair = try await Pair(stalled: name, timeout: .milliseconds(20))
        var records = ByteBuffer()
        for _ in 0..<40 { TestRecord.append(qos: 1, payload: [UInt8](repeating: 7, count: 50_000), to: &records) }
        for round in 1...2 {
            try await pair.a.publish(records, count: 40, to: "b")
            #expect(try await pair.b.wait { seen, _ in seen.messages == 1 + 40 * round })
        }
        try await pair.stop()
    }

    @Test(
        "QoS 0 messages that a link's worker loop is still processing are delivered even if the sending node stops",
        arguments: ["a", "b"]
    )
    func stopping(name: String) async throws {
        let pair = try await Pair(stalled: name)
        try await pair.publish(1..<200, qos: 0)
        let stalled = name == "a" ? pair.a : pair.b
        #expect(try await stalled.waitForHub { $0.workers?.offloadedCount != 0 })
        #expect(try await pair.b.seen().messages == 1)
        try await pair.a.loop.flatSubmit { pair.a.hub { $0.stop() } }.get()
        try await pair.expectMessages(200)
        try await pair.stop()
    }
}
