import Logging
import NIOCore
import NIOEmbedded
import Synchronization
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

/// A running writer whose clock moves only when a test advances it.
private final class ManualWriter: Sendable {
    private static let retryTime = Duration.microseconds(1)

    let loop = NIOAsyncTestingEventLoop()
    let storage = FaultyStorage()
    let writer: StorageWriter

    private init(delay: Int) {
        var logger = Logger(label: "test")
        logger.logLevel = .critical
        self.writer = StorageWriter(
            storage: self.storage,
            sync: .always,
            shards: 2,
            delayMilliseconds: delay,
            retryTime: Self.retryTime,
            logger: logger
        )
    }

    static func run(delay: Int = 0, _ body: (ManualWriter) async throws -> Void) async throws {
        let bench = ManualWriter(delay: delay)
        let task = Task { await bench.writer.run(on: bench.loop) { _, _ in } }
        defer { bench.writer.finish() }
        try await body(bench)
        bench.writer.finish()
        await task.value
        // A testing loop that is shutting down would drop the pending cancellation of the timer and leak its promise.
        await bench.loop.run()
        await bench.loop.shutdownGracefully()
    }

    static func change(_ value: String) -> StorageChange { .put(.setting(Stored.Setting(name: "a", value: value))) }

    func submit(_ value: String, _ urgency: WriteUrgency = .lazy) {
        let entry = JournalEntry.put(.setting(Stored.Setting(name: "a", value: value)))
        self.writer.submit(StorageSubmission(entries: [entry], urgency: urgency), from: 0)
    }

    func writeSeparately(_ value: String) async throws {
        try await withCheckedThrowingContinuation { (continuation: CheckedContinuation<Void, any Error>) in
            self.writer.separateWrites.add(.init(changes: [Self.change(value)], continuation: continuation))
            self.writer.wake()
        }
    }

    /// Advances the clock by retry intervals, which are too short to add up to the deadline of a lazy write.
    func retry(until condition: @escaping @Sendable () -> Bool) async throws -> Bool {
        try await self.advance(by: TimeAmount(Self.retryTime), until: condition)
    }

    func advance(
        by step: TimeAmount = .milliseconds(100),
        until condition: @escaping @Sendable () -> Bool
    ) async throws -> Bool {
        try await eventually {
            await self.loop.advanceTime(by: step)
            return condition()
        }
    }
}

/// Requests a page until the test clears `wantsPage`, and counts how often the writer asks.
private final class PageRequester: StorageReplication {
    let acknowledged: UInt64? = 0
    let wantsPage = Atomic(true)
    let requests = Atomic(0)

    func onWritten(_ batch: StoredBatch, replicated: @escaping @Sendable (Bool) -> Void) async { replicated(true) }
    func onPage(_ values: [StoredValue], isLast: Bool) async {}

    func wantedPage() -> StorageRead? {
        self.requests.add(1, ordering: .relaxed)
        return self.wantsPage.load(ordering: .relaxed) ? StorageRead(table: .settings, after: nil, limit: 1) : nil
    }
}

@Suite("Lazy writes and the writer's timer")
struct LazyWriteTests {
    enum Trigger: CaseIterable {
        case ticket, group, read, sync, shutdown
    }

    @Test(
        "low-priority storage changes are combined into one write that has the latest value",
        arguments: Trigger.allCases
    )
    func flush(trigger: Trigger) async throws {
        try await ManualWriter.run { bench async throws in
            for value in 1...50 {
                bench.submit("\(value)")
                bench.writer.wake()
                await Task.yield()
            }
            #expect(bench.storage.attempts == 0)
            var other = StorageSubmission(entries: [], urgency: .lazy)
            switch trigger {
            case .ticket: other.tickets = [StorageWriter.Ticket(shard: 1, number: 1)]
            case .group:
                other.groups = [StorageGroup(number: 1, parts: 2)]
                bench.writer.submit(StorageSubmission(entries: [], groups: other.groups), from: 0)
            case .read: other.reads = [TailRead(session: 1, after: 0, countMax: 1, bytesMax: 1, reply: { _ in })]
            case .sync: bench.writer.requestSync()
            case .shutdown: bench.writer.finish()
            }
            bench.writer.submit(other, from: 1)
            #expect(try await eventually { bench.storage.writes == [[ManualWriter.change("50")]] })
            #expect(bench.storage.durableWrites == 1)
        }
    }

