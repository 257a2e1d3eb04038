import Protocol
import Synchronization
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

/// Tests what replicas receive from a storage, and which acknowledgements wait for them.
@Suite("Storage replication")
struct StorageReplicationTests {
    private func configuration(_ storage: any Storage) -> BrokerConfiguration {
        .test {
            $0.storage = .custom(storage)
            $0.systemInterval = .zero
        }
    }

    /// Runs a test with a writer that has replicas from the start.
    private func run(_ replication: TestReplication, _ body: (WriterBench) async throws -> Void) async throws {
        try await WriterBench.run { bench async throws in
            // The writer does not finish while the replicas are held.
            defer { replication.release() }
            bench.writer.setReplication(replication, after: 0, bootEpoch: 1)
            try await body(bench)
        }
    }

    private func receipt(_ number: UInt16) -> StorageChange {
        .put(.receipt(Stored.Receipt(session: 1, packetID: number)))
    }

    // MARK: Acknowledgements

    @Test(
        "a message for a persistent session is acknowledged once it is replicated",
        arguments: [QoS.atLeastOnce, .exactlyOnce]
    )
    func acknowledged(qos: QoS) async throws {
        let replication = TestReplication()
        try await TestBroker.run(self.configuration(MemoryStorage())) { broker async throws in
            defer { replication.release() }
            broker.broker.setStorageReplication(replication, epoch: 1)
            let subscriber = try await broker.connect("s", isPersistent: true)
            try await subscriber.subscribe("t", qos)
            try await subscriber.disconnect()
            let publisher = try await broker.connect("p")
            replication.hold()
            try await publisher.send(.message("t", "x", qos, id: 1))
            let hasMessage = try await eventually {
                replication.batches.contains { batch in
                    batch.changes.contains { if case .put(.message) = $0 { true } else { false } }
                }
            }
            #expect(hasMessage)
            try await publisher.expectNothing()
            replication.release()
            try await publisher.expect(.ack(Ack(qos == .atLeastOnce ? .pubAck : .pubRec, packetID: 1)))
        }
    }

