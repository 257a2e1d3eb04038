import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Fan-out to many subscribers")
struct FanOutTests {
    /// Runs a test on a single shard with enough subscribers of "many" to need a fan-out, a publisher, and a subscriber
    /// of "few".
    private static func run(
        _ body: @escaping @Sendable (Shard, _ publisher: Connection, _ other: Connection) throws -> Void
    ) async throws {
        try await TestBroker.run(.test { $0.shards = 1 }) { broker in
            var clients: [TestClient] = []
            for index in 0...Delivery.receiversAtOnceMin {
                let client = try await broker.connect("s\(index)")
                try await client.subscribe("many", .atMostOnce)
                clients.append(client)
            }
            try await Self.deliverInTurns(broker)
            _ = try await broker.connect("p")
            let other = try await broker.connect("o")
            try await other.subscribe("few", .atMostOnce)
            let shard = try #require(broker.broker.shards.first)
            try await shard.eventLoop.submit {
                let connection = { (id: String) in shard.value.sessions[ClientID(text: id)]?.connection }
                try body(shard.value, #require(connection("p")), #require(connection("o")))
            }.get()
            for client in clients { try await client.expectMessage("many", "x", .atMostOnce) }
        }
    }

    /// Lowers the fan-out threshold to its minimum, as happens while some clients are not reading.
    private static func deliverInTurns(_ broker: TestBroker) async throws {
        for shard in broker.broker.shards {
            try await shard.eventLoop.submit { shard.value.delivery.lastStuckSecond = .max - 1 }.get()
        }
    }

    @Test(
        "when a client stops reading, its shard temporarily lowers the subscriber threshold for queueing a fan-out"
    )
    func atOnce() async throws {
        try await TestBroker.run(.test { $0.shards = 1 }) { broker in
            let shard = try #require(broker.broker.shards.first)
            try await shard.eventLoop.submit {
                #expect(shard.value.delivery.receiversAtOnceNow == Delivery.receiversAtOnceMax)
                shard.value.delivery.noteStuck()
                #expect(shard.value.delivery.receiversAtOnceNow == Delivery.receiversAtOnceMin)
            }.get()
            #expect(
                try await eventually {
                    try await shard.eventLoop.submit {
                        shard.value.delivery.receiversAtOnceNow == Delivery.receiversAtOnceMax
                    }.get()
                }
            )
        }
    }

    private static func receivers(_ shard: Shard) -> Int {
        shard.connections.values.filter { $0.clientID.hasPrefix("s") && $0.backlog > 0 }.count
    }

    private static func publish(_ shard: Shard, _ topic: String, _ source: Connection?, size: Int = 1) {
        withMessage(topic: topic, payload: String(repeating: "x", count: size)) {
            _ = shard.delivery.publish($0, from: source)
        }
    }

    @Test(
        "a message with few subscribers overtakes a queued fan-out, except a will or a message from the same publisher"
    )
    func overtaking() async throws {
        try await Self.run { shard, publisher, other in
            Self.publish(shard, "many", publisher)
            #expect(shard.delivery.fanOuts.count == 1 && Self.receivers(shard) == 0)
            Self.publish(shard, "few", other)
            let once = other.backlog
            #expect(shard.delivery.fanOuts.count == 1 && once > 0)
            Self.publish(shard, "few", publisher)
            Self.publish(shard, "few", nil)
            #expect(shard.delivery.fanOuts.count == 3 && other.backlog == once)
            shard.delivery.deliverFanOuts(until: .distantFuture)
            #expect(other.backlog == 3 * once && shard.delivery.fanOutWork == 0)
        }
    }

    @Test("a fan-out pauses when its time slice ends, and resumes with the next subscriber")
    func turns() async throws {
        try await Self.run { shard, publisher, _ in
            Self.publish(shard, "many", publisher)
            var counts: [Int] = []
            while !shard.delivery.fanOuts.isEmpty {
                shard.delivery.deliverFanOuts(until: .uptimeNanoseconds(0))
                counts.append(Self.receivers(shard))
            }
            #expect(counts == Array(stride(from: 4, through: 128, by: 4)) + [129])
        }
    }

    @Test("an afterFanOuts callback runs when the queued fan-outs are complete, or at once if none are queued")
    func afterwards() async throws {
        try await Self.run { shard, publisher, _ in
            var done: [Int] = []
            shard.delivery.afterFanOuts { done.append(0) }
            #expect(done == [0])
            Self.publish(shard, "many", publisher)
            shard.delivery.afterFanOuts { done.append(Self.receivers(shard)) }
            shard.delivery.deliverFanOuts(until: .uptimeNanoseconds(0))
            #expect(done == [0])
            shard.delivery.deliverFanOuts(until: .distantFuture)
            #expect(done == [0, 129])
        }
    }

    @Test("a publisher's messages for the same receivers are batched, and each receiver gets the whole batch")
    func together() async throws {
        try await Self.run { shard, publisher, _ in
            for _ in 0..<3 { Self.publish(shard, "many", publisher) }
            #expect(shard.delivery.fanOuts.map(\.count) == [3] && shard.delivery.fanOutWork == 3 * 129)
            shard.delivery.deliverFanOuts(until: .uptimeNanoseconds(0))
            let backlogs = shard.connections.values.map(\.backlog).filter { $0 > 0 }
            // A packet has two bytes of header, the topic with its length, no properties and the payload.
            #expect(backlogs == Array(repeating: 3 * 10, count: 4))
        }
    }

