import Synchronization
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

/// Tests batched writes and the results that their tickets get.
@Suite("Writing in batches")
struct StorageWriterTests {
    @Test("the storage writer acknowledges a submission once its changes are stored")
    func ticket() async throws {
        try await WriterBench.run { bench async throws in
            bench.submit(1)
            #expect(try await eventually { bench.acknowledgements(to: 1) == [true] })
            #expect(try await bench.isStored(1))
        }
    }

    @Test("submissions that arrive during a storage write are combined into the next write")
    func together() async throws {
        try await WriterBench.run { bench async throws in
            bench.storage.hold()
            bench.submit(1)
            #expect(try await eventually { bench.storage.heldCount == 1 })
            for number in 2...100 { bench.submit(UInt64(number)) }
            #expect(bench.acknowledgements(to: 2).isEmpty)
            bench.storage.release()
            #expect(try await eventually { bench.acknowledgements(to: 100) == [true] })
            #expect(bench.storage.writes.map(\.count) == [1, 99])
        }
    }

    @Test(
        "the storage writer reports a failed write to its submitter, and retries it until it succeeds",
        arguments: [StorageError.full(reason: "test"), .failed(reason: "test")]
    )
    func failure(error: StorageError) async throws {
        try await WriterBench.run { bench async throws in
            bench.storage.error = error
            bench.submit(1)
            #expect(try await eventually { bench.acknowledgements(to: 1) == [false] })
            #expect(try await eventually { bench.writer.statistics.failures > 2 })
            bench.storage.error = nil
            #expect(try await eventually { try await bench.isStored(1) })
            bench.submit(2)
            #expect(try await eventually { bench.acknowledgements(to: 2) == [true] })
            #expect(bench.acknowledgements(to: 1) == [false])
            #expect(bench.writer.statistics.failures > 2)
        }
    }

    @Test("pending changes are written before the storage writer finishes")
    func end() async throws {
        let bench = WriterBench(.os)
        bench.submit(1)
        bench.writer.finish()
        let reported = Mutex(false)
        await bench.writer.run { _, isStored in reported.withLock { $0 = isStored } }
        #expect(reported.withLock { $0 })
        #expect(bench.storage.durableWrites == 0)
    }

    @Test("a failing storage does not prevent the writer from finishing")
    func endAfterFailure() async throws {
        let bench = WriterBench(.always)
        bench.storage.error = .full(reason: "test")
        bench.submit(1)
        bench.writer.finish()
        await bench.writer.run { _, _ in }
        #expect(bench.storage.writes.isEmpty)
    }

    @Test("with interval sync, a write is acknowledged first and synced later")
    func interval() async throws {
        try await WriterBench.run(.every(.milliseconds(1))) { bench async throws in
            bench.submit(1)
            #expect(try await eventually { bench.acknowledgements(to: 1) == [true] && bench.storage.durableWrites > 0 })
        }
        let bench = WriterBench(.every(.milliseconds(3_600_000)))
        bench.submit(1)
        bench.writer.finish()
        let durableAtAcknowledgement = Mutex(-1)
        await bench.writer.run { _, _ in durableAtAcknowledgement.withLock { $0 = bench.storage.durableWrites } }
        #expect(durableAtAcknowledgement.withLock { $0 } == 0)
        #expect(bench.storage.durableWrites == 1)
    }
}
