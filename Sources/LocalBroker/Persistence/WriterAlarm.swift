import NIOCore
import Synchronization

/// Wakes the storage writer's task on request or at a deadline.
///
/// There is at most one timer, and only an earlier one replaces it. The writer may therefore wake early, and must set
/// its next deadline each time.
final class WriterAlarm: Sendable {
    private struct Timer {
        var deadline: NIODeadline
        var task: Scheduled<Void>?
    }

    let wakeUps: AsyncStream<Void>
    private let continuation: AsyncStream<Void>.Continuation
    private let timer: Mutex<Timer?> = Mutex(nil)

    init() {
        (self.wakeUps, self.continuation) = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))
    }

    func wake() {
        self.continuation.yield()
    }

    /// Wakes the writer now, unless its timer will do so in time.
    func wake(by deadline: NIODeadline) {
        if !self.fires(by: deadline) { self.wake() }
    }

    /// Only the writer's task may call this and `cancel`.
    func set(_ deadline: NIODeadline, on loop: any EventLoop) {
        // Wake the writer directly. A timer for `.distantPast` would suppress all immediate wake-ups until it fired,
        // which could take long on a busy shard's loop.
        guard deadline > .distantPast else { return self.wake() }
        guard !self.fires(by: deadline) else { return }
        self.cancel()
        // The deadline is recorded first, because the timer may fire on another thread before `scheduleTask` returns.
        self.timer.withLock { $0 = Timer(deadline: deadline) }
        let task: Scheduled<Void> = loop.scheduleTask(deadline: deadline) {
            self.timer.withLock { if $0?.deadline == deadline { $0 = nil } }
            self.wake()
        }
        self.timer.withLock { $0?.task = task }
    }

    func cancel() {
        let timer: Timer? = self.timer.withLock { $0.take() }
        timer?.task?.cancel()
    }

    private func fires(by deadline: NIODeadline) -> Bool {
        self.timer.withLock { timer in timer.map { $0.deadline <= deadline } ?? false }
    }
}
