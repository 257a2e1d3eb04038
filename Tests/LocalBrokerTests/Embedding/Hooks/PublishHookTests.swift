import NIOCore
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

@Suite("The publish hook")
struct PublishHookTests {
    private static let both = [ProtocolVersion.v311, .v5]

    /// A publish hook that chooses its verdict by the last level of the topic.
    @Sendable
    private static func decide(_ message: inout Message, _ client: ClientInfo) throws -> PublishVerdict {
        switch message.topic.split(separator: "/").last {
        case "drop": return .drop
        case "refuse": return .refuse(.quotaExceeded)
        case "oddly": return .refuse(.banned)
        case "out": return .disconnect(.administrativeAction)
        case "error": throw HookError()
        case "change":
            message.topic = "changed/\(client.clientID)"
            message.payload = ByteBuffer(string: message.text.uppercased())
            message.qos = .atLeastOnce
            message[userProperty: "customer"] = client.clientID
        case "wrong": message.topic = "a/+"
        case "system": message.topic = "$SYS/broker/uptime"
        default: break
        }
        return .accept
    }

    private static let forms: [PublishHook] = [
        PublishHook(topics: ["h/#"]) { message, client in
            await Task.yield()
            return try PublishHookTests.decide(&message, client)
        },
        .immediate(topics: ["h/#"]) { message, client in try PublishHookTests.decide(&message, client) },
    ]

    private func run(_ form: Int, _ body: (TestBroker) async throws -> Void) async throws {
        try await TestBroker.run(.hooked { $0.hooks.publish = Self.forms[form] }, body)
    }

    @Test(
        "the publish hook can accept, drop or refuse messages at each QoS, and acknowledgements stay in order",
        arguments: [0, 1],
        Self.both
    )
    func decisions(form: Int, version: ProtocolVersion) async throws {
        try await self.run(form) { broker in
            let subscriber = try await broker.connect("s")
            try await subscriber.subscribe("#", .exactlyOnce)
            let client = try await broker.connect("c", version)
            try await client.send(
                .message("h/drop", "0"),
                .message("h/refuse", "0"),
                .message("h/a", "0"),
                .message("h/drop", "1", .atLeastOnce, id: 1),
                .message("h/refuse", "1", .atLeastOnce, id: 2),
                .message("other", "1", .atLeastOnce, id: 3),
                .message("h/oddly", "1", .atLeastOnce, id: 4),
                .message("h/a", "1", .atLeastOnce, id: 5),
                .message("h/drop", "2", .exactlyOnce, id: 6),
                .message("h/refuse", "2", .exactlyOnce, id: 7),
                .message("h/a", "2", .exactlyOnce, id: 8),
                .pingReq
            )
            let isNew = version == .v5
            try await client.expectAck(.pubAck, 1)
            try await client.expectAck(.pubAck, 2, isNew ? .quotaExceeded : .success)
            try await client.expectAck(.pubAck, 3)
            try await client.expectAck(.pubAck, 4, isNew ? .notAuthorized : .success)
            try await client.expectAck(.pubAck, 5)
            try await client.expectAck(.pubRec, 6)
            try await client.expectAck(.pubRec, 7, isNew ? .quotaExceeded : .success)
            try await client.expectAck(.pubRec, 8)
            try await client.expect(.pingResp)
            try await client.send(.ack(Ack(.pubRel, packetID: 6)), .ack(Ack(.pubRel, packetID: 8)))
            try await client.expectAck(.pubComp, 6)
            try await client.expectAck(.pubComp, 8)
            try await subscriber.expectMessage("h/a", "0", .atMostOnce)
            try await subscriber.expectMessage("other", "1", .atLeastOnce)
            try await subscriber.expectMessage("h/a", "1", .atLeastOnce)
            try await subscriber.expectMessage("h/a", "2", .exactlyOnce)
            try await subscriber.expectNothing()
        }
    }

