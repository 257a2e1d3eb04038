import NIOCore
import Protocol
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

/// Tests QoS 2 messages that a broker has accepted, and that their publishers resend after it has crashed.
@Suite("QoS 2 messages that are resent after a restart")
struct StoredReceiptTests {
    private func configuration(_ storage: any Storage) -> BrokerConfiguration {
        .test {
            $0.storage = .custom(storage)
            $0.systemInterval = .zero
        }
    }

    /// A snapshot of the storage, as a crash would leave it.
    private func left(by storage: MemoryStorage) async throws -> MemoryStorage {
        var all: [StoredValue] = []
        for table in StorageTable.allCases { all += try await storage.all(table) }
        let left = MemoryStorage()
        try await left.write(all.map { .put($0) }, isDurable: true)
        return left
    }

    private func receipts(_ storage: MemoryStorage) async throws -> [UInt16] {
        try await storage.all(.receipts).compactMap { value in
            guard case .receipt(let receipt) = value else { return nil }
            return receipt.packetID
        }
    }

    private func acknowledgement(_ packetID: UInt16) -> Packet { .ack(Ack(.pubRec, packetID: packetID)) }

    @Test("a QoS 2 message resent after a restart is forwarded to peers that had not confirmed it, but delivered once")
    func unconfirmed() async throws {
        let storage = MemoryStorage()
        var left = MemoryStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            let peer = try await broker.attachPeer("b", confirms: false)
            try await peer.subscribe("t", isPersistent: true)
            let subscriber = try await broker.connect("s", isPersistent: true)
            try await subscriber.subscribe("t", .exactlyOnce)
            try await subscriber.disconnect()
            let publisher = try await broker.connect("p", isPersistent: true)
            for id in 1...3 as ClosedRange<UInt16> {
                try await publisher.send(.message("t", "\(id)", .exactlyOnce, id: id))
            }
            #expect(try await eventually { try await self.receipts(storage) == [1, 2, 3] })
            try await publisher.expectNothing()
            left = try await self.left(by: storage)
        }
        try await TestBroker.run(self.configuration(left)) { broker async throws in
            let peer = try await broker.attachPeer("b", confirms: false)
            try await peer.subscribe("t", isPersistent: true)
            let publisher = try await broker.reconnect("p")
            for id in 1...3 as ClosedRange<UInt16> {
                try await publisher.send(.message("t", "\(id)", .exactlyOnce, dup: true, id: id))
            }
            #expect(try await eventually { try await peer.records().map(\.payload) == ["1", "2", "3"] })
            try await publisher.expectNothing()
            try await peer.confirm(3)
            for id in 1...3 as ClosedRange<UInt16> { try await publisher.expect(self.acknowledgement(id)) }
            // The peer has now confirmed the message, so another repetition is not forwarded.
            try await publisher.send(.message("t", "1", .exactlyOnce, dup: true, id: 1))
            try await publisher.expect(self.acknowledgement(1))
            #expect(try await peer.records().count == 3)
            let subscriber = try await broker.reconnect("s") { $0.receiveMaximum = 1 }
            for id in 1...3 { try await subscriber.expectMessage("t", "\(id)", .exactlyOnce) }
            try await subscriber.expectNothing()
        }
    }

    @Test(
        "a resent QoS 2 message is not forwarded again if peers confirmed it while its publisher was offline",
        arguments: [false, true]
    )
    func clientOffline(isLate: Bool) async throws {
        let storage = MemoryStorage()
        var left = MemoryStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            let peer = try await broker.attachPeer("b", confirms: !isLate)
            try await peer.subscribe("t", isPersistent: true)
            let publisher = try await broker.connect("p", isPersistent: true)
            try await publisher.send(.message("t", "x", .exactlyOnce, id: 7))
            if isLate {
                #expect(try await eventually { try await self.receipts(storage) == [7] })
                try await publisher.disconnect()
                #expect(try await self.receipts(storage) == [7])
                try await peer.confirm(1)
            } else {
                try await publisher.expect(self.acknowledgement(7))
                try await publisher.disconnect()
            }
            #expect(try await eventually { try await self.receipts(storage) == [0, 7] })
            left = try await self.left(by: storage)
        }
        try await TestBroker.run(self.configuration(left)) { broker async throws in
            let peer = try await broker.attachPeer("b")
            try await peer.subscribe("t", isPersistent: true)
            let publisher = try await broker.reconnect("p")
            try await publisher.send(.message("t", "x", .exactlyOnce, dup: true, id: 7))
            try await publisher.expect(self.acknowledgement(7))
            #expect(try await peer.records().isEmpty)
            // A new receipt removes the entry with identifier 0, which records that the peers have all the messages.
            try await publisher.send(.message("t", "y", .exactlyOnce, id: 8))
            try await publisher.expect(self.acknowledgement(8))
            #expect(try await self.receipts(left) == [7, 8])
            for id in [7, 8] as [UInt16] {
                try await publisher.send(.ack(Ack(.pubRel, packetID: id)))
                try await publisher.expect(.ack(Ack(.pubComp, packetID: id)))
            }
            #expect(try await self.receipts(left).isEmpty)
        }
    }

    @Test("a retained QoS 2 message resent after a restart is forwarded as retained unless a newer one has replaced it")
    func retained() async throws {
        let storage = MemoryStorage()
        var left = MemoryStorage()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            let peer = try await broker.attachPeer("b", confirms: false)
            for group in ["$share/here/t", "$share/there/t"] {
                try await peer.join(group, online: 1, isPersistent: true)
            }
            let member = try await broker.connect("m", isPersistent: true)
            try await member.subscribe("$share/here/t", .exactlyOnce)
            let publisher = try await broker.connect("p", isPersistent: true)
            for (index, topic) in ["t", "r", "old"].enumerated() {
                let id = UInt16(index + 1)
                try await publisher.send(.message(topic, "x", .exactlyOnce, retain: topic != "t", id: id))
            }
            #expect(try await eventually { try await self.receipts(storage) == [1, 2, 3] })
            left = try await self.left(by: storage)
        }
        try await TestBroker.run(self.configuration(left)) { broker async throws in
            try await broker.connect("o").publish("old", "new", retain: true)
            let peer = try await broker.attachPeer("b")
            for group in ["$share/here/t", "$share/there/t"] {
                try await peer.join(group, online: 1, isPersistent: true)
            }
            try await peer.subscribe("old", isPersistent: true)
            let publisher = try await broker.reconnect("p")
            for (index, topic) in ["t", "r", "old"].enumerated() {
                let id = UInt16(index + 1)
                try await publisher.send(.message(topic, "x", .exactlyOnce, retain: topic != "t", dup: true, id: id))
                try await publisher.expect(self.acknowledgement(id))
            }
            let records = try await peer.records()
            #expect(records.map(\.topic) == ["t", "r", "old"])
            // The other group is omitted, because its connected local member already got the message.
            #expect(records.first?.groups == ["$share/there/t"])
            #expect(records.map(\.retain) == [false, true, false])
            #expect(records.map(\.hasStamp) == [false, true, false])
        }
    }

    @Test(
        "a publisher's session is not sent to another node until peers have confirmed the QoS 2 messages it published"
    )
    func migratedSession() async throws {
        try await TestBroker.run { broker in
            let peer = try await broker.attachPeer("b", confirms: false)
            try await peer.subscribe("t", isPersistent: true)
            let publisher = try await broker.connect("p", isPersistent: true)
            try await publisher.send(.message("t", "x", .exactlyOnce, id: 1))
            #expect(try await eventually { try await peer.records().count == 1 })
            let cutover = CutoverTests()
            let outgoing = try #require(try await cutover.fence("p", at: broker))
            let flag = CutoverTests.Flag()
            async let image = {
                defer { flag.set() }
                return try await outgoing.capture()
            }()
            try await broker.connect("o").expectNothing()
            #expect(!flag.isSet)
            try await peer.confirm(1)
            let state = SessionImage.decode(try await image, subscribed: SessionState(), nowMilliseconds: 5)
            #expect(state?.received.all == [1])
        }
    }

    @Test("a migrating session omits the packet identifiers of incoming QoS 2 messages that peers have not confirmed")
    func nextNode() {
        var state = SessionState()
        for id in 1...3 as ClosedRange<UInt16> { _ = state.received.insert(id) }
        _ = state.unconfirmed.insert(2)
        let image = SessionImage.encode(state, nowMilliseconds: 5)
        let migrated = SessionImage.decode(image, subscribed: SessionState(), nowMilliseconds: 5)
        #expect(migrated?.received.all == [1, 3])
    }
}
