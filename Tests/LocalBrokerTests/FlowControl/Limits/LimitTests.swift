import NIOCore
import NIOEmbedded
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Limits of connections")
struct ConnectionLimitTests {
    /// Connects and returns the reason code of the CONNACK. The connection is left open.
    private func response(
        _ broker: TestBroker,
        _ id: String,
        _ version: ProtocolVersion = .v5
    ) async throws
        -> (client: TestClient, reason: ReasonCode)
    {
        let client = try await broker.client(version)
        try await client.send(.connect(.test(id, version)))
        guard case .connAck(let response) = try await client.next() else { throw TestClient.Failure.closed }
        return (client, response.reason)
    }

    @Test("at the connection limit, new clients are refused with Server busy until a connection closes")
    func inAll() async throws {
        try await TestBroker.run(.test { $0.maximumConnections = 2 }) { broker in
            let first = try await broker.connect("a")
            _ = try await broker.connect("b")
            let (third, reason) = try await self.response(broker, "c")
            #expect(reason == .serverBusy)
            try await third.expectClosed()
            #expect(try await self.response(broker, "c", .v311).reason == .serverUnavailable)
            #expect(await broker.statistics.refusedConnections == 2)
            try await first.disconnect()
            #expect(try await eventually { broker.broker.shared.admission.count == 1 })
            #expect(try await self.response(broker, "c").reason == .success)
        }
    }

    @Test("a listener's connection limit does not affect other listeners")
    func ofListener() async throws {
        try await TestBroker.run(
            .test {
                $0.listeners = [.init(host: "127.0.0.1", port: 0), .init(name: "other", host: "127.0.0.1", port: 0)]
                $0.listeners[0].maximumConnections = 1
            }
        ) { broker in
            _ = try await broker.connect("a")
            #expect(try await self.response(broker, "b").reason == .serverBusy)
            #expect(await broker.statistics.refusedListenerConnections == 1)
            let other = TestBroker(broker: broker.broker, address: broker.broker.addresses[1])
            #expect(try await self.response(other, "b").reason == .success)
            #expect(try await self.response(other, "c").reason == .success)
        }
    }

    @Test("if too many sockets beyond the connection limit are waiting to be refused, a new one is closed at once")
    func unheard() async throws {
        try await TestBroker.run(.test { $0.maximumConnections = 1 }) { broker in
            _ = try await broker.connect("a")
            var clients: [TestClient] = []
            for _ in 0..<Admission.refusalsMax { clients.append(try await broker.client()) }
            #expect(try await eventually { broker.broker.shared.admission.count == Admission.refusalsMax + 1 })
            // The broker may close this connection before the client has finished setting it up.
            _ = try? await broker.client()
            #expect(try await eventually { await broker.statistics.closedAtAccept == 1 })
            for client in clients { try await client.abort() }
            #expect(try await eventually { broker.broker.shared.admission.count == 1 })
        }
    }

    @Test("at the per-address connection limit, a new client is refused until a client from that address disconnects")
    func ofAddress() async throws {
        try await TestBroker.run(.test { $0.maximumConnectionsPerAddress = 2 }) { broker in
            let first = try await broker.connect("a")
            _ = try await broker.connect("b")
            #expect(try await self.response(broker, "c").reason == .quotaExceeded)
            #expect(await broker.statistics.refusedAddressConnections == 1)
            try await first.disconnect()
            #expect(try await eventually { try await self.response(broker, "c").reason == .success })
        }
    }

    @Test(
        "the per-address connection limit treats an IPv6 /64, or an IPv4 address and its IPv6 form, as one address",
        arguments: [
            ("10.0.0.1", "10.0.0.1", true), ("10.0.0.1", "10.0.0.2", false), ("10.0.0.1", "::ffff:10.0.0.1", true),
            ("2001:db8::1", "2001:db8::2", true), ("2001:db8::1", "2001:db8:0:1::1", false),
        ]
    )
    func origins(first: String, second: String, isSame: Bool) throws {
        let origins = try [first, second].map { AddressOrigin(try SocketAddress(ipAddress: $0, port: 1)) }
        #expect((origins[0] == origins[1]) == isSame)
    }

