import Dispatch
import Gossip
import NIOCore
import NIOPosix
import Synchronization
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Links through a third node", .serialized)
struct RelayTests {
    /// Nodes that all know each other. The address that `a` has for `b` is unreachable until the proxy starts.
    private struct Partition {
        var a: RunningNode
        var b: RunningNode
        var others: [RunningNode]
        var proxy: PartitioningProxy
        var address: SocketAddress

        func heal() async throws { try await self.proxy.start(port: self.address.port ?? 0) }

        func begin() { self.proxy.stop() }

        func stop() async throws {
            self.proxy.stop()
            for node in [self.a, self.b] + self.others { try await node.stop() }
        }
    }

    private func makePartition(
        relays: [String] = ["c"],
        configure: @Sendable @escaping (inout LinkConfiguration) -> Void = { _ in }
    ) async throws -> Partition {
        let a = try await RunningNode.start("a", configure: configure)
        let b = try await RunningNode.start("b", configure: configure)
        var others: [RunningNode] = []
        for name in relays { others.append(try await RunningNode.start(name, configure: configure)) }
        let proxy = PartitioningProxy(target: b.address)
        let address = try await proxy.start()
        proxy.stop()
        let all = [("a", a), ("b", b)] + Array(zip(relays, others))
        for (name, node) in all {
            for (other, peer) in all where other != name {
                try await node.meet(other, at: name == "a" && other == "b" ? address : peer.address)
            }
        }
        return Partition(a: a, b: b, others: others, proxy: proxy, address: address)
    }

    /// Waits until a's link to b is open, direct or through a relay.
    private func isLinked(_ partition: Partition, via: String?) async throws -> Bool {
        try await partition.a.wait { _, statistics in
            statistics.contains { $0.peer == "b" && $0.isUp && $0.via == via }
        }
    }

    private func publish(_ numbers: Range<UInt64>, at partition: Partition) async throws {
        let batch = TestRecord.batch(numbers.map { ($0, UInt8(1 + $0 % 2)) })
        try await partition.a.publish(batch.records, count: batch.count, to: "b")
    }

    @Test(
        "messages for an unreachable node go through a relay, and directly again once it is reachable",
        arguments: [1, nil]
    )
    func roundTrip(level: Int32?) async throws {
        let partition = try await self.makePartition { $0.compressionLevel = level }
        try await partition.a.run { _, hub in hub.ownTableChanged([TableChange(filter: Array("t".utf8), interest: 2)]) }
        #expect(try await self.isLinked(partition, via: "c"))
        try await self.publish(0..<100, at: partition)
        #expect(try await partition.b.wait { seen, _ in seen.messages == 100 && seen.routes["a"] == ["t": 2] })
        #expect(
            try await partition.b.wait { _, statistics in
                statistics.contains { $0.peer == "a" && $0.incomingVia == "c" && $0.isInSync }
            }
        )
        #expect(try await partition.a.statistics().first { $0.peer == "b" }?.directFailure == "connection refused")

