import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Messages that the application publishes")
struct LocalPublishTests {
    @Test("an in-process message reaches subscribers on every shard with its QoS and properties")
    func delivery() async throws {
        try await TestBroker.run { broker in
            var clients: [TestClient] = []
            for index in 0..<3 {
                clients.append(try await broker.connect("s\(index)"))
                try await clients[index].subscribe("a/#", .exactlyOnce)
            }
            for qos in [QoS.atMostOnce, .atLeastOnce, .exactlyOnce] {
                var message = Message("a/b", "hello", qos: qos)
                message.properties.contentType = "text/plain"
                message.properties.messageExpiryInterval = 1000
                message.properties.topicAlias = 3
                message.properties.subscriptionIdentifiers = [5]
                message[userProperty: "from"] = "the application"
                try await broker.broker.publish(message, as: "gateway")
                for client in clients {
                    let packet = try await client.nextMessage()
                    #expect(packet.topic == "a/b" && packet.text == "hello" && packet.qos == qos && !packet.retain)
                    #expect(packet.properties.contentType == "text/plain")
                    #expect(packet.properties.userProperties == [UserProperty("from", "the application")])
                    #expect(packet.properties.subscriptionIdentifiers.isEmpty)
                    #expect((900...1000).contains(packet.properties.messageExpiryInterval ?? 0))
                }
            }
        }
    }

