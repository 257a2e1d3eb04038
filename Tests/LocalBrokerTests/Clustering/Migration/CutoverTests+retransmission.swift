import DunlinClusterTypes
import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

extension CutoverTests {
    @Test("a resent QoS 2 message is delivered once while its subscriber's session migrates from a promoted replica")
    func sentAgain() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            let claims = Claims()
            broker.broker.setSessionClaims(claims)
            let client = try await broker.client()
            try await client.send(.connect(.test("s", isPersistent: true)))
            let claim = try await claims.next()
            let session = try await self.receive(["t": 2], "s", at: broker)
            try await session.eventLoop.submit { session.value.onMarker(from: peer.slot) }.get()
            // The replica of node 7 has the first message but not the second. Node 6 is another failed node.
            for (payload, node, isReplicated) in [("1", 7, true), ("2", 7, false), ("3", 6, true)]
                as [(String, UInt64, Bool)]
            {
                let earlier = MessageOrigin.Earlier(node: node, batch: 0, isReplicated: isReplicated)
                let origin = MessageOrigin(node: 8, publisher: 99, packetID: 5, batch: 1, earlier: earlier)
                _ = try await peer.publish("t", payload, qos: .exactlyOnce, origin: origin)
            }
            var state = SessionState()
            state.failedPrimary = FailedPrimary(node: 7, batch: 0, messages: [])
            withMessage(topic: "t", payload: "1") {
                state.queue.append($0, SendOptions(qos: .exactlyOnce))
            }
            let image = SessionImage.encode(state, nowMilliseconds: 5)
            try await session.eventLoop.submit {
                #expect(session.value.add(image) && session.value.complete())
                broker.broker.finish(claim, arrived: [session.value], refusal: nil) {}
            }.get()
            guard case .connAck = try await client.next() else { throw TestClient.Failure.closed }
            for payload in ["1", "2", "3"] {
                #expect(try await String(buffer: client.nextMessage().payload) == payload)
            }
        }
    }

    @Test(
        "a resent QoS 2 message that is redirected does not reach a session that has it from the replica",
        arguments: [false, true]
    )
    func sentAgainAndRedirected(hasStateArrived: Bool) async throws {
        try await TestBroker.run { broker in
            _ = try await broker.attachPeer("b")
            let claims = Claims()
            broker.broker.setSessionClaims(claims)
            let client = try await broker.client()
            try await client.send(.connect(.test("s", isPersistent: true)))
            let claim = try await claims.next()
            let session = try await self.receive(["t": 2], "s", at: broker)
            var state = SessionState()
            state.failedPrimary = FailedPrimary(node: 7, batch: 0, messages: [])
            withMessage(topic: "t", payload: "1") {
                state.queue.append($0, SendOptions(qos: .exactlyOnce))
            }
            let image = SessionImage.encode(state, nowMilliseconds: 5)
            // The replica of node 7 has the first message but not the second. Node 6 is another failed node.
            let records = Self.retransmissions([
                .init(node: 7, batch: 0, isReplicated: true), .init(node: 7, batch: 0, isReplicated: false),
                .init(node: 6, batch: 0, isReplicated: true),
            ])
            try await session.eventLoop.submit {
                session.value.onMarker(from: nil)
                if hasStateArrived { #expect(session.value.add(image) && session.value.complete()) }
                OutboxRouter(of: broker.broker).redirect(records, Redirection(failedPrimary: 7), through: [])
                if !hasStateArrived { #expect(session.value.add(image) && session.value.complete()) }
                broker.broker.finish(claim, arrived: [session.value], refusal: nil) {}
            }.get()
            guard case .connAck = try await client.next() else { throw TestClient.Failure.closed }
            for payload in ["1", "2", "3"] {
                #expect(try await String(buffer: client.nextMessage().payload) == payload)
            }
        }
    }

    /// The records of retransmitted messages, whose payloads count from 1.
    private static func retransmissions(_ originals: [MessageOrigin.Earlier]) -> ByteBuffer {
        var records = ByteBuffer()
        for (number, earlier) in zip(UInt16(1)..., originals) {
            var origin = ByteBuffer()
            MessageOrigin(node: 8, publisher: 99, packetID: number, batch: 1, earlier: earlier).write(to: &origin)
            withMessage(topic: "t", payload: "\(number)", qos: .exactlyOnce) { message in
                origin.withUnsafeReadableBytes { bytes in
                    var message = message
                    message.origin = bytes
                    message.id = MessageID(stream: 8, sequence: UInt64(number))
                    MessageRecord.appendWithLength(message, qos: .exactlyOnce, to: &records)
                }
            }
        }
        return records
    }
}