        try await partition.heal()
        #expect(try await self.isLinked(partition, via: nil))
        try await self.publish(100..<200, at: partition)
        #expect(try await partition.b.wait { seen, _ in seen.messages == 200 })
        #expect(try await partition.b.seen().numbers.map(\.number) == Array(0..<200))
        // No tunnel remains at the relay.
        #expect(try await partition.others[0].wait { _, _ in true })
        #expect(try await partition.others[0].run { _, hub in hub.tunnels.count } == 0)
        try await partition.stop()
    }

    @Test("QoS 1 and 2 messages arrive once and in order across repeated network partitions")
    func changes() async throws {
        // On a busy machine, the default timeouts can close the link to the relay or give up on its response.
        let partition = try await self.makePartition {
            $0.deathCheckMax = .seconds(60)
            $0.idleMax = .seconds(60)
            $0.connectTimeout = .seconds(60)
            $0.helloTimeout = .seconds(60)
        }
        var sent: UInt64 = 0
        for round in 0..<10 {
            for via in ["c", nil] {
                try await self.publish(sent..<(sent + 50), at: partition)
                #expect(try await self.isLinked(partition, via: via))
                try await self.publish((sent + 50)..<(sent + 500), at: partition)
                sent += 500
                // The next change comes while messages are in flight.
                let reached = Int(sent) - 400
                #expect(try await partition.b.wait { seen, _ in seen.messages >= reached }, "round \(round)")
                if via == nil { partition.begin() } else { try await partition.heal() }
            }
        }
        let total = Int(sent)
        #expect(try await partition.b.wait { seen, _ in seen.messages >= total })
        #expect(try await partition.b.seen().numbers.map(\.number) == Array(0..<sent))
        let link = try #require(try await partition.a.statistics().first { $0.peer == "b" })
        #expect(link.sender.lost == 0)
        // Each partition looked like a death, with a reset and then a refused connection, but none was reported as one.
        #expect(try await partition.a.seen().dead == [])
        try await partition.stop()
    }

    @Test("a node whose link port refuses connections is declared dead only if no relay can reach it either")
    func death() async throws {
        let partition = try await self.makePartition(relays: [])
        let relay = try await RunningNode.start("c")
        let proxy = PartitioningProxy(target: partition.b.address)
        try await relay.meet("b", at: try await proxy.start())
        try await relay.meet("a", at: partition.a.address)
        for node in [partition.a, partition.b] { try await node.meet("c", at: relay.address) }
        try await partition.heal()
        #expect(try await self.isLinked(partition, via: nil))
        #expect(try await relay.wait { _, statistics in statistics.count == 2 && statistics.allSatisfy(\.isInSync) })
        partition.begin()
        #expect(try await self.isLinked(partition, via: "c"))
        #expect(try await partition.a.seen().dead == [])
        try await partition.heal()
        #expect(try await self.isLinked(partition, via: nil))
        proxy.stop()
        partition.begin()
        #expect(try await partition.a.wait { seen, _ in seen.dead.first == "b@1" })
        #expect(try await relay.wait { seen, _ in seen.dead.first == "b@1" })
        try await partition.stop()
        try await relay.stop()
    }

    @Test("switching from a relayed link back to a direct link loses no messages, not even at QoS 0")
    func switchToDirectLink() async throws {
        let partition = try await self.makePartition {
            $0.compressionLevel = nil
            $0.changeOverMax = .seconds(20)
            // A busy machine must not end the relayed connection while b is blocked.
            $0.idleMax = .seconds(30)
        }
        #expect(try await self.isLinked(partition, via: "c"))
        // b is blocked, so many messages are in flight when the direct connection is made.
        let gate = DispatchSemaphore(value: 0)
        async let held: Void = partition.b.run { _, _ in gate.wait() }
        // The child task `held` is awaited even after an error, so it must be unblocked for the test to end.
        defer { gate.signal() }
        let total: UInt64 = 50_000
        let batch = TestRecord.batch((0..<total).map { ($0, 0) })
        try await partition.a.publish(batch.records, count: batch.count, to: "b")
        try await partition.heal()
        #expect(try await partition.a.wait { _, _ in partition.proxy.isConnected })
        #expect(try await partition.a.wait { _, statistics in statistics.contains { $0.peer == "b" } })
        gate.signal()
        try await held
        #expect(try await self.isLinked(partition, via: nil))
        try await self.publish(total..<(total + 100), at: partition)
        #expect(try await partition.b.wait { seen, _ in seen.numbers.last?.number == total + 99 })
        let numbers = try await partition.b.seen().numbers.map(\.number)
        let isComplete = numbers == Array(0..<(total + 100))
        let gap = zip(numbers, numbers.dropFirst()).first { $1 != $0 + 1 }
        #expect(isComplete, "\(numbers.count) came; first gap \(String(describing: gap))")
        try await partition.stop()
    }

    @Test("a relay applies backpressure to the sender when the receiver stops reading")
    func backPressure() async throws {
        let partition = try await self.makePartition {
            $0.compressionLevel = nil
            // A busy machine must not end the relayed connection while b is blocked.
            $0.idleMax = .seconds(90)
        }
        #expect(try await self.isLinked(partition, via: "c"))
        let gate = DispatchSemaphore(value: 0)
        async let held: Void = partition.b.run { _, _ in gate.wait() }
        defer { gate.signal() }
        // These records exceed the socket buffers of both connections.
        var records = ByteBuffer()
        let count = 400
        for _ in 0..<count { TestRecord.append(qos: 1, payload: [UInt8](repeating: 7, count: 100_000), to: &records) }
        try await partition.a.publish(records, count: count, to: "b")
        // The initiator's channel becomes unwritable and stays unwritable.
        let deadline = NIODeadline.now() + .seconds(60)
        var blocked = 0
        while blocked < 100, NIODeadline.now() < deadline {
            try await partition.a.loop.scheduleTask(in: .milliseconds(1)) {}.futureResult.get()
            let isWritable = try await partition.a.run { _, hub in hub.peers["b"]?.outgoing.channel?.isWritable != false
            }
            blocked = isWritable ? 0 : blocked + 1
        }
        #expect(blocked == 100)
        gate.signal()
        try await held
        #expect(try await partition.b.wait { seen, _ in seen.messages == count })
        try await partition.stop()
    }

    @Test("when a relay stops, the link continues through another node, and relays are never chained")
    func nextRelay() async throws {
        var partition = try await self.makePartition(relays: ["c", "d"])
        // The relay is the node whose links came up first.
        #expect(try await partition.a.wait { _, statistics in statistics.contains { $0.via != nil } })
        let isFirst = try await partition.a.statistics().first { $0.peer == "b" }?.via == "c"
        try await self.publish(0..<10, at: partition)
        #expect(try await partition.a.wait { _, statistics in statistics.filter { $0.isUp }.count == 3 })
        try await partition.others.remove(at: isFirst ? 0 : 1).stop()
        let other = isFirst ? "d" : "c"
        #expect(try await self.isLinked(partition, via: other))
        try await self.publish(10..<20, at: partition)
        #expect(try await partition.b.wait { seen, _ in seen.messages == 20 })
        #expect(try await partition.b.seen().numbers.map(\.number) == Array(0..<20))
        // Node a can reach b only through a relay, so a refuses to act as a relay to b.
        let call = RelayRequest(origin: other, originEpoch: 1, target: "b", targetEpoch: 1)
        #expect(try await Self.response(of: partition.a, to: call) == [.relayResponse(.noLink)])
        try await partition.stop()
    }

    @Test("a relayed link works with a cluster key, and the relay rejects an initiator without the key")
    func protected() async throws {
        let key = try #require(KeyRing.Key(bytes: Array(1...32)))
        let credentials = try LinkCredentials(keys: KeyRing(key))
        let partition = try await self.makePartition { $0.credentials = credentials }
        #expect(try await self.isLinked(partition, via: "c"))
        try await self.publish(0..<100, at: partition)
        #expect(try await partition.b.wait { seen, _ in seen.messages == 100 })
        try await partition.heal()
        #expect(try await self.isLinked(partition, via: nil))
        try await self.publish(100..<200, at: partition)
        #expect(try await partition.b.wait { seen, _ in seen.messages == 200 })
        // Without the key, no initiator is accepted, whatever its name.
        let call = RelayRequest(origin: "a", originEpoch: 1, target: "b", targetEpoch: 1)
        #expect(try await Self.response(of: partition.others[0], to: call) == [])
        try await partition.stop()
    }

    @Test("a relay refuses unknown nodes, wrong boot epochs, unreachable targets and tunnels over its limit")
    func refusals() async throws {
        let partition = try await self.makePartition { $0.tunnelsMax = 1 }
        #expect(try await self.isLinked(partition, via: "c"))
        let relay = partition.others[0]
        func response(
            _ origin: String,
            _ originEpoch: UInt64,
            _ target: String,
            _ epoch: UInt64
        ) async throws -> [LinkFrame] {
            let call = RelayRequest(origin: origin, originEpoch: originEpoch, target: target, targetEpoch: epoch)
            return try await Self.response(of: relay, to: call)
        }
        #expect(try await response("x", 1, "b", 1) == [.relayResponse(.unknownMember)])
        #expect(try await response("a", 2, "b", 1) == [.relayResponse(.unknownMember)])
        #expect(try await response("a", 1, "x", 1) == [.relayResponse(.noLink)])
        #expect(try await response("a", 1, "b", 2) == [.relayResponse(.noLink)])
        #expect(try await response("a", 1, "c", 1) == [.relayResponse(.noLink)])
        #expect(try await response("b", 1, "a", 1) == [.relayResponse(.tooMany)])
        try await partition.stop()
    }

    /// Sends a relay request, and returns the frames that the node sends before it closes the connection.
    private static func response(of node: RunningNode, to call: RelayRequest) async throws -> [LinkFrame] {
        let collector = ResponseCollector()
        let client = try await ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture { try channel.pipeline.syncOperations.addHandler(collector) }
            }
            .connect(to: node.address).get()
        var bytes = ByteBuffer()
        LinkFrame.relay(call).encode(into: &bytes)
        try await client.writeAndFlush(bytes)
        try await client.closeFuture.get()
        return collector.frames
    }
}

