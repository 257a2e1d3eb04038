/// Averages of several values over consecutive periods, in bounded memory. Times are seconds on a monotonic clock.
struct TimeSeries: Sendable {
    struct Period: Sendable {
        var start: Double
        var end: Double
        /// Each value multiplied by the time for which it held.
        var integrals: [Double]
    }

    private let range: HistoryRange
    private(set) var periods: [Period] = []

    init(_ range: HistoryRange) {
        self.range = range
    }

    /// Records values that held from `start` to `end`. Calls must be in chronological order.
    mutating func add(_ values: [Double], from start: Double, to end: Double) {
        let integrals: [Double] = values.map { $0 * (end - start) }
        if var last: Period = self.periods.last, last.end == start,
            last.end - last.start < Double(self.range.intervalSeconds)
        {
            last.end = end
            for index in integrals.indices { last.integrals[index] += integrals[index] }
            self.periods[self.periods.count - 1] = last
            return
        }
        // Periods are not aligned with the points, so each end of the range needs an extra period.
        if self.periods.count == self.range.pointCount + 2 { self.periods.removeFirst() }
        self.periods.append(Period(start: start, end: end, integrals: integrals))
    }

    /// Returns the points of the range that ends at `end`, oldest first.
    ///
    /// A point holds the integrals over its interval, followed by the number of seconds recorded. It is empty if
    /// nothing was recorded.
    func points(until end: Double) -> [[Double]] {
        let interval: Double = Double(self.range.intervalSeconds)
        var remaining: ArraySlice<Period> = self.periods[...]
        var points: [[Double]] = []
        for age in (0..<self.range.pointCount).reversed() {
            let upper: Double = end - Double(age) * interval
            let lower: Double = upper - interval
            remaining = remaining.drop { $0.end <= lower }
            var point: [Double] = []
            for period in remaining.prefix(while: { $0.start < upper }) {
                if point.isEmpty { point = Array(repeating: 0, count: period.integrals.count + 1) }
                let overlap: Double = min(upper, period.end) - max(lower, period.start)
                let share: Double = overlap / (period.end - period.start)
                for index in period.integrals.indices { point[index] += period.integrals[index] * share }
                point[point.count - 1] += overlap
            }
            points.append(point)
        }
        return points
    }
}