    @Test("while replicas have not confirmed a write, later writes are not acknowledged but reads still complete")
    func order() async throws {
        let replication = TestReplication()
        try await self.run(replication) { bench async throws in
            replication.hold()
            bench.submit(1, [.enqueue(.test(message: 5), record: [7])])
            #expect(try await eventually { replication.batches.count == 1 })
            let found = Mutex<[[UInt8]]>([])
            let read = TailRead(session: 1, after: 0, countMax: 10, bytesMax: 1000) { messages in
                found.withLock { $0 = messages.map(\.record) }
            }
            bench.submit(2, [.put(.retained("t", "x", stamp: 5))], reads: [read])
            #expect(try await eventually { found.withLock { $0 } == [[7]] })
            #expect(bench.acknowledgements(to: 1).isEmpty)
            #expect(bench.acknowledgements(to: 2).isEmpty)
            replication.release()
            #expect(
                try await eventually {
                    bench.acknowledgements(to: 1) == [true] && bench.acknowledgements(to: 2) == [true]
                }
            )
            #expect(replication.batches.count == 1)
        }
    }

    @Test(
        "a storage write that no replica confirms is reported as failed, as are later writes until a replica confirms"
    )
    func refused() async throws {
        let replication = TestReplication()
        try await self.run(replication) { bench async throws in
            replication.hold()
            bench.submit(1)
            #expect(try await eventually { replication.batches.count == 1 })
            replication.release(isReplicated: false)
            #expect(try await eventually { bench.acknowledgements(to: 1) == [false] })
            replication.hold()
            bench.submit(2, [.put(.retained("t", "x", stamp: 5))])
            #expect(try await eventually { replication.batches.last == StoredBatch(number: 2, changes: []) })
            replication.release(isReplicated: false)
            #expect(try await eventually { bench.acknowledgements(to: 2) == [false] })
            bench.submit(3, [.put(.retained("t", "y", stamp: 6))])
            bench.submit(4, [.put(.retained("t", "z", stamp: 7))])
            #expect(
                try await eventually {
                    bench.acknowledgements(to: 3) == [true] && bench.acknowledgements(to: 4) == [true]
                }
            )
            #expect(replication.batches.count <= 4)
        }
    }

    // MARK: Batches

    @Test("replication batches are numbered without gaps and exclude data that is not replicated")
    func batches() async throws {
        let replication = TestReplication()
        try await self.run(replication) { bench async throws in
            let position = PeerPosition(name: "n", epoch: 1, stream: 2, sequence: 3).setting
            let submissions: [[JournalEntry]] = [
                [.put(.retained("t", "x", stamp: 5)), .put(.setting(Stored.Setting(name: "name", value: "n")))],
                [.put(.receipt(Stored.Receipt(session: 1, packetID: 1))), .put(.retained("t", "y", stamp: 6))],
                [.put(.setting(position)), .deleteRetained(topic: Array("t".utf8), stamp: 6)],
                [.deleteSession(1)],
            ]
            for (number, entries) in submissions.enumerated() {
                bench.submit(UInt64(number), entries)
                #expect(try await eventually { bench.acknowledgements(to: UInt64(number)) == [true] })
            }
            let changes = [self.receipt(1), .put(.setting(position)), .deleteSession(1)]
            #expect(
                replication.batches == changes.enumerated().map { StoredBatch(number: UInt64($0 + 1), changes: [$1]) }
            )
            let stored = BatchPosition(bootEpoch: 1, number: 3, acknowledged: 2).setting
            #expect(try await bench.storage.all(.settings).contains(.setting(stored)))
        }
    }

    @Test("a storage write produces a replication batch only once it succeeds")
    func failure() async throws {
        let replication = TestReplication()
        try await self.run(replication) { bench async throws in
            bench.storage.error = .full(reason: "test")
            bench.submit(1)
            #expect(try await eventually { bench.acknowledgements(to: 1) == [false] && bench.storage.attempts > 2 })
            #expect(replication.batches.isEmpty)
            bench.storage.error = nil
            #expect(
                try await eventually { replication.batches == [StoredBatch(number: 1, changes: [self.receipt(1)])] }
            )
        }
    }

    @Test("the storage writer finishes only after the replicas have the last batch")
    func end() async throws {
        let replication = TestReplication()
        replication.hold()
        let bench = WriterBench(.always)
        bench.writer.setReplication(replication, after: 0, bootEpoch: 1)
        bench.submit(1)
        bench.writer.finish()
        let isOver = CutoverTests.Flag()
        let task = Task {
            await bench.work()
            isOver.set()
        }
        #expect(try await eventually { replication.batches.count == 1 })
        #expect(!isOver.isSet)
        #expect(bench.acknowledgements(to: 1).isEmpty)
        replication.release()
        await task.value
        #expect(bench.acknowledgements(to: 1) == [true])
    }

    @Test("a broker's replicas are complete after it stops, and its last replication batch number survives restarts")
    func nextBrokers() async throws {
        let storage = MemoryStorage()
        let replication = TestReplication()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            #expect(broker.broker.lastStoredBatch == 0)
            broker.broker.setStorageReplication(replication, epoch: 1)
            let subscriber = try await broker.connect("s", isPersistent: true)
            try await subscriber.subscribe("#", .exactlyOnce)
            try await subscriber.disconnect()
            let publisher = try await broker.connect("p", isPersistent: true)
            for number in 0..<20 {
                try await publisher.publish("t", "x", number % 2 == 0 ? .atLeastOnce : .exactlyOnce, retain: number > 9)
            }
            try await publisher.send(.message("t", "x", .exactlyOnce, id: 1000))
            try await publisher.expect(.ack(Ack(.pubRec, packetID: 1000)))
        }
        #expect(try await storage.all(.deliveries).count == 21)
        #expect(try await replication.isReplica(of: storage))
        let last = try #require(replication.batches.last?.number)
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            #expect(broker.broker.lastStoredBatch == last)
        }
        // The second broker ran without replicas, so it skipped a batch number to mark the first broker's replicas as
        // stale.
        let later = TestReplication()
        try await TestBroker.run(self.configuration(storage)) { broker async throws in
            #expect(broker.broker.lastStoredBatch == last + 1)
            broker.broker.setStorageReplication(later, epoch: 2)
            try await broker.connect("q", isPersistent: true).subscribe("t")
        }
        #expect(try #require(later.batches.first?.number) > last + 1)
    }

    // MARK: Pages

    @Test("the storage writer reads the pages that fill a replica one at a time, even if nothing is being written")
    func pages() async throws {
        let replication = TestReplication(pageOf: 2)
        let bench = WriterBench(.always)
        let receipts = (1...5).map { self.receipt($0) }
        try await bench.storage.write(receipts, isDurable: true)
        bench.writer.setReplication(replication, after: 0, bootEpoch: 1)
        let task = Task { await bench.work() }
        // The first page carries the number of the last replication batch.
        for count in 1...5 {
            #expect(try await eventually { replication.pageCount == count })
            #expect(replication.isFilled == (count == 5))
            replication.resume()
            bench.writer.wake()
        }
        #expect(try await replication.isReplica(of: bench.storage))
        bench.writer.finish()
        await task.value
    }

    @Test("reading pages to fill a replica causes no storage write")
    func onlyReading() async throws {
        let replication = TestReplication(pageOf: 2)
        try await WriterBench.run(.every(.milliseconds(0))) { bench async throws in
            bench.writer.setReplication(replication, after: 0, bootEpoch: 1)
            #expect(try await eventually { replication.pageCount == 1 })
            let attempts = bench.storage.attempts
            replication.resume()
            bench.writer.wake()
            #expect(try await eventually { replication.isFilled })
            #expect(bench.storage.attempts == attempts)
        }
    }

    @Test("copying a table to a new replica finishes even if rows are constantly appended to the table")
    func growing() async throws {
        let replication = TestReplication(pageOf: 100)
        let bench = WriterBench(.always)
        try await bench.storage.write([self.receipt(1)], isDurable: true)
        bench.writer.setReplication(replication, after: 0, bootEpoch: 1)
        let task = Task { await bench.work() }
        for count in 1...3 {
            #expect(try await eventually { replication.pageCount == count })
            #expect(replication.isFilled == (count == 3))
            try await bench.storage.write([self.receipt(UInt16(1 + count))], isDurable: true)
            replication.resume()
            bench.writer.wake()
        }
        bench.writer.finish()
        await task.value
    }

    @Test(
        "a replica that is filled while the primary's storage keeps changing ends up equal to that storage",
        arguments: 1...8
    )
    func filling(seed: UInt64) async throws {
        let replication = TestReplication(pageOf: 15)
        try await WriterBench.run { bench async throws in
            var journal = RandomJournal(seed: seed)
            bench.submit(1, journal.next(500))
            #expect(try await eventually { bench.acknowledgements(to: 1) == [true] })
            bench.writer.setReplication(replication, after: 0, bootEpoch: 1)
            var number: UInt64 = 1
            while !replication.isFilled {
                let pageCount = replication.pageCount
                number += 1
                bench.submit(number, journal.next(6))
                replication.resume()
                bench.writer.wake()
                try #require(try await eventually { replication.isFilled || replication.pageCount > pageCount })
            }
            #expect(replication.pageCount > 10)
            bench.submit(number + 1, journal.next(50))
            #expect(try await eventually { bench.acknowledgements(to: number + 1) == [true] })
            // Deleting the tails of ended sessions may not have finished yet.
            #expect(try await eventually { try await replication.isReplica(of: bench.storage) })
        }
    }
}