/// Keeps the frames that a node sends.
private final class ResponseCollector: ChannelInboundHandler, Sendable {
    typealias InboundIn = ByteBuffer

    private let state = Mutex((decoder: LinkFrameDecoder(frameBytesMax: 64), frames: [LinkFrame]()))

    var frames: [LinkFrame] { self.state.withLock { $0.frames } }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        var bytes = self.unwrapInboundIn(data)
        self.state.withLock { state in
            state.decoder.buffer.writeBuffer(&bytes)
            // Unreadable bytes count as no response.
            while let frame = try? state.decoder.next() { state.frames.append(frame) }
        }
    }
}

@Suite("Which relay is asked")
struct RelayChoiceTests {
    @Test(
        "a node that needs a link relay asks the next three members in name order after each failed direct connection"
    )
    func order() {
        var choice = RelayChoice()
        let names = ["b", "c", "d", "e"]
        func request(_ names: [String]) -> [String] {
            choice.onDirectFailure()
            var requested: [String] = []
            while let name = choice.next(of: names) { requested.append(name) }
            return requested
        }
        #expect(request(names) == ["b", "c", "d"])
        #expect(request(names) == ["e", "b", "c"])
        #expect(request(["c"]) == ["c"])
        #expect(request([]) == [])
        choice.onUp()
        #expect(request(names) == ["b", "c", "d"])
    }

    @Test("a node whose link relay fails asks another relay without trying the direct connection first")
    func lost() {
        var choice = RelayChoice()
        #expect(choice.next(of: ["c"]) == "c")
        #expect(choice.next(of: ["c"]) == nil)
        choice.onUp()
        #expect(choice.next(of: ["c", "d"]) == "c")
        // By now, c is known to be gone as well.
        #expect(choice.next(of: ["d"]) == "d")
        #expect(choice.next(of: ["d"]) == nil)
    }
}
