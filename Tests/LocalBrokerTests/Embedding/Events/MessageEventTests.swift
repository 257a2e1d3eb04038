import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Events of messages and subscriptions")
struct MessageEventTests {
    /// Runs `body` on the shard of a connected client, with the client's session.
    private static func withSession(
        _ id: String,
        of broker: TestBroker,
        _ body: @escaping @Sendable (Shard, Session) -> Void
    ) async throws {
        let index = try #require(try await broker.shard(of: id))
        let shard = broker.broker.shards[index]
        try await shard.eventLoop.submit {
            guard let session = shard.value.sessions[ClientID(text: id)] else { return }
            body(shard.value, session)
        }.get()
    }

    // MARK: Messages

    @Test("a publish event carries the complete message, and is produced only for a message from a local client")
    func published() async throws {
        try await TestBroker.run { broker in
            let events = EventLines(broker.broker.events([.published, .unrouted]))
            _ = try await broker.connect("c")
            var properties = Properties()
            properties.contentType = "text"
            properties.userProperties = [UserProperty("a", "b")]
            var buffer = ByteBuffer()
            try properties.encodeForwarded(into: &buffer)
            let bytes = Array(buffer.readableBytesView)
            try await Self.withSession("c", of: broker) { shard, session in
                withMessage(
                    topic: "t",
                    payload: "x",
                    properties: bytes,
                    retain: true,
                    expiry: shard.nowMilliseconds + 7_000
                ) { message in
                    shard.events.notePublished(message, by: session, .clients)
                    shard.events.notePublished(message, by: session, .status)
                    shard.events.notePublished(message, by: session, .everyone)
                    shard.events.noteUnrouted(message, by: session, .clients)
                    shard.events.noteUnrouted(message, by: session, .everyone)
                }
            }
            try await events.expect("published: t by c", "unrouted: t by c")
            guard case .published(let message, _)? = events.events.first else { return }
            #expect(message.text == "x" && message.qos == .atLeastOnce && message.retain)
            #expect(message[userProperty: "a"] == "b" && message.properties.contentType == "text")
            #expect(message.properties.messageExpiryInterval == 7)
        }
    }

    @Test("a subscriber's successful PUBACK or PUBREC produces exactly one acknowledgement event per message")
    func acknowledged() async throws {
        try await TestBroker.run { broker in
            let events = EventLines(broker.broker.events(.acknowledged))
            let client = try await broker.connect("c")
            try await client.subscribe("t/#", .exactlyOnce)
            let publisher = try await broker.connect("p")
            for (topic, qos) in [("t/1", QoS.atLeastOnce), ("t/2", .exactlyOnce)] {
                try await publisher.publish(topic, "x", qos)
                let id = try await client.expectMessage(topic, "x", qos, acknowledges: false)
                try await Self.withSession("c", of: broker) { shard, session in
                    for kind in [AckKind.pubComp, .pubAck, .pubRec] {
                        shard.events.noteAcknowledged(session, kind, id, .quotaExceeded)
                        shard.events.noteAcknowledged(session, kind, id + 1, .success)
                        shard.events.noteAcknowledged(session, kind, id, .success)
                    }
                }
            }
            try await events.expect("acknowledged: t/1 by c", "acknowledged: t/2 by c")
        }
    }

    @Test("a subscribe event carries the subscription's options, and a retained-message event carries the topic")
    func subscriptions() async throws {
        try await TestBroker.run { broker in
            let events = EventLines(broker.broker.events([.subscriptions, .retained]))
            _ = try await broker.connect("c")
            let wanted = Subscription(
                filter: "f/+",
                maximumQoS: .exactlyOnce,
                noLocal: true,
                retainAsPublished: true,
                retainHandling: .sendIfNew
            )
            try await Self.withSession("c", of: broker) { shard, session in
                shard.events.noteSubscribed(session, wanted)
                shard.events.noteUnsubscribed(session, Array("f/+".utf8))
                withMessage(topic: "t") { shard.events.noteRetained($0.topic) }
            }
            try await events.expect("subscribed: c to f/+, QoS 2", "unsubscribed: c from f/+", "retained: t")
            guard case .subscribed(_, let subscription)? = events.events.first else { return }
            #expect(subscription == wanted)
        }
    }

    // MARK: Dropped messages

    @Test("messages dropped because of a full queue or their size produce events with the count and the cause")
    func dropped() async throws {
        try await TestBroker.run(.test { $0.maximumQueuedMessages = 2 }) { broker in
            let events = EventLines(broker.broker.events(.dropped))
            let offline = try await broker.connect("away", isPersistent: true)
            try await offline.subscribe("q")
            try await offline.disconnect()
            let small = try await broker.connect("small") { $0.maximumPacketSize = 100 }
            try await small.subscribe("s")
            let publisher = try await broker.connect("p")
            for _ in 0..<5 { try await publisher.publish("q", "x") }
            #expect(try await eventually { Self.count(events, "away", .queueFull) == 3 })
            for qos in [QoS.atMostOnce, .atLeastOnce] {
                try await publisher.publish("s", String(repeating: "x", count: 200), qos)
            }
            #expect(try await eventually { Self.count(events, "small", .tooLarge) == 2 })
            #expect(events.events.allSatisfy { $0.kind == .dropped })
        }
    }

    private static func count(_ events: EventLines, _ client: String, _ cause: DroppedMessages.Cause) -> Int {
        events.events.reduce(0) { sum, event in
            guard case .dropped(let messages) = event, messages.clientID == client, messages.cause == cause else {
                return sum
            }
            return sum + messages.count
        }
    }

    @Test("consecutive dropped messages are combined into one event per client and cause")
    func many() throws {
        let broker = try VirtualBroker(.test(), shardCount: 1)
        let feed = broker.shared.events.open(.dropped, FeedBuffer())
        let shard = broker.shards[0]
        for client in ["a", "b"] {
            let location = SessionShardMap.Location(shard: 0, token: 1)
            let session = Session(
                clientID: ClientID(text: client),
                slot: 0,
                location: location,
                SessionLifecycle(.present)
            )
            for _ in 0..<5000 { shard.drops.noteDropped(of: session, .slow) }
            shard.drops.noteDropped(2, of: session, .expired)
        }
        broker.settle()
        let lines = (0..<5).map { _ in feed.take().map { "\($0)" } }
        #expect(
            lines == [
                "dropped: 5000 for a, slow client", "dropped: 2 for a, expired", "dropped: 5000 for b, slow client",
                "dropped: 2 for b, expired", nil,
            ]
        )
    }
}
