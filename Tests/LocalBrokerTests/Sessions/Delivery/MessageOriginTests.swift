import NIOCore
import Protocol
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("QoS 2 messages that are resent after their node fails")
struct MessageOriginTests {
    /// The origin of a message that the client sent to node 7, which then failed.
    private func first(batch: UInt64 = 10, packetID: UInt16 = 5) -> MessageOrigin {
        MessageOrigin(node: 7, publisher: 99, packetID: packetID, batch: batch)
    }

    /// The origin of the same message when the client resends it to node 8.
    private func retransmitted(
        after batch: UInt64 = 0,
        isReplicated: Bool = false,
        packetID: UInt16 = 5
    ) -> MessageOrigin {
        MessageOrigin(
            node: 8,
            publisher: 99,
            packetID: packetID,
            batch: 1,
            earlier: .init(node: 7, batch: batch, isReplicated: isReplicated)
        )
    }

    // MARK: Values

    @Test("a message's origin survives a round trip through a message record")
    func record() throws {
        var records = ByteBuffer()
        var plain = ByteBuffer()
        let origins = [nil, self.first(), self.retransmitted(after: 3, isReplicated: true), nil]
        for (index, origin) in origins.enumerated() {
            var bytes = ByteBuffer()
            origin?.write(to: &bytes)
            bytes.withUnsafeReadableBytes { bytes in
                withMessage(payload: "\(index)", properties: [1, 1], qos: .exactlyOnce, expiry: 5) { message in
                    var message = message
                    message.origin = bytes
                    MessageRecord.appendWithLength(message, qos: .exactlyOnce, to: &records)
                    MessageRecord.appendWithLength(message, qos: .exactlyOnce, to: &plain, keepsOrigin: false)
                    var kept = ByteBuffer()
                    MessageRecord.append(message, qos: .exactlyOnce, to: &kept)
                    #expect(kept.withUnsafeReadableBytes { MessageRecord.read($0)?.origin.count } == 0)
                }
            }
        }
        var read: [MessageOrigin?] = []
        var payloads = ""
        _ = records.withUnsafeReadableBytes { bytes in
            MessageRecord.forEach(in: bytes) {
                read.append(MessageOrigin($0.origin))
                payloads += $0.payloadText
                #expect($0.isRetransmitted == (payloads == "012"))
            }
        }
        #expect(read == origins)
        #expect(payloads == "0123")
        #expect(records != plain)
    }

    @Test("a resent QoS 2 message is recognized as a duplicate unless its packet identifier was freed in the meantime")
    func taken() throws {
        var taken = TakenMessages()
        taken.note(self.first(batch: 10))
        taken.note(self.first(batch: 11, packetID: 6))
        func number(_ node: UInt64, after batch: UInt64, _ packetID: UInt16) -> UInt64 {
            let earlier = MessageOrigin.Earlier(node: node, batch: batch, isReplicated: false)
            return taken.number(of: earlier, publisher: 99, packetID: packetID)
        }
        #expect(number(7, after: 10, 5) == 1)
        #expect(number(7, after: 11, 5) == 0)
        #expect(number(6, after: 0, 5) == 0)
        #expect(number(7, after: 0, 7) == 0)
        // The later message with the same identifier replaces the earlier one.
        taken.note(self.first(batch: 12))
        #expect(number(7, after: 11, 5) == 3)
        for packetID in 0..<UInt16.max { taken.note(self.first(batch: 20, packetID: packetID)) }
        #expect(number(7, after: 11, 6) == 10)
        #expect(number(7, after: 21, 6) == 0)
        // Old entries are evicted.
        for _ in 0..<TakenMessages.countMax { taken.note(MessageOrigin(node: 1, publisher: 1, packetID: 1, batch: 1)) }
        #expect(number(7, after: 0, 6) == 0)
    }

