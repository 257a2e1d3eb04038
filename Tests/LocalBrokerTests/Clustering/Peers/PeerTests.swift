import NIOCore
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Peers as subscribers")
struct PeerTests {
    @Test("a peer gets each matching message once, despite overlapping filters, from publishers on every shard")
    func oneCopy() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            try await peer.subscribe("a/+", "a/#", "a/b")
            for index in 0..<3 {
                let publisher = try await broker.connect("p\(index)")
                try await publisher.publish("a/b", "\(index)")
                try await publisher.publish("elsewhere", "x")
                let wanted = (0...index).map {
                    TestPeer.Record(topic: "a/b", payload: "\($0)", qos: .atLeastOnce, retain: false, hasStamp: false)
                }
                #expect(try await eventually { try await peer.records() == wanted })
            }
        }
    }

    @Test("a QoS 2 message is forwarded to a peer at QoS 0 if the peer's only matching subscription has QoS 0")
    func qos() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            try await peer.subscribe("t", qos: 0)
            try await broker.connect("p").publish("t", "x", .exactlyOnce)
            #expect(try await eventually { try await peer.records().map(\.qos) == [.atMostOnce] })
        }
    }

    @Test("a retained message goes to all peers once, with its timestamp, regardless of their subscriptions")
    func retained() async throws {
        try await TestBroker.run { broker in
            let peers = [try await broker.attachPeer("b"), try await broker.attachPeer("c")]
            try await peers[0].subscribe("t", "#")
            for index in 0..<3 {
                try await broker.connect("p\(index)").publish("t", "\(index)", retain: true)
                for peer in peers {
                    #expect(try await eventually { try await peer.records().count == index + 1 })
                    #expect(try await peer.records().allSatisfy { $0.retain && $0.hasStamp })
                }
            }
        }
    }

    @Test("a retained message is queued for an offline peer only if that peer has a persistent subscriber for it")
    func retainedForOfflineClients() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            try await peer.subscribe("t", isPersistent: true)
            try await peer.setOffline(true)
            let publisher = try await broker.connect("p")
            try await publisher.publish("u", "x", retain: true)
            try await publisher.publish("t", "y", retain: true)
            #expect(try await eventually { try await peer.records().map(\.payload) == ["y"] })
        }
    }

    @Test("a message from a peer goes to clients on all shards and to no other peer")
    func noSecondHop() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            let other = try await broker.attachPeer("c")
            try await other.subscribe("#")
            try await peer.subscribe("#")
            var clients: [TestClient] = []
            for index in 0..<3 {
                let client = try await broker.connect("s\(index)")
                try await client.subscribe("t")
                clients.append(client)
            }
            #expect(try await peer.publish("t", "x").count == 1)
            #expect(try await peer.publish("t", "kept", stamp: 77).count == 1)
            for client in clients {
                try await client.expectMessage("t", "x")
                try await client.expectMessage("t", "kept")
                try await client.expectNothing()
            }
            #expect(try await peer.records().isEmpty)
            #expect(try await other.records().isEmpty)
            #expect(broker.broker.retained.count == 1)
        }
    }

    @Test("a congested cluster link pauses a QoS 1 publisher whose messages must cross it, but not other publishers")
    func congestion() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            try await peer.subscribe("t")
            try await peer.setCongested(true)
            let held = try await broker.client()
            let free = try await broker.connect("q")
            try await held.send(
                .connect(.test("p", keepAlive: 1)),
                .message("t", "1", .atLeastOnce, id: 1),
                .message("t", "2", .atLeastOnce, id: 2),
                .pingReq
            )
            try await held.expectAccepted()
            try await held.expect(.ack(Ack(.pubAck, packetID: 1)))
            for _ in 0..<20 { try await free.publish("u", "x") }
            try await free.publish("t", "unimportant", .atMostOnce)
            // Wait until the stalled publisher's keep alive has passed. The broker is not reading from it, so it must
            // not time out.
            let silent = try await broker.connect("r", keepAlive: 1)
            try await silent.expectClosed(.keepAliveTimeout)
            #expect(try await peer.records().filter { $0.qos == .atLeastOnce }.map(\.payload) == ["1"])
            try await peer.setCongested(false)
            try await held.expect(.ack(Ack(.pubAck, packetID: 2)))
            try await held.expect(.pingResp)
            #expect(
                try await eventually {
                    try await peer.records().filter { $0.qos == .atLeastOnce }.map(\.payload) == ["1", "2"]
                }
            )
        }
    }

    @Test("a congested cluster link slows a publisher of retained messages even if the peer has no subscribers")
    func congestionOfRetained() async throws {
        try await TestBroker.run(.test { $0.shards = 1 }) { broker in
            let peer = try await broker.attachPeer("b")
            try await peer.setCongested(true)
            let held = try await broker.connect("p")
            let free = try await broker.connect("q")
            try await free.subscribe("u")
            try await held.publish("t", "1", retain: true)
            try await held.send(.message("t", "2", .atLeastOnce, retain: true, id: 2))
            for _ in 0..<20 {
                try await free.send(.message("u", "x"))
                try await free.expectMessage("u", "x", .atMostOnce)
            }
            #expect(try await peer.records().map(\.payload) == ["1"])
            try await peer.setCongested(false)
            try await held.expect(.ack(Ack(.pubAck, packetID: 2)))
            #expect(try await peer.records().map(\.payload) == ["1", "2"])
        }
    }

    @Test("a peer that has been removed from the broker causes no backpressure and gets no messages")
    func detach() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            try await peer.subscribe("t")
            try await peer.setCongested(true)
            try await peer.detach()
            let publisher = try await broker.connect("p")
            for _ in 0..<3 { try await publisher.publish("t", "x", retain: true) }
            #expect(try await peer.records().isEmpty)
        }
    }

    private final class Recorder: BrokerObserver {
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

    @Test("SUBACK waits until peers know the filter, and a client that unsubscribes meanwhile gets no retained message")
    func subAckWaits() async throws {
        let recorder = Recorder()
        let inner = try await Broker.make(configuration: .test())
        _ = inner.observe(recorder)
        try await inner.bindListeners()
        await inner.acceptClients()
        let broker = TestBroker(broker: inner, address: try #require(inner.addresses.first))
        _ = try await broker.attachPeer("b")
        try await broker.connect("p").publish("t", "x", retain: true)
        let client = try await broker.connect("a")
        try await client.send(
            .subscribe(Subscribe(packetID: 1, subscriptions: [.init(filter: "t", maximumQoS: .atLeastOnce)])),
            .unsubscribe(Unsubscribe(packetID: 2, filters: ["t"]))
        )
        try await client.expect(.unsubAck(UnsubAck(packetID: 2, reasons: [.success])))
        try await client.expectNothing()
        for done in recorder.waiting.withLock({ $0 }) { done() }
        try await client.expect(.subAck(SubAck(packetID: 1, reasons: [.grantedQoS1])))
        try await client.expectNothing()
        await inner.stop()
    }

    @Test("a route observer is notified of new filters and QoS changes, but not when a session changes shards")
    func observer() async throws {
        let recorder = Recorder()
        let inner = try await Broker.make(configuration: .test())
        _ = inner.observe(recorder)
        try await inner.bindListeners()
        await inner.acceptClients()
        let broker = TestBroker(broker: inner, address: try #require(inner.addresses.first))
        let first = try await broker.connect("a", isPersistent: true)
        try await first.subscribe("t", .atMostOnce)
        let second = try await broker.connect("b")
        try await second.subscribe("t", .atLeastOnce)
        let moved = try await broker.reconnect("a")
        try await moved.subscribe("u", .exactlyOnce)
        try await second.disconnect()
        let t = Array("t".utf8)
        let wanted = [
            RouteChange(filter: t, qos: 0), RouteChange(filter: t, qos: 1),
            RouteChange(filter: Array("u".utf8), interest: RouteInterest(qos: 2, isPersistent: true)),
            RouteChange(filter: t, qos: 0),
        ]
        #expect(try await eventually { recorder.changes.withLock { $0 } == wanted })
        await inner.stop()
    }
}
