import DequeModule
import NIOCore

/// Repeats steps that wait for something else to finish, a limited number at a time.
///
/// An event loop reads its sockets only when no task is ready. If each step had its own timer, enough of them would
/// always leave one ready, and the message that they all wait for would never be read.
///
/// The pause between two passes over all steps grows with the time that the newest step has been waiting.
///
/// Owned by the event loop.
final class RetryQueue<Key: Hashable> {
    private static var pauseMax: TimeAmount { .seconds(1) }

    private let loop: any EventLoop
    private let pause: TimeAmount
    private let stepsPerRound: Int
    private var steps: [Key: () -> Void] = [:]
    private var order: Deque<Key> = []
    /// How many steps the current pass has yet to run.
    private var remaining: Int = 0
    private var newest: NIODeadline = .distantPast
    private var timer: (due: NIODeadline, task: Scheduled<Void>)?

    /// - Parameter stepsPerRound: how many steps run at a time. These steps and the tasks that they cause must take
    ///   much less time than `pause`.
    init(loop: any EventLoop, pause: TimeAmount, stepsPerRound: Int) {
        self.loop = loop
        self.pause = pause
        self.stepsPerRound = stepsPerRound
    }

    /// Replaces a waiting step with the same key.
    ///
    /// - Parameter since: when the step was first tried.
    func add(_ key: Key, since: NIODeadline, _ step: @escaping () -> Void) {
        if self.steps.updateValue(step, forKey: key) == nil { self.order.append(key) }
        self.newest = max(self.newest, since)
        self.schedule()
    }

    private func schedule() {
        let now: NIODeadline = self.loop.now
        let backoff: TimeAmount = self.remaining > 0 ? .zero : .nanoseconds((now - self.newest).nanoseconds / 8)
        let due: NIODeadline = now + max(self.pause, min(backoff, Self.pauseMax))
        guard due < self.timer?.due ?? .distantFuture else { return }
        self.timer?.task.cancel()
        self.timer = (due, self.loop.assumeIsolated().scheduleTask(deadline: due) { [weak self] in self?.runRound() })
    }

    private func runRound() {
        if self.remaining == 0 { self.remaining = self.order.count }
        let count: Int = min(self.remaining, self.stepsPerRound)
        self.remaining -= count
        for _ in 0..<count { self.steps.removeValue(forKey: self.order.removeFirst())?() }
        self.timer = nil
        if !self.order.isEmpty { self.schedule() }
    }
}

@available(*, unavailable)
extension RetryQueue: Sendable {}
