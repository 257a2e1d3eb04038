import Dispatch
import NIOCore

/// The clock of a simulated cluster, with all events to come. Events at the same time happen in the order in which they
/// were planned.
final class VirtualTime {
    /// A scheduled event.
    final class Plan: @unchecked Sendable {
        fileprivate var time: UInt64
        /// The time for which the event was scheduled, before its loop's lag was added. It keeps the timers of a
        /// lagging loop in order.
        fileprivate var deadline: UInt64
        fileprivate let number: UInt64
        fileprivate let loop: VirtualLoop?
        fileprivate var body: (() -> Void)?
        /// Called instead of `body` if the event is discarded.
        fileprivate var onDropped: (() -> Void)?

        fileprivate init(
            time: UInt64,
            number: UInt64,
            loop: VirtualLoop?,
            onDropped: (() -> Void)?,
            body: (() -> Void)?
        ) {
            self.time = time
            self.deadline = time
            self.number = number
            self.loop = loop
            self.onDropped = onDropped
            self.body = body
        }

        func cancel() {
            self.body = nil
            self.onDropped = nil
        }

        fileprivate func precedes(_ other: Plan) -> Bool {
            // The fields are compared one by one, because a debug build looks up the type of a tuple for each
            // comparison.
            guard self.time == other.time else { return self.time < other.time }
            return self.deadline == other.deadline ? self.number < other.number : self.deadline < other.deadline
        }
    }

    /// The current time in nanoseconds. It does not begin at zero, because durations are subtracted from it.
    private(set) var now: UInt64 = 1_000_000_000_000
    /// A binary heap, with the earliest event first.
    private var plans: [Plan] = []
    private var lastNumber: UInt64 = 0
    private var plansOfThisMoment = 0
    /// The loop whose task is running.
    private(set) var currentLoop: VirtualLoop?

    /// More events than this at one instant indicate a livelock.
    private static let plansOfMomentMax = 1_000_000

    var milliseconds: UInt64 { self.now / 1_000_000 }

    @discardableResult
    func plan(
        at time: UInt64,
        on loop: VirtualLoop? = nil,
        onDropped: (() -> Void)? = nil,
        _ body: @escaping () -> Void
    ) -> Plan {
        self.lastNumber += 1
        let time = max(time, self.now)
        let plan = Plan(time: time, number: self.lastNumber, loop: loop, onDropped: onDropped, body: body)
        self.push(plan)
        return plan
    }

    @discardableResult
    func plan(inMilliseconds milliseconds: Double, _ body: @escaping () -> Void) -> Plan {
        self.plan(at: self.now + UInt64(milliseconds * 1e6), body)
    }

    /// Runs all events up to `end`.
    func run(until end: UInt64) {
        while let next = self.plans.first, next.time <= end {
            self.pop()
            guard let body = next.body else { continue }
            if let loop = next.loop {
                if loop.isDead {
                    next.onDropped?()
                    continue
                }
                if loop.pausedUntil > next.time {
                    next.time = loop.pausedUntil
                    next.deadline = next.time
                    self.push(next)
                    continue
                }
                if let start = loop.lag?.startTime(at: next.time), start > next.time {
                    next.time = start
                    self.push(next)
                    continue
                }
            }
            self.plansOfThisMoment = self.now == next.time ? self.plansOfThisMoment + 1 : 0
            precondition(self.plansOfThisMoment < Self.plansOfMomentMax, "time does not go on")
            self.now = next.time
            self.currentLoop = next.loop
            body()
            next.loop?.afterEvent?()
            self.currentLoop = nil
        }
        self.now = max(self.now, end)
    }

    /// Advances the clock without running anything. Events that fall due meanwhile run afterwards, in their original
    /// order.
    func skip(nanoseconds: UInt64) {
        self.now += nanoseconds
        for plan in exchange(&self.plans, with: []) where plan.body != nil {
            plan.time = max(plan.time, self.now)
            self.push(plan)
        }
    }

    /// Runs `body` now, with access to the state of every loop.
    func onAllLoops<Value>(_ body: () -> Value) -> Value {
        let current = exchange(&self.currentLoop, with: nil)
        defer { self.currentLoop = current }
        return body()
    }