    @Test(
        "subscribers receive a message with the topic, payload, properties and QoS that the publish hook set",
        arguments: [0, 1]
    )
    func changes(form: Int) async throws {
        try await self.run(form) { broker in
            let subscriber = try await broker.connect("s")
            try await subscriber.subscribe("changed/#", .exactlyOnce)
            let client = try await broker.connect("c")
            var properties = Properties()
            properties.messageExpiryInterval = 1000
            properties.userProperties = [UserProperty("a", "1")]
            try await client.publish("h/change", "hello", .exactlyOnce, properties: properties)
            let message = try await subscriber.nextMessage()
            #expect(message.topic == "changed/c" && message.text == "HELLO" && message.qos == .atLeastOnce)
            #expect(message.properties.userProperties == [UserProperty("a", "1"), UserProperty("customer", "c")])
            #expect(try (990...1000).contains(#require(message.properties.messageExpiryInterval)))
            try await client.publish("h/change", "hello", .atMostOnce)
            #expect(try await subscriber.nextMessage().qos == .atLeastOnce)
        }
    }

    @Test("a message is refused if the publish hook gives it an invalid topic or one under $SYS", arguments: [0, 1])
    func wrongTopic(form: Int) async throws {
        try await self.run(form) { broker in
            let client = try await broker.connect("c")
            try await client.send(
                .message("h/wrong", "x", .atLeastOnce, id: 1),
                .message("h/system", "x", .exactlyOnce, id: 2)
            )
            try await client.expectAck(.pubAck, 1, .topicNameInvalid)
            try await client.expectAck(.pubRec, 2, .topicNameInvalid)
            #expect(try await broker.broker.status().hookFailures == 2)
        }
    }

    @Test(
        "if the publish hook throws, an MQTT 5 publisher gets an error code and a QoS 0 message is dropped",
        arguments: [0, 1]
    )
    func error(form: Int) async throws {
        try await self.run(form) { broker in
            let subscriber = try await broker.connect("s")
            try await subscriber.subscribe("#")
            let client = try await broker.connect("c")
            try await client.send(
                .message("h/error", "0"),
                .message("h/error", "1", .atLeastOnce, id: 1),
                .message("h/error", "2", .exactlyOnce, id: 2),
                .message("h/a", "1", .atLeastOnce, id: 3)
            )
            try await client.expectAck(.pubAck, 1, .implementationSpecificError)
            try await client.expectAck(.pubRec, 2, .implementationSpecificError)
            try await client.expectAck(.pubAck, 3)
            try await subscriber.expectMessage("h/a", "1")
            #expect(broker.hookFailures == 3)
        }
    }

    @Test("if the publish hook throws, an MQTT 3 client is disconnected and can resend its messages after reconnecting")
    func errorInMQTT3() async throws {
        let hasFailed = Atomic(false)
        let hook = PublishHook { _, _ in
            guard hasFailed.exchange(true, ordering: .relaxed) else { throw HookError() }
            return .accept
        }
        try await TestBroker.run(.hooked { $0.hooks.publish = hook }) { broker in
            let subscriber = try await broker.connect("s")
            try await subscriber.subscribe("#")
            let client = try await broker.connect("c", .v311, isPersistent: true)
            try await client.send(.message("a", "1", .atLeastOnce, id: 1), .message("a", "2", .atLeastOnce, id: 2))
            try await client.expectClosed()
            let back = try await broker.reconnect("c", .v311)
            try await back.send(
                .message("a", "1", .atLeastOnce, dup: true, id: 1),
                .message("a", "2", .atLeastOnce, dup: true, id: 2)
            )
            try await back.expectAck(.pubAck, 1)
            try await back.expectAck(.pubAck, 2)
            try await subscriber.expectMessage("a", "1")
            try await subscriber.expectMessage("a", "2")
            try await subscriber.expectNothing()
        }
    }