    @Test(
        "a message starts a new fan-out batch if the previous batch has started, is full, or is not last in the queue"
    )
    func apart() async throws {
        try await Self.run { shard, publisher, other in
            Self.publish(shard, "many", publisher)
            shard.delivery.deliverFanOuts(until: .uptimeNanoseconds(0))
            Self.publish(shard, "many", publisher)
            shard.delivery.afterFanOuts {}
            Self.publish(shard, "many", publisher)
            for _ in 0...FanOut.countMax { Self.publish(shard, "many", other) }
            Self.publish(shard, "many", other, size: FanOut.bytesMax)
            #expect(shard.delivery.fanOuts.map(\.count) == [1, 1, 1, FanOut.countMax, 1, 1])
        }
    }

    @Test(
        "fan-out messages are not batched if one of their receivers has a persistent session",
        arguments: [false, true]
    )
    func stored(isPersistent: Bool) async throws {
        let configuration = BrokerConfiguration.test {
            $0.shards = 1
            $0.storage = .custom(MemoryStorage())
        }
        try await TestBroker.run(configuration) { broker in
            var clients: [TestClient] = []
            for index in 0...Delivery.receiversAtOnceMin {
                let client = try await broker.connect("s\(index)", isPersistent: isPersistent && index == 100)
                try await client.subscribe("many")
                clients.append(client)
            }
            _ = try await broker.connect("p")
            let counts = try await broker.connection(of: "p") { publisher in
                for size in 1...3 { Self.publish(publisher.shard, "many", publisher, size: size) }
                return publisher.delivery.fanOuts.map(\.count)
            }
            #expect(counts == (isPersistent ? [1, 1, 1] : [3]))
            for client in clients {
                for payload in ["x", "xx", "xxx"] { try await client.expectMessage("many", payload) }
            }
        }
    }

    @Test("a record larger than any MQTT packet can be queued for fan-out")
    func largest() {
        let payload = UnsafeMutableRawBufferPointer.allocate(byteCount: 1 << 28, alignment: 1)
        defer { payload.deallocate() }
        var fanOut = FanOut(origin: .init(shard: 0, connection: 0), receivers: [], identifiers: [], node: 0, number: 1)
        withMessage {
            let (topic, properties, payload) = ($0.topic, $0.properties, UnsafeRawBufferPointer(payload))
            fanOut.append(
                MessageView(topic: topic, properties: properties, payload: payload, qos: .atLeastOnce, retain: false),
                work: 0
            )
        }
        fanOut.withMessages { #expect($0.map(\.payload.count) == [1 << 28]) }
    }

    @Test("a publisher is subject to backpressure while the fan-out queue is full")
    func stall() async throws {
        try await TestBroker.run(.test { $0.shards = 1 }) { broker in
            var clients: [TestClient] = []
            for index in 0...Delivery.receiversAtOnceMin {
                // The clients are spared the larger messages.
                let client = try await broker.connect("s\(index)") { $0.maximumPacketSize = 200_000 }
                try await client.subscribe("many", .atMostOnce)
                clients.append(client)
            }
            try await Self.deliverInTurns(broker)
            _ = try await broker.connect("p")
            let shard = try #require(broker.broker.shards.first)
            try await shard.eventLoop.submit {
                let publisher = try #require(shard.value.sessions[ClientID(text: "p")]?.connection)
                Self.publish(shard.value, "many", publisher, size: 100_000)
                #expect(!publisher.isStalled && shard.value.delivery.fanOuts.count == 1)
                Self.publish(shard.value, "many", publisher, size: 4 << 20)
                #expect(publisher.isStalled && shard.value.delivery.isFull)
                // The broker's own messages cannot be subject to backpressure, so the queue is delivered at once.
                Self.publish(shard.value, "many", nil, size: 12 << 20)
                #expect(shard.value.delivery.fanOuts.isEmpty && shard.value.delivery.fanOutWork == 0)
            }.get()
            for client in clients { #expect(try await client.nextMessage().payload.readableBytes == 100_000) }
            #expect(
                try await eventually {
                    try await shard.eventLoop.submit {
                        shard.value.sessions[ClientID(text: "p")]?.connection?.isStalled == false
                    }.get()
                }
            )
        }
    }

    @Test(
        "all subscribers on all shards receive a publisher's messages in order",
        arguments: [QoS.atMostOnce, .atLeastOnce]
    )
    func order(qos: QoS) async throws {
        try await TestBroker.run(.test { $0.shards = 2 }) { broker in
            var clients: [TestClient] = []
            for index in 0..<(2 * Delivery.receiversAtOnceMin + 40) {
                let client = try await broker.connect("s\(index)")
                try await client.subscribe(index == 0 ? "#" : "many", qos)
                clients.append(client)
            }
            try await Self.deliverInTurns(broker)
            let publisher = try await broker.connect("p")
            for index in 0..<TestEnvironment.scaled(5, full: 20) {
                try await publisher.send(
                    .message("many", "\(index)", qos, id: qos == .atMostOnce ? 0 : UInt16(2 * index + 1)),
                    .message("few", "\(index)", qos, id: qos == .atMostOnce ? 0 : UInt16(2 * index + 2))
                )
            }
            for (number, client) in clients.enumerated() {
                for index in 0..<TestEnvironment.scaled(5, full: 20) {
                    try await client.expectMessage("many", "\(index)", qos)
                    if number == 0 { try await client.expectMessage("few", "\(index)", qos) }
                }
            }
        }
    }
}
