import NIOCore
import Synchronization

/// Why a hook returned no verdict.
struct HookFailure: Error {
    var reason: String
}

/// Calls a hook for several items of one client, sequentially in one task. The event loop receives the outcomes in
/// order, normally in one batch, because switching threads costs more than a fast call. If the hook takes longer than
/// `batchDelay`, the available outcomes are delivered without waiting for the rest.
///
/// Each call has a timeout. When a call times out, its task is abandoned and a new task handles the remaining items. An
/// abandoned task keeps its slot in the pool until it ends, which bounds the number of such tasks. If they hold all
/// slots, a series that is waiting for a slot fails too.
final class HookSeries<Response: Sendable>: Sendable {
    typealias Outcome = Result<Response, HookFailure>

    /// How long outcomes may be held back for batching.
    private static var batchDelay: TimeAmount { .milliseconds(10) }

    private struct State {
        /// Incremented when a task is abandoned, so that its later results are ignored.
        var round = 0
        var task: Task<Void, Never>?
        /// The timer that delivers the available outcomes after `batchDelay`.
        var look: Scheduled<Void>?
        /// The timer for the timeout. It starts only after `batchDelay`, because most series have finished by then.
        var limit: Scheduled<Void>?
        /// The number of calls started, and the start of the latest one.
        var calls = 0
        var callStart = NIODeadline.distantPast
        /// Whether a call is running. Otherwise the task is waiting for a slot.
        var isCalling = false
        /// The total number of outcomes, and those not yet delivered to the event loop.
        var completed = 0
        var outcomes: [Outcome] = []
        /// Whether a delivery has been posted to the event loop.
        var isPosted = false
    }

    private enum Step {
        case end
        case wait(TimeAmount)
        case giveUp(Task<Void, Never>?)
    }

    private let state = Mutex(State())
    private let count: Int
    private let timeout: TimeAmount
    private let deliversTogether: Bool
    private let pool: DecisionPool
    private let origin: AddressOrigin?
    private let loop: any EventLoop
    private let call: @Sendable (Int) async throws -> Response
    private let then: @Sendable ([Outcome]) -> Void

    /// - Parameters:
    ///   - count: the number of items; at least one.
    ///   - deliversTogether: whether all outcomes must be delivered together, however long that takes.
    ///   - origin: the client's address. Slots are assigned round-robin by address.
    ///   - call: calls the hook for the item at this index.
    ///   - then: called on the loop with the next outcomes.
    init(
        count: Int,
        timeout: TimeAmount,
        deliversTogether: Bool,
        pool: DecisionPool,
        origin: AddressOrigin?,
        loop: any EventLoop,
        call: @escaping @Sendable (Int) async throws -> Response,
        then: @escaping @Sendable ([Outcome]) -> Void
    ) {
        self.count = count
        self.timeout = timeout
        self.deliversTogether = deliversTogether
        self.pool = pool
        self.origin = origin
        self.loop = loop
        self.call = call
        self.then = then
    }

    /// Starts the task. Must be called on the loop.
    func start() {
        let round = self.state.withLock { $0.round }
        let task = Task { _ = await self.pool.hooks.scheduler.run(for: self.origin) { await self.work(round) } }
        self.state.withLock { state in
            if state.round == round { state.task = task }
        }
        self.schedulePoll()
    }

    /// Cancels the task and discards its outcomes. Must be called on the loop.
    func cancel() {
        let (task, look, limit) = self.state.withLock { state in
            state.round += 1
            state.completed = self.count
            state.outcomes = []
            return (state.task.take(), state.look.take(), state.limit.take())
        }
        task?.cancel()
        look?.cancel()
        limit?.cancel()
    }

    // MARK: In the task

    private func work(_ round: Int) async {
        var next = self.begin(round)
        while let index = next {
            let outcome: Outcome
            do {
                outcome = .success(try await self.call(index))
            } catch {
                outcome = .failure(HookFailure(reason: "\(error)"))
            }
            self.pool.hooks.noteEnd()
            next = self.end(outcome, round)
        }
    }

