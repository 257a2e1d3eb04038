import LocalBroker
import NIOCore

/// Finds the recent increase of a counter that is read only on demand.
struct CounterIncrease: Sendable {
    private var value: UInt64 = 0
    private var readAt: NIODeadline
    /// The last reading before the increase, and the last reading that found it growing.
    private var startedAt: NIODeadline
    private var grewAt: NIODeadline
    /// 0 once no reading has found an increase for `RecentLosses.lifetime`.
    private(set) var amount: UInt64 = 0

    /// - Parameter start: A time at which the counter was 0.
    init(start: NIODeadline) {
        self.readAt = start
        self.startedAt = start
        self.grewAt = start
    }

    /// The length of the period, up to the last reading, that contains the increase.
    var seconds: Int { Int((self.readAt - self.startedAt).nanoseconds / 1_000_000_000) + 1 }

    mutating func onRead(_ value: UInt64, now: NIODeadline) {
        if now - self.grewAt >= RecentLosses.lifetime { self.amount = 0 }
        // Concurrent readings can arrive out of order, so a lower value is ignored.
        if value > self.value {
            if self.amount == 0 { self.startedAt = self.readAt }
            self.amount += value - self.value
            self.value = value
            self.grewAt = now
        }
        self.readAt = now
    }
}
