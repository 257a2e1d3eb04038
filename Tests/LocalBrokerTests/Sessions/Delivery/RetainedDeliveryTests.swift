import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Retained messages for subscribers")
struct RetainedDeliveryTests {
    @Test("new subscribers receive a retained message until it is cleared")
    func setAndClear() async throws {
        try await TestBroker.run { broker in
            let publisher = try await broker.connect("p")
            try await publisher.publish("t", "old", retain: true)
            try await publisher.publish("t", "new", .exactlyOnce, retain: true)
            for (index, version) in [ProtocolVersion.v31, .v311, .v5].enumerated() {
                let client = try await broker.connect("s\(index)", version)
                try await client.subscribe("t", .atLeastOnce)
                try await client.expectMessage("t", "new", .atLeastOnce, retain: true)
                try await client.expectNothing()
            }
            try await publisher.publish("t", "", retain: true)
            let client = try await broker.connect("late")
            try await client.subscribe("t")
            try await client.expectNothing()
        }
    }

    @Test("Retain Handling decides whether retained messages are sent on every SUBSCRIBE, only on the first, or never")
    func handling() async throws {
        try await TestBroker.run { broker in
            try await broker.connect("p").publish("t", "x", retain: true)
            let client = try await broker.connect("a")
            func subscribe(_ handling: Subscription.RetainHandling) async throws {
                try await client.subscribe(
                    Subscription(filter: "t", maximumQoS: .atLeastOnce, retainHandling: handling)
                )
            }
            try await subscribe(.doNotSend)
            try await client.expectNothing()
            try await subscribe(.sendIfNew)
            try await client.expectNothing()
            try await subscribe(.send)
            try await client.expectMessage("t", "x", retain: true)
            try await client.send(.unsubscribe(Unsubscribe(packetID: 99, filters: ["t"])))
            try await client.expect(.unsubAck(UnsubAck(packetID: 99, reasons: [.success])))
            try await subscribe(.sendIfNew)
            try await client.expectMessage("t", "x", retain: true)
        }
    }

    @Test("a live message keeps its RETAIN flag only for subscriptions with Retain As Published")
    func asPublished() async throws {
        try await TestBroker.run { broker in
            let plain = try await broker.connect("a")
            let wanting = try await broker.connect("b")
            try await plain.subscribe("t")
            try await wanting.subscribe(Subscription(filter: "t", maximumQoS: .atLeastOnce, retainAsPublished: true))
            let publisher = try await broker.connect("p")
            for qos in [QoS.atMostOnce, .atLeastOnce] {
                try await publisher.publish("t", "1", qos, retain: true)
                try await publisher.publish("t", "2", qos)
                try await plain.expectMessage("t", "1", qos)
                try await plain.expectMessage("t", "2", qos)
                try await wanting.expectMessage("t", "1", qos, retain: true)
                try await wanting.expectMessage("t", "2", qos)
            }
        }
    }

    @Test(
        "a client that reconnects partway through 300 retained messages gets them all, and any repeat has DUP set"
    )
    func many() async throws {
        try await TestBroker.run { broker in
            let count = 300
            let publisher = try await broker.connect("p", .v311)
            try await publisher.send(
                bytes: publisher.encode(
                    (1...count).map { .message("t/\($0)", "x", .atLeastOnce, retain: true, id: UInt16($0)) }
                )
            )
            for index in 1...count { try await publisher.expect(.ack(Ack(.pubAck, packetID: UInt16(index)))) }
            var client = try await broker.connect("a", isPersistent: true) { $0.receiveMaximum = 2 }
            try await client.subscribe("t/#")
            var seen: [String: Int] = [:]
            for index in 0..<count {
                if index == 100 {
                    try await client.abort()
                    client = try await broker.reconnect("a") { $0.receiveMaximum = 2 }
                }
                var message = try await client.nextMessage()
                while message.dup, seen[message.topic] != nil {
                    // The client acknowledged this message before, but the connection broke before the broker read the
                    // PUBACK.
                    try await client.send(.ack(Ack(.pubAck, packetID: message.packetID)))
                    message = try await client.nextMessage()
                }
                #expect(message.retain)
                seen[message.topic, default: 0] += 1
                try await client.send(.ack(Ack(.pubAck, packetID: message.packetID)))
            }
            #expect(seen.count == count)
            #expect(seen.values.allSatisfy { $0 == 1 })
            try await client.expectNothing()
        }
    }

