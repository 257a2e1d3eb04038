import NIOCore
import Protocol
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("A shard's journal")
struct ShardJournalTests {
    /// Drives a shard within one task of its loop, during which its clock stands still and no deferral expires.
    private final class Driver {
        let peer: TestPeer
        let shard: Shard
        /// The link sequence numbers that have been acknowledged to the peer.
        var released: [UInt64] = []
        private var sequence: UInt64 = 0

        init(_ peer: TestPeer) {
            self.peer = peer
            self.shard = peer.broker.linkShard
        }

        func session(_ name: String) throws -> Session { try #require(self.shard.sessions[ClientID(text: name)]) }

        func receive(for name: String, _ qos: QoS = .atLeastOnce) {
            self.sequence += 1
            let position = PeerPosition(name: "b", epoch: 1, stream: 1, sequence: self.sequence)
            var records = ByteBuffer()
            withMessage(topic: name, qos: qos) { MessageRecord.appendWithLength($0, qos: qos, to: &records) }
            _ = records.withUnsafeReadableBytes {
                self.peer.broker.publishFromPeer(self.peer.slot, $0, position: position) {
                    self.released.append(position.sequence)
                }
            }
            self.shard.journal.submit()
        }

        func acknowledge(by name: String) throws {
            let session = try self.session(name)
            let packetID = session.state.queue.entry(0).packetID
            let message = session.state.queue.finishFirst(packetID)
            self.shard.journal.storeFinished(try #require(message), of: session)
            self.shard.journal.acknowledgeDelivered()
            self.shard.journal.submit()
        }
    }

    /// The number of deliveries written so far, and the stored link position.
    private struct Progress: Equatable {
        var deliveries = 0
        var position: UInt64 = 0
    }

    private func configuration(_ storage: FaultyStorage, shards: Int) -> BrokerConfiguration {
        .test {
            $0.storage = .custom(storage)
            $0.systemInterval = .zero
            $0.shards = shards
        }
    }

    /// Runs a broker with the subscribers "fast" and "slow". Returns the progress after each write, including the last.
    ///
    /// - Parameter expected: the progress that must be stored before the broker is stopped.
    private func run(
        until expected: Progress? = nil,
        _ body: @escaping @Sendable (Driver) throws -> Void
    ) async throws -> [Progress] {
        let storage = FaultyStorage()
        try await TestBroker.run(self.configuration(storage, shards: 1)) { broker in
            let peer = try await broker.attachPeer("b")
            var clients: [TestClient] = []
            for name in ["fast", "slow"] {
                let client = try await broker.connect(name, isPersistent: true)
                try await client.subscribe(name)
                clients.append(client)
            }
            // An unconfirmed write from the setup would delay the link acknowledgements.
            await withCheckedContinuation { (continuation: CheckedContinuation<Void, Never>) in
                peer.broker.linkLoop.execute { peer.broker.linkShard.journal.whenStored { continuation.resume() } }
            }
            try await broker.broker.linkLoop.submit {
                let driver = Driver(peer)
                let fast = try driver.session("fast")
                fast.roundTrip.beginSample(of: 1, now: .distantPast)
                fast.roundTrip.endSample(now: .distantPast)
                // Changes from a tick that is still running must not affect the test.
                driver.shard.journal.submit()
                try body(driver)
            }.get()
            if let expected {
                try await eventually("the changes are stored") { self.progress(of: storage).last == expected }
            }
            withExtendedLifetime(clients) {}
        }
        return self.progress(of: storage)
    }

    private func progress(of storage: FaultyStorage) -> [Progress] {
        var progress = Progress()
        return storage.writes.map { write in
            for case .put(let value) in write {
                if case .delivery = value { progress.deliveries += 1 }
                if case .setting(let setting) = value, let position = PeerPosition(setting) {
                    progress.position = position.sequence
                }
            }
            return progress
        }
    }

    @Test("a peer's message is acknowledged without a storage write once the subscriber has acknowledged it")
    func acknowledged() async throws {
        let progress = try await self.run { driver in
            driver.receive(for: "fast")
            driver.receive(for: "fast")
            #expect(driver.released.isEmpty)
            try driver.acknowledge(by: "fast")
            #expect(driver.released == [1])
            try driver.acknowledge(by: "fast")
            #expect(driver.released == [1, 2])
        }
        #expect(progress.last == Progress(deliveries: 0, position: 2))
    }

    @Test("a peer's stream position is stored even if no other write follows")
    func idlePosition() async throws {
        _ = try await self.run(until: Progress(deliveries: 0, position: 1)) { driver in
            driver.receive(for: "fast")
            try driver.acknowledge(by: "fast")
        }
    }

    @Test("a delivery to a slow subscriber is stored, but deliveries that a fast subscriber has acknowledged are not")
    func mixed() async throws {
        let progress = try await self.run { driver in
            for name in ["fast", "slow", "fast"] { driver.receive(for: name) }
            for _ in 0..<2 { try driver.acknowledge(by: "fast") }
            #expect(driver.released == [1])
        }
        #expect(progress.last == Progress(deliveries: 1, position: 3))
    }

    @Test("a peer's stored stream position does not advance past a message that has not been stored yet")
    func position() async throws {
        let progress = try await self.run { driver in
            for name in ["fast", "slow", "slow"] { driver.receive(for: name) }
        }
        #expect(progress.allSatisfy { $0.position == 0 || $0.deliveries == 3 })
        #expect(progress.last == Progress(deliveries: 3, position: 3))
    }

    @Test("a QoS 2 message from a peer is stored in the same write as earlier deliveries and the stream position")
    func exactlyOnce() async throws {
        let progress = try await self.run { driver in
            driver.receive(for: "fast")
            try driver.acknowledge(by: "fast")
            driver.receive(for: "fast")
            driver.receive(for: "fast", .exactlyOnce)
        }
        let complete = Progress(deliveries: 2, position: 3)
        #expect(progress.allSatisfy { $0 == Progress() || $0 == complete })
        #expect(progress.last == complete)
    }

    @Test("when a subscriber becomes slow, its deferred message is stored in the same write as its next message")
    func order() async throws {
        let progress = try await self.run { driver in
            driver.receive(for: "fast")
            try driver.session("fast").roundTrip = RoundTripEstimate()
            driver.receive(for: "fast")
        }
        #expect(progress.allSatisfy { $0.deliveries != 1 })
        #expect(progress.last == Progress(deliveries: 2, position: 2))
    }

    @Test("a subscriber's round-trip time is measured on a message whose storage write is not deferred")
    func learning() async throws {
        _ = try await self.run { driver in
            driver.receive(for: "slow")
            try driver.acknowledge(by: "slow")
            #expect(try driver.session("slow").roundTrip.value == .zero)
        }
    }

    @Test("a published will is deleted in the same storage write that queues it for the subscribers on all shards")
    func will() async throws {
        let storage = FaultyStorage()
        try await TestBroker.run(self.configuration(storage, shards: 3)) { broker async throws in
            for index in 0..<3 {
                let subscriber = try await broker.connect("s\(index)", isPersistent: true)
                try await subscriber.subscribe("w")
                try await subscriber.disconnect()
            }
            let will = Will(topic: "w", payload: [1], qos: .atLeastOnce, retain: false)
            let client = try await broker.connect("c", will: will)
            #expect(try await eventually { try await storage.all(.wills).count == 1 })
            try await client.abort()
            #expect(try await eventually { try await storage.all(.wills).isEmpty })
        }
        let write = storage.writes.first { $0.contains { if case .delete(.will) = $0 { true } else { false } } }
        let count = write?.count { if case .put(.delivery) = $0 { true } else { false } }
        #expect(count == 3)
    }
}