    @Test(
        "the publish hook can disconnect a client, and the client's later messages are not published",
        arguments: [0, 1],
        Self.both
    )
    func disconnects(form: Int, version: ProtocolVersion) async throws {
        try await self.run(form) { broker in
            let subscriber = try await broker.connect("s")
            try await subscriber.subscribe("#")
            let client = try await broker.connect("c", version)
            try await client.send(.message("h/1", "x"), .message("h/out", "x"), .message("h/2", "x"))
            try await client.expectClosed(.administrativeAction)
            try await subscriber.expectMessage("h/1", "x", .atMostOnce)
            try await subscriber.expectNothing()
        }
    }

    @Test("a retained message that the publish hook drops is not stored")
    func retained() async throws {
        try await self.run(0) { broker in
            let client = try await broker.connect("c")
            try await client.publish("h/drop", "x", retain: true)
            try await client.publish("h/keep", "x", retain: true)
            try await client.subscribe("h/#")
            try await client.expectMessage("h/keep", "x", retain: true)
            try await client.expectNothing()
        }
    }

    @Test("a repeated QoS 2 message is passed to the publish hook only once")
    func repeated() async throws {
        let (record, gate) = (HookRecord(), HookGate())
        let hook = PublishHook { message, _ in
            record.add(message.text)
            await gate.wait()
            return .accept
        }
        try await TestBroker.run(.hooked { $0.hooks.publish = hook }) { broker in
            let subscriber = try await broker.connect("s")
            try await subscriber.subscribe("#", .exactlyOnce)
            let client = try await broker.connect("c", .v311)
            try await client.send(
                .message("a", "x", .exactlyOnce, id: 1),
                .message("a", "x", .exactlyOnce, dup: true, id: 1)
            )
            try await eventually("the hook is asked") { gate.count == 1 }
            gate.open()
            try await client.expectAck(.pubRec, 1)
            try await client.expectAck(.pubRec, 1)
            try await client.send(.message("a", "x", .exactlyOnce, dup: true, id: 1))
            try await client.expectAck(.pubRec, 1)
            #expect(record.all == ["x"])
            try await subscriber.expectMessage("a", "x", .exactlyOnce)
            try await subscriber.expectNothing()
        }
    }

    @Test("the publish hook sees topic names instead of topic aliases, and the broker still enforces Receive Maximum")
    func aliases() async throws {
        let record = HookRecord()
        let hook = PublishHook { message, _ in
            record.add(message.topic)
            #expect(message.properties.topicAlias == nil)
            return .accept
        }
        let configuration = BrokerConfiguration.hooked {
            $0.hooks.publish = hook
            $0.receiveMaximum = 2
        }
        try await TestBroker.run(configuration) { broker in
            let client = try await broker.connect("c")
            var properties = Properties()
            properties.topicAlias = 1
            try await client.send(
                .message("a", "x", properties: properties),
                .message("", "x", properties: properties),
                .message("b", "x", properties: properties),
                .message("", "x", .exactlyOnce, id: 1, properties: properties),
                .message("c", "x", .exactlyOnce, id: 2),
                .message("d", "x", .exactlyOnce, id: 3)
            )
            try await client.expectAck(.pubRec, 1)
            try await client.expectAck(.pubRec, 2)
            try await client.expectClosed(.receiveMaximumExceeded)
            #expect(record.all == ["a", "a", "b", "b", "c"])
        }
    }