    @Test("clients that connect faster than the listener's connect rate limit are all accepted eventually")
    func rate() async throws {
        try await TestBroker.run(
            .test { $0.listeners[0].connectRate = .init(perSecond: 100, burst: 1) }
        ) { broker in
            var clients: [TestClient] = []
            for _ in 0..<20 { clients.append(try await broker.client()) }
            for (number, client) in clients.enumerated() {
                try await client.send(.connect(.test("\(number)")))
                guard case .connAck(let response) = try await client.next() else { throw TestClient.Failure.closed }
                #expect(response.reason == .success)
            }
        }
    }

    @Test("a rate-limited listener accepts an initial burst of clients at once, and the rest at the configured rate")
    func pace() throws {
        let broker = try VirtualBroker(.test(), shardCount: 1)
        let backlog = Backlog()
        let pacer = ConnectPacer(shard: broker.shards[0]) { .init(perSecond: 10, burst: 3) }
        let listener = EmbeddedChannel(loop: broker.loops[0])
        try listener.pipeline.syncOperations.addHandlers([backlog, pacer])
        listener.read()
        #expect(backlog.taken == 3)
        #expect(broker.shards[0].statistics.acceptPauses == 1)
        broker.pass(.milliseconds(99))
        #expect(backlog.taken == 3)
        broker.pass(.milliseconds(2))
        for taken in 4..<10 {
            #expect(backlog.taken == taken)
            broker.pass(.milliseconds(100))
        }
    }

    /// Simulates an endless backlog of connections to accept.
    private final class Backlog: ChannelDuplexHandler {
        typealias InboundIn = Never
        typealias OutboundIn = Never

        private(set) var taken = 0

        func read(context: ChannelHandlerContext) {
            self.taken += 1
            context.fireChannelRead(NIOAny(ByteBuffer()))
            context.channel.read()
        }
    }

    @Test("a client that connects too often is refused with 0x9F, and others are unaffected")
    func flapping() async throws {
        try await TestBroker.run(
            .test { $0.flapLimit = .init(connects: 2, within: .seconds(1000), holdOff: .seconds(1000)) }
        ) { broker in
            for _ in 0..<2 { try await broker.connect("a").disconnect() }
            let (client, reason) = try await self.response(broker, "a")
            #expect(reason == .connectionRateExceeded)
            try await client.expectClosed()
            #expect(try await self.response(broker, "a", .v311).reason == .serverUnavailable)
            #expect(try await self.response(broker, "b").reason == .success)
            #expect(await broker.statistics.refusedFlapping == 2)
        }
    }

    @Test("at the session limit, a new persistent session is refused, and clean and existing sessions are not")
    func sessions() async throws {
        try await TestBroker.run(.test { $0.maximumSessions = 1 }) { broker in
            try await broker.connect("a", isPersistent: true).disconnect()
            try await broker.expectRefused(.test("b", isPersistent: true), .quotaExceeded)
            try await broker.connect("c").disconnect()
            #expect(try await eventually { broker.sessionCount == 1 })
            // An existing session stays persistent.
            let (_, back) = try await broker.connected(.test("a", isPersistent: true))
            #expect(back.sessionPresent && back.properties.sessionExpiryInterval == nil)
            #expect(await broker.statistics.sessionsNotPersisted == 1)
        }
    }

    @Test("new clients are refused with 0x89 while memory is short, and accepted once the shortage ends")
    func memory() async throws {
        try await TestBroker.run { broker in
            let early = try await broker.connect("early")
            try await broker.setMemory(level: 1, refusesClients: true)
            #expect(try await self.response(broker, "a").reason == .serverBusy)
            #expect(try await self.response(broker, "a", .v311).reason == .serverUnavailable)
            #expect(await broker.statistics.refusedMemory == 2)
            try await early.expectNothing()
            try await broker.setMemory(level: 0, refusesClients: false)
            #expect(try await self.response(broker, "a").reason == .success)
        }
    }

