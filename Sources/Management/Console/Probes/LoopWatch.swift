import NIOCore
import Synchronization

/// Detects event loops that hang. Each check submits a task to each loop; a loop that does not run it in time is stuck.
final class LoopWatch: Sendable {
    /// The time after which a loop counts as stuck. It allows for a machine that is very busy or was suspended.
    static let timeout = TimeAmount.seconds(30)

    /// When each loop was given the probe task that it has not run yet, by the loop's index.
    private let pendingSince = Mutex<[Int: NIODeadline]>([:])

    /// Measures the longest scheduling delay among the loops; nil if one has shut down.
    func delay(of loops: [any EventLoop]) async -> TimeAmount? {
        let begin = NIODeadline.now()
        let delays = loops.map { loop in loop.submit { NIODeadline.now() - begin } }
        var longest = TimeAmount.zero
        for delay in delays {
            guard let delay = try? await delay.get() else { return nil }
            longest = max(longest, delay)
        }
        return longest
    }

    /// Whether one of the loops hangs.
    func isAnyStuck(_ loops: [any EventLoop], now: NIODeadline = .now()) -> Bool {
        let (unprobed, isStuck) = self.pendingSince.withLock { pendingSince in
            let isStuck = pendingSince.values.contains { now - $0 >= Self.timeout }
            let unprobed = loops.indices.filter { pendingSince[$0] == nil }
            for index in unprobed { pendingSince[index] = now }
            return (unprobed, isStuck)
        }
        for index in unprobed { loops[index].execute { self.pendingSince.withLock { $0[index] = nil } } }
        return isStuck
    }
}
