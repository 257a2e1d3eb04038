import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

/// The test acts as the cluster. All wills belong to one client.
@Suite("Superseded wills")
struct WillOrderingTests {
    private static func connection(_ epoch: UInt64) -> AcceptedConnection {
        AcceptedConnection(client: 1, epoch: epoch)
    }

    /// Must be called on the link loop.
    private static func receiveWill(_ epoch: UInt64, from peer: TestPeer) {
        var records = ByteBuffer()
        withMessage(topic: "t", payload: "will \(epoch)") { (message: MessageView) -> Void in
            var will = message
            will.id = MessageID(willOf: Self.connection(epoch))
            MessageRecord.appendWithLength(will, qos: .atLeastOnce, to: &records)
        }
        _ = records.withUnsafeReadableBytes { peer.broker.publishFromPeer(peer.slot, $0, stored: {}) }
    }

    @Test("an in-process subscriber gets the will of a client's latest connection, but not that of an older connection")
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
        "a migrating session drops a queued will only if the will was superseded before the last cutover marker",
        arguments: [false, true]
    )
    func migrating(isSupersededEarly: Bool) async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            let arriving = try await CutoverTests().receive(["t": 1], "s", at: broker)
            let image = CutoverTests().image(["queued"])
            let count = try await arriving.eventLoop.submit { () -> Int in
                arriving.value.onMarker(from: peer.slot)
                Self.receiveWill(1, from: peer)
                if isSupersededEarly { peer.broker.noteConnections([Self.connection(4)]) }
                arriving.value.onMarker(from: nil)
                peer.broker.noteConnections([Self.connection(4)])
                guard arriving.value.add(image), arriving.value.complete() else { return 0 }
                return arriving.value.session.state.queue.waitingCount
            }.get()
            let expected = isSupersededEarly ? 1 : 2
            #expect(count == expected)
        }
    }

    @Test("a retained will replaces a topic's retained message, and is in turn replaced by a later message from a peer")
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

    /// A retained will of the client "a" arrives on the topic "t", as a repair of the store or as a message.
    private static func receiveRetainedWill(
        epoch: UInt64,
        stamp: UInt64,
        isRepair: Bool,
        from peer: TestPeer
    ) async throws {
        try await peer.broker.linkLoop.submit { () -> Void in
            var buffer = ByteBuffer()
            withMessage(topic: "t", payload: "offline", retain: true, stamp: stamp) { (message: MessageView) -> Void in
                var will: MessageView = message
                will.id = MessageID(willOf: AcceptedConnection(ClientID(text: "a"), epoch: epoch))
                if isRepair {
                    MessageRecord.append(will, qos: .atLeastOnce, to: &buffer)
                } else {
                    MessageRecord.appendWithLength(will, qos: .atLeastOnce, to: &buffer)
                }
            }
            buffer.withUnsafeReadableBytes { (bytes: UnsafeRawBufferPointer) -> Void in
                if isRepair {
                    _ = peer.broker.storeFromPeer(bytes)
                } else {
                    _ = peer.broker.publishFromPeer(peer.slot, bytes, stored: {})
                }
            }
        }.get()
    }

    @Test(
        "while a cluster member is offline, a new connection supersedes even a future-dated will of the same client",
        arguments: [false, true]
    )
    func epochAfterRestart(isMemberAbsent: Bool) async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            try await peer.broker.linkLoop.submit {
                peer.broker.enableWillOrdering()
                peer.broker.setClusterCondition(
                    isHealthy: true,
                    hasUnreachableMembers: false,
                    retainsHistory: isMemberAbsent
                )
            }.get()
            let ahead = HybridTimestamp(milliseconds: BrokerShared.wallClock() + 200 * 86_400_000).rawValue
            try await peer.publish("t", "online", stamp: ahead)
            try await peer.broker.linkLoop.submit { () throws -> Void in
                var will = try StoredWill(Will(topic: "t", payload: Array("offline".utf8), retain: true))
                will.id = MessageID(willOf: AcceptedConnection(ClientID(text: "a"), epoch: ahead))
                will.stampFloor = 10
                peer.broker.linkShard.publish(will, of: nil)
            }.get()
            _ = try await broker.connect("a", will: Will(topic: "t", payload: Array("offline".utf8), retain: true))
            let older = MessageID(willOf: AcceptedConnection(ClientID(text: "a"), epoch: ahead - 3))
            #expect(peer.broker.shared.wills.isSuperseded(older, asOf: .max) == isMemberAbsent)
        }
    }

    private static func entry(at peer: TestPeer) -> RetainedEntry? {
        let topic: [UInt8] = Array("t".utf8)
        return topic.withUnsafeBytes { peer.broker.shared.retained.entry(topic: $0) }
    }

    @Test(
        "the will of a client's earlier connection does not replace a retained message sent on its new connection",
        arguments: ["online", ""],
        [false, true]
    )
    func laterValue(payload: String, isRepair: Bool) async throws {
        try await TestBroker.run { broker in
            let peer: TestPeer = try await broker.attachPeer("b")
            try await peer.broker.linkLoop.submit { () -> Void in peer.broker.enableWillOrdering() }.get()
            let will = Will(topic: "t", payload: Array("offline".utf8), retain: true)
            let device: TestClient = try await broker.connect("a", will: will)
            try await device.publish("t", payload, retain: true)
            // The will's node has a clock that is an hour ahead.
            let stamp: UInt64 = HybridTimestamp(milliseconds: BrokerShared.wallClock() + 3_600_000).rawValue
            try await Self.receiveRetainedWill(epoch: 1, stamp: stamp, isRepair: isRepair, from: peer)
            let value: String = await peer.broker.retainedMessage("t")?.text ?? ""
            let raised: UInt64 = Self.entry(at: peer)?.stamp.rawValue ?? 0
            #expect(value == payload)
            #expect(raised > stamp)

            // The will of an even later connection wins, and keeps its identity for other nodes.
            let epoch: UInt64 = UInt64.max / 2
            try await Self.receiveRetainedWill(epoch: epoch, stamp: stamp + 100, isRepair: isRepair, from: peer)
            let entry: RetainedEntry = try #require(Self.entry(at: peer))
            let id: MessageID = entry.withRecord { MessageRecord.identity(of: $0) }
            #expect(id.sequence == epoch)
            try await device.disconnect()
        }
    }
}
