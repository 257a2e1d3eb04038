import NIOCore
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Messages that the application subscribes to")
struct LocalMessagesTests {
    /// Reads the next `count` messages as text.
    private static func next(_ count: Int, of iterator: inout LocalMessages.Iterator) async -> [String] {
        var texts: [String] = []
        while texts.count < count, let message = await iterator.next() {
            texts.append("\(message.topic) \(message.text)\(message.retain ? " retained" : "")")
        }
        return texts
    }

    @Test("an in-process subscription receives messages from clients on every shard, with payload and properties")
    func clients() async throws {
        try await TestBroker.run { broker in
            var messages = try await broker.broker.messages(matching: "a/#", "a/b", "+/b", "a/b").makeAsyncIterator()
            let long = String(repeating: "x", count: 100_000)
            for (index, qos) in [QoS.atMostOnce, .atLeastOnce, .exactlyOnce].enumerated() {
                let client = try await broker.connect("p\(index)")
                try await client.publish("c", "not wanted")
                var properties = Properties()
                properties.contentType = "text/plain"
                properties.messageExpiryInterval = 1000
                try await client.publish("a/b", long, qos, retain: true, properties: properties)
                let message = try #require(await messages.next())
                #expect(message.topic == "a/b" && message.text == long && message.qos == .atMostOnce && !message.retain)
                #expect(message.properties.contentType == "text/plain")
                #expect((900...1000).contains(message.properties.messageExpiryInterval ?? 0))
            }
        }
    }

    @Test("a new in-process subscription receives each matching retained message once, before any live message")
    func retained() async throws {
        try await TestBroker.run { broker in
            let count = 300
            try await broker.broker.publish(contentsOf: (0..<count).map { Message("a/\($0)", "old", retain: true) })
            try await broker.broker.publish(Message("b", "old", retain: true))
            var messages = try await broker.broker.messages(matching: "b", "a/+", "a/#", "#").makeAsyncIterator()
            try await broker.broker.publish(Message("b", "new", retain: true))
            #expect(await Self.next(1, of: &messages) == ["b old retained"])
            var topics: Set<String> = []
            for text in await Self.next(count, of: &messages) {
                #expect(text.hasSuffix("old retained"))
                topics.insert(text)
            }
            #expect(topics.count == count)
            #expect(await Self.next(1, of: &messages) == ["b new"])
        }
    }

    @Test("an in-process subscription is not counted or listed as a client, even with QoS 0 queueing enabled")
    func uncounted() async throws {
        try await TestBroker.run(.test { $0.queuesAtMostOnce = true }) { broker in
            let before = try await broker.broker.status()
            let messages = try await broker.broker.messages(matching: "t")
            try await broker.broker.publish(Message("t", "x"))
            var iterator = messages.makeAsyncIterator()
            #expect(await iterator.next()?.text == "x")
            let after = try await broker.broker.status()
            #expect(after.clientsConnected == 0 && after.clientsDisconnected == 0)
            #expect(after.subscriptions == before.subscriptions && after.queuedMessages == 0)
            #expect(try await broker.broker.clients(ClientQuery(countMax: 10)).clients.isEmpty)
            #expect(broker.sessionCount == 0)
        }
    }

