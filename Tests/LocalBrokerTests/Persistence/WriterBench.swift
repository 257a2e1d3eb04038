import Logging
import Synchronization

@testable import DunlinStorage
@testable import LocalBroker

/// Runs a storage writer, and records the results of its tickets.
final class WriterBench: Sendable {
    let storage = FaultyStorage()
    let writer: StorageWriter
    private let reported = Mutex<[(number: UInt64, isStored: Bool)]>([])

    init(_ sync: StorageSync) {
        var logger = Logger(label: "test")
        logger.logLevel = .critical
        self.writer = StorageWriter(
            storage: self.storage,
            sync: sync,
            shards: 1,
            retryTime: .milliseconds(1),
            logger: logger
        )
    }

    static func run(_ sync: StorageSync = .always, _ body: (WriterBench) async throws -> Void) async throws {
        let bench = WriterBench(sync)
        let task = Task { await bench.work() }
        try await body(bench)
        bench.storage.release()
        bench.writer.finish()
        await task.value
    }

    func work() async {
        await self.writer.run { tickets, isStored in
            self.reported.withLock { reported in reported += tickets.map { ($0.number, isStored) } }
        }
    }

    /// Submits entries with a ticket. If there are none, it submits a receipt.
    func submit(_ number: UInt64, _ entries: [JournalEntry] = [], reads: [TailRead] = []) {
        let receipt = JournalEntry.put(.receipt(Stored.Receipt(session: 1, packetID: UInt16(number))))
        let ticket = StorageWriter.Ticket(shard: 0, number: number)
        self.writer.submit(
            StorageSubmission(entries: entries.isEmpty ? [receipt] : entries, tickets: [ticket], reads: reads),
            from: 0
        )
    }

    func acknowledgements(to number: UInt64) -> [Bool] {
        self.reported.withLock { reported in reported.filter { $0.number == number }.map(\.isStored) }
    }

    func isStored(_ number: UInt64) async throws -> Bool {
        try await self.storage.all(.receipts).contains { $0.key == .receipt(session: 1, packetID: UInt16(number)) }
    }
}
