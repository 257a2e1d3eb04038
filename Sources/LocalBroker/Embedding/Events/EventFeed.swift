import Synchronization

/// One consumer's queue of events. Shards add events without ever waiting. It is thread-safe.
final class EventFeed: Sendable {
    private typealias Waiter = CheckedContinuation<BrokerEvent?, Never>

    private struct State {
        var buffer: EventBuffer
        /// No more events will come.
        var isFinished = false
        /// The tasks that are waiting for an event, oldest first.
        var waiting: [(number: UInt64, waiter: Waiter)] = []
        var lastNumber: UInt64 = 0
    }

    let kinds: BrokerEvent.Kinds
    private let state: Mutex<State>

    init(_ kinds: BrokerEvent.Kinds, _ buffer: FeedBuffer) {
        self.kinds = kinds
        self.state = Mutex(State(buffer: EventBuffer(buffer)))
    }

    /// Adds the events whose kinds the consumer requested.
    func add(_ events: [BrokerEvent]) {
        let woken = self.state.withLock { state in
            var woken: [(Waiter, BrokerEvent)] = []
            for event in events where self.kinds.contains(event.kind) {
                if state.waiting.isEmpty {
                    state.buffer.add(event)
                } else {
                    // The buffer is empty whenever a task is waiting.
                    woken.append((state.waiting.removeFirst().waiter, event))
                }
            }
            return woken
        }
        for (waiter, event) in woken { waiter.resume(returning: event) }
    }

    /// Ends the feed. The consumer still receives the buffered events.
    func finish() {
        let waiting = self.state.withLock { state in
            state.isFinished = true
            defer { state.waiting = [] }
            return state.waiting
        }
        for (_, waiter) in waiting { waiter.resume(returning: nil) }
    }

    /// Returns a buffered event without waiting.
    func take() -> BrokerEvent? { self.state.withLock { $0.buffer.next() } }

    /// The next event; nil after the last one, or if the task is cancelled.
    func next() async -> BrokerEvent? {
        guard !Task.isCancelled else { return nil }
        if let event = self.take() { return event }
        let number = self.state.withLock { state in
            state.lastNumber += 1
            return state.lastNumber
        }
        return await withTaskCancellationHandler {
            await withCheckedContinuation { self.wait(number, $0) }
        } onCancel: {
            let waiter = self.state.withLock { state in
                state.waiting.firstIndex { $0.number == number }.map { state.waiting.remove(at: $0).waiter }
            }
            waiter?.resume(returning: nil)
        }
    }

    private func wait(_ number: UInt64, _ waiter: Waiter) {
        let response: BrokerEvent?? = self.state.withLock { state in
            if let event = state.buffer.next() { return .some(event) }
            // The cancellation handler may have run before the task was added to `waiting`.
            if state.isFinished || Task.isCancelled { return .some(nil) }
            state.waiting.append((number, waiter))
            return nil
        }
        if let response { waiter.resume(returning: response) }
    }
}
