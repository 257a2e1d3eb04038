import NIOCore
import Synchronization

/// Runs slow access decisions outside the event loops, with a concurrency limit and a timeout for each.
///
/// A decision occupies a *slot* until it ends. If all slots are taken and a client connects from another address, the
/// address with the most slots loses its newest one. No address can therefore starve the others, but many clients
/// behind one address may use all slots while nobody else needs them. A decision that is evicted, or finds no slot,
/// immediately gets the `busy` outcome.
final class DecisionPool: Sendable {
    private struct Slot {
        var origin: AddressOrigin?
        var task: Task<Void, Never>
        /// Notifies the waiting caller that the decision has been evicted.
        var onGivenUp: @Sendable () -> Void
    }

    private struct State {
        var lastNumber: UInt64 = 0
        /// The occupied slots by number. Newer slots have higher numbers.
        var slots: [UInt64: Slot] = [:]
        var counts: [AddressOrigin?: Int] = [:]
        /// The numbers of evicted slots whose work has not ended yet.
        var givenUp: Set<UInt64> = []

        /// The slot to evict for a new decision; nil unless some address has at least two more slots than `origin`.
        func slotToEvict(for origin: AddressOrigin?) -> UInt64? {
            guard let (most, count) = self.counts.max(by: { $0.value < $1.value }),
                count > self.counts[origin, default: 0] + 1
            else { return nil }
            return self.slots.filter { $0.value.origin == most }.keys.max()
        }

        mutating func remove(_ number: UInt64) -> Slot? {
            guard let slot = self.slots.removeValue(forKey: number) else { return nil }
            let count = self.counts[slot.origin, default: 0]
            self.counts[slot.origin] = count > 1 ? count - 1 : nil
            return slot
        }
    }

    private let state = Mutex(State())
    private let pendingMax: Int
    private let timeout: TimeAmount
    let timer: DecisionTimer
    /// Whether outcomes may be posted. The lock is held during each post, so that the loop cannot shut down meanwhile.
    private let isOpen = Mutex(true)
    private let hasClosed = Atomic(false)
    /// Hooks have their own concurrency limit. A hook call that exceeds it waits instead of being refused.
    let hooks: HookTaskLimit

    init(pendingMax: Int, timeout: TimeAmount, timer: DecisionTimer = DecisionTimer()) {
        self.pendingMax = pendingMax
        self.timeout = timeout
        self.timer = timer
        self.hooks = HookTaskLimit(count: pendingMax)
    }

    /// Runs `work`, and calls `then` once on the loop with its outcome.
    ///
    /// - Parameters:
    ///   - origin: the client's address.
    ///   - isLimited: false for work that limits its own concurrency. Such work always gets a slot.
    ///   - late: the outcome if `work` takes too long.
    ///   - busy: the outcome if there is no slot.
    ///   - then: never called before this call has returned.
    /// - Returns: the task, to be cancelled when nobody needs the outcome any more; nil if there is none.
    func decide<Value: Sendable>(
        for origin: AddressOrigin?,
        on loop: any EventLoop,
        isLimited: Bool = true,
        busy: Value,
        late: @escaping @Sendable () -> Value,
        work: @escaping @Sendable () async -> Value,
        then: @escaping @Sendable (Value) -> Void
    ) -> Task<Void, Never>? {
        let isDone = NIOLoopBoundBox(false, eventLoop: loop)
        let finish: @Sendable (Value) -> Void = { value in
            guard !isDone.value else { return }
            isDone.value = true
            then(value)
        }
        let box = TimerBox()
        let post: @Sendable (Value) -> Void = { value in self.post(on: loop) { finish(value) } }
        let begin: (UInt64) -> Task<Void, Never> = { number in
            Task {
                let value = await work()
                self.leave(number)
                box.cancel()
                post(value)
            }
        }
        let task = self.acquireSlot(origin, isLimited: isLimited, begin: begin, onGivenUp: { post(busy) })
        guard let task else {
            loop.execute { then(busy) }
            return nil
        }
        box.set(
            self.timer.start(loop, self.timeout) {
                task.cancel()
                finish(late())
            }
        )
        return task
    }

    /// Begins the work if a slot is free or can be evicted.
    private func acquireSlot(
        _ origin: AddressOrigin?,
        isLimited: Bool,
        begin: (UInt64) -> Task<Void, Never>,
        onGivenUp: @escaping @Sendable () -> Void
    ) -> Task<Void, Never>? {
        let (task, givenUp) = self.state.withLock { state -> (Task<Void, Never>?, Slot?) in
            var givenUp: Slot?
            if isLimited, state.slots.count >= self.pendingMax {
                // Work may continue after it is cancelled, so the number of evicted slots is bounded too.
                guard state.givenUp.count < self.pendingMax, let number = state.slotToEvict(for: origin) else {
                    return (nil, nil)
                }
                givenUp = state.remove(number)
                state.givenUp.insert(number)
            }
            state.lastNumber += 1
            // The task needs this lock to release its slot, so it cannot do so before the slot is recorded.
            let task = begin(state.lastNumber)
            state.slots[state.lastNumber] = Slot(origin: origin, task: task, onGivenUp: onGivenUp)
            state.counts[origin, default: 0] += 1
            return (task, givenUp)
        }
        if let givenUp {
            // Post `busy` before cancelling, because the first outcome wins and the cancelled work must not supply it.
            givenUp.onGivenUp()
            givenUp.task.cancel()
        }
        return task
    }

    private func leave(_ number: UInt64) {
        self.state.withLock { state in
            if state.remove(number) == nil { state.givenUp.remove(number) }
        }
    }

    /// How many decisions are pending.
    var pendingCount: Int { self.state.withLock { $0.slots.count } }

    /// Runs a closure on the loop, such as the handler of an outcome.
    ///
    /// - Returns: false if the loops are about to shut down, in which case the closure never runs.
    @discardableResult
    func post(on loop: any EventLoop, _ body: @escaping @Sendable () -> Void) -> Bool {
        self.isOpen.withLock { isOpen in
            if isOpen { loop.execute(body) }
            return isOpen
        }
    }

    /// Stops posting outcomes, because the event loops are about to shut down.
    func close() {
        self.hasClosed.store(true, ordering: .relaxed)
        self.isOpen.withLock { $0 = false }
    }

    /// Whether nobody waits for outcomes any more.
    var isClosed: Bool { self.hasClosed.load(ordering: .relaxed) }
}

/// Measures the time limit of decisions: with the event loop, or with a test's own clock.
struct DecisionTimer: Sendable {
    /// Calls the closure on the loop after the given delay.
    var start: @Sendable (any EventLoop, TimeAmount, @escaping @Sendable () -> Void) -> Scheduled<Void> = {
        $0.scheduleTask(in: $1, $2)
    }
}

/// A timer that may be cancelled before it is set, as a decision can be made at once.
private final class TimerBox: Sendable {
    private struct State {
        var timer: Scheduled<Void>?
        var isCancelled = false
    }

    private let state = Mutex(State())

    func set(_ timer: Scheduled<Void>) {
        let isCancelled = self.state.withLock { state in
            state.timer = timer
            return state.isCancelled
        }
        if isCancelled { timer.cancel() }
    }

    func cancel() {
        let timer = self.state.withLock { state in
            state.isCancelled = true
            return state.timer.take()
        }
        timer?.cancel()
    }
}