    @Test("peers forward messages to an in-process subscription until the application releases its AsyncSequence")
    func peers() async throws {
        let observer = Observer()
        let inner = try await Broker.make(configuration: .test())
        _ = inner.observe(observer)
        try await inner.bindListeners()
        await inner.acceptClients()
        let broker = TestBroker(broker: inner, address: try #require(inner.addresses.first))
        let peer = try await broker.attachPeer("b")
        let isOpen = TestCounter()
        try await withThrowingTaskGroup { group in
            group.addTask {
                let messages = try await inner.messages(matching: "t")
                isOpen.add()
                for await message in messages {
                    #expect(message.text == "of the peer")
                    return
                }
            }
            try await eventually("the peers are told") { observer.waiting.withLock { $0.count } == 1 }
            #expect(observer.changes.withLock { $0 } == [RouteChange("t", 0)])
            #expect(isOpen.count == 0)
            for done in observer.waiting.withLock({ $0 }) { done() }
            try await eventually("the subscription is in force") { isOpen.count == 1 }
            try await peer.publish("t", "of the peer")
            try await group.waitForAll()
        }
        try await eventually("the peers are told of the end") {
            observer.changes.withLock { $0 } == [RouteChange("t", 0), RouteChange("t", nil)]
        }
        await inner.stop()
    }

    private final class Observer: BrokerObserver {
        let changes = Mutex<[RouteChange]>([])
        let waiting = Mutex<[@Sendable () -> Void]>([])

        func routesChanged(_ changes: [RouteChange]) {
            self.changes.withLock { $0 += changes }
        }

        func pressureChanged() {}

        func retainedValueRecovered(_ record: [UInt8]) {}

        func whenPeersKnow(isPersistent: Bool, _ completion: @escaping @Sendable (Bool) -> Void) {
            let done: @Sendable () -> Void = { completion(true) }
            self.waiting.withLock { $0.append(done) }
        }
    }

    @Test("dropping the last reference to an in-process subscription and its iterators removes its routes and session")
    func released() async throws {
        try await TestBroker.run { broker in
            func routes() -> Int { broker.broker.shared.routes.statistics().routeCount }
            for _ in 0..<10 {
                var messages: LocalMessages? = try await broker.broker.messages(matching: "a", "$share/g/b")
                #expect(routes() > 1)
                var iterator = messages?.makeAsyncIterator()
                messages = nil
                try await broker.broker.publish(Message("a", "x"))
                #expect(await iterator?.next()?.text == "x")
                iterator = nil
                try await eventually("the routes are gone") { routes() == 0 }
            }
            try await eventually("the slots are free") {
                var count = 0
                for shard in broker.broker.shards {
                    count += try await shard.eventLoop.submit { shard.value.sessions.slots.count { $0 != nil } }.get()
                }
                return count == 0
            }
        }
    }

    @Test("iterating an in-process subscription ends when the task is cancelled, whether it is waiting or busy")
    func cancelled() async throws {
        try await TestBroker.run { broker in
            let messages = try await broker.broker.messages(matching: "t")
            for text in ["", "x"] {
                let count = TestCounter()
                try await withThrowingTaskGroup { group in
                    group.addTask { for await _ in messages { count.add() } }
                    if !text.isEmpty {
                        try await broker.broker.publish(Message("t", text))
                        try await eventually("the message is read") { count.count == 1 }
                    }
                    group.cancelAll()
                    try await group.waitForAll()
                }
            }
            // The sequence can still be read after its earlier readers were cancelled.
            try await broker.broker.publish(Message("t", "later"))
            for await message in messages {
                #expect(message.text == "later")
                break
            }
        }
    }

    @Test("when the broker stops, an in-process subscription delivers its buffered messages and then ends")
    func stopped() async throws {
        let broker = try await Broker.start(configuration: .test())
        let messages = try await broker.messages(matching: "#")
        let idle = try await broker.messages(matching: "other")
        async let waiting: Void = { for await _ in idle {} }()
        try await broker.publish(Message("t", "last", qos: .atLeastOnce))
        await broker.stop()
        await waiting
        var texts: [String] = []
        for await message in messages { texts.append(message.text) }
        #expect(texts == ["last"])
    }

    @Test("messages that overflow an in-process subscription's buffer are dropped and counted as missed")
    func missed() async throws {
        try await TestBroker.run { broker in
            let oldest = try await broker.broker.messages(matching: "t", buffer: FeedBuffer(count: 10))
            let newest = try await broker.broker.messages(
                matching: "t",
                buffer: FeedBuffer(count: 10, whenFull: .dropNewest)
            )
            try await broker.broker.publish(contentsOf: (0..<1000).map { Message("t", "\($0)") })
            try await eventually("all have come") { oldest.missed == 990 && newest.missed == 990 }
            var (first, second) = (oldest.makeAsyncIterator(), newest.makeAsyncIterator())
            #expect(await Self.next(10, of: &first) == (990..<1000).map { "t \($0)" })
            #expect(await Self.next(10, of: &second) == (0..<10).map { "t \($0)" })
        }
    }

    @Test("with slowPublishers, publishers are slowed when the buffer of an active in-process subscription fills up")
    func slowPublishers() async throws {
        try await TestBroker.run(.test { $0.shards = 1 }) { broker in
            let shard = broker.broker.shards[0]
            for (buffer, slows) in [
                (FeedBuffer(count: 8), false), (FeedBuffer(count: 8, whenFull: .slowPublishers), true),
                (FeedBuffer(bytes: 200, whenFull: .slowPublishers), true),
            ] {
                // Retry, because a reader that was not scheduled for a long time counts as stuck.
                try await eventually("publishers are\(slows ? "" : " not") slowed down") {
                    let messages = try await broker.broker.messages(matching: "t", buffer: buffer)
                    let isConsulted = try await shard.eventLoop.submit {
                        shard.value.beginTick()
                        return (0..<8).contains { _ in
                            withMessage(topic: "t", payload: "0123456789") {
                                shard.value.delivery.publish($0).stall
                                    != nil
                            }
                        }
                    }.get()
                    #expect(messages.missed == 0)
                    return isConsulted == slows
                }
            }
        }
    }

    @Test("an in-process subscription can join a share group with clients, and gets group messages from peers too")
    func shares() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("a")
            try await client.subscribe("$share/g/t")
            var messages = try await broker.broker.messages(matching: "$share/g/t", "t").makeAsyncIterator()
            for index in 0..<4 { try await broker.broker.publish(Message("t", "\(index)", qos: .atLeastOnce)) }
            var counts: [String: Int] = [:]
            for text in await Self.next(6, of: &messages) { counts[text, default: 0] += 1 }
            #expect(counts.values.sorted() == [1, 1, 2, 2])
            var rest: Set<String> = ["t for the group"]
            for _ in 0..<2 {
                let message = try await client.nextMessage()
                #expect(counts["t \(message.text)"] == 1)
                rest.insert("t \(message.text)")
            }
            // The messages that the client has not acknowledged go to the other member.
            try await client.disconnect()
            let peer = try await broker.attachPeer("b")
            try await peer.publish("t", "for the group", groups: ["$share/g/t"])
            #expect(await Set(Self.next(3, of: &messages)) == rest)
        }
    }

    @Test("the application can subscribe to $SYS topics")
    func statistics() async throws {
        try await TestBroker.run { broker in
            var messages = try await broker.broker.messages(matching: "$SYS/broker/version").makeAsyncIterator()
            let message = try #require(await messages.next())
            #expect(message.text == "dunlin version \(BrokerVersion.current)" && message.retain)
        }
    }

    @Test(
        "an in-process subscription with an invalid filter is refused and leaves no routes",
        arguments: [
            [], [""], ["a", "a/#/b"], ["a+"], ["$share/g"], ["$share/+/a"], [String(repeating: "a/", count: 200)],
        ]
    )
    func wrongFilters(_ filters: [String]) async throws {
        try await TestBroker.run { broker in
            let error = await #expect(throws: BrokerRefusal.self) {
                _ = try await broker.broker.messages(matching: filters)
            }
            #expect(error?.reason == .topicFilterInvalid)
            #expect(broker.broker.shared.routes.statistics().routeCount == 0)
        }
    }
}