    @Test("the manual's example hooks refuse a subscription to # and an oversized order, and drop a sold-out order")
    func examples() async throws {
        struct Stock {
            func isSoldOut(_ topic: String) async throws -> Bool { topic == "orders/pears" }
        }
        let stock = Stock()
        var configuration = BrokerConfiguration.test()
        configuration.hooks.publish = PublishHook(topics: ["orders/#"]) { message, client in
            guard message.payload.readableBytes <= 4096 else { return .refuse(.quotaExceeded) }
            if try await stock.isSoldOut(message.topic) { return .drop }
            message[userProperty: "customer"] = client.userName
            return .accept
        }
        configuration.hooks.subscribe = { wanted, client in wanted.filter == "#" ? .refuse(.notAuthorized) : .accept }
        try await TestBroker.run(configuration) { broker in
            let client = try await broker.connect("c")
            #expect(try await client.subscribe("#") == [.notAuthorized])
            #expect(try await client.subscribe("orders/+") == [.grantedQoS1])
            try await client.send(
                .message("orders/apples", String(repeating: "x", count: 4097), .atLeastOnce, id: 1),
                .message("orders/pears", "1", .atLeastOnce, id: 2),
                .message("orders/plums", "1")
            )
            try await client.expectAck(.pubAck, 1, .quotaExceeded)
            try await client.expectAck(.pubAck, 2)
            try await client.expectMessage("orders/plums", "1", .atMostOnce)
        }
    }

    @Test("messages from peers bypass the publish hook, and peers receive messages as the hook changed them")
    func peers() async throws {
        let record = HookRecord()
        let hook = PublishHook { message, _ in
            record.add(message.topic)
            message.payload = ByteBuffer(string: "judged")
            return .accept
        }
        try await TestBroker.run(.hooked { $0.hooks.publish = hook }) { broker in
            let peer = try await broker.attachPeer("b")
            try await peer.subscribe("a")
            let client = try await broker.connect("c")
            try await client.subscribe("there")
            try await peer.publish("there", "x")
            try await client.expectMessage("there", "x")
            try await client.publish("a", "x")
            try await eventually("the peer gets it") { try await peer.records().map(\.payload) == ["judged"] }
            #expect(record.all == ["a"])
        }
    }

    @Test("the publish hook receives the publisher's client information")
    func clientInfo() async throws {
        let seen = Mutex<[ClientInfo]>([])
        let hook = PublishHook { _, client in
            seen.withLock { $0.append(client) }
            return .accept
        }
        try await TestBroker.run(.hooked { $0.hooks.publish = hook }) { broker in
            let client = try await broker.connect("c", .v311)
            try await client.publish("a", "x")
            try await client.publish("a", "x")
            let infos = seen.withLock { $0 }
            #expect(infos.count == 2 && infos[0] === infos[1])
            #expect(infos[0].clientID == "c" && infos[0].version == .v311 && infos[0].remoteAddress != nil)
        }
    }

    @Test("a message published from inside the publish hook bypasses the hook and is delivered before the original")
    func publishesItself() async throws {
        let current = Mutex<Broker?>(nil)
        let record = HookRecord()
        let hook = PublishHook { message, _ in
            record.add(message.topic)
            let broker = current.withLock { $0 }
            await broker?.publishOwn("own/\(message.topic)", message.text)
            return .accept
        }
        try await TestBroker.run(.hooked { $0.hooks.publish = hook }) { broker in
            current.withLock { $0 = broker.broker }
            let subscriber = try await broker.connect("s")
            try await subscriber.subscribe("#")
            let client = try await broker.connect("c")
            try await client.publish("a", "x")
            try await subscriber.expectMessage("own/a", "x", .atMostOnce)
            try await subscriber.expectMessage("a", "x")
            #expect(record.all == ["a"])
            current.withLock { $0 = nil }
        }
    }
}

extension Broker {
    /// Publishes a message as the embedding application, not as a client.
    fileprivate func publishOwn(_ topic: String, _ payload: String) async {
        await withCheckedContinuation { done in
            self.shared.mailboxes[0].post(
                .command { shard in
                    withMessage(topic: topic, payload: payload, qos: .atMostOnce) {
                        _ = shard.delivery.publish($0)
                    }
                    // Send the message to the other shards now, so that the message in the hook cannot overtake it.
                    shard.delivery.postCrossShardBuffers()
                    done.resume()
                }
            )
        }
    }
}