    @Test("in-process messages under one publisher name stay in order across tasks and batches")
    func order() async throws {
        try await TestBroker.run { broker in
            let reader = try await broker.broker.messages(matching: "t", buffer: FeedBuffer(count: 100_000))
            var next = 0
            for round in 0..<20 {
                let first = next
                next += 100
                // Each round publishes from a new task.
                try await Task {
                    let messages = (first..<first + 99).lazy.map {
                        Message("t", "\($0)", qos: round % 2 == 0 ? .atMostOnce : .atLeastOnce)
                    }
                    if round % 3 == 0 {
                        try await broker.broker.publish(contentsOf: messages, as: "name")
                    } else {
                        for message in messages { try await broker.broker.publish(message, as: "name") }
                    }
                    try await broker.broker.publish(Message("t", "\(first + 99)"), as: "name")
                }.value
            }
            var iterator = reader.makeAsyncIterator()
            for expected in 0..<next { #expect(await iterator.next()?.text == "\(expected)") }
        }
    }

    @Test("a large batch of small and large in-process messages arrives complete and in order")
    func bulk() async throws {
        try await TestBroker.run { broker in
            let count = 20_000
            let reader = try await broker.broker.messages(
                matching: "t",
                buffer: FeedBuffer(count: count, bytes: 1 << 30)
            )
            let long = String(repeating: "x", count: 100_000)
            try await broker.broker.publish(
                contentsOf: (0..<count).lazy.map { Message("t", $0 % 1000 == 0 ? "\($0) \(long)" : "\($0)") }
            )
            var iterator = reader.makeAsyncIterator()
            var mistakes = 0
            for expected in 0..<count {
                let text = await iterator.next()?.text ?? ""
                if text.prefix(while: { $0 != " " }) != "\(expected)" { mistakes += 1 }
            }
            #expect(mistakes == 0 && reader.missed == 0)
        }
    }

    @Test("a retained in-process message is stored, and an empty one clears it")
    func retained() async throws {
        try await TestBroker.run { broker in
            for qos in [QoS.atMostOnce, .atLeastOnce] {
                try await broker.broker.publish(Message("t", "kept", qos: qos, retain: true))
                let client = try await broker.connect("a\(qos)")
                try await client.subscribe("t", .exactlyOnce)
                try await client.expectMessage("t", "kept", qos, retain: true)
                try await broker.broker.publish(Message("t", "", qos: qos, retain: true))
                try await client.expectMessage("t", "", qos)
                #expect(broker.broker.shared.retained.count == 0)
            }
        }
    }

    @Test("a retained in-process message is refused and reaches no subscriber if the retained store is full")
    func full() async throws {
        try await TestBroker.run(.test { $0.maximumRetainedMessages = 1 }) { broker in
            try await broker.broker.publish(Message("a", "kept", retain: true))
            let client = try await broker.connect("w")
            try await client.subscribe("b/#")
            for qos in [QoS.atMostOnce, .atLeastOnce, .exactlyOnce] {
                await #expect(throws: BrokerRefusal.retainedStoreFull) {
                    try await broker.broker.publish(Message("b", "refused", qos: qos, retain: true))
                }
            }
            // In a batch, the messages before the refused one are published, and those after it are not.
            let many = (0..<10_000).map { Message("b/\($0)", "x", retain: $0 == 5000) }
            await #expect(throws: BrokerRefusal.retainedStoreFull) { try await broker.broker.publish(contentsOf: many) }
            for index in 0..<5000 { #expect(try await client.nextMessage().topic == "b/\(index)") }
            try await client.expectNothing()
        }
    }

    @Test("if an in-process batch contains an invalid message, only the preceding messages are published")
    func wrongOne() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("a")
            try await client.subscribe("#")
            let error = await #expect(throws: BrokerRefusal.self) {
                try await broker.broker.publish(
                    contentsOf: [Message("a", "1", qos: .atLeastOnce), Message("b/#", "2"), Message("c", "3")]
                )
            }
            #expect(error?.reason == .topicNameInvalid)
            try await client.expectMessage("a", "1")
            try await client.expectNothing()
        }
    }

    @Test("an in-process QoS 1 or 2 publish waits for a peer to confirm only if the peer has a persistent subscriber")
    func peers() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b", confirms: false)
            try await peer.subscribe("kept", isPersistent: true)
            try await peer.subscribe("passing")
            try await broker.broker.publish(Message("passing", "x", qos: .atLeastOnce))
            // Different publisher names map to different shards.
            for index in 0..<8 {
                let isDone = TestCounter()
                try await withThrowingTaskGroup { group in
                    group.addTask {
                        try await broker.broker.publish(Message("kept", "x", qos: .exactlyOnce), as: "\(index)")
                        isDone.add()
                    }
                    let count = index + 2
                    try await eventually("the peer is sent the message") { try await peer.records().count == count }
                    try await broker.broker.publish(Message("passing else", "x", qos: .atLeastOnce), as: "\(index)x")
                    #expect(isDone.count == 0)
                    try await peer.confirm(UInt64(count))
                    try await group.waitForAll()
                }
            }
        }
    }

    @Test("an in-process publish for a persistent subscriber waits until it is stored, and throws if the write fails")
    func storage() async throws {
        let storage = FaultyStorage()
        let configuration = BrokerConfiguration.test {
            $0.storage = .custom(storage)
            $0.systemInterval = .zero
        }
        try await TestBroker.run(configuration) { broker in
            let client = try await broker.connect("a", isPersistent: true)
            try await client.subscribe("t")
            storage.hold()
            let isDone = TestCounter()
            try await withThrowingTaskGroup { group in
                group.addTask {
                    try await broker.broker.publish(Message("t", "1", qos: .atLeastOnce))
                    isDone.add()
                }
                try await eventually("the message is being written") { storage.heldCount > 0 }
                #expect(isDone.count == 0)
                storage.release()
                try await group.waitForAll()
            }
            storage.error = .failed(reason: "test")
            await #expect(throws: BrokerRefusal.unstored) {
                try await broker.broker.publish(Message("t", "2", qos: .atLeastOnce))
            }
            storage.error = nil
        }
    }

    @Test("an in-process message waits for a congested link, and is sent when the link clears or the broker stops")
    func congestion() async throws {
        for stops in [false, true] {
            try await TestBroker.run { broker in
                let peer = try await broker.attachPeer("b")
                try await peer.subscribe("t")
                try await peer.setCongested(true)
                try await broker.broker.publish(Message("t", "1", qos: .atLeastOnce))
                try await eventually("the peer is sent the message") { try await peer.records().count == 1 }
                // Submit the message directly, because a task that calls `publish` might not start before the broker
                // stops.
                var records = ByteBuffer()
                let refusal = broker.broker.shared.localEncoder().append(
                    Message("t", "2", qos: .atLeastOnce),
                    to: &records
                )
                try #require(refusal == nil)
                let receipt = LocalReceipt()
                await broker.broker.submit(records, of: ClientID(text: ""), receipt)
                // Other publishers are not blocked.
                let other = try await broker.connect("o")
                for _ in 0..<20 { try await other.publish("u", "x") }
                #expect(try await peer.records().map(\.payload) == ["1"])
                if stops { await broker.broker.closeClients() } else { try await peer.setCongested(false) }
                try await receipt.result()
                #expect(try await eventually { try await peer.records().map(\.payload) == ["1", "2"] })
            }
        }
    }

    @Test("an in-process publish of a retained message waits for a congested link even if the peer has no subscribers")
    func congestionOfRetained() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            try await peer.setCongested(true)
            try await broker.broker.publish(Message("t", "1", qos: .atLeastOnce, retain: true))
            try await withThrowingTaskGroup { group in
                group.addTask { try await broker.broker.publish(Message("t", "2", qos: .atLeastOnce, retain: true)) }
                let other = try await broker.connect("o")
                for _ in 0..<20 { try await other.publish("u", "x") }
                #expect(try await peer.records().map(\.payload) == ["1"])
                try await peer.setCongested(false)
                try await group.waitForAll()
            }
            #expect(try await eventually { try await peer.records().map(\.payload) == ["1", "2"] })
        }
    }

    @Test("in-process publishing is paused while any shard reports a congested link, and resumes when the link clears")
    func stalls() async throws {
        try await TestBroker.run { broker in
            let (shards, congested) = (broker.broker.shards, broker.broker.shared.congestedPeers)
            for index in [0, 1] {
                congested.set(7, true)
                try await shards[index].eventLoop.submit {
                    let origin = FanOut.Origin(shard: 0, connection: FanOut.Origin.application)
                    shards[index].value.delivery.stall(origin, .congestedLink)
                }.get()
                for isStalled in [true, false] {
                    congested.set(7, isStalled)
                    try await eventually("the application is\(isStalled ? "" : " not") held up") {
                        try await shards[0].eventLoop.submit { shards[0].value.delivery.local.isStalled }.get()
                            == isStalled
                    }
                }
            }
        }
    }

    @Test("with the hashClient strategy, in-process messages under one publisher name all reach one share group member")
    func shares() async throws {
        try await TestBroker.run(.test { $0.shareStrategy = .hashClient }) { broker in
            var clients: [TestClient] = []
            for index in 0..<4 {
                clients.append(try await broker.connect("s\(index)"))
                try await clients[index].subscribe("$share/g/t/#")
            }
            var chosen: Set<Int> = []
            for name in 0..<16 {
                for index in 0..<5 {
                    try await broker.broker.publish(Message("t/\(index)", "x", qos: .atLeastOnce), as: "p\(name)")
                }
                var counts: [Int] = []
                for (index, client) in clients.enumerated() {
                    // The published messages have reached the member by its second PINGRESP.
                    try await client.send(.pingReq)
                    var count = 0
                    var pings = 0
                    while pings < 2 {
                        guard case .publish? = try await client.next() else {
                            pings += 1
                            if pings < 2 { try await client.send(.pingReq) }
                            continue
                        }
                        count += 1
                    }
                    counts.append(count)
                    if count > 0 { chosen.insert(index) }
                }
                #expect(counts.sorted() == [0, 0, 0, 5])
            }
            #expect(chosen.count > 1)
        }
    }

    @Test("after the broker stops, in-process publishing and subscribing are refused without blocking")
    func stopped() async throws {
        let broker = try await Broker.start(configuration: .test())
        let unused = try await Broker.start(configuration: .test())
        try await broker.publish(Message("t", "x", qos: .atLeastOnce))
        await broker.stop()
        await unused.stop()
        for broker in [broker, unused] {
            for qos in [QoS.atMostOnce, .atLeastOnce] {
                await #expect(throws: BrokerRefusal.stopped) { try await broker.publish(Message("t", "x", qos: qos)) }
            }
            await #expect(throws: BrokerRefusal.stopped) { try await broker.publish(contentsOf: [Message("t", "x")]) }
            await #expect(throws: BrokerRefusal.stopped) { _ = try await broker.messages(matching: "#") }
            #expect(await broker.deleteRetained(matching: "#") == 0)
        }
    }

    @Test("an in-process publish that is still waiting for a peer throws when the broker stops")
    func stoppedWhileWaiting() async throws {
        let broker = try await Broker.start(configuration: .test())
        let peer = try await TestBroker(broker: broker, address: #require(broker.addresses.first))
            .attachPeer("b", confirms: false)
        try await peer.subscribe("t", isPersistent: true)
        let task = Task { try await broker.publish(Message("t", "x", qos: .atLeastOnce)) }
        try await eventually("the peer is sent the message") { try await peer.records().count == 1 }
        await broker.stop()
        await #expect(throws: BrokerRefusal.stopped) { try await task.value }
    }
}
