import NIOCore
import Protocol
import Support
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Bounds on the memory and log output that a client can cause")
struct UnauthenticatedClientTests {
    // MARK: Memory

    @Test("a connection is closed as soon as its CONNECT header announces a size above the limit")
    func connectSize() async throws {
        try await TestBroker.run(.test { $0.maximumConnectSize = 300 }) { broker in
            let wire = try await TestWire(to: broker.address)
            // The header announces 301 bytes, but only the first three are sent.
            try await wire.send([0x10, 0xAA, 0x02])
            try await wire.expectClosed()
            // The limit does not apply to other packets.
            let client = try await broker.connect("a")
            try await client.subscribe("t")
            try await broker.connect("p").publish("t", String(repeating: "x", count: 1000))
            #expect(try await client.nextMessage().text.count == 1000)
        }
    }

    @Test("while memory is short, a connection that has sent part of a large CONNECT is closed")
    func shortMemory() async throws {
        try await TestBroker.run { broker in
            let wire = try await TestWire(to: broker.address)
            // The header announces a packet of 256 KiB.
            let beginning: [UInt8] = [0x10, 0xFC, 0xFF, 0x0F] + Array(repeating: 0, count: 20_000)
            try await wire.send(beginning)
            try await eventually("the bytes are read") {
                await broker.statistics.bytesReceived >= UInt64(beginning.count)
            }
            let early = try await broker.connect("early")
            #expect(!wire.isClosed)
            try await broker.setMemory(level: 1, refusesClients: true)
            try await wire.send([0])
            try await wire.expectClosed()
            #expect(await broker.statistics.refusedMemory == 1)
            try await early.expectNothing()
        }
    }

    @Test("while memory is short, new subscriptions are refused but existing ones can be changed")
    func subscriptionsInShortMemory() async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("a")
            try await client.subscribe("old")
            try await broker.setMemory(level: 1, refusesClients: true)
            #expect(try await client.subscribe("new") == [.quotaExceeded])
            #expect(try await client.subscribe("old", .exactlyOnce) == [.grantedQoS2])
            try await broker.setMemory(level: 0, refusesClients: false)
            #expect(try await client.subscribe("new") == [.grantedQoS1])
        }
    }

    @Test("a subscription that exceeds a client's total filter size limit is refused until the client unsubscribes")
    func filterBytes() async throws {
        try await TestBroker.run(.test { $0.maximumSubscriptionBytes = 100 }) { broker in
            let client = try await broker.connect("a")
            let (long, longer) = (String(repeating: "x", count: 60), String(repeating: "y", count: 41))
            #expect(try await client.subscribe(long) == [.grantedQoS1])
            #expect(try await client.subscribe(longer) == [.quotaExceeded])
            #expect(try await client.subscribe(long) == [.grantedQoS1])
            try await client.send(.unsubscribe(Unsubscribe(packetID: 9, filters: [long])))
            _ = try await client.next()
            #expect(try await client.subscribe(longer) == [.grantedQoS1])
            #expect(await broker.statistics.refusedSubscriptions == 1)
        }
    }

    // MARK: The log

    @Test("newlines in a client's identifier and filters are escaped in the log")
    func forged() async throws {
        let log = LogLines()
        let configuration = BrokerConfiguration.test {
            $0.logger = log.logger
            $0.access.authorizer = DenyAll()
        }
        try await TestBroker.run(configuration) { broker in
            let client = try await broker.connect("evil\n2026")
            #expect(try await client.subscribe("a\nb") == [.notAuthorized])
            #expect(!log.lines.isEmpty)
            #expect(log.lines.allSatisfy { !$0.contains("\n") })
            #expect(log.lines.contains { $0.contains("a\\u{a}b") && $0.contains("evil\\u{a}2026") })
        }
    }

    @Test("the number of log lines about denied subscriptions and refused clients is limited")
    func flood() async throws {
        let log = LogLines()
        let configuration = BrokerConfiguration.test {
            $0.shards = 1
            $0.logger = log.logger
            $0.access.authorizer = DenyAll()
        }
        try await TestBroker.run(configuration) { broker in
            // Lengthen the rate limit's window, so that the whole test fits in it on a slow machine.
            let shard = try #require(broker.broker.shards.first)
            try await shard.eventLoop.submit {
                shard.value.limits.clientLines = WindowedRateLimit(limit: ShardLimits.clientLinesMax, in: .hours(1))
            }.get()
            let client = try await broker.connect("a")
            let filters = (0..<2000).map { Subscription(filter: "\($0)", maximumQoS: .atMostOnce) }
            try await client.send(.subscribe(Subscribe(packetID: 1, subscriptions: filters)))
            _ = try await client.next()
            #expect(await broker.statistics.subscriptionsDenied == 2000)
            let will = Will(topic: "$SYS/denied", payload: [])
            for number in 0..<150 { try await broker.expectRefused(.test("\(number)", will: will), .notAuthorized) }
            #expect(log.lines.count == ShardLimits.clientLinesMax)
        }
    }

    // MARK: Responses

    @Test("CONNACK omits the Response Information property if its value would exceed 65,535 bytes")
    func responseInformation() async throws {
        try await TestBroker.run(.test { $0.responseInformation = "answers/%c" }) { broker in
            for (length, isReported) in [(65_527, true), (65_528, false)] {
                let id = String(repeating: "i", count: length)
                let response = try await broker.connected(.test(id) { $0.requestResponseInformation = true }).1
                #expect((response.properties.responseInformation != nil) == isReported)
            }
        }
    }

    @Test("the will is not published if a client is refused because CONNACK would exceed its Maximum Packet Size")
    func will() async throws {
        try await TestBroker.run { broker in
            let watcher = try await broker.connect("w")
            try await watcher.subscribe("will")
            let client = try await broker.client()
            let will = Will(topic: "will", payload: [])
            try await client.send(.connect(.test("a", will: will) { $0.maximumPacketSize = 5 }))
            try await client.expect(.connAck(ConnAck(sessionPresent: false, reason: .packetTooLarge)))
            try await client.expectClosed()
            try await watcher.expectNothing()
        }
    }

    @Test("unauthorized messages are counted as received, and count towards the client's rate limit")
    func refusedMessages() async throws {
        let configuration = BrokerConfiguration.test {
            $0.systemInterval = .zero
            $0.access.authorizer = DenyAll()
            $0.clientMessageRate = .init(perSecond: 1, burst: 3)
        }
        try await TestBroker.run(configuration) { broker in
            let client = try await broker.connect("a")
            try await client.send(.message("denied", "1"), .message("$SYS/mine", "2"), .message("denied", "3"))
            try await client.send(.message("denied", "4"))
            #expect(try await eventually { await broker.statistics.messagesReceived == 4 })
            #expect(await broker.statistics.rateLimitedReads > 0)
        }
    }

    private struct DenyAll: Authorizer {
        func authorize(_ request: AuthorizationRequest) async -> AuthorizationDecision { .deny }
    }
}
