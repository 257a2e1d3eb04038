import NIOCore
import Support
import Synchronization

/// What the hooks of all clients share: the places for their tasks, and the count of their failures.
final class HookPlaces: Sendable {
    /// Who finds no place waits for a turn.
    let turns: FairTurns
    /// Calls that have ended. While the number grows, it is worth waiting for a turn.
    private let ended = Atomic<UInt64>(0)
    private let failures = Atomic<UInt64>(0)
    private let failureLines = Mutex(Allowance(in: .seconds(60)))

    init(count: Int) {
        self.turns = FairTurns(count: max(1, count))
    }

    var endedCount: UInt64 { self.ended.load(ordering: .relaxed) }
    /// How often a hook gave no verdict.
    var failureCount: UInt64 { self.failures.load(ordering: .relaxed) }

    func noteEnd() {
        self.ended.add(1, ordering: .relaxed)
    }

    /// Counts that a hook gave no verdict.
    ///
    /// - Returns: nil if no log line is due; else how many failures none was written about.
    func noteFailure(_ now: NIODeadline) -> Int? {
        self.failures.add(1, ordering: .relaxed)
        return self.failureLines.withLock { $0.takeLine(now) }
    }
}