    @Test("low-priority changes are written after a delay even if no other write follows", arguments: [0, 300])
    func timer(delay: Int) async throws {
        try await ManualWriter.run(delay: delay) { bench async throws in
            for count in 1...3 {
                bench.submit("\(count)")
                #expect(try await bench.advance { bench.storage.writes.count == count })
            }
        }
    }

    @Test("low-priority changes are included in the retry of a write that found the disk full")
    func fullDisk() async throws {
        try await ManualWriter.run { bench async throws in
            bench.storage.error = .full(reason: "test")
            bench.submit("1", .immediate)
            #expect(try await eventually { bench.writer.isFailing })
            bench.submit("2")
            let attempts = bench.storage.attempts
            #expect(try await bench.retry { bench.storage.attempts > attempts + 1 })
            bench.storage.error = nil
            #expect(try await bench.retry { bench.storage.writes == [[ManualWriter.change("2")]] })
        }
    }

    @Test("a failed write to a custom storage is retried before any later write is accepted")
    func failedSeparateWrite() async throws {
        try await ManualWriter.run { bench async throws in
            bench.storage.error = .full(reason: "test")
            await #expect(throws: StorageError.full(reason: "test")) { try await bench.writeSeparately("1") }
            let recovery = Task { try await bench.retry { bench.storage.error == nil && !bench.writer.isFailing } }
            await #expect(throws: StorageError.failed(reason: "an earlier write is still being retried")) {
                try await bench.writeSeparately("2")
            }
            bench.storage.error = nil
            #expect(try await recovery.value)
            try await bench.writeSeparately("3")
            #expect(bench.storage.writes == [[ManualWriter.change("1")], [ManualWriter.change("3")]])
        }
    }

    @Test("reading pages for a replica does not make the storage writer flush its postponed changes early")
    func replicaReads() async throws {
        try await ManualWriter.run { bench async throws in
            let replication = PageRequester()
            bench.writer.setReplication(replication, after: 0, bootEpoch: 1)
            // The first write stores the replication position.
            #expect(try await eventually { bench.storage.writes.count == 1 })
            bench.submit("1", .background)
            replication.requests.store(0, ordering: .relaxed)
            #expect(try await eventually { replication.requests.load(ordering: .relaxed) > 20 })
            replication.wantsPage.store(false, ordering: .relaxed)
            #expect(bench.storage.writes.count == 1)
            #expect(try await bench.advance { bench.storage.writes.count == 2 })
        }
    }

    @Test("the storage writer stops retrying a failed page read once no replica needs the page")
    func abandonedRead() async throws {
        try await ManualWriter.run { bench async throws in
            let replication = PageRequester()
            bench.storage.readError = .failed(reason: "test")
            bench.writer.setReplication(replication, after: 0, bootEpoch: 1)
            #expect(try await bench.advance { bench.storage.failedReads > 1 })
            replication.wantsPage.store(false, ordering: .relaxed)
            replication.requests.store(0, ordering: .relaxed)
            for _ in 0..<200 { await bench.loop.advanceTime(by: .seconds(1)) }
            let requests = replication.requests.load(ordering: .relaxed)
            #expect(requests < 20)
        }
    }

    @Test(
        "an immediate wake-up reaches the storage writer even if the event loop of its timer is not running",
        .timeLimit(.minutes(5))
    )
    func immediateWakeUp() async {
        let loop = NIOAsyncTestingEventLoop()
        let alarm = WriterAlarm()
        alarm.set(.distantPast, on: loop)
        alarm.wake(by: .distantPast)
        for await _ in alarm.wakeUps { break }
        await loop.shutdownGracefully()
    }

    @Test("a task on the storage thread runs on that thread's event loop, and is woken by the storage writer's timer")
    func thread() async {
        await StorageThread.run { loop in
            #expect(loop.inEventLoop && BlockingTask.isCurrent)
            let alarm = WriterAlarm()
            alarm.set(loop.now + .hours(1), on: loop)
            alarm.set(loop.now + .milliseconds(1), on: loop)
            for await _ in alarm.wakeUps { break }
            #expect(loop.inEventLoop)
        }
    }
}
