package import NIOCore
import Synchronization

/// Repeats work on an event loop at the multiples of an interval, so that the timers of an idle loop share their
/// wake-ups.
///
/// Use it instead of `Task.sleep` for frequent polls: each sleep wakes several threads.
package final class AlignedTimer: Sendable {
    private let loop: any EventLoop
    private let interval: TimeAmount
    private let origin: NIODeadline
    private let body: Mutex<(@Sendable () -> Void)?>

    /// Starts the timer, which runs until it is cancelled or released.
    ///
    /// - Parameter origin: the time from which intervals are counted.
    package init(
        on loop: any EventLoop,
        every interval: TimeAmount,
        since origin: NIODeadline = .distantPast,
        _ body: @escaping @Sendable () -> Void
    ) {
        (self.loop, self.interval, self.origin) = (loop, interval, origin)
        self.body = Mutex(body)
        self.schedule()
    }

    /// May be called on any thread, even after the loop has shut down.
    package func cancel() {
        _ = self.body.withLock { $0.take() }
    }

    /// Returns the first multiple of the interval that is at least half an interval after `now`, so that a late run is
    /// not immediately followed by another.
    static func deadline(after now: NIODeadline, every interval: TimeAmount, since origin: NIODeadline) -> NIODeadline {
        let count = ((now - origin).nanoseconds + interval.nanoseconds / 2) / interval.nanoseconds + 1
        return origin + interval * count
    }

    private func schedule() {
        let deadline = Self.deadline(after: self.loop.now, every: self.interval, since: self.origin)
        self.loop.scheduleTask(deadline: deadline) { [weak self] in
            guard let self, let body = self.body.withLock({ $0 }) else { return }
            body()
            self.schedule()
        }
    }
}
