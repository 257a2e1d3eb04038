import Synchronization

/// A client's state, its recent changes, and the tasks that wait for the next one. Thread-safe.
final class StateFeed: Sendable {
    /// Without a history, the failed attempt that follows a lost connection would hide why it was lost.
    static let changesMax: Int = 64

    private struct State {
        var state: MQTTState = .connecting
        /// The recent changes, oldest first. It is never empty.
        var changes: [MQTTStateChange] = [MQTTStateChange(state: .connecting, cause: nil)]
        /// The number of the last element of `changes`.
        var latestNumber: Int = 0
        var waiting: [CheckedContinuation<Void, Never>] = []
    }

    private let content: Mutex<State> = Mutex(State())

    var state: MQTTState { self.content.withLock { $0.state } }
    var latestNumber: Int { self.content.withLock { $0.latestNumber } }

    func set(_ state: MQTTState, cause: MQTTError? = nil) {
        self.wake { content in
            content.state = state
            if content.changes.count == Self.changesMax { content.changes.removeFirst() }
            content.changes.append(MQTTStateChange(state: state, cause: cause))
            content.latestNumber += 1
        }
    }

    /// The connection is no longer usable. The change is recorded later by `set`, once its cause is known.
    func onDisconnected() {
        self.wake { $0.state = .connecting }
    }

    /// Waits for a state other than `last`. Returns nil if the task is cancelled.
    func next(after last: MQTTState?) async -> MQTTState? {
        await self.wait { $0.state == last ? nil : $0.state }
    }

    /// Waits for the oldest recorded change whose number is at least `first`. Returns nil if the task is cancelled.
    func change(from first: Int) async -> (number: Int, change: MQTTStateChange)? {
        await self.wait { content in
            guard first <= content.latestNumber else { return nil }
            let oldest = content.latestNumber - content.changes.count + 1
            let number = max(first, oldest)
            return (number, content.changes[number - oldest])
        }
    }

    private func wake(_ change: (inout State) -> Void = { _ in }) {
        let waiting = self.content.withLock { content in
            change(&content)
            defer { content.waiting = [] }
            return content.waiting
        }
        for waiter in waiting { waiter.resume() }
    }

    /// Waits until `find` returns a value. Returns nil if the task is cancelled.
    private func wait<Value: Sendable>(for find: @Sendable (State) -> Value?) async -> Value? {
        while !Task.isCancelled {
            if let value = self.content.withLock({ find($0) }) { return value }
            await withTaskCancellationHandler {
                await withCheckedContinuation { continuation in
                    let waits = self.content.withLock { content in
                        let waits = find(content) == nil && !Task.isCancelled
                        if waits { content.waiting.append(continuation) }
                        return waits
                    }
                    if !waits { continuation.resume() }
                }
            } onCancel: {
                self.wake()
            }
        }
        return nil
    }
}
