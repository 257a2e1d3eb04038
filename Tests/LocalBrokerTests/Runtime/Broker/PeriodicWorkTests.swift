import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Periodic work")
struct PeriodicWorkTests {
    @Test("stopping periodic work waits for a run in progress to finish")
    func stop() async throws {
        let work = PeriodicWork()
        let counts = Mutex((begun: 0, ended: 0))
        work.add(every: .milliseconds(1)) {
            counts.withLock { $0.begun += 1 }
            for _ in 0..<10 { await Task.yield() }
            counts.withLock { $0.ended += 1 }
        }
        #expect(try await eventually { counts.withLock { $0.begun > 3 } })
        await work.stop()
        #expect(counts.withLock { $0.begun == $0.ended })
    }

    @Test("stopping periodic work does not wait for a run that is marked as possibly hanging", .timeLimit(.minutes(1)))
    func hanging() async throws {
        let work = PeriodicWork()
        let end = AsyncStream.makeStream(of: Void.self)
        let hasBegun = Mutex(false)
        work.add(every: .milliseconds(1), mayHang: true) {
            hasBegun.withLock { $0 = true }
            // Like a file read, this ignores cancellation.
            await Task { for await _ in end.stream {} }.value
        }
        #expect(try await eventually { hasBegun.withLock { $0 } })
        await work.stop()
        end.continuation.finish()
    }
}
