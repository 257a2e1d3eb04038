import Testing

@testable import LocalBroker

@Suite("Status history")
struct StatusHistoryTests {
    private func history(_ samples: [(time: Double, count: UInt64)]) -> StatusHistory {
        var history = StatusHistory()
        for sample in samples { history.record(counters: [sample.count], gauges: [3], at: sample.time) }
        return history
    }

    @Test("a sample that spans several intervals of the status history is divided among them proportionally")
    func resampling() {
        let points = self.history([(5, 1000), (15, 1100), (25, 1300)]).points(.hour, until: 30)
        let expected: [[Double]] = [[], [50, 15, 5], [150, 30, 10], [100, 15, 5]]
        #expect(points.count == 360)
        #expect(Array(points.suffix(4)) == expected)
    }

    @Test("a pause in sampling leaves a gap in the status history, not a spike")
    func pause() {
        let points = self.history([(0, 0), (10, 10), (50, 9000), (60, 9010)]).points(.hour, until: 60)
        let expected: [[Double]] = [[10, 30, 10], [], [], [], [], [10, 30, 10]]
        #expect(Array(points.suffix(6)) == expected)
    }

    @Test("the status history ignores samples that arrive out of order")
    func outOfOrder() {
        let points = self.history([(0, 10), (0, 11), (1, 9), (10, 20)]).points(.hour, until: 10)
        let expected: [Double] = [10, 30, 10]
        #expect(points.last == expected)
    }

    @Test(
        "at any of several sampling rates, the status history has no gaps and keeps a fixed number of points",
        arguments: HistoryRange.allCases,
        [0.25, 1, 1.125]
    )
    func bounded(range: HistoryRange, intervalsPerSample: Double) {
        let interval = Double(range.intervalSeconds)
        let step = interval * intervalsPerSample
        var series = TimeSeries(range)
        for index in 0..<2001 { series.add([1], from: Double(index) * step, to: Double(index + 1) * step) }
        #expect(series.periods.count == range.pointCount + 2)
        let points = series.points(until: 2001 * step - interval)
        #expect(points.allSatisfy { $0.last == interval })
    }
}
