import DequeModule
import NIOCore

/// Repeats steps that wait for something else to finish, a limited number at a time.
///
/// An event loop reads its sockets only when no task is ready. If each step had its own timer, enough of them would always
/// leave one ready, and the message that they all wait for would never be read.
///
/// Owned by the event loop.
final class RetryQueue {
    private let loop: any EventLoop
    private let pause: TimeAmount
    private let stepsPerRound: Int
    private var steps: Deque<() -> Void> = []
    /// A round is scheduled or running.
    private var isActive: Bool = false

    /// - Parameter stepsPerRound: so few that they and the tasks they cause take much less time than `pause`.
    init(loop: any EventLoop, pause: TimeAmount, stepsPerRound: Int) {
        self.loop = loop
        self.pause = pause
        self.stepsPerRound = stepsPerRound
    }

    func add(_ step: @escaping () -> Void) {
        self.steps.append(step)
        if !self.isActive { self.schedule() }
    }

    private func schedule() {
        self.isActive = true
        self.loop.assumeIsolated().scheduleTask(in: self.pause) { [weak self] in self?.runRound() }
    }

    private func runRound() {
        for _ in 0..<min(self.steps.count, self.stepsPerRound) { self.steps.removeFirst()() }
        self.isActive = false
        if !self.steps.isEmpty { self.schedule() }
    }
}

@available(*, unavailable)
extension RetryQueue: Sendable {}
