import Synchronization

/// Lets the first caller stop the broker, while later callers wait.
final class BrokerEnding: Sendable {
    private enum State {
        case running
        case stopping([CheckedContinuation<Void, Never>])
        case stopped
    }

    private let state = Mutex(State.running)

    /// Whether the broker is stopping or has stopped.
    var hasBegun: Bool {
        self.state.withLock { state in
            if case .running = state { false } else { true }
        }
    }

    /// - Returns: true for the first caller, which must stop the broker and then call `finish`.
    func begin() -> Bool {
        self.state.withLock { state in
            guard case .running = state else { return false }
            state = .stopping([])
            return true
        }
    }

    func finish() {
        let waiting: [CheckedContinuation<Void, Never>] = self.state.withLock { state in
            defer { state = .stopped }
            if case .stopping(let waiting) = state { return waiting }
            return []
        }
        for waiter in waiting { waiter.resume() }
    }

    /// Returns when the broker has stopped. `begin` must have been called.
    func wait() async {
        await withCheckedContinuation { waiter in
            let isStopped = self.state.withLock { state in
                guard case .stopping(let waiting) = state else { return true }
                state = .stopping(waiting + [waiter])
                return false
            }
            if isStopped { waiter.resume() }
        }
    }
}