    /// Returns the index of the first item, once the task has a slot.
    private func begin(_ round: Int) -> Int? {
        let now = NIODeadline.now()
        return self.state.withLock { state in
            guard state.round == round, state.completed < self.count, !self.pool.isClosed else { return nil }
            state.isCalling = true
            state.calls += 1
            state.callStart = now
            return state.completed
        }
    }

    /// Records an outcome, and returns the index of the next item.
    private func end(_ outcome: Outcome, _ round: Int) -> Int? {
        let now = NIODeadline.now()
        let (next, mustPost) = self.state.withLock { state -> (Int?, Bool) in
            guard state.round == round else { return (nil, false) }
            state.outcomes.append(outcome)
            state.completed += 1
            let isLast = state.completed == self.count
            let mustPost = !state.isPosted && (isLast || !self.deliversTogether && state.look == nil)
            if mustPost { state.isPosted = true }
            guard !isLast, !self.pool.isClosed else { return (nil, mustPost) }
            state.calls += 1
            state.callStart = now
            return (state.completed, mustPost)
        }
        if mustPost { self.pool.post(on: self.loop) { self.deliver() } }
        return next
    }

    // MARK: On the loop

    private func deliver() {
        let (outcomes, isDone, look, limit) = self.state.withLock { state in
            state.isPosted = false
            let isDone = state.completed == self.count
            guard isDone || !self.deliversTogether else {
                return ([Outcome](), false, Scheduled<Void>?.none, Scheduled<Void>?.none)
            }
            let outcomes = state.outcomes
            state.outcomes = []
            return (outcomes, isDone, isDone ? state.look.take() : nil, isDone ? state.limit.take() : nil)
        }
        look?.cancel()
        limit?.cancel()
        guard !outcomes.isEmpty else { return }
        if !isDone { self.schedulePoll() }
        self.then(outcomes)
    }

    private func schedulePoll() {
        guard self.state.withLock({ $0.look == nil }) else { return }
        let look = self.loop.scheduleTask(in: Self.batchDelay) { self.onPoll() }
        self.state.withLock { $0.look = look }
    }

    private func onPoll() {
        let mustWatch = self.state.withLock { state in
            state.look = nil
            return state.limit == nil && state.completed < self.count
        }
        if mustWatch { self.watch(in: self.timeout) }
        self.deliver()
    }

    private func watch(in time: TimeAmount) {
        let calls = self.state.withLock { $0.calls }
        let ended = self.pool.hooks.endedCount
        let limit = self.pool.timer.start(self.loop, time) { self.onTime(calls, ended) }
        self.state.withLock { $0.limit = limit }
    }

    /// - Parameters:
    ///   - calls: the number of this series' calls that had started when the timer was set.
    ///   - ended: the number of all clients' calls that had ended by then.
    private func onTime(_ calls: Int, _ ended: UInt64) {
        switch self.step(calls, ended) {
        case .end: break
        case .wait(let time): self.watch(in: time)
        case .giveUp(let task):
            task?.cancel()
            self.deliver()
            if self.state.withLock({ $0.completed < self.count }) { self.start() }
        }
    }

    private func step(_ calls: Int, _ ended: UInt64) -> Step {
        let now = NIODeadline.now()
        return self.state.withLock { state in
            guard state.completed < self.count else { return .end }
            if state.calls != calls { return .wait(max(.zero, state.callStart + self.timeout - now)) }
            if !state.isCalling, self.pool.hooks.endedCount != ended { return .wait(self.timeout) }
            let failed = state.isCalling ? 1 : self.count - state.completed
            let failure = HookFailure(
                reason: state.isCalling ? "it timed out" : "it timed out waiting for earlier hook calls to finish"
            )
            state.outcomes.append(contentsOf: repeatElement(.failure(failure), count: failed))
            state.completed += failed
            state.isCalling = false
            state.round += 1
            state.limit = nil
            return .giveUp(state.task.take())
        }
    }
}
