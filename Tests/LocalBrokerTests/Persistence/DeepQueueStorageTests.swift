import Protocol
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("Storage of deep queues")
struct DeepQueueStorageTests {
    @Test("MessageCounts reports when a message gains its first reference and when it loses its last")
    func counts() {
        var random = SplitMix64(seed: 1)
        var counts = MessageCounts()
        var model: [UInt64: Int] = [:]
        var mismatches = 0
        for _ in 0..<20_000 {
            let message: UInt64 = random.next() & 0x8000_0000_0000_1861
            let before: Int = model[message] ?? 0
            let adds: Bool = before == 0 || Bool.random(using: &random)
            let isFirstOrLast: Bool = adds ? counts.add(message) : counts.remove(message)
            let after: Int = adds ? before + 1 : before - 1
            let expected: Bool = min(before, after) == 0
            model[message] = after
            if isFirstOrLast != expected { mismatches += 1 }
        }
        for (message, count) in model {
            for _ in 0..<count { _ = counts.remove(message) }
        }
        #expect(mismatches == 0)
        #expect(counts.entryCount == 0)
        for number in UInt64(0)..<6_400 { counts.add(number << 6) }
        #expect(counts.entryCount == 100)
    }

    @Test("stored deliveries of a missing session are deleted in pages, and that session's number is not reused")
    func orphans() async throws {
        let storage = FaultyStorage()
        var changes: [StorageChange] = []
        for number in UInt64(1)...2_500 {
            changes.append(.put(StorageSamples.value(.messages, number)))
            changes.append(.put(StorageSamples.value(.deliveries, number, of: 1)))
        }
        try await storage.inner.write(changes, isDurable: false)
        let configuration = BrokerConfiguration.test { $0.storage = .custom(storage) }
        try await TestBroker.run(configuration) { broker async throws in
            let client = try await broker.connect("c", isPersistent: true)
            try await client.subscribe("t", .atLeastOnce)
            #expect(try await eventually { try await storage.inner.all(.messages).isEmpty })
            #expect(try await storage.inner.all(.deliveries).isEmpty)
            let session: UInt64? = try await storage.inner.all(.sessions).first?.key.session
            #expect(session == 2)
        }
        let largest: Int = storage.writes.map(\.count).max() ?? 0
        #expect(largest < 2_100)
    }

    @Test("a requested storage sync covers earlier writes, and is retried after a failure")
    func requestedSync() async throws {
        try await WriterBench.run(.os) { bench async throws in
            bench.submit(1)
            #expect(try await eventually { bench.acknowledgements(to: 1) == [true] })
            #expect(bench.storage.durableWrites == 0)
            bench.storage.error = .failed(reason: "test")
            bench.writer.requestSync()
            #expect(try await eventually { bench.writer.isFailing })
            bench.storage.error = nil
            bench.submit(2)
            #expect(try await eventually { bench.acknowledgements(to: 2) == [true] })
            #expect(bench.storage.durableWrites == 1)
        }
    }

    @Test("in a promoted replica, writes go to the change log, but deleting a message commits them to the database")
    func promotedReplicaLogs() async throws {
        try await TemporaryDirectory.with { directory in
            let storage = try await SQLiteStorage.openShrinkable(directory: directory)
            await storage.startShrinking()
            try await storage.write([.put(.message(Stored.Message(number: 1, record: [7])))], isDurable: true)
            try await storage.write([.deleteSession(1)], isDurable: true)
            #expect(try await storage.withChangeLog { log, _ in log.overlay.count } > 0)
            try await storage.write([.delete(.message(1))], isDurable: true)
            #expect(try await storage.withChangeLog { log, _ in log.overlay.count } == 0)
            try await storage.close()
        }
    }

    @Test("large stored messages are read a few at a time, and deleting them shrinks a promoted replica's database")
    func largeMessages() async throws {
        try await TemporaryDirectory.with { directory in
            let storage = try await SQLiteStorage.openShrinkable(directory: directory)
            await storage.startShrinking()
            let record = [UInt8](repeating: 7, count: 1 << 20)
            for number in UInt64(1)...12 {
                try await storage.write(
                    [.put(.message(Stored.Message(number: number, record: record)))],
                    isDurable: false
                )
            }
            let count: Int = try await storage.read(.messages, after: nil, limit: 100).count
            #expect(count == 8)
            for number in UInt64(1)...11 { try await storage.write([.delete(.message(number))], isDurable: false) }
            let size: Int = FileCopy.size(of: directory + "/" + SQLiteStorage.fileName)
            #expect(size < 6_000_000)
            let isIntact: Bool = try await storage.messages([12]).first?.record == record
            #expect(isIntact)
            try await storage.close()
        }
    }
}