    @Test("when memory usage exceeds the high-water mark, the broker counts an alarm and refuses new clients")
    func mark() async throws {
        try await TestBroker.run(.test { $0.memoryMark = .bytes(1) }) { broker in
            let isNoticed = try await eventually {
                let (client, reason) = try await self.response(broker, "a")
                // The broker may have closed the connection already.
                try? await client.abort()
                return reason == .serverBusy
            }
            #expect(isNoticed)
            #expect(await broker.statistics.memoryAlarms == 1)
            let limits = try await broker.broker.status().statistics.counts(in: .limits)
            #expect(limits.contains { $0.name == "memory-alarms" && $0.count == 1 })
        }
    }
}

@Suite("Limits of messages")
struct MessageLimitTests {
    static let deep = Array(repeating: "a", count: 5).joined(separator: "/")
    static let long = String(repeating: "x", count: 17)

    @Test(
        "a topic that is too long or has too many levels is refused in PUBLISH, in SUBSCRIBE and as a will topic",
        arguments: [deep, long]
    )
    func topics(topic: String) async throws {
        try await TestBroker.run(
            .test {
                $0.maximumTopicLevels = 4
                $0.maximumTopicLength = 16
            }
        ) { broker in
            let client = try await broker.connect("a")
            #expect(try await client.subscribe(topic) == [.topicFilterInvalid])
            try await client.subscribe("#")
            try await client.send(
                .message(topic, "1"),
                .message(topic, "2", .atLeastOnce, id: 7),
                .message(topic, "3", .exactlyOnce, id: 8)
            )
            for (kind, id) in [(AckKind.pubAck, 7), (.pubRec, 8)] as [(AckKind, UInt16)] {
                guard case .ack(let response) = try await client.next() else { throw TestClient.Failure.closed }
                #expect(response.kind == kind && response.packetID == id && response.reason == .topicNameInvalid)
            }
            try await client.expectNothing()
            try await broker.connect("p").publish("a/b/c/d", "4")
            try await client.expectMessage("a/b/c/d", "4")
            #expect(await broker.statistics.refusedTopics == 4)
            let will = Will(topic: topic, payload: [], qos: .atMostOnce)
            let other = try await broker.client()
            try await other.send(.connect(.test("b", will: will)))
            guard case .connAck(let response) = try await other.next() else { throw TestClient.Failure.closed }
            #expect(response.reason == .topicNameInvalid)
        }
    }

    @Test("a client that exceeds its message rate is slowed without losing messages, and other clients are not slowed")
    func rate() throws {
        let configuration = BrokerConfiguration.test { $0.clientMessageRate = .init(perSecond: 2, burst: 2) }
        let broker = try VirtualBroker(configuration, shardCount: 1)
        let wanted = Subscribe(packetID: 1, subscriptions: [.init(filter: "t", maximumQoS: .atMostOnce)])
        let subscriber = try broker.connect("s", .subscribe(wanted))
        let publisher = try broker.connect("p")
        let other = try broker.connect("o")
        // Send one message whenever the broker reads, because a read is always processed completely. The first two
        // messages pass at once, and after that one passes every half second.
        for milliseconds in 0..<3000 {
            while !publisher.connection.isStalled { try publisher.send([.message("t", "x")]) }
            broker.pass(.zero)
            subscriber.receive()
            #expect(subscriber.tally.messagesReceived == 2 + milliseconds / 500)
            broker.pass(.milliseconds(1))
        }
        #expect(broker.shards[0].statistics.rateLimitedReads == 6)
        try other.send([.message("t", "x")])
        #expect(!other.connection.isStalled)
    }

    @Test("with the drop-oldest policy, a client's full queue keeps the newest messages", arguments: [true, false])
    func dropOldest(isOffline: Bool) async throws {
        try await TestBroker.run(
            .test {
                $0.queueFullPolicy = .dropOldest
                $0.maximumQueuedMessages = 3
            }
        ) { broker in
            var client = try await broker.connect("a", isPersistent: true) { $0.receiveMaximum = 1 }
            try await client.subscribe("t")
            if isOffline { try await client.disconnect() }
            let publisher = try await broker.connect("p")
            for number in 0..<10 { try await publisher.publish("t", "\(number)") }
            try await broker.settle()
            if isOffline {
                client = try await broker.reconnect("a")
            } else {
                try await client.expectMessage("t", "0")
            }
            for number in 7..<10 { try await client.expectMessage("t", "\(number)") }
            try await client.expectNothing()
            #expect(await broker.statistics.droppedQueueFull == (isOffline ? 7 : 6))
        }
    }

