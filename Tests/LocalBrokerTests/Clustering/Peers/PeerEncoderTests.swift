import NIOCore
import Protocol
import Testing

@testable import LocalBroker

@Suite("Encoding for peers on the publisher's shard")
struct PeerEncoderTests {
    enum Special: CaseIterable {
        case retained, will, shared, allPeers
    }

    private final class Driver {
        var encoder = PeerEncoder()

        /// Adds a message to the encoder, with its serial number as the payload.
        func add(_ serial: UInt64, _ qos: QoS = .atLeastOnce, peer: PeerSlot = 0, _ special: Special? = nil) -> Bool {
            let receiver = CrossShardBuffer.Receiver(
                slot: peer,
                kind: special == .allPeers ? .allPeers : .peer,
                qos: qos,
                retainAsPublished: false,
                subscriptionIdentifier: 0
            )
            return withMessage(payload: "\(serial)", qos: .exactlyOnce, retain: special == .retained) { message in
                var message = message
                if special == .will { message.id = MessageID(willOf: AcceptedConnection(client: 1, epoch: 1)) }
                if special == .shared { message.groups = message.topic }
                return self.encoder.add(message, qos: qos, for: receiver, serial: serial)
            }
        }
    }

    private func texts(_ batch: PeerRecords) -> [String] {
        var texts: [String] = []
        let count = batch.records.withUnsafeReadableBytes { records in
            MessageRecord.forEach(in: records) { texts.append("\($0.payloadText)@\($0.qos.rawValue)") }
        }
        #expect(count == batch.count)
        return texts
    }

    @Test("each message is encoded once per peer and in order, even if several routes lead to the same peer")
    func copies() {
        let driver = Driver()
        for peer: PeerSlot in [5, 0, 5] { #expect(driver.add(1, peer: peer)) }
        #expect(driver.add(2, .atMostOnce, peer: 5))
        #expect(driver.add(3, .exactlyOnce, peer: 5))
        let batches = driver.encoder.take()
        #expect(batches.map(\.peer) == [5, 0])
        #expect(batches.map(\.sequenced) == [2, 1])
        #expect(batches.map(self.texts) == [["1@1", "2@0", "3@2"], ["1@1"]])
        #expect(driver.add(4))
        #expect(driver.encoder.take().map(self.texts) == [["4@1"]])
    }

    @Test(
        "after a message that it cannot encode, such as a will, the peer encoder declines the rest of the batch",
        arguments: Special.allCases
    )
    func bypass(special: Special) {
        let driver = Driver()
        #expect(driver.add(1))
        #expect(!driver.add(2, .atLeastOnce, special))
        #expect(!driver.add(3))
        #expect(driver.encoder.take().map(self.texts) == [["1@1"]])
        #expect(driver.add(4))
    }

    @Test(
        "a peer's outlet counts the messages that it buffers, and drops QoS 0 messages while the peer is offline",
        arguments: [false, true]
    )
    func outlet(isOffline: Bool) async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b")
            try await peer.setOffline(isOffline)
            let counts: [Int] = try await peer.broker.linkLoop.submit {
                let driver = Driver()
                for serial: UInt64 in [1, 3] {
                    _ = driver.add(serial, .atMostOnce, peer: peer.slot)
                    _ = driver.add(serial + 1, peer: peer.slot)
                    for batch in driver.encoder.take() { peer.broker.linkShard.delivery.forward(batch) }
                }
                return [peer.outlet.value.pendingCount, Int(peer.outlet.value.appended)]
            }.get()
            let expected = isOffline ? ["2", "4"] : ["1", "2", "3", "4"]
            #expect(try await peer.records().map(\.payload) == expected)
            #expect(counts == [expected.count, 2])
        }
    }
}
