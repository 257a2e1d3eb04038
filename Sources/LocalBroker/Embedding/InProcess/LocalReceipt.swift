import Synchronization

/// Tracks the outstanding work of one call by the application, until its messages are published and, if required,
/// stored and replicated. One task waits for it, and any thread may update it.
final class LocalReceipt: Sendable {
    private struct State {
        /// The number of outstanding operations.
        var open = 0
        var refusal: BrokerRefusal?
        var waiter: CheckedContinuation<Void, Never>?
    }

    private let state = Mutex(State())

    /// Whether an operation was refused, in which case the call's remaining messages are skipped.
    var isRefused: Bool { self.state.withLock { $0.refusal != nil } }

    /// Adds an outstanding operation. A call to `end` must follow.
    func begin() {
        self.state.withLock { $0.open += 1 }
    }

    /// Records a refusal. The operation must still call `end`.
    func refuse(_ refusal: BrokerRefusal) {
        self.state.withLock { $0.refusal = $0.refusal ?? refusal }
    }

    /// Completes one operation. Does nothing if none is outstanding.
    func end(_ refusal: BrokerRefusal? = nil) {
        let waiter = self.state.withLock { state -> CheckedContinuation<Void, Never>? in
            guard state.open > 0 else { return nil }
            state.open -= 1
            if state.refusal == nil { state.refusal = refusal }
            return state.open == 0 ? state.waiter.take() : nil
        }
        waiter?.resume()
    }

    /// Waits for all outstanding operations.
    ///
    /// - Throws: the first refusal.
    func result() async throws(BrokerRefusal) {
        await withCheckedContinuation { continuation in
            let isDone = self.state.withLock { state in
                if state.open > 0 { state.waiter = continuation }
                return state.open == 0
            }
            if isDone { continuation.resume() }
        }
        if let refusal = self.state.withLock({ $0.refusal }) { throw refusal }
    }
}
