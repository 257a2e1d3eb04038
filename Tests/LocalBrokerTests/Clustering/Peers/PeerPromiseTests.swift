import NIOCore
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Acknowledgements and peers")
struct PeerPromiseTests {
    private func send(_ client: TestClient, _ topic: String, id: UInt16, retain: Bool = false) async throws {
        try await client.send(.message(topic, "x", .atLeastOnce, retain: retain, id: id))
    }

    @Test("a publisher gets PUBACK only after the peer with a persistent subscriber has confirmed the message")
    func persistent() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b", confirms: false)
            try await peer.subscribe("t", isPersistent: true)
            for index in 0..<3 {
                let client = try await broker.connect("p\(index)")
                try await self.send(client, "t", id: 1)
                #expect(try await eventually { try await peer.records().count == index + 1 })
                try await client.expectNothing()
                try await peer.confirm(UInt64(index) + 1)
                try await client.expect(.ack(Ack(.pubAck, packetID: 1)))
            }
        }
    }

    @Test("a QoS 2 message resent on a new connection gets PUBREC only after the peer has confirmed the original")
    func sentAgain() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b", confirms: false)
            try await peer.subscribe("t", isPersistent: true)
            let first = try await broker.connect("p", isPersistent: true)
            try await first.send(.message("t", "x", .exactlyOnce, id: 1))
            #expect(try await eventually { try await peer.records().count == 1 })
            let second = try await broker.connect("p", isPersistent: true)
            try await second.send(.message("t", "x", .exactlyOnce, dup: true, id: 1))
            try await second.expectNothing()
            try await peer.confirm(1)
            try await second.expect(.ack(Ack(.pubRec, packetID: 1)))
            #expect(try await peer.records().count == 1)
        }
    }

    @Test("PUBACKs are sent in order, and do not wait for a peer that has no persistent subscriber")
    func order() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b", confirms: false)
            try await peer.subscribe("kept", isPersistent: true)
            try await peer.subscribe("passing", "kept/not")
            let client = try await broker.connect("p")
            for topic in ["passing", "kept/not", "nobody's"] { try await client.publish(topic, "x") }
            try await self.send(client, "kept", id: 10)
            try await self.send(client, "passing", id: 11)
            try await client.expectNothing()
            let other = try await broker.connect("o")
            try await other.publish("passing", "x")
            try await peer.confirm(4)
            try await client.expect(.ack(Ack(.pubAck, packetID: 10)))
            try await client.expect(.ack(Ack(.pubAck, packetID: 11)))
        }
    }

    @Test("a retained message or its deletion is acknowledged once all peers have it")
    func retained() async throws {
        try await TestBroker.run { broker in
            let peers = [
                try await broker.attachPeer("b", confirms: false), try await broker.attachPeer("c", confirms: false),
            ]
            let client = try await broker.connect("p")
            for (index, payload) in ["x", ""].enumerated() {
                try await client.send(.message("t", payload, .atLeastOnce, retain: true, id: 7))
                try await client.expectNothing()
                try await peers[0].confirm(UInt64(index) + 1)
                try await client.expectNothing()
                try await peers[1].confirm(UInt64(index) + 1)
                try await client.expect(.ack(Ack(.pubAck, packetID: 7)))
            }
        }
    }

    @Test("when a peer is removed from the broker, publishers get the PUBACKs that were waiting for that peer")
    func absent() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b", confirms: false)
            try await peer.subscribe("t", isPersistent: true)
            let client = try await broker.connect("p")
            try await self.send(client, "t", id: 1)
            try await client.expectNothing()
            try await peer.detach()
            try await client.expect(.ack(Ack(.pubAck, packetID: 1)))
        }
    }

    @Test("an unresponsive peer delays acknowledgements for a bounded time, and the timeouts are counted")
    func unresponsive() async throws {
        try await TestBroker.run(.test { $0.peerWaitMax = .milliseconds(1) }) { broker in
            let peer = try await broker.attachPeer("b", confirms: false)
            try await peer.subscribe("t", isPersistent: true)
            let client = try await broker.connect("p")
            try await self.send(client, "t", id: 1)
            try await client.expect(.ack(Ack(.pubAck, packetID: 1)))
            #expect(await broker.broker.statistics().unconfirmedByPeers == 1)
            for id in UInt16(2)...200 { try await self.send(client, "t", id: id) }
            for id in UInt16(2)...200 { try await client.expect(.ack(Ack(.pubAck, packetID: id))) }
            #expect(await broker.broker.statistics().unconfirmedByPeers == 200)
        }
    }

    @Test("a peer's message for a persistent session is confirmed to the peer only after it is stored")
    func stored() async throws {
        let storage = FaultyStorage()
        let configuration = BrokerConfiguration.test {
            $0.storage = .custom(storage)
            $0.systemInterval = .zero
        }
        try await TestBroker.run(configuration) { broker in
            let peer = try await broker.attachPeer("b")
            let subscriber = try await broker.connect("s", isPersistent: true)
            try await subscriber.subscribe("kept")
            try await broker.connect("o").subscribe("passing")
            #expect(try await peer.publish("passing", "x").areStored)
            storage.error = .failed(reason: "test")
            let flag = Flag()
            let outcome = try await peer.publish("kept", "x") { flag.set() }
            #expect(outcome.count == 1 && !outcome.areStored)
            #expect(try await eventually { storage.attempts > 2 })
            #expect(!flag.isSet)
            storage.error = nil
            #expect(try await eventually { flag.isSet })
        }
    }

    private final class Flag: Sendable {
        private let state = Atomic(false)

        var isSet: Bool { self.state.load(ordering: .relaxed) }

        func set() { self.state.store(true, ordering: .relaxed) }
    }
}
