/// The time span that a history covers.
package enum HistoryRange: String, CaseIterable, Sendable {
    case hour, day

    package var intervalSeconds: Int { self == .hour ? 10 : 300 }
    package var pointCount: Int { self == .hour ? 360 : 288 }
}

/// A broker's main statistics over the last hour and day. Times are seconds on a monotonic clock.
package struct StatusHistory: Sendable {
    /// The values of a point are the rates followed by the gauges. Peers rely on their order and number.
    package static let rateNames: [String] = ["received", "sent", "dropped"]
    package static let gaugeNames: [String] = ["connections", "subscriptions", "queued", "retained"]
    /// If two samples are more than this many seconds apart, the node was not running, and the history has a gap.
    private static let gapSeconds: Double = 30

    private var hour: TimeSeries = TimeSeries(.hour)
    private var day: TimeSeries = TimeSeries(.day)
    /// The latest sample.
    package private(set) var previous: (time: Double, counters: [UInt64], gauges: [Int])?

    package init() {}

    /// The values for `gaugeNames`.
    package static func gauges(of status: BrokerStatus) -> [Int] {
        [
            status.clientsConnected, status.subscriptions + status.sharedSubscriptions, status.queuedMessages,
            status.retainedMessages,
        ]
    }

    mutating func record(_ status: BrokerStatus, at time: Double) {
        let dropped: UInt64 = status.publishesDropped
        let counters: [UInt64] = [status.publishesReceived, status.publishesSent, dropped]
        self.record(counters: counters, gauges: Self.gauges(of: status), at: time)
    }

    package mutating func record(counters: [UInt64], gauges: [Int], at time: Double) {
        guard let previous = self.previous else {
            self.previous = (time, counters, gauges)
            return
        }
        let seconds: Double = time - previous.time
        let hasRisen: Bool = counters.indices.allSatisfy { counters[$0] >= previous.counters[$0] }
        // Lower counters within five seconds come from concurrent samples that arrived out of order. After five
        // seconds, they mean that a peer has restarted.
        guard seconds > (hasRisen ? 0 : 5) else { return }
        self.previous = (time, counters, gauges)
        guard hasRisen, seconds <= Self.gapSeconds else { return }
        let rates: [Double] = counters.indices.map { Double(counters[$0] - previous.counters[$0]) / seconds }
        let values: [Double] = rates + gauges.map { Double($0) }
        self.hour.add(values, from: previous.time, to: time)
        self.day.add(values, from: previous.time, to: time)
    }

    /// See `TimeSeries.points(until:)`.
    package func points(_ range: HistoryRange, until end: Double) -> [[Double]] {
        (range == .hour ? self.hour : self.day).points(until: end)
    }
}