    @Test("a client that unsubscribes while receiving many retained messages does not get all the remaining ones")
    func unsubscribe() async throws {
        try await TestBroker.run { broker in
            let publisher = try await broker.connect("p", .v311)
            try await publisher.send(
                bytes: publisher.encode(
                    (1...300).map { .message("t/\($0)", "x", .atLeastOnce, retain: true, id: UInt16($0)) }
                )
            )
            for index in 1...300 { try await publisher.expect(.ack(Ack(.pubAck, packetID: UInt16(index)))) }
            let client = try await broker.connect("a") { $0.receiveMaximum = 1 }
            try await client.subscribe("t/#")
            _ = try await client.expectMessage("t/1", "x", retain: true, acknowledges: false)
            try await client.send(.unsubscribe(Unsubscribe(packetID: 9, filters: ["t/#"])))
            try await client.expect(.unsubAck(UnsubAck(packetID: 9, reasons: [.success])))
            try await client.send(.ack(Ack(.pubAck, packetID: 1)))
            var count = 1
            while case .publish(let message)? = try await client.next() {
                count += 1
                try await client.send(.ack(Ack(.pubAck, packetID: message.packetID)), .pingReq)
                if try await client.next() != .pingResp { break }
            }
            #expect(count < 130, "what waited in the session may still come")
        }
    }

    @Test("if the retained store is full, a retained message with QoS 1 or 2 is refused, and one with QoS 0 delivered")
    func full() async throws {
        try await TestBroker.run(.test { $0.maximumRetainedMessages = 1 }) { broker in
            let watcher = try await broker.connect("w")
            try await watcher.subscribe("#", .atMostOnce)
            let publisher = try await broker.connect("p")
            try await publisher.publish("a", "kept", retain: true)
            try await watcher.expectMessage("a", "kept", .atMostOnce)
            for (id, qos, kind) in [(50, .atLeastOnce, .pubAck), (51, .exactlyOnce, .pubRec)]
                as [(UInt16, QoS, AckKind)]
            {
                try await publisher.send(.message("b", "refused", qos, retain: true, id: id))
                guard case .ack(let ack)? = try await publisher.next() else { throw TestClient.Failure.closed }
                #expect(ack.kind == kind)
                #expect(ack.reason == .quotaExceeded)
            }
            try await watcher.expectNothing()
            try await publisher.publish("c", "not kept", .atMostOnce, retain: true)
            try await watcher.expectMessage("c", "not kept", .atMostOnce)
            let old = try await broker.connect("old", .v311)
            try await old.send(.message("d", "refused", .atLeastOnce, retain: true, id: 52))
            #expect(try await old.next() == nil)
            try await watcher.expectNothing()
            let late = try await broker.connect("late")
            try await late.subscribe("#")
            try await late.expectMessage("a", "kept", retain: true)
            try await late.expectNothing()
        }
    }

    @Test(
        "a new retained message or deletion replaces an earlier message from a peer whose clock is a day ahead"
    )
    func behindTheFuture() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            let tomorrow = HybridTimestamp(milliseconds: BrokerShared.wallClock() + 86_400_000)
            try await peer.publish("t", "of tomorrow", stamp: tomorrow.rawValue)
            let publisher = try await broker.connect("p")
            try await publisher.publish("t", "of today", retain: true)
            let client = try await broker.connect("a")
            try await client.subscribe("t")
            try await client.expectMessage("t", "of today", retain: true)
            try await publisher.publish("t", "", retain: true)
            let late = try await broker.connect("late")
            try await late.subscribe("t")
            try await late.expectNothing()
            // The timestamps of other topics are not moved into the future.
            try await publisher.publish("u", "x", retain: true)
            let stamp = octets("u").withUnsafeBytes { broker.broker.retained.stamp(topic: $0) }
            #expect(try #require(stamp) < tomorrow)
        }
    }

    @Test("retained deletions get odd timestamps and retained messages get even ones, so that the two never tie")
    func deletionsAndMessages() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            let publisher = try await broker.connect("p")
            let tomorrow = HybridTimestamp(milliseconds: BrokerShared.wallClock() + 86_400_000).rawValue
            for (topic, stamp) in [("t", tomorrow), ("u", tomorrow + 1)] {
                try await peer.publish(topic, "of tomorrow", stamp: stamp)
                var last = stamp
                // Both nodes would choose the timestamp right after the one from tomorrow. To avoid a tie, messages get
                // even timestamps and deletions get odd ones.
                for payload in ["", "x", "y", ""] {
                    try await publisher.publish(topic, payload, .atLeastOnce, retain: true)
                    let found = octets(topic).withUnsafeBytes { broker.broker.retained.stamp(topic: $0) }
                    let next = try #require(found).rawValue
                    #expect(next > last && next & 1 == (payload.isEmpty ? 1 : 0))
                    last = next
                }
            }
        }
    }
}
