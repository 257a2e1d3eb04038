import Synchronization

/// A condition variable for tasks.
final class AsyncCondition: Sendable {
    private struct State {
        var waiters: [UInt64: AsyncStream<Void>.Continuation] = [:]
        var lastWaiter: UInt64 = 0
    }

    private let state: Mutex<State> = Mutex(State())

    /// Makes all waiters test their conditions again.
    func broadcast() {
        for waiter in self.state.withLock({ Array($0.waiters.values) }) { waiter.yield() }
    }

    /// Waits until `condition` holds, the time is over or the task is cancelled. Runs on the caller's actor.
    ///
    /// - Returns: whether the condition holds.
    @discardableResult
    func wait(atMost limit: Duration, until condition: () -> Bool) async -> Bool {
        guard !condition() else { return true }
        let (signals, waiter) = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))
        let number: UInt64 = self.state.withLock { state in
            state.lastWaiter += 1
            state.waiters[state.lastWaiter] = waiter
            return state.lastWaiter
        }
        let timer: Task<Void, any Error> = Task {
            // This is only the deadline; a broadcast wakes the waiter earlier.
            try await Task.sleep(for: limit)
            waiter.finish()
        }
        defer {
            timer.cancel()
            self.state.withLock { $0.waiters[number] = nil }
        }
        // A broadcast may have preceded the registration.
        waiter.yield()
        for await _ in signals where condition() { return true }
        return condition()
    }
}
