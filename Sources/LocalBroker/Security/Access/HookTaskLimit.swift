import NIOCore
import Support
import Synchronization

/// The state that the hooks of all clients share: the concurrency limit for their tasks, and their failure count.
final class HookTaskLimit: Sendable {
    /// A call beyond the concurrency limit waits for its turn.
    let scheduler: FairScheduler
    /// The number of hook calls that have ended. While it grows, waiting calls can still expect to get a turn.
    private let ended = Atomic<UInt64>(0)
    private let failures = Atomic<UInt64>(0)
    private let failureLines = Mutex(WindowedRateLimit(in: .seconds(60)))

    init(count: Int) {
        self.scheduler = FairScheduler(count: max(1, count))
    }

    var endedCount: UInt64 { self.ended.load(ordering: .relaxed) }
    /// How often a hook failed to return a decision.
    var failureCount: UInt64 { self.failures.load(ordering: .relaxed) }

    func noteEnd() {
        self.ended.add(1, ordering: .relaxed)
    }

    /// Counts a hook that failed to return a decision.
    ///
    /// - Returns: nil if no log line is due; otherwise the number of failures that were not logged.
    func noteFailure(_ now: NIODeadline) -> Int? {
        self.failures.add(1, ordering: .relaxed)
        return self.failureLines.withLock { $0.takeLine(now) }
    }
}
