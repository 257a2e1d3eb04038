import NIOCore

/// Distinguishes persistent link refusals from those that are normal while gossip spreads a start or a stop.
struct RefusalHistory: Sendable {
    private struct Series: Sendable {
        let first: NIODeadline
        var last: NIODeadline
    }

    private static let grace: TimeAmount = .seconds(10)
    /// An initiator retries at least twice a second, so a pause of this length ends a series.
    static let pauseMax: TimeAmount = .seconds(3)
    /// The maximum number of tracked series. Refusals beyond this limit count as persistent at once.
    static let seriesMax: Int = 1_024

    private var series: [String: Series] = [:]

    /// - Parameter refusal: Identifies the initiator and the reason.
    /// - Returns: Whether the refusal has recurred for long enough to warrant a warning.
    mutating func record(_ refusal: String, now: NIODeadline) -> Bool {
        if let known: Series = self.series[refusal], now - known.last < Self.pauseMax {
            self.series[refusal]?.last = now
            return now - known.first >= Self.grace
        }
        self.series = self.series.filter { now - $0.value.last < Self.pauseMax }
        guard self.series.count < Self.seriesMax else { return true }
        self.series[refusal] = Series(first: now, last: now)
        return false
    }
}
