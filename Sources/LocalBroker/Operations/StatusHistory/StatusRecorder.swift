import Support
import Synchronization

/// Adds a clock and a lock to a `StatusHistory`.
final class StatusRecorder: Sendable {
    private let origin: ContinuousClock.Instant = ContinuousClock.now
    fileprivate let history: Mutex<StatusHistory> = Mutex(StatusHistory())

    fileprivate var now: Double { (ContinuousClock.now - self.origin) / Duration.seconds(1) }

    func record(_ status: BrokerStatus) {
        self.history.withLock { $0.record(status, at: self.now) }
    }
}

extension Broker {
    /// Ensures that the history is sampled often enough. Call it at most once.
    package func keepStatusHistory() {
        let interval: Int = HistoryRange.hour.intervalSeconds
        // Updates of `$SYS` are recorded too, which normally saves a second walk over all sessions.
        if (1...interval).contains(self.shared.configuration.systemInterval.settingSeconds) { return }
        self.periodicWork.add(every: .seconds(interval)) { [weak self] in
            // This fails only if the broker has stopped.
            guard let self, let status: BrokerStatus = try? await self.status() else { return }
            self.statusRecorder.record(status)
        }
    }

    /// The latest sample of the history, and its age; nil before the first one.
    package var latestSample: (ageSeconds: Double, counters: [UInt64], gauges: [Int])? {
        self.statusRecorder.history.withLock { $0.previous }.map {
            (self.statusRecorder.now - $0.time, $0.counters, $0.gauges)
        }
    }

    /// Calls `body` at the interval of the history's samples, until the broker stops.
    package func atEachSample(_ body: @escaping @Sendable () async -> Void) {
        self.periodicWork.add(every: .seconds(HistoryRange.hour.intervalSeconds), mayHang: true, body)
    }

    /// Returns the current status, and the points of a range that ended `ageSeconds` ago.
    package func statusHistory(
        _ range: HistoryRange,
        ageSeconds: Double
    ) async throws -> (status: BrokerStatus, points: [[Double]]) {
        let end: Double = self.statusRecorder.now - ageSeconds
        let status: BrokerStatus = try await self.status()
        // The current status completes the last point. It goes into a copy, so that requests do not alter the history.
        var history: StatusHistory = self.statusRecorder.history.withLock { $0 }
        history.record(status, at: self.statusRecorder.now)
        return (status, history.points(range, until: end))
    }
}