    @Test("with the disconnect policy, a client whose queue is full is disconnected with 0x97 but keeps its session")
    func disconnect() async throws {
        try await TestBroker.run(
            .test {
                $0.queueFullPolicy = .disconnect
                $0.maximumQueuedMessages = 3
            }
        ) { broker in
            let client = try await broker.connect("a", isPersistent: true) { $0.receiveMaximum = 1 }
            try await client.subscribe("t")
            let publisher = try await broker.connect("p")
            for number in 0..<10 { try await publisher.publish("t", "\(number)") }
            try await client.expectMessage("t", "0", acknowledges: false)
            try await client.expectClosed(.quotaExceeded)
            let back = try await broker.reconnect("a")
            try await back.expectMessage("t", "0", dup: true)
            for number in 1...3 { try await back.expectMessage("t", "\(number)") }
            try await back.expectNothing()
            let statistics = await broker.statistics
            #expect(statistics.disconnectedQueueFull == 1)
            #expect(statistics.droppedQueueFull == 6)
        }
    }

    @Test("with the drop-oldest policy, a slow subscriber loses older QoS 0 messages and receives the newest")
    func dropOldestQoS0() async throws {
        try await TestBroker.run(
            .test {
                $0.queueFullPolicy = .dropOldest
                $0.maximumQueuedBytes = 256 * 1024
            }
        ) { broker in
            let slow = try await broker.connect("slow", receiveBuffer: 4096)
            try await slow.subscribe("t", .atMostOnce)
            try await slow.setReading(false)
            let publisher = try await broker.connect("p")
            let filler = String(repeating: "x", count: 16 * 1024)
            var last = 0
            while await broker.statistics.droppedSlowConsumer < 100 {
                try #require(last < 10_000)
                last += 1
                try await publisher.publish("t", "\(last) " + filler, .atMostOnce)
            }
            #expect(try await broker.largestBacklog() <= 256 * 1024)
            try await slow.setReading(true)
            var number = 0
            var gaps = 0
            while number < last {
                let next = try await slow.nextMessage().text.split(separator: " ").first.flatMap { Int($0) } ?? 0
                #expect(next > number)
                gaps += next - number - 1
                number = next
            }
            #expect(gaps >= 100)
        }
    }

    @Test("while memory is short, only slow subscribers lose messages")
    func memory() async throws {
        try await TestBroker.run { broker in
            let slow = try await broker.connect("slow", receiveBuffer: 4096)
            try await slow.subscribe("t", .atMostOnce)
            try await slow.setReading(false)
            let good = try await broker.connect("good")
            try await good.subscribe("t", .atMostOnce)
            let publisher = try await broker.connect("p")
            let payload = String(repeating: "x", count: 100_000)
            while try await broker.largestBacklog() < 4 << 20 {
                try await publisher.send(.message("t", payload))
                try await good.expectMessage("t", payload, .atMostOnce)
            }
            try await broker.setMemory(level: MemoryGovernor.levelMax, refusesClients: true)
            // The rest of the message that has been begun cannot be dropped.
            #expect(try await eventually { try await broker.largestBacklog() <= payload.utf8.count })
            let dropped = await broker.statistics.droppedSlowConsumer
            #expect(dropped >= 40)
            for _ in 0..<20 {
                try await publisher.send(.message("t", payload))
                try await good.expectMessage("t", payload, .atMostOnce)
            }
            #expect(await broker.statistics.droppedSlowConsumer == dropped + 20)
            try await slow.setReading(true)
            try await slow.expectMessage("t", payload, .atMostOnce)
        }
    }
}

extension TestBroker {
    /// Sets the simulated memory pressure on all shards.
    func setMemory(level: Int, refusesClients: Bool) async throws {
        for shard in self.broker.shards {
            try await shard.eventLoop.submit { shard.value.onMemory(level: level, refusesClients: refusesClients) }
                .get()
        }
    }
}