    @Test("after a failover, a resent QoS 2 message carries the number of the storage batch that freed its identifier")
    func freed() {
        var freed = FreedIdentifiers(after: 3)
        let session = Stored.Session(number: 1, clientID: "c", userName: nil, expirySeconds: 9, disconnectedAt: 0)
        freed.note(.put(.session(session)), in: 4)
        freed.note(.put(.receipt(.init(session: 1, packetID: 5))), in: 5)
        freed.note(.delete(.receipt(session: 1, packetID: 5)), in: 6)
        freed.note(.delete(.receipt(session: 1, packetID: 6)), in: 7)
        freed.note(.delete(.receipt(session: 2, packetID: 6)), in: 8)
        let failedPrimary = freed.failedPrimaries(77)
        var first = failedPrimary.failedPrimary(of: 1, replicated: [6, 9])
        // The client resends identifiers whose receipts are in the replica (6, 9), were deleted (5), or never existed
        // (10).
        #expect(first.retransmittedMessage(6) == .init(node: 77, batch: 7, isReplicated: true))
        #expect(first.retransmittedMessage(9) == .init(node: 77, batch: 4, isReplicated: true))
        #expect(first.retransmittedMessage(5) == .init(node: 77, batch: 6, isReplicated: false))
        #expect(first.retransmittedMessage(10) == .init(node: 77, batch: 4, isReplicated: false))
        // A second use of an identifier is a new message.
        for packetID in [5, 6, 9, 10] as [UInt16] { #expect(first.retransmittedMessage(packetID) == nil) }
        first.endRepetition()
        #expect(first.retransmittedMessage(11) == nil)
        #expect(first.node == 77)
        var other = failedPrimary.failedPrimary(of: 2, replicated: [])
        #expect(other.retransmittedMessage(6) == .init(node: 77, batch: 8, isReplicated: false))
        #expect(other.retransmittedMessage(7) == .init(node: 77, batch: 3, isReplicated: false))
    }

    @Test("after a failover, a client with 65,535 QoS 2 messages in flight can release or retransmit each one once")
    func fullWindow() {
        let replicated = Array(1...UInt16(30_000))
        var primary = FreedIdentifiers(after: 5).failedPrimaries(7).failedPrimary(of: 1, replicated: replicated)
        #expect((1...UInt16.max).filter { primary.hasReceipt($0) } == replicated)
        for packetID in 1...UInt16(10_000) { primary.removeReceipt(packetID) }
        let earlier = (1...UInt16.max).map { primary.retransmittedMessage($0)?.isReplicated }
        #expect(earlier == (1...UInt16.max).map { (10_001...30_000).contains($0) })
        #expect((1...UInt16.max).count { primary.hasReceipt($0) } == 0)
        #expect((1...UInt16.max).compactMap { primary.retransmittedMessage($0) }.count == 0)
    }

    @Test("a replica remembers only the last 1,000 QoS 2 packet identifiers that a session has freed")
    func manyFreed() {
        var freed = FreedIdentifiers(after: 0)
        for packetID in 1...UInt16(3_000) {
            freed.note(.delete(.receipt(session: 1, packetID: packetID)), in: UInt64(packetID))
        }
        var failedPrimary = freed.failedPrimaries(7).failedPrimary(of: 1, replicated: [])
        #expect(failedPrimary.messages.count == 1_000)
        #expect(failedPrimary.retransmittedMessage(2_500)?.batch == 2_500)
        #expect(failedPrimary.retransmittedMessage(1)?.batch == 2_000)
        var unknown = FreedIdentifiers(after: .max).failedPrimaries(7).failedPrimary(of: 1, replicated: [3])
        #expect(unknown.retransmittedMessage(3)?.isReplicated == true)
        #expect(unknown.retransmittedMessage(4) == nil)
    }

    @Test(
        "a replica still remembers when a QoS 2 packet identifier became free after many other sessions have ended",
        arguments: [false, true]
    )
    func endedSessions(removesAllRows: Bool) {
        var freed = FreedIdentifiers(after: 0)
        freed.note(.delete(.receipt(session: 1, packetID: 5)), in: 2)
        for number in 2...UInt64(FreedIdentifiers.countMax + 10) {
            freed.note(.delete(.receipt(session: number, packetID: 1)), in: number)
            freed.note(removesAllRows ? .deleteSession(number) : .delete(.session(number)), in: number)
        }
        var failedPrimary = freed.failedPrimaries(7).failedPrimary(of: 1, replicated: [])
        #expect(failedPrimary.retransmittedMessage(5)?.batch == 2)
        #expect(failedPrimary.retransmittedMessage(6)?.batch == 0)
    }

    // MARK: With a broker

    @Test("a QoS 2 message from a failed node is not delivered again when it is resent through another node")
    func known() async throws {
        try await TestBroker.run { broker in
            let dead = try await broker.attachPeer("a")
            let other = try await broker.attachPeer("b")
            var clients: [TestClient] = []
            for index in 0..<3 {
                let client = try await broker.connect("s\(index)")
                try await client.subscribe("t", .exactlyOnce)
                clients.append(client)
            }
            try await dead.publish("t", "1", qos: .exactlyOnce, origin: self.first())
            try await other.publish("t", "1", qos: .exactlyOnce, origin: self.retransmitted())
            // Message 2 never came from the failed node. Message 3 is a new one that reuses the first identifier.
            try await other.publish("t", "2", qos: .exactlyOnce, origin: self.retransmitted(packetID: 6))
            try await other.publish("t", "3", qos: .exactlyOnce, origin: self.retransmitted(after: 11))
            for client in clients {
                for payload in ["1", "2", "3"] {
                    #expect(try await String(buffer: client.nextMessage().payload) == payload)
                }
            }
        }
    }

    @Test(
        "a message that a peer redirects after a failover reaches a QoS 1 subscriber, but not a QoS 0 subscriber",
        arguments: [QoS.atMostOnce, .atLeastOnce]
    )
    func redirected(qos: QoS) async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("a")
            let client = try await broker.connect("s")
            try await client.subscribe("t", qos)
            let mark = Redirection(failedPrimary: 7).encoded.withUnsafeReadableBytes { MessageOrigin($0) }
            try await peer.publish("t", "redirected", origin: mark)
            try await peer.publish("t", "live")
            let first = try await String(buffer: client.nextMessage().payload)
            #expect(first == (qos == .atMostOnce ? "live" : "redirected"))
        }
    }

    @Test(
        "a QoS 2 message resent through another node is not duplicated even if the subscriber has subscribed again",
        arguments: ["t", "#", "other"]
    )
    func subscribesAgain(filter: String) async throws {
        try await TestBroker.run { broker in
            let dead = try await broker.attachPeer("a")
            let other = try await broker.attachPeer("b")
            let client = try await broker.connect("s")
            try await client.subscribe("t", .exactlyOnce)
            try await dead.publish("t", "1", qos: .exactlyOnce, origin: self.first())
            #expect(try await String(buffer: client.nextMessage().payload) == "1")
            try await client.subscribe(filter, .exactlyOnce)
            try await other.publish("t", "1", qos: .exactlyOnce, origin: self.retransmitted())
            try await other.publish("t", "2", qos: .exactlyOnce, origin: self.retransmitted(packetID: 6))
            #expect(try await String(buffer: client.nextMessage().payload) == "2")
        }
    }

    @Test(
        "a client that subscribes after a QoS 2 message is first published receives it when it is resent",
        arguments: [false, true]
    )
    func newSubscriber(isApplication: Bool) async throws {
        try await TestBroker.run { broker in
            let dead = try await broker.attachPeer("a")
            let other = try await broker.attachPeer("b")
            let client = try await broker.connect("s")
            try await client.subscribe("other", .exactlyOnce)
            try await dead.publish("t", "1", qos: .exactlyOnce, origin: self.first())
            let messages = isApplication ? try await broker.broker.messages(matching: "t") : nil
            if !isApplication { try await client.subscribe("t", .exactlyOnce) }
            try await other.publish("t", "1", qos: .exactlyOnce, origin: self.retransmitted())
            try await other.publish("t", "2", qos: .exactlyOnce, origin: self.retransmitted(packetID: 6))
            guard let messages else {
                for payload in ["1", "2"] {
                    #expect(try await String(buffer: client.nextMessage().payload) == payload)
                }
                return
            }
            var texts: [String] = []
            for await message in messages.prefix(2) { texts.append(message.text) }
            #expect(texts == ["1", "2"])
        }
    }
}