    /// Discards all remaining events.
    func end() {
        while let next = self.plans.first {
            self.pop()
            if next.body != nil { next.onDropped?() }
        }
    }

    private func push(_ plan: Plan) {
        var index = self.plans.count
        self.plans.append(plan)
        while index > 0 {
            let parent = (index - 1) / 2
            guard plan.precedes(self.plans[parent]) else { break }
            self.plans[index] = self.plans[parent]
            index = parent
        }
        self.plans[index] = plan
    }

    private func pop() {
        let last = self.plans.removeLast()
        guard !self.plans.isEmpty else { return }
        var index = 0
        while true {
            var child = 2 * index + 1
            guard child < self.plans.count else { break }
            if child + 1 < self.plans.count, self.plans[child + 1].precedes(self.plans[child]) { child += 1 }
            guard self.plans[child].precedes(last) else { break }
            self.plans[index] = self.plans[child]
            index = child
        }
        self.plans[index] = last
    }
}

/// The event loop of one shard. All loops run on the simulation's thread.
final class VirtualLoop: EventLoop, @unchecked Sendable {
    let time: VirtualTime
    /// The first loop of the same process; nil if this is the first loop.
    private let first: VirtualLoop?
    private var hasEnded = false
    private var ownPause: UInt64 = 0
    /// The loop's scheduling lag; nil if its process has only one shard.
    var lag: LoopLag?
    var afterEvent: (() -> Void)?
    /// Tasks from other shards that never ran. They may hold promises, and NIO traps if one is freed unfulfilled.
    private var droppedTasks: [@Sendable () -> Void] = []

    init(_ time: VirtualTime, inProcessOf first: VirtualLoop? = nil) {
        self.time = time
        self.first = first
    }

    /// The process has ended, so its tasks do not run any more.
    var isDead: Bool {
        get { self.hasEnded || self.first?.isDead == true }
        set { self.hasEnded = newValue }
    }

    /// The time until which the process is paused. Its events are postponed until then.
    var pausedUntil: UInt64 {
        get { max(self.ownPause, self.first?.pausedUntil ?? 0) }
        set { self.ownPause = newValue }
    }

    /// False only when called from another shard of the same process. Futures and channels therefore hop between
    /// shards, while checks can read any state.
    var inEventLoop: Bool {
        guard self.lag != nil, let current = self.time.currentLoop, current.lag != nil else { return true }
        return current === self || (current.first ?? current) !== (self.first ?? self)
    }

    var now: NIODeadline { .uptimeNanoseconds(self.time.now) }

    func execute(_ task: @escaping @Sendable () -> Void) {
        var onDropped: (() -> Void)?
        if !self.inEventLoop { onDropped = { self.droppedTasks.append(task) } }
        self.time.plan(at: self.time.now, on: self, onDropped: onDropped, task)
    }

    func scheduleTask<T>(deadline: NIODeadline, _ task: @escaping @Sendable () throws -> T) -> Scheduled<T> {
        let promise = self.makePromise(of: T.self)
        let body = {
            do {
                promise.assumeIsolated().succeed(try task())
            } catch {
                promise.fail(error)
            }
        }
        let onDropped = { promise.fail(EventLoopError.cancelled) }
        let plan = self.time.plan(at: deadline.uptimeNanoseconds, on: self, onDropped: onDropped, body)
        return Scheduled(promise: promise) { plan.cancel() }
    }

    func scheduleTask<T>(in amount: TimeAmount, _ task: @escaping @Sendable () throws -> T) -> Scheduled<T> {
        self.scheduleTask(deadline: self.now + amount, task)
    }

    func submit<T>(_ task: @escaping @Sendable () throws -> T) -> EventLoopFuture<T> {
        self.scheduleTask(deadline: self.now, task).futureResult
    }

    func preconditionInEventLoop(file: StaticString, line: UInt) {}

    func preconditionNotInEventLoop(file: StaticString, line: UInt) {
        preconditionFailure("there is only one thread", file: file, line: line)
    }

    func shutdownGracefully(queue: DispatchQueue, _ callback: @escaping @Sendable ((any Error)?) -> Void) {
        self.isDead = true
        // There is only one thread, so `queue` is ignored.
        callback(nil)
    }
}
