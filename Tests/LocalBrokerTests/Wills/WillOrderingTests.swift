import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

/// The test plays the cluster. All wills belong to one client.
@Suite("Superseded wills")
struct WillOrderingTests {
    private static func connection(_ epoch: UInt64) -> AcceptedConnection {
        AcceptedConnection(client: 1, epoch: epoch)
    }

    /// On the link loop.
    private static func receiveWill(_ epoch: UInt64, from peer: TestPeer) {
        var records = ByteBuffer()
        withMessage(topic: "t", payload: "will \(epoch)") { (message: MessageView) -> Void in
            var will = message
            will.id = MessageID(willOf: Self.connection(epoch))
            MessageRecord.appendWithLength(will, qos: .atLeastOnce, to: &records)
        }
        _ = records.withUnsafeReadableBytes { peer.broker.publishFromPeer(peer.slot, $0, stored: {}) }
    }

    @Test("an in-process subscriber receives only the latest connection's will")
    func inProcess() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            var messages = try await broker.broker.messages(matching: "t").makeAsyncIterator()
            try await peer.broker.linkLoop.submit {
                peer.broker.noteConnections([Self.connection(2)])
                Self.receiveWill(1, from: peer)
                Self.receiveWill(2, from: peer)
            }.get()
            let message = try #require(await messages.next())
            #expect(message.text == "will 2")
        }
    }

    @Test(
        "a migrating session drops a will only if it was superseded before the last marker",
        arguments: [false, true]
    )
    func migrating(isSupersededEarly: Bool) async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            let arriving = try await CrossingTests().receive(["t": 1], "s", at: broker)
            let image = CrossingTests().image(["queued"])
            let count = try await arriving.eventLoop.submit { () -> Int in
                arriving.value.onMarker(from: peer.slot)
                Self.receiveWill(1, from: peer)
                if isSupersededEarly { peer.broker.noteConnections([Self.connection(2)]) }
                arriving.value.onMarker(from: nil)
                peer.broker.noteConnections([Self.connection(2)])
                guard arriving.value.add(image), arriving.value.complete() else { return 0 }
                return arriving.value.session.state.log.waitingCount
            }.get()
            let expected = isSupersededEarly ? 1 : 2
            #expect(count == expected)
        }
    }

    @Test("a retained will replaces known values, and loses to later ones that its node had not seen")
    func stamps() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            func publishWill(_ payload: String) async throws {
                try await peer.broker.linkLoop.submit { () throws -> Void in
                    var will = try StoredWill(Will(topic: "t", payload: Array(payload.utf8), retain: true))
                    will.id = MessageID(willOf: Self.connection(1))
                    will.stampFloor = 10
                    peer.broker.enableWillOrdering()
                    peer.broker.linkShard.publish(will, of: nil)
                }.get()
            }
            var values: [String] = []
            try await peer.publish("t", "old", stamp: 20)
            try await publishWill("offline")
            values.append(await peer.broker.retainedMessage("t")?.text ?? "")
            // With equal timestamps, the greater record wins.
            try await peer.publish("t", "tie", stamp: 22)
            values.append(await peer.broker.retainedMessage("t")?.text ?? "")
            try await peer.publish("t", "online", stamp: 24)
            values.append(await peer.broker.retainedMessage("t")?.text ?? "")
            try await publishWill("")
            try await peer.publish("t", "older than a tombstone lasts", stamp: 1_000)
            values.append(await peer.broker.retainedMessage("t")?.text ?? "")
            #expect(values == ["offline", "tie", "online", ""])
        }
    }
}
