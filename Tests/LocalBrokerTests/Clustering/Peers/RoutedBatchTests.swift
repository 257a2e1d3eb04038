import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("A peer's messages that were matched in advance")
struct RoutedBatchTests {
    private func record(_ topic: String, _ payload: String, _ qos: QoS = .atLeastOnce, stamp: UInt64 = 0) -> ByteBuffer
    {
        var record = ByteBuffer()
        withMessage(topic: topic, payload: payload, qos: qos, retain: stamp != 0, stamp: stamp) {
            MessageRecord.appendWithLength($0, qos: qos, to: &record)
        }
        return record
    }

    private func route(_ records: ByteBuffer, _ test: TestBroker) async throws -> RoutedBatch {
        try await test.settle()
        return try await test.broker.shardLoops[1].submit { test.broker.route(records, onShard: 1) }.get()
    }

    @discardableResult
    private func publish(
        _ records: ByteBuffer,
        _ routed: RoutedBatch?,
        from peer: TestPeer,
        isCurrent: Bool = true,
        stored: @escaping @Sendable () -> Void = {}
    ) async throws -> (count: Int, areStored: Bool, awaitedShards: UInt64) {
        let (result, shards, wasCurrent) = try await peer.broker.linkLoop.submit {
            let wasCurrent: Bool? = routed.map(peer.broker.isCurrent)
            let result = records.withUnsafeReadableBytes {
                peer.broker.publishFromPeer(peer.slot, $0, routed: routed, stored: stored)
            }
            return (result, peer.broker.linkShard.pending.awaitedShards, wasCurrent)
        }.get()
        if let wasCurrent { #expect(wasCurrent == isCurrent) }
        return (result.count, result.areStored, shards)
    }

    /// Returns the messages that each client receives from a random batch that ends with a malformed record.
    private func deliveries(seed: UInt64, isRouted: Bool) async throws -> [[Publish]] {
        var generator = SplitMix64(seed: seed)
        let levels: [QoS] = [.atMostOnce, .atLeastOnce, .exactlyOnce]
        var records = ByteBuffer()
        for number: UInt64 in 1...60 {
            let topic = ["a", "a/b", "a/c", "b/b", "nobody"].shuffled(using: &generator)[0]
            let stamp: UInt64 = Int.random(in: 0..<5, using: &generator) == 0 ? number : 0
            let qos = levels.shuffled(using: &generator)[0]
            records.writeImmutableBuffer(self.record(topic, "\(number)", qos, stamp: stamp))
        }
        records.writeImmutableBuffer(self.record("end", ""))
        records.writeBytes([100, 1])
        var deliveries: [[Publish]] = []
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            try await peer.subscribe("#")
            var clients: [TestClient] = []
            for index in 0..<6 {
                let client = try await broker.connect("s\(index)")
                for filter in ["a", "a/#", "+/b", "a/b", "$share/g/#"].shuffled(using: &generator).prefix(2) {
                    try await client.subscribe(filter, levels.shuffled(using: &generator)[0])
                }
                try await client.subscribe("end")
                clients.append(client)
            }
            let routed = try await self.route(records, broker)
            #expect(try await self.publish(records, isRouted ? routed : nil, from: peer).count == 61)
            for client in clients {
                var messages: [Publish] = []
                while messages.last?.topic != "end" { messages.append(try await client.nextMessage()) }
                deliveries.append(messages)
            }
            #expect(try await peer.records().isEmpty)
        }
        // Order is guaranteed only within a QoS level.
        return deliveries.map { $0.sorted { $0.qos < $1.qos } }
    }

    @Test(
        "clients receive the same messages whether or not a peer's batch is matched to subscriptions in advance",
        arguments: 1...TestEnvironment.scaled(2, full: 20)
    )
    func sameDeliveries(seed: Int) async throws {
        let direct = try await self.deliveries(seed: UInt64(seed), isRouted: false)
        #expect(direct.joined().count > 30)
        #expect(try await self.deliveries(seed: UInt64(seed), isRouted: true) == direct)
    }

    @Test("a peer's message that was matched in advance is matched again if local subscriptions have changed since")
    func stale() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            let early = try await broker.connect("early")
            try await early.subscribe("t")
            // The payloads differ to show which path a message took.
            let routed = try await self.route(self.record("t", "routed"), broker)
            try await peer.subscribe("t")
            try await self.publish(self.record("t", "direct"), routed, from: peer)
            try await early.expectMessage("t", "routed")
            let late = try await broker.connect("late")
            try await late.subscribe("t")
            try await broker.settle()
            try await self.publish(self.record("t", "direct"), routed, from: peer, isCurrent: false)
            for client in [early, late] { try await client.expectMessage("t", "direct") }
        }
    }

    @Test(
        "a peer's QoS 1 or 2 message is acknowledged only after its persistent subscriber's shard has stored it",
        arguments: [false, true]
    )
    func storage(isRouted: Bool) async throws {
        try await TestBroker.run(.test { $0.storage = .custom(FaultyStorage()) }) { broker in
            let peer = try await broker.attachPeer("b")
            for name in ["s0", "s1", "s2"] {
                let client = try await broker.connect(name, isPersistent: true)
                try await client.subscribe(name, .exactlyOnce)
                let shard = try #require(try await broker.shard(of: name))
                for qos in [QoS.atMostOnce, .atLeastOnce, .exactlyOnce] {
                    let log = EventLog()
                    let records = self.record(name, "x", qos)
                    let routed = try await self.route(records, broker)
                    let result = try await self.publish(records, isRouted ? routed : nil, from: peer) {
                        log.add("stored")
                    }
                    try await client.expectMessage(name, "x", qos)
                    #expect(result.areStored == (qos == .atMostOnce))
                    guard qos != .atMostOnce else { continue }
                    let awaited: UInt64 = shard == Shard.linkShard ? 0 : 1 << UInt64(shard)
                    #expect(result.awaitedShards == awaited)
                    #expect(try await eventually { log.all == ["stored"] })
                }
            }
        }
    }
}
